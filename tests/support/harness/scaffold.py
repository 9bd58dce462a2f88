"""A source and a sandbox for ``init``, and the means to see what its files would write."""

import asyncio
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx
import yaml
from pydantic import SecretStr

from ledger.infrahub.reader import open_reader
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.model import PlannedOperation
from producers.config_loader import load_configuration
from producers.planner.result import Plan
from producers.planner.sync import make_plan
from producers.scaffold.schema import apply_extension
from tests.support.harness.cli import TOKEN, run_main
from tests.support.plans.netbox_rows import Row
from tests.support.plans.planning import build_request, operations
from tests.support.servers import rest_source
from tests.support.servers.rest_source import RestServer, serve_rows
from tests.support.servers.sandbox import RunningSandbox


def read_values(sandbox: RunningSandbox, kind_name: str, attribute_name: str) -> dict[str, Any]:
    """Return an attribute of each object of a kind, by its name."""
    selection = f"name {{ value }} other: {attribute_name} {{ value }}"
    query = f"{{ {kind_name} {{ edges {{ node {{ {selection} }} }} }} }}"
    headers = {"X-INFRAHUB-KEY": TOKEN}
    response = httpx.post(f"{sandbox.url}/graphql", json={"query": query}, headers=headers, trust_env=False)
    nodes = [edge["node"] for edge in response.json()["data"][kind_name]["edges"]]
    return {item["name"]["value"]: item["other"]["value"] for item in nodes}


@dataclass
class Trial:
    """One folder, in which ``init`` and ``doctor`` run."""

    folder: Path
    stack: ExitStack
    environment: dict[str, str] = field(default_factory=dict)
    schema: Mapping[str, Any] = field(default_factory=dict)
    unextended: Mapping[str, Any] = field(default_factory=dict)

    def serve_source(self, rows: Mapping[str, list[Row]], name: str = "netbox") -> RestServer:
        server = self.stack.enter_context(serve_rows(RestServer(dict(rows), max_page_size=1000)))
        self.environment |= {f"{name.upper()}_URL": server.url, f"{name.upper()}_TOKEN": rest_source.TOKEN}
        return server

    def serve_kinds(self, *kinds: Row, generics: tuple[Row, ...] = ()) -> RunningSandbox:
        return self.serve_schema({"nodes": list(kinds), "generics": list(generics)})

    def serve_schema(self, schema: Mapping[str, Any]) -> RunningSandbox:
        sandbox = self.stack.enter_context(RunningSandbox(schema, token=TOKEN))
        self.schema = self.unextended = schema
        self.environment |= {"INFRAHUB_ADDRESS": sandbox.url, "INFRAHUB_API_TOKEN": TOKEN}
        return sandbox

    def run(self, *arguments: str, code: int = 0) -> str:
        """Run a command, check its exit code, and return what it printed."""
        folders = {name: str(self.folder / "home") for name in ("XDG_CONFIG_HOME", "XDG_CACHE_HOME")}
        variables = {"APPLY_LEDGER_DATA_DIR": str(self.folder / "ledger"), **folders, **self.environment}
        result = run_main(arguments, cwd=self.folder, env=variables)
        output = result.stdout + result.stderr
        assert result.returncode == code, output
        assert TOKEN not in output
        return output

    def read(self, name: str = "config.yml") -> str:
        return (self.folder / name).read_text(encoding="utf-8")

    def load_extension(self) -> RunningSandbox:
        """Replace the sandbox by an empty one whose schema has the extension, in place of any earlier version."""
        unextended = self.unextended
        sandbox = self.serve_schema(apply_extension(unextended, yaml.safe_load(self.read("schema-extension.yml"))))
        self.unextended = unextended
        return sandbox

    def make_plan(self) -> Plan:
        """Return a plan that must have no problem."""

        async def make() -> Plan:
            settings = InfrahubSettings(url=self.environment["INFRAHUB_ADDRESS"], branch="main", token=SecretStr(TOKEN))
            async with open_reader(settings) as reader:
                # It is made without the ledger, so even the values that a sync has written look like manual edits.
                request = build_request(reader, self.folder / "runs", overwrite_edits=True)
                return await make_plan(
                    load_configuration(self.folder / "config.yml"), request, environ=self.environment
                )

        run = asyncio.run(make())
        assert not run.findings
        return run

    def plan(self) -> tuple[PlannedOperation, ...]:
        """Return the operations of the first part of a plan that must have no problem."""
        return operations(self.make_plan())

    def list_creates(self, kind_name: str) -> dict[str, Row]:
        """Return the fields of each planned object of a kind by name. A peer is represented by its name."""
        creates = {}
        for operation in self.plan():
            if operation.kind == kind_name and operation.action == "create":
                fields = {name: value for name, value in (operation.payload or {}).items() if value is not None}
                for link in operation.relationships or ():
                    fields[link.field] = " ".join(peer["name"] for peer in link.peers)
                creates[fields.pop("name")] = fields
        return creates


def extend(trial: Trial, *options: str) -> dict[str, Row]:
    """Run ``init``, load its extension, and return what that states for each kind."""
    trial.run("init", *options)
    trial.load_extension()
    document = yaml.safe_load(trial.read("schema-extension.yml"))
    definitions = {item["namespace"] + item["name"]: item for item in document.get("nodes", ())}
    return definitions | {item["kind"]: item for item in document.get("extensions", {}).get("nodes", ())}


def get_fields(definition: Row) -> dict[str, Row]:
    return {item["name"]: item for item in (*definition.get("attributes", ()), *definition.get("relationships", ()))}
