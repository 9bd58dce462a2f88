"""Documents on a small schema, with the real parser, planner and writer."""

import json
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from producers.documents.model import DocumentRefusedError
from producers.documents.parser import parse_document
from producers.documents.planning import make_document_plan
from producers.documents.reader import DocumentFile
from producers.planner.result import Plan
from tests.support.harness.lab import BY_NAME, NAME, Lab, is_settled
from tests.support.plans.planning import build_request
from tests.support.plans.sandbox_schema import attribute, kind, relationship

Operation = dict[str, Any]

_NOTES = [attribute("note"), attribute("serial")]
_MANY: dict[str, Any] = {"cardinality": "many", "kind": "Generic"}
_HOST_LINKS = [
    relationship("tenant", "LabTenant", "host__tenant"),
    relationship("site", "LabSite", "site"),
    relationship("uplink", "LabPort", "uplink"),
    relationship("labels", "LabLabel", "labels", **_MANY),
    relationship("ports", "LabPort", "ports", on_delete="cascade", **_MANY),
]
_SITE_LINKS = [relationship("tenant", "LabTenant", "site__tenant"), relationship("hosts", "LabHost", "site", **_MANY)]
_PORT_LINKS = [
    relationship("host", "LabHost", "ports", optional=False, kind="Parent"),
    relationship("tenant", "LabTenant", "port__tenant"),
]
_NODES = [
    kind("Tenant", [NAME], hfid=BY_NAME),
    kind("Site", [NAME], _SITE_LINKS, hfid=BY_NAME),
    kind("Rack", [NAME], [relationship("site", "LabSite", "rack", optional=False)], hfid=BY_NAME),
    kind("Host", [NAME, *_NOTES, attribute("uptime", read_only=True)], _HOST_LINKS, hfid=BY_NAME),
    kind(
        "Port",
        [attribute("name", optional=False), *_NOTES],
        _PORT_LINKS,
        hfid=["host__name__value", "name__value"],
        constraints=[["host", "name__value"]],
    ),
    kind("Tag", [NAME], hfid=BY_NAME, generics=["LabLabel"]),
    kind("Role", [NAME], hfid=BY_NAME, generics=["LabLabel"]),
    kind("Cable", [attribute("name"), *_NOTES], [relationship("ends", "LabHost", "ends", **_MANY)]),
]
SCHEMA = {"main": "documents", "nodes": _NODES, "generics": [kind("Label", []) | {"used_by": ["LabTag", "LabRole"]}]}


def upsert(kind_name: str, *names: str, on: Any = None, scope: Any = None, **bodies: Any) -> Operation:
    """Return an upsert. Each client id is also the default name of its object."""
    value = {name: {"name": name} | bodies.get(name, {}) for name in (*names, *bodies)}
    options = {key: item for key, item in {"matchOn": on, "scope": scope}.items() if item}
    return {"@type": "upsert", "object": f"Lab{kind_name}", "value": value, **options}


def create(*args: Any, **options: Any) -> Operation:
    return upsert(*args, **options) | {"@type": "create"}


def reconcile(*args: Any, **options: Any) -> Operation:
    return upsert(*args, **options) | {"@type": "reconcile"}


def update(kind_name: str, target: Any, **fields: Any) -> Operation:
    return {"@type": "update", "object": f"Lab{kind_name}", "id": target, "value": fields}


def destroy(kind_name: str, **fields: Any) -> Operation:
    return {"@type": "destroy", "object": f"Lab{kind_name}"} | ({"value": fields} if fields else {})


class DocumentLab(Lab):
    """Plans operations as the lines of ``lab.ndjson``."""

    tenant: str | None = None

    async def compile(self, *operations: Operation, source: str = "git", **options: Any) -> Plan:
        file = DocumentFile("lab.ndjson", "\n".join(map(json.dumps, operations)).encode())
        async with self.pipeline.open_reader() as reader:
            return await make_document_plan(
                parse_document([file], await reader.schema()),
                build_request(
                    reader, self.pipeline.root, ownership=await self.read_ownership(), **{"prune": True} | options
                ),
                name=source,
                tenant_relationship=self.tenant,
            )

    async def run(self, *operations: Operation, **options: Any) -> Plan:
        """Plan and apply."""
        run, log = await self.compile(*operations, **options), self.pipeline.log
        outcome = await self.pipeline.apply(run, policy=Policy(allow_deletes=True), ledger_position=len(log))
        assert outcome.exit_code is ExitCode.DONE, [event.body for event in log[-3:]]
        return run

    async def converge(self, *operations: Operation, **options: Any) -> Plan:
        """Plan and apply, and check that another pass would neither write nor claim anything."""
        run = await self.run(*operations, **options)
        again = await self.compile(*operations, **options)
        assert is_settled(again)
        assert not again.counts["remove"]
        return run

    async def refuse(self, *operations: Operation) -> list[str]:
        """Return the messages with which a document is refused."""
        plans = self.pipeline.saved_plans()
        with pytest.raises(DocumentRefusedError) as caught:
            await self.compile(*operations)
        assert self.pipeline.saved_plans() == plans
        return [finding.message for finding in caught.value.findings]

    def list_names(self, kind_name: str) -> list[str]:
        nodes = self.pipeline.sandbox.store.branches[self.pipeline.branch].iter_nodes(f"Lab{kind_name}")
        return sorted(node.values["name"] for node in nodes)
