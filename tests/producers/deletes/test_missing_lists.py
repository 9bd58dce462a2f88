"""A nested list that a row lacks is unknown, so its objects and their claims stay."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from ledger import Application, PlanOptions
from ledger.app.sync.passes import SyncResult
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.lab import BY_NAME, NAME, is_settled
from tests.support.ledgers.clock import LedgerClock
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

Row = dict[str, Any]

PRUNE = PlanOptions(prune=True, allow_rowcount_drop=True)
HOSTS = entry("LabHost", "hosts", ["name"], mapped("name"))


def nest(kind_name: str, for_each: Any, *fields: Row, **keys: Any) -> Row:
    return entry(kind_name, "hosts", ["name"], mapped("name"), *fields, for_each=for_each, **keys)


def ports(parent: str = "_parent", *fields: Row, **keys: Any) -> Row:
    return nest("LabPort", "ports", mapped("host", parent, "LabHost"), *fields, **keys)


def host(name: str, port_names: str | None = None, **columns: Any) -> Row:
    """Return a row, which lacks its list unless ``port_names`` is given."""
    row = {"id": name, "name": name}
    if port_names is None:
        return row | columns
    return row | {"ports": [{"id": port, "name": port, "note": "up"} for port in port_names.split()]} | columns


@dataclass
class Poller:
    app: Application
    cli: CommandLine
    mapping: list[Row] = field(default_factory=lambda: [HOSTS, ports()])
    keys: Row = field(default_factory=dict)

    async def sync(self, *rows: Row, options: PlanOptions = PRUNE) -> SyncResult:
        keys: Row = {"destination": {"name": "infrahub"}} | self.keys
        return await self.app.sync(write_config(self.cli.folder, {"hosts": rows}, self.mapping, **keys).path, options)

    async def sync_keyed(self, options: PlanOptions = PRUNE, **results: Any) -> SyncResult:
        (self.cli.folder / "hosts.json").write_text(json.dumps(results))
        self.keys["source"] = {"name": "json", "settings": {"directory": "."}}
        return await self.sync(options=options)

    async def list_unconfirmed(self) -> list[str]:
        return [f"{item.name}.{item.field}" for item in await self.app.drift() if item.status == "unconfirmed"]

    @property
    def names(self) -> str:
        return " ".join(sorted(node.values["name"] for node in self.cli.sandbox.store.branches["main"].nodes.values()))


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    children = relationship("ports", "LabPort", "port", cardinality="many", on_delete="cascade")
    nodes = [
        kind("Host", [NAME], [children], hfid=BY_NAME),
        kind("Port", [NAME, attribute("note")], [relationship("host", "LabHost", "port")], hfid=BY_NAME),
        kind("Lease", [NAME], [relationship("port", "LabPort", "lease")], hfid=BY_NAME),
        kind("Vlan", [NAME], [relationship("hosts", "LabHost", "vlan", cardinality="many")], hfid=BY_NAME),
    ]
    with RunningSandbox({"main": "lists", "nodes": nodes, "generics": []}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
def poller(app: Application, cli: CommandLine) -> Poller:
    return Poller(app, cli)


@pytest.mark.parametrize(
    "nested",
    [
        ports(),
        ports("_parent.name"),
        ports("owner", transforms=[{"field": "owner", "expression": "{{ _parent.name }}"}]),
    ],
    ids=["parent", "name", "transform"],
)
async def test_only_a_missing_list_keeps_its_objects(poller: Poller, nested: Row) -> None:
    poller.mapping = [HOSTS, nested]
    await poller.sync(host("a", "a1 a2"), host("b", "b1"), host("c", "c1"), host("d", "d1"))

    result = await poller.sync(host("a", error="timeout"), host("b", ""), host("c", ports=None))
    assert poller.names == "a a1 a2 b c c1"
    (warning,) = result.plan.warnings
    assert "leaves 3 LabPort objects alone" in warning
    assert "'a1' stays, because the list is missing in hosts row 1" in warning
    assert await poller.list_unconfirmed() == []  # The warning reports these objects as a whole, in every pass.
    again = await poller.sync(host("a", error="timeout"), host("b", ""), host("c", ports=None), host("e", ""))
    assert again.plan.warnings == (warning,)

    plan = (await poller.sync(host("a", "a1 a2"), host("b", ""), host("c", "c1"), host("e", ""))).plan
    assert (plan.counts["create"], plan.counts["update"], await poller.list_unconfirmed()) == (0, 0, [])


async def test_list_that_no_row_has_is_no_mass_loss(poller: Poller) -> None:
    await poller.sync(host("a", "a1 a2 a3"), host("b", "b1 b2"))
    plan = (await poller.sync(host("a"), host("b"), options=PlanOptions(prune=True))).plan
    assert (poller.names, plan.counts["update"], plan.held_part) == ("a a1 a2 a3 b b1 b2", 0, None)
    assert is_settled((await poller.sync(host("a"), host("b"))).plan)


async def test_lists_inside_a_missing_list_are_missing_too(poller: Poller) -> None:
    leases = entry("LabLease", "hosts", ["name"], mapped("name", "_key"), mapped("port", "_parent", "LabPort"))
    poller.mapping = [leases | {"for_each": ["ports", "leases"]}, ports(), HOSTS]

    def port(name: str) -> Row:
        return {"name": name, "leases": {f"{name}x": {}}}

    await poller.sync(host("a", ports=[port("a1")]), host("b", ports=[port("b1"), port("b2"), port("b3")]))
    await poller.sync(host("a"), host("b", ports=[{"name": "b1"}, {"name": "b2", "leases": {}}]))
    assert poller.names == "a a1 a1x b b1 b1x b2"


async def test_entry_without_a_link_to_the_parent_drops_nothing_meanwhile(poller: Poller) -> None:
    poller.mapping = [nest("LabPort", "ports")]
    await poller.sync(host("a", "a1"), host("b", "b1"))
    await poller.sync(host("a"), host("b", ""))
    assert poller.names == "a1 b1"
    await poller.sync(host("a", "a1"), host("b", ""))
    assert poller.names == "a1"


async def test_excluded_parent_takes_the_items_of_its_missing_list_along(poller: Poller) -> None:
    is_live = {"operation": "!=", "value": "retired"}
    nested = ports("_parent.name", filters=[is_live | {"field": "_parent.state"}])
    poller.mapping = [HOSTS | {"filters": [is_live | {"field": "state"}]}, nested]
    await poller.sync(host("a", "a1", state="live"), host("b", "b1", state="live"))
    await poller.sync(host("a", state="retired"), host("b", state="live"))
    assert poller.names == "b b1"


async def test_invalid_parent_keeps_only_its_own_items(poller: Poller) -> None:
    await poller.sync(host("a", "a1"), host("b", "b1"))
    lenient = PlanOptions(prune=True, allow_rowcount_drop=True, continue_on_error=True)
    await poller.sync({"error": "timeout"}, host("b", ""), options=lenient)
    assert poller.names == "a a1 b"


async def test_items_follow_a_renamed_parent_and_are_not_missed(poller: Poller) -> None:
    poller.mapping = [HOSTS, ports(id_column="id")]
    poller.keys = {"track_renames": True}
    await poller.sync(host("a", "a1"), host("b", "b1"))
    await poller.sync(host("z", id="a"), host("b", "b1"))
    assert poller.names == "a1 b b1 z"

    await poller.sync(host("z", id="a", ports=[{"id": "a1", "name": "z1"}]), host("b", "b1"))
    assert poller.names == "b b1 z z1"  # The rename of a missed node would be held.


@pytest.mark.long
async def test_missing_list_neither_starts_nor_ends_a_grace_period(
    poller: Poller, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = LedgerClock(monkeypatch)
    poller.keys = {"prune_after": "7d"}
    await poller.sync(host("a", "a1 a2"))
    await poller.sync(host("a", "a1"))
    await poller.sync(host("a"))
    clock.advance(days=8)
    await poller.sync(host("a"))
    assert poller.names == "a a1 a2"
    await poller.sync(host("a", ""))
    assert poller.names == "a a1"


async def test_merged_object_keeps_its_link_to_the_parent_of_a_missing_list(poller: Poller) -> None:
    poller.mapping = [HOSTS, nest("LabVlan", "ports", mapped("hosts", "_parent", "LabHost"), merge_duplicates=True)]
    await poller.sync(host("a", "v1"), host("b", "v1"))
    assert is_settled((await poller.sync(host("a"), host("b", "v1"))).plan)
    assert (await poller.sync(host("a", ""), host("b", "v1"))).plan.counts["update"] == 1


@pytest.mark.parametrize("by_name", [False, True])
async def test_enriching_rows_of_a_missing_list_are_silent(poller: Poller, by_name: bool) -> None:
    await poller.sync(host("a", "a1"), host("b", "b1"))
    by_hostname = {"match": "hostname"}
    hosts = entry("LabHost", "hosts", ["name"], mapped("name") | by_hostname, update_only=True)
    link = mapped("host", "_parent.name", "LabHost") | by_hostname if by_name else mapped("host", "_parent", "LabHost")
    nested = nest("LabPort", "ports", link, mapped("note"), update_only=True) | {"identifiers": ["host", "name"]}
    poller.mapping = [nested] if by_name else [hosts, nested]
    poller.keys = {"name": "second"}
    await poller.sync(host("A.example", "a1"), host("B.example", "b1"))

    await poller.sync(host("A.example"), host("B.example", "b1"), host("printer"))
    assert await poller.list_unconfirmed() == ["a1.note"]


@pytest.mark.parametrize("failure", [None, "timeout", {"failed": True}, {"failed": True, "error": {"code": 1}}])
async def test_keyed_host_that_did_not_answer_keeps_its_ports(poller: Poller, failure: Any) -> None:
    name = mapped("name", "_key")
    poller.mapping = [
        entry("LabHost", "hosts", ["name"], name),
        entry("LabPort", "hosts", ["name"], name, mapped("host", "_parent._key", "LabHost"), for_each="."),
    ]
    await poller.sync_keyed(a={"a1": {}}, b={"b1": {}, "b2": {}})
    await poller.sync_keyed(a=failure, b={"b1": {}})
    assert poller.names == "a a1 b b1"


async def test_filter_neither_drops_nor_admits_a_host_that_did_not_answer(poller: Poller) -> None:
    filters = [{"field": "vendor", "operation": "==", "value": "acme"}]
    poller.mapping = [entry("LabHost", "hosts", ["name"], mapped("name", "_key"), filters=filters)]
    await poller.sync_keyed(a={"vendor": "acme"}, b={"vendor": "acme"})
    options = PlanOptions(prune=True, allow_rowcount_drop=True, continue_on_error=True)
    await poller.sync_keyed(options, a=None, b={"vendor": "acme"}, c=None)
    assert poller.names == "a b"
