"""FF21: a plan replaces a whole peer set, and a missing peer leaves the set unchanged."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.plan.canonical import canonical_json_bytes, operation_id
from ledger.plan.errors import InvalidPlanError
from ledger.plan.model import PlannedOperation, RelationshipReference
from ledger.plan.read import load_plan_artifact
from producers.errors import PlanRefusedError
from tests.support.harness.real_writer import RealWriter
from tests.support.harness.sync import SyncHarness
from tests.support.plans.artifacts import line, raw_run
from tests.support.plans.forged import FORGED, commit_forged
from tests.support.plans.operations import update
from tests.support.plans.planning import Rows, entry, mapped, operations

pytestmark = pytest.mark.integration

MANUFACTURER, TAG = "OrganizationManufacturer", "BuiltinTag"
MAPPING = [
    entry(TAG, "tags", ["name"], mapped("name")),
    entry(MANUFACTURER, "makers", ["name"], mapped("name"), mapped("description"), mapped("tags", reference=TAG)),
]


class Inventory:
    """Three tags, and manufacturers that have the first two."""

    def __init__(self, real: RealWriter) -> None:
        self.real = real
        self.tags = {name: self._create(TAG, {"name": name}) for name in ("a", "b", "c")}
        self.manufacturers: dict[str, str] = {}

    def add_manufacturer(self, name: str) -> str:
        """Create a manufacturer with tags a and b, and return its id."""
        fields = {"name": name, "tags": [self.tags["a"], self.tags["b"]]}
        self.manufacturers[name] = self._create(MANUFACTURER, fields)
        return self.manufacturers[name]

    def _create(self, kind: str, fields: Mapping[str, Any]) -> str:
        return self.real.sandbox.store.create(kind, fields, branch=self.real.branch)

    def get_tags(self, name: str) -> set[str]:
        """Return a manufacturer's current tags."""
        node = self.real.sandbox.store.get(self.manufacturers[name], branch=self.real.branch)
        assert node is not None
        peer_ids = {peer for peers in node.peers.values() for peer in peers}
        return {tag for tag, tag_id in self.tags.items() if tag_id in peer_ids}


def make_tag_update(name: str, node_id: str, tags: list[dict[str, Any]] | None, **fields: Any) -> PlannedOperation:
    """Build a manufacturer update. ``tags=None`` omits the relationship."""
    reference = (
        None if tags is None else RelationshipReference(field="tags", peer_kind=TAG, cardinality="many", peers=tags)
    )
    references = [] if reference is None else [reference]
    return update(MANUFACTURER, {"name": name}, {"name": name, **fields}, *references, destination_id=node_id)


def peers_named(*names: str) -> list[dict[str, Any]]:
    """Return a peer identity for each name."""
    return [{"name": name} for name in names]


@pytest.mark.rules("P93", "P94", "P95", "P98", "P99", "A32", "G6")
async def test_ff21_peer_set_is_replaced_cleared_or_left_unchanged(real: RealWriter) -> None:
    inventory = Inventory(real)
    planned = {"replaced": peers_named("a", "c"), "emptied": [], "untouched": None, "twice": peers_named("a", "a")}
    operations = [
        make_tag_update(name, inventory.add_manufacturer(name), peers, description="seen")
        for name, peers in planned.items()
    ]
    stored = await real.commit("run-1", operations)
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    assert {name: inventory.get_tags(name) for name in planned} == {
        "replaced": {"a", "c"},
        "emptied": set(),
        "untouched": {"a", "b"},
        "twice": {"a"},
    }
    # Absent and empty stay distinct in the plan file, the request and the ledger.
    emptied, untouched = (next(o for o in stored if o.identity == {"name": name}) for name in ("emptied", "untouched"))
    assert b'"peers":[]' in emptied.line()
    assert b"tags" not in untouched.line()
    sent = {entry.data["name"]["value"]: entry.data for entry in real.sent()}
    assert sent["emptied"]["tags"] == []
    assert "tags" not in sent["untouched"]
    commit = await real.ledger.get_run_commit(await real.binding_id(), "run-1")
    assert commit is not None
    assert [plan_line async for plan_line in real.ledger.iter_plan_lines(commit.plan_checksum)] == [
        o.line() for o in stored
    ]


@pytest.mark.rules("P80", "P83", "P93", "G5")
@pytest.mark.parametrize("peers", [("a", "missing"), ("missing", "a"), ("missing",), ("a", "missing", "c")])
async def test_ff21_missing_peer_fails_whole_operation(real: RealWriter, peers: tuple[str, ...]) -> None:
    inventory = Inventory(real)
    failing = make_tag_update("m", inventory.add_manufacturer("m"), peers_named(*peers), description="never")
    [operation, _] = await real.commit(
        "run-1", [failing, make_tag_update("n", inventory.add_manufacturer("n"), None, description="next")]
    )
    before = real.content()
    outcome = await real.writer().drain("run-1", by="ada")
    assert (outcome.ending, outcome.exit_code) == ("run.failed", ExitCode.STOPPED_UNWRITTEN)
    body = await real.body("run-1", "operation.failed")
    assert (body["error"], body["wrote"]) == ("PeerNotFoundError", False)
    assert operation.operation_id in body["message"]
    assert real.sent() == []
    assert real.content() == before
    assert (await real.body("run-1", "run.failed"))["not_attempted"] == 1


def _make_raw_line(node_id: str, peers: Any) -> bytes:
    """Return an update line with unvalidated peers."""
    identity = {"name": "m"}
    return line(
        {
            "action": "update",
            "destination_id": node_id,
            "identity": identity,
            "kind": MANUFACTURER,
            "operation_id": operation_id("update", MANUFACTURER, identity),
            "payload": identity,
            "relationships": [{"cardinality": "many", "field": "tags", "peer_kind": TAG, "peers": peers}],
            "tier": 0,
        }
    )


@pytest.mark.rules("A21", "A32")
@pytest.mark.parametrize(
    "peers",
    [["a"], {"name": "a"}, None, [{}], [None], [[]], 1, [{"name": "b"}, {"name": "a"}]],
    ids=lambda peers: canonical_json_bytes(peers).decode(),
)
def test_ff21_malformed_peer_list_fails_to_load(tmp_path: Path, peers: Any) -> None:
    with pytest.raises(InvalidPlanError):
        load_plan_artifact(raw_run(tmp_path, _make_raw_line("17a0", peers)))


@pytest.mark.rules("A21", "A32", "P65", "P100")
@pytest.mark.parametrize(
    "peers",
    [[["a", "b"]], "a", [{"name": "a"}, {"name": "a"}]],
    ids=lambda peers: canonical_json_bytes(peers).decode(),
)
async def test_ff21_malformed_peer_list_is_never_sent(real: RealWriter, peers: Any) -> None:
    inventory = Inventory(real)
    await commit_forged(real, _make_raw_line(inventory.add_manufacturer("m"), peers))
    outcome = await real.writer().drain(FORGED, by="ada")
    assert outcome.exit_code is ExitCode.REFUSED
    assert await real.kinds(FORGED) == ["plan.committed", "plan.refused"]
    assert real.sent() == []
    assert inventory.get_tags("m") == {"a", "b"}


async def test_ff21_valid_handwritten_peer_list_is_applied(real: RealWriter) -> None:
    inventory = Inventory(real)
    await commit_forged(real, _make_raw_line(inventory.add_manufacturer("m"), [{"name": "a"}]))
    assert (await real.writer().drain(FORGED, by="ada")).ending == "run.applied"
    assert inventory.get_tags("m") == {"a"}


@pytest.mark.rules("P93", "A32", "H30", "H31")
async def test_ff21_peer_sets_converge_end_to_end(real: RealWriter) -> None:
    inventory = Inventory(real)
    for name in ("replaced", "emptied", "untouched", "same"):
        inventory.add_manufacturer(name)
    rows: Rows = {
        "tags": [{"id": name, "name": name} for name in ("a", "b", "c")],
        "makers": [
            {"id": 1, "name": "replaced", "tags": [{"id": "c"}, {"id": "a"}]},
            {"id": 2, "name": "emptied", "tags": []},
            {"id": 3, "name": "untouched"},
            {"id": 4, "name": "same", "tags": [{"id": "b"}, {"id": "a"}, {"id": "b"}]},
        ],
    }
    sync = SyncHarness(real, MAPPING)
    run = await sync.plan(rows)
    assert [operation.identity["name"] for operation in operations(run)] in (
        ["replaced", "emptied"],
        ["emptied", "replaced"],
    )
    assert (await sync.apply(run)).ending == "run.applied"
    assert {name: inventory.get_tags(name) for name in inventory.manufacturers} == {
        "replaced": {"a", "c"},
        "emptied": set(),
        "untouched": {"a", "b"},
        "same": {"a", "b"},
    }
    assert operations(await sync.plan(rows)) == ()


@pytest.mark.rules("P83", "C31")
async def test_ff21_missing_source_peer_fails_planning(real: RealWriter) -> None:
    inventory = Inventory(real)
    inventory.add_manufacturer("m")
    rows: Rows = {
        "tags": [{"id": name, "name": name} for name in ("a", "b", "c")],
        "makers": [{"id": 1, "name": "m", "tags": [{"id": "a"}, {"id": "gone"}]}],
    }
    with pytest.raises(PlanRefusedError, match="gone"):
        await SyncHarness(real, MAPPING).plan(rows)
    assert not list(real.root.rglob("manifest.json"))
