"""Put every kind of OpsMill's schema library through create, update and clear on a real Infrahub.

    INFRAHUB_ADDRESS=... INFRAHUB_API_TOKEN=... python -m scripts.schema_sweep LIBRARY

Each kind has one object with all fields, whose peers have only the fields that they need. Each stage is one sync of all
kinds, after which a new plan must be empty. Use a test server: the branch and its objects are left behind.
"""

import argparse
import asyncio
import json
import os
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

import httpx
import yaml

from ledger import Application
from ledger.app.planning.inputs import ConfigSource
from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import Attribute, DestinationSchema, Kind, Relationship, parse_schema
from producers.planner.request import PlanOptions

Row = dict[str, Any]

STAGES = ("create", "update", "clear")


def load_library(library: Path, branch: str) -> DestinationSchema:
    """Create the branch if needed, load the base and all extensions into it, and return its schema."""
    files = [*sorted(library.glob("base/*.y*ml")), *sorted(library.glob("extensions/*/*.y*ml"))]
    if not files:
        sys.exit(f"{library} has no schema files in base/ or extensions/.")
    documents = [document for path in files for document in yaml.safe_load_all(path.read_text())]
    headers = {"X-INFRAHUB-KEY": os.environ["INFRAHUB_API_TOKEN"]}
    with httpx.Client(base_url=os.environ["INFRAHUB_ADDRESS"], headers=headers, timeout=900) as http:
        query = "mutation($name: String!) { BranchCreate(data: {name: $name, sync_with_git: false}) { ok } }"
        http.post("/graphql", json={"query": query, "variables": {"name": branch}})
        response = http.post("/api/schema/load", params={"branch": branch}, json={"schemas": documents})
        if response.is_error:
            sys.exit(f"The library does not load: {response.text}")
        return parse_schema(http.get("/api/schema", params={"branch": branch}).raise_for_status().json())


def find_obstacle(kind: Kind, schema: DestinationSchema) -> str | None:
    """Return why no plan can create objects of a kind, if there is a known reason."""
    if "CoreFileObject" in kind.inherit_from:
        return "it needs a file upload"
    if any(attribute.is_secret and not attribute.optional for attribute in kind.attributes.values()):
        return "it has a mandatory password"
    if any(not link.optional and not schema.concrete_kinds(link.peer) for link in kind.relationships.values()):
        return "no kind can be its mandatory peer"
    return None if kind.uniqueness_constraints else "it has no key"


def make_value(attribute: Attribute, number: int) -> Any:
    """Return a valid value that differs from that of the previous number."""
    if choices := attribute.choices or attribute.enum:
        return choices[number % len(choices)]
    values: dict[str, Any] = {
        "Number": (attribute.min_value or 0) + number,
        "Boolean": bool(number % 2),
        "Checkbox": bool(number % 2),
        "DateTime": f"{2000 + number}-01-01T00:00:00Z",
        "IPHost": f"10.0.{number}.1/24",
        "IPNetwork": f"10.0.{number}.0/24",
        "MacAddress": f"02:00:00:00:00:{number:02x}",
        "URL": f"https://example.com/{number}",
        "List": [f"v{number}"],
        "JSON": {"number": number},
    }
    return values.get(attribute.kind, f"v{number}")


class Inventory:
    """Generated source rows and their mapping."""

    def __init__(self, schema: DestinationSchema, kinds: list[Kind]) -> None:
        self._schema = schema
        self._rows: dict[str, list[Row]] = {kind.kind: [] for kind in kinds}
        self._shared_peers: dict[tuple[str, str, int], Row] = {}
        self._numbers: Counter[str] = Counter()
        self._subjects = [(kind, self._add_row(kind)) for kind in kinds]

    def advance(self, stage: str) -> None:
        """Set, change or clear all fields of each kind's object, except for its keys."""
        for kind, row in self._subjects:
            for field in self._list_fields(kind):
                if _is_key(kind, field.name):
                    continue
                if stage != "clear":
                    row[field.name] = self._make_field(kind, field, stage, previous=row.get(field.name))
                elif field.optional:
                    row[field.name] = [] if isinstance(field, Relationship) and field.cardinality == "many" else None

    def write(self, folder: Path) -> Path:
        """Write the rows and a configuration file, and return the path of that file."""
        for name, rows in self._rows.items():
            (folder / f"{name}.jsonl").write_text("".join(f"{json.dumps(row)}\n" for row in rows))
        config = {
            "name": "sweep",
            "source": {"name": "jsonl", "settings": {"directory": str(folder)}},
            "destination": {"name": "infrahub"},
            "diffsync_flags": ["SKIP_UNMATCHED_DST"],
            "schema_mapping": [self._build_entry(kind) for kind, _ in self._subjects],
        }
        (folder / "config.yml").write_text(yaml.safe_dump(config))
        return folder / "config.yml"

    def _build_entry(self, kind: Kind) -> Row:
        fields = [
            {"name": field.name, "mapping": field.name}
            | ({"reference": field.peer} if isinstance(field, Relationship) else {})
            for field in self._list_fields(kind)
        ]
        identifiers = [path.field for path in kind.human_friendly_id or kind.uniqueness_constraints[0]]
        return {"name": kind.kind, "mapping": kind.kind, "identifiers": identifiers, "fields": fields}

    def _list_fields(self, kind: Kind) -> list[Attribute | Relationship]:
        fields: list[Attribute | Relationship] = [item for item in kind.attributes.values() if not item.is_secret]
        fields += [item for item in kind.relationships.values() if self._list_peer_kinds(kind, item)]
        writable = [field for field in fields if not field.read_only and field.name not in kind.closed_ends]
        return sorted(writable, key=lambda field: field.name)

    def _list_peer_kinds(self, kind: Kind, link: Relationship) -> list[str]:
        """Return the kinds to link to. A link that the peer requires is written from the peer's end."""
        names = []
        for name in self._schema.concrete_kinds(link.peer):
            reverse = self._schema.find_reverse(link, name)
            is_required = reverse and (not reverse.optional or _is_key(self._schema.kinds[name], reverse.name))
            if name in self._rows and not (is_required and link.optional):
                names.append(name)
        return sorted(names, key=lambda name: name == kind.kind)

    def _add_row(self, kind: Kind) -> Row:
        row: Row = {"id": self._count("id")}
        for field in self._list_fields(kind):
            if not field.optional or _is_key(kind, field.name):
                row[field.name] = self._make_field(kind, field, STAGES[0])
        self._rows[kind.kind].append(row)
        return row

    def _make_field(self, kind: Kind, field: Attribute | Relationship, stage: str, previous: Any = None) -> Any:
        if isinstance(field, Attribute):
            value = make_value(field, self._count(field.name))
            return make_value(field, self._count(field.name)) if value == previous else value
        peers = [self._pick_peer(kind, field, stage, index) for index in range(min(field.max_count or 2, 2))]
        return peers if field.cardinality == "many" else peers[0]

    def _pick_peer(self, kind: Kind, link: Relationship, stage: str, index: int) -> Row:
        """Return a reference to a peer. Peers are shared unless their own end or a key forbids it."""
        names = self._list_peer_kinds(kind, link)
        peer = self._schema.kinds[names[index % len(names)]]
        reverse = self._schema.find_reverse(link, peer.kind)
        if (reverse and reverse.max_count) or (_is_key(kind, link.name) and "name" not in kind.attributes):
            return {"id": self._add_row(peer)["id"]}
        if (peer.kind, stage, index) not in self._shared_peers:
            self._shared_peers[peer.kind, stage, index] = {"id": self._add_row(peer)["id"]}
        return self._shared_peers[peer.kind, stage, index]

    def _count(self, name: str) -> int:
        self._numbers[name] += 1
        return self._numbers[name]


def _is_key(kind: Kind, name: str) -> bool:
    return any(path.field == name for key in kind.uniqueness_constraints for path in key)


async def sweep(schema: DestinationSchema, branch: str, folder: Path) -> bool:
    """Run all stages, print their results, and return whether each one converged."""
    kinds = []
    for name, kind in sorted(schema.kinds.items()):
        if kind.is_node and not name.startswith(("Core", "Internal", "Profile", "Template")):
            if obstacle := find_obstacle(kind, schema):
                print(f"{name} is left out because {obstacle}.")
            else:
                kinds.append(kind)
    inventory, converged = Inventory(schema, kinds), True
    async with Application.open() as app:
        for stage in STAGES:
            inventory.advance(stage)
            config = inventory.write(folder)
            result = await app.sync(
                ConfigSource(config, branch=branch), PlanOptions(allow_rowcount_drop=True), reason=f"Sweep: {stage}"
            )
            print(f"{stage}, {len(kinds)} kinds: {result.plan.counts}")
            if result.run is not None and result.run.state != "applied":
                print(f"  {result.run.state}: {result.run.failure or result.run.findings}")
                return False
            plan = await app.plan(ConfigSource(config, branch=branch))
            for operation in (await app.review(plan.run)).plan.operations:
                print(f"  planned again: {operation.record()}")
            converged &= not plan.has_changes and not plan.counts.get("skip")
    return converged


def main() -> int:
    """Run the sweep and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("library", type=Path, help="a checkout of opsmill/schema-library")
    parser.add_argument("--branch", default="sweep")
    arguments = parser.parse_args()
    if not {"INFRAHUB_ADDRESS", "INFRAHUB_API_TOKEN"} <= os.environ.keys():
        parser.error("set INFRAHUB_ADDRESS and INFRAHUB_API_TOKEN")
    schema = load_library(arguments.library, arguments.branch)
    with tempfile.TemporaryDirectory() as folder:
        try:
            return 0 if asyncio.run(sweep(schema, arguments.branch, Path(folder))) else 1
        except ApplyLedgerError as error:
            print(*error.findings, sep="\n")
            return 1


if __name__ == "__main__":
    sys.exit(main())
