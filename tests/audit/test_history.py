"""Object history and blame."""

from __future__ import annotations

import re
from typing import Any

import pytest

from ledger.audit.history.objects import ObjectHistory, load_history, require_histories
from ledger.audit.history.state import list_states
from ledger.core.errors import NotFoundError
from ledger.plan.model import PlannedOperation
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import (
    CREATED,
    DELETED,
    DOUBTED,
    TAG,
    UPDATED,
    commit,
    make_covered_plan,
    record_audit_scenario,
    tag,
)
from tests.support.ledgers.recorded_runs import Recorder, recorder
from tests.support.plans.operations import create, one


async def _load_tag_history(dsns: dict[str, str], name: str) -> ObjectHistory:
    """Load a tag's history with the reader role."""
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as ledger:
        history = await load_history(ledger, (await ledger.list_bindings())[0], TAG, {"name": name})
    assert history is not None
    return history


def _get_attribute(document: dict[str, Any], name: str) -> dict[str, Any]:
    attribute: dict[str, Any] = next(entry for entry in document["attributes"] if entry["name"] == name)
    return attribute


@pytest.mark.rules("G3", "H16")
async def test_history_lists_outcomes_in_order(scenario_dsns: dict[str, str]) -> None:
    document = (await _load_tag_history(scenario_dsns, "red")).to_dict()
    entries = [
        (entry["run_id"], entry["outcome"], entry["attempt"], entry["source"], entry["actor"], entry["reason"])
        for entry in document["assertions"]
    ]
    assert entries == [
        ("run-create", "applied", 1, "netbox", "ada", "first import"),
        ("run-update", "unknown", 1, "library", "bob", "colours of the year"),
        ("run-update", "applied", 2, "library", "bob", "colours of the year"),
        ("run-doubt", "unknown", 1, "netbox", "ada", "ticket 7"),
    ]
    positions = [entry["position"] for entry in document["assertions"]]
    assert positions == sorted(positions)
    assert [entry["plan_checksum"] for entry in document["assertions"]] == [
        CREATED.checksum,
        UPDATED.checksum,
        UPDATED.checksum,
        DOUBTED.checksum,
    ]
    first, _, second, _ = document["assertions"]
    assert first["resumed"] is None
    assert (second["resumed"]["by"], second["resumed"]["reason"]) == ("eve", "looked, it is safe")


@pytest.mark.rules("H16")
async def test_history_includes_previous_values(scenario_dsns: dict[str, str]) -> None:
    created, _, changed, _ = (await _load_tag_history(scenario_dsns, "red")).to_dict()["assertions"]
    # A create has no previous values. In an update, fields missing from the coverage were unchanged.
    assert created["fields"] == {
        "description": {"value": "a"},
        "name": {"value": "red"},
        "tags": {"value": ["x"]},
    }
    assert changed["fields"] == {
        "description": {"value": "warm", "before": "a"},
        "name": {"value": "red", "before": "red"},
        "tags": {"value": ["x"], "before": ["x"]},
    }


@pytest.mark.rules("G5", "G6")
async def test_blame_shows_last_write_and_later_unknown_outcomes(scenario_dsns: dict[str, str]) -> None:
    document = (await _load_tag_history(scenario_dsns, "red")).blame()
    description = _get_attribute(document, "description")
    assert (description["value"], description["run_id"], description["actor"]) == ("warm", "run-update", "bob")
    assert description["before"] == "a"
    assert [(entry["value"], entry["run_id"]) for entry in description["earlier"]] == [("a", "run-create")]
    assert [(entry["value"], entry["run_id"]) for entry in description["in_doubt"]] == [("a", "run-doubt")]
    tags = _get_attribute(document, "tags")
    assert (tags["run_id"], tags["in_doubt"]) == ("run-update", [])


@pytest.mark.rules("G5")
async def test_blame_ignores_failed_and_unattempted_operations(scenario_dsns: dict[str, str]) -> None:
    document = (await _load_tag_history(scenario_dsns, "blue")).blame()
    description = _get_attribute(document, "description")
    assert (description["value"], description["run_id"]) == ("b", "run-create")
    assert (description["earlier"], description["in_doubt"]) == ([], [])


@pytest.mark.rules("P111")
async def test_blame_lists_recorded_deletes(scenario_dsns: dict[str, str]) -> None:
    document = (await _load_tag_history(scenario_dsns, "green")).blame()
    assert [entry["run_id"] for entry in document["deletes_recorded"]] == [DELETED.run_id]
    assert _get_attribute(document, "name")["run_id"] == "run-create"


@pytest.mark.rules("H16")
async def test_recreated_object_does_not_inherit_blame(private_dsns: dict[str, str]) -> None:
    again = make_covered_plan("run-again", "netbox", [tag("red", note="back")])
    async with recorder(private_dsns) as recording:
        await record_audit_scenario(recording)
        await commit(recording, again, actor="ada", reason="")
        await recording.started(again)
        await recording.outcome(again, 0, "unknown")
        await recording.outcome(again, 0, "applied", attempt=2, node_id="node-new")
        rows = await recording.ledger.list_bindings()
        new, old = await require_histories(recording.ledger, rows, TAG, [{"name": "red"}])
    assert [entry.result for entry in new.assertions] == ["unknown", "applied"]
    assert [attribute.name for attribute in new.blame_attributes()] == ["name", "note"]
    [change] = new.blame()["node_changes"]
    assert (change["run_id"], change["node_id"], change["before"]) == ("run-again", "node-new", "node-red")
    assert (len(old.assertions), old.blame()["node_changes"]) == (4, [])


def _rack(name: str, site: str) -> PlannedOperation:
    identity = {"name": name, "site": {"identity": {"name": site}, "peer_kind": "LocationSite"}}
    return create("LocationRack", identity, {"name": name}, one("site", "LocationSite", name=site))


@pytest.mark.rules("H16")
async def test_object_is_found_by_partial_identity(private_dsns: dict[str, str]) -> None:
    racks = make_covered_plan("run-racks", "netbox", [_rack("r1", "lab"), _rack("r1", "attic"), _rack("r2", "lab")])
    async with recorder(private_dsns) as recording:
        await commit(recording, racks, actor="ada", reason="")
        await recording.started(racks)
        for ordinal in range(3):
            await recording.outcome(racks, ordinal, "applied")
        await recording.ended(racks, "run.applied")
        rows = await recording.ledger.list_bindings()

        async def look_up(**identity: str) -> tuple[str, str]:
            histories = await require_histories(recording.ledger, rows, "LocationRack", [identity])
            return str(histories[0].identity["name"]), str(histories[0].identity["site"]["identity"]["name"])

        assert await look_up(name="r1", site="attic") == ("r1", "attic")
        assert await look_up(**{"name": "r1", "site.name": "lab"}) == ("r1", "lab")
        assert await look_up(name="r2") == ("r2", "lab")
        with pytest.raises(NotFoundError, match=r"matches 2 objects: LocationRack '") as raised:
            await look_up(name="r1")
        assert "attic" in raised.value.message
        with pytest.raises(NotFoundError, match=r"no LocationRack with name=\"r1\", site=\"cellar\""):
            await look_up(name="r1", site="cellar")
        assert await look_up(site="attic") == ("r1", "attic")


@pytest.mark.parametrize(
    ("kind", "identity", "pattern"),
    [
        ("BuiltinTags", {"name": "red"}, r"no object of the kind BuiltinTags \(did you mean BuiltinTag\?\)"),
        ("Pear", {"name": "red"}, "no object of the kind Pear"),
        (TAG, {"name": "gren"}, r'no BuiltinTag with name="gren" \(did you mean name="green"\?\)'),
        (TAG, {"name": "pink"}, 'no BuiltinTag with name="pink"'),
        (TAG, {"label": "red"}, r"named like BuiltinTag "),
    ],
)
async def test_typo_gets_suggestion(
    scenario_dsns: dict[str, str], kind: str, identity: dict[str, Any], pattern: str
) -> None:
    async with await Ledger.open(scenario_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        with pytest.raises(NotFoundError) as raised:
            await require_histories(ledger, await ledger.list_bindings(), kind, [identity])
    assert re.search(pattern, raised.value.message)


async def test_unknown_object_raises_error(scenario_dsns: dict[str, str]) -> None:
    async with await Ledger.open(scenario_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        rows = await ledger.list_bindings()
        with pytest.raises(NotFoundError, match="pink"):
            await require_histories(ledger, rows, TAG, [{"name": "pink"}])
        # The first candidate that matches is used.
        histories = await require_histories(ledger, rows, TAG, [{"name": 1}, {"name": "red"}])
    assert [entry.identity for entry in histories] == [{"name": "red"}]


async def test_history_names_who_resumed_a_refused_run(recording: Recorder) -> None:
    await recording.commit(CREATED)
    await recording.refused(CREATED)
    await recording.submit_resume(CREATED, by="eve", reason="it is safe")
    await recording.started(CREATED, by="eve", reason="it is safe")
    await recording.outcome(CREATED, 0, "applied")

    [row] = await recording.ledger.list_bindings()
    [history] = await require_histories(recording.ledger, [row], TAG, [CREATED.operations[0].identity])
    [write] = history.to_dict()["assertions"]
    assert (write["resumed"]["by"], write["resumed"]["reason"]) == ("eve", "it is safe")


@pytest.mark.rules("P89", "P90")
async def test_omitted_null_relationship_is_not_reported_as_written(recording: Recorder) -> None:
    plan = make_covered_plan("run-1", "netbox", [tag("red", description=None, parent=None)])
    await recording.commit(plan)
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied", omitted_fields=["parent"])

    [row] = await recording.ledger.list_bindings()
    [history] = await require_histories(recording.ledger, [row], TAG, [{"name": "red"}])
    [state] = await list_states(recording.ledger, row, until=row.head_position)
    assert history.assertions[-1].fields == state.fields == {"name": "red", "description": None}
    assert [attribute.name for attribute in history.blame_attributes()] == ["description", "name"]
