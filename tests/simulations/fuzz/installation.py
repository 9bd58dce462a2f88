"""The installation that histories run in: a sandbox Infrahub, a ledger, and a schedule that prunes for each source.

Loading the first rows costs more than a history. So they are loaded once, and each trial starts from a copy of that
database, sandbox and folder.
"""

import json
import lzma
import os
import shutil
from collections.abc import AsyncIterator, Collection, Iterator
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager, chdir, contextmanager
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import httpx
import pytest
from pydantic import SecretStr

from ledger import load_settings
from ledger.app.context import Context
from ledger.app.tokens import Role, create_token
from ledger.app.worker.scheduler import run_pass
from ledger.events.bodies.policy import DEFAULT_MAX_DELETES
from scripts.paths import ROOT
from tests.simulations.fuzz.inventory import KINDS, LISTS, SOURCES, UNMAPPED, Inventory, export_rows
from tests.simulations.fuzz.nodes import Node, Nodes, Rows, list_node_facts, list_row_facts
from tests.simulations.fuzz.serials import SERIAL_RULE
from tests.support.harness.cli import TOKEN, CommandLine, accept_test_cluster
from tests.support.servers.postgres import get_shared_server
from tests.support.servers.sandbox import RunningSandbox
from tests.support.skipped_claims import check_skipped_claims

APPROVER = "grace"
_SCHEMA_LIBRARY = ROOT / "tests/data/schema-library/schema-api.json.xz"


class Rules(NamedTuple):
    """The settings in which histories differ."""

    exempts_cables: bool = False
    max_deletes: int = DEFAULT_MAX_DELETES
    max_serials: int | None = None
    max_changes: int | None = None


class Installation:
    """An installation for a number of sites. Call ``load`` once, and then ``open_copy`` for each trial."""

    def __init__(self, folder: Path, sandbox: RunningSandbox, sites: int) -> None:
        self.sandbox = sandbox
        self.sites = sites
        self.first_rows = export_rows(Inventory(site) for site in range(sites))
        self._work, self._saved_work = folder / "work", folder / "saved"
        self._postgres = get_shared_server()
        self._template = self._postgres.create_ledger()

    async def load(self) -> None:
        """Sync the first rows, and save the result."""
        self._work.mkdir(parents=True)
        async with self._open(self._template, Rules()) as context:
            self.token = SecretStr((await create_token(context, APPROVER, Role.APPROVER)).text)
            for entry in context.settings.sync:
                self.publish(entry.name, self.first_rows)
                await run_pass(context, entry)
        assert list_node_facts(self.read_nodes()) == list_row_facts(self.first_rows)
        self._backup = self.sandbox.store.back_up()
        shutil.copytree(self._work, self._saved_work)

    @asynccontextmanager
    async def open_copy(self, rules: Rules) -> AsyncIterator[Context]:
        """Return to what ``load`` has saved, and yield the context of a copy of its ledger."""
        shutil.rmtree(self._work)
        shutil.copytree(self._saved_work, self._work)
        self.sandbox.store.restore(self._backup)
        database = self._postgres.create_database(self._template)
        try:
            async with self._open(database, rules) as context:
                yield context
        finally:
            self.sandbox.faults.clear()
            self._postgres.drop_database(database)

    def drop(self) -> None:
        self._postgres.drop_database(self._template)

    def publish(self, source: str, rows: Rows) -> None:
        """Write the files of a source."""
        lines: dict[str, list[str]] = {kind: [] for kind in KINDS}
        for row_id, row in rows.items():
            if row.source != source:
                continue
            record = {"id": row_id, **row.fields}
            for link in KINDS[row.kind].links:
                peers = [{"id": peer} for peer in row.fields[link]]
                record[link] = peers if link in LISTS else next(iter(peers), None)
            lines[row.kind].append(json.dumps(record) + "\n")
        (self._work / source).mkdir(exist_ok=True)
        for kind, records in lines.items():
            (self._work / source / f"{kind}.jsonl").write_text("".join(records))

    def read_nodes(self) -> Nodes:
        """Return what Infrahub has, without the product's help."""
        nodes = {}
        for stored in self.sandbox.store.default_branch.nodes.values():
            kind = KINDS.get(stored.kind.name)
            if kind is not None:
                values = {name: stored.read(name) for name in (kind.marker, *kind.attributes)}
                links = {name: frozenset(stored.peer_ids(stored.kind.ends[name].slot)) for name in kind.links}
                unmapped = {name: stored.read(name) for name in UNMAPPED.get(stored.kind.name, {})}
                nodes[stored.id] = Node(stored.kind.name, int(values[kind.marker]), values, links, unmapped)
        return nodes

    @asynccontextmanager
    async def _open(self, database: str, rules: Rules) -> AsyncIterator[Context]:
        self._write_settings(rules)
        variables = {"APPLY_LEDGER_DSN": self._postgres.dsn(database), "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "0"}
        environment = CommandLine(self._work, self.sandbox, "main", self._work, variables).environment
        with (
            chdir(self._work),
            mock.patch.dict(os.environ, environment, clear=True),
            bypass_http(self.sandbox),
            check_skipped_claims(),
        ):
            async with Context.open(load_settings()) as context:
                yield context

    def _write_settings(self, rules: Rules) -> None:
        deletes = '{ except = ["DcimCable"] }' if rules.exempts_cables else "true"
        required = [f"deletes = {deletes}", f"more_than = {rules.max_changes or 200 * self.sites}"]
        if rules.max_serials is not None:
            required.append(f'fields."{SERIAL_RULE}" = {{ more_than = {rules.max_serials} }}')
        lines = [
            "[[destination]]",
            f'url = "{self.sandbox.url}"',
            f"require_approval = {{ {', '.join(required)} }}",
            f"max_deletes = {rules.max_deletes}",
        ]
        for source in SOURCES:
            lines += ["[[sync]]", f'name = "{source}"', f'config_file = "{source}.yml"']
            lines += ['schedule = "@daily"', "prune = true"]
            (self._work / f"{source}.yml").write_text(json.dumps(_build_configuration(source)))
        (self._work / "apply-ledger.toml").write_text("\n".join(lines))


@contextmanager
def run_installation(folder: Path, sites: int) -> Iterator[Installation]:
    """Run the sandbox and the database of an installation that is still empty."""
    with ExitStack() as stack:
        accept_test_cluster(stack.enter_context(pytest.MonkeyPatch.context()))
        sandbox = stack.enter_context(RunningSandbox(read_schema(KINDS), token=TOKEN, seed="1"))
        installation = Installation(folder, sandbox, sites)
        stack.callback(installation.drop)
        yield installation


def bypass_http(sandbox: RunningSandbox) -> AbstractContextManager[object]:
    """Call the sandbox directly, which is much cheaper. Only a request that will be dropped needs a connection."""
    direct = httpx.ASGITransport(sandbox.app, raise_app_exceptions=False)
    send_over_http = httpx.AsyncHTTPTransport.handle_async_request

    async def send(transport: httpx.AsyncHTTPTransport, request: httpx.Request) -> httpx.Response:
        for fault in sandbox.faults.active():
            if not fault.fired and (fault.rule.contains or "").encode() in request.content:
                return await send_over_http(transport, request)
        return await direct.handle_async_request(request)

    return mock.patch.object(httpx.AsyncHTTPTransport, "handle_async_request", send)


def _build_configuration(source: str) -> dict[str, Any]:
    entries = []
    for name, kind in KINDS.items():
        fields = [{"name": field, "mapping": field} for field in (kind.marker, *kind.attributes)]
        fields += [{"name": field, "mapping": field, "reference": peer} for field, peer in kind.links.items()]
        entries.append({"name": name, "mapping": name, "identifiers": kind.identifiers, "fields": fields})
    return {
        "name": source,
        "source": {"name": "jsonl", "settings": {"directory": source}},
        "destination": {"name": "infrahub"},
        "track_renames": True,
        "schema_mapping": entries,
    }


def read_schema(kinds: Collection[str]) -> dict[str, Any]:
    """Return Infrahub's schema library without the kinds that play no part, which makes every pass faster."""
    library = json.loads(lzma.decompress(_SCHEMA_LIBRARY.read_bytes()))
    nodes = [node for node in library["nodes"] if node["kind"] in (*kinds, "IpamNamespace", "IpamPrefix")]
    kept = {"CoreNode"}
    for node in nodes:
        kept.update([node["kind"], *node["inherit_from"]])
    generics = [generic for generic in library["generics"] if generic["kind"] in kept]
    for definition in nodes + generics:
        definition["relationships"] = [item for item in definition["relationships"] if item["peer"] in kept]
    for generic in generics:
        generic["used_by"] = [name for name in generic["used_by"] if name in kept]
    return {"main": library["main"], "nodes": nodes, "generics": generics, "profiles": [], "templates": []}
