"""The order, counts, search and values of a review."""

from typing import Any

import pytest

from ledger.plan.coverage import CoverageLine
from ledger.plan.model import PlannedOperation, RemovedObject
from ledger.review.listing import Category, ChangeList, ObjectChange
from tests.support.plans.committed import changed_tag, tag
from tests.support.plans.operations import delete, executed_delete, step


def cover(name: str, action: str, operation: PlannedOperation | None = None, **fields: Any) -> CoverageLine:
    fields |= {"entry": {"index": 0, "name": "tags"}, "providers": {"source": "jsonl", "destination": "infrahub"}}
    fields |= {"kind": TAG, "identity": {"name": name}, "action": action, "destination_id": f"node-{name}"}
    return CoverageLine.model_validate({**fields, "operation_id": operation and operation.operation_id})


def removed(kind: str, name: str, *secrets: str) -> RemovedObject:
    return RemovedObject(id=name, kind=kind, identity={"name": name}, values={"u": 4}, links={}, secrets=list(secrets))


def search(text: str = "", kind: str | None = None, category: Category | None = None) -> dict[str, ObjectChange]:
    return {
        change.identity["name"]: change for change in map(CHANGES.build_change, CHANGES.filter(text, kind, category))
    }


TAG = "BuiltinTag"
RED = changed_tag("red", "node-red", note="Zürich", unreported="x")
CONFLICT = {"field": "note", "value": "ours", "owner": "cmdb", "owner_value": "theirs", "status": "open"}
OPERATIONS = [
    tag("port10", password="hunter2"),
    tag("port2"),
    RED,
    delete(TAG, {"name": "orphan"}),
    executed_delete(removed("Device", "sw1"), removed("Port", "eth0", "psk"), removed("Port", "eth1")),
    step(tag("port2"), {"note": "later"}),
]
CHANGES = ChangeList(
    OPERATIONS,
    [
        cover(
            "red",
            "update",
            RED,
            differences={"note": {"observed": "Bern", "desired": "Zürich"}},
            protected={"note": ["eve"]},
        ),
        cover("same", "none"),
        cover("invalid", "skip", reason="its site is missing"),
        cover("disputed", "none", conflicts=[CONFLICT]),
    ],
)


def test_deletes_and_conflicts_come_first() -> None:
    assert list(search()) == ["sw1", "disputed", "red", "port2", "port10", "invalid", "orphan"]


def test_counts_include_cascades_but_not_steps() -> None:
    tags = {"conflict": 1, "protected": 1, "update": 1, "create": 2, "skip": 1, "kept": 1}
    assert CHANGES.counts_by_kind == {"Device": {"delete": 1}, "Port": {"delete": 2}, TAG: tags}


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("ZÜRICH", "red"),
        ("bern note", "red"),
        ("eth1", "sw1"),
        ("theirs", "disputed"),
        ("missing", "invalid"),
        ("later", "port2"),
    ],
)
def test_search_finds_values_cascades_and_reasons(text: str, name: str) -> None:
    assert list(search(text)) == [name]


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ('19" rack', ["rack"]),
        (r'"19\" rack"', ["rack"]),
        (r"CORP\ada", ["ada", "adam", "disputed"]),
        (r'"CORP\ada"', ["ada"]),
    ],
)
def test_search_finds_quotes_and_backslashes_as_typed_or_as_shown(text: str, names: list[str]) -> None:
    operations = [tag("rack", note='19" rack'), tag("ada", note=r"CORP\ada"), tag("adam", note=r"CORP\adam")]
    disputed = cover("disputed", "none", conflicts=[CONFLICT | {"value": r"CORP\adam"}])
    found = ChangeList(operations, [disputed]).filter(text, None, None)
    assert sorted(str(resource.identity["name"]) for resource in found) == names


def test_filters_combine() -> None:
    assert len(CHANGES.filter("", None, "write")) == 4
    assert list(search(kind="Port")) == ["sw1"]
    assert list(search(category="protected")) == ["red"]
    assert list(search("10", TAG, "create")) == ["port10"]


def test_changes_show_everything_that_is_written() -> None:
    changes = search()
    [note] = changes["red"].fields
    assert (note.old, note.new, note.warning) == ('"Bern"', '"Zürich"', "protected by eve")
    assert [item.field for item in changes["red"].also_sent] == ["unreported"]
    assert (changes["port2"].ordinals, changes["port2"].fields[0].new) == ([1, 5], '"later"')
    assert changes["sw1"].cascade == ["Port 'eth0'", "Port 'eth1'"]
    assert [(item.old, item.warning) for item in changes["sw1"].fields] == [("4", None), (None, "not restorable")]
    assert 'the owner cmdb has "theirs"' in changes["disputed"].conflicts[0]


@pytest.mark.rules("G12")
def test_secret_is_neither_shown_nor_searchable() -> None:
    assert "hunter2" not in search()["port10"].model_dump_json()
    assert search("hunter") == {}
