"""Object history and blame."""

import pytest

from ledger.audit.history.object_history import History, get_history
from ledger.audit.history.state import list_states
from ledger.store.history import END_OF_LOG
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import CREATED, DELETED, make_covered_plan, tag
from tests.support.ledgers.blame import find, read_blame
from tests.support.ledgers.recorded_runs import Recorder


async def read_history(ledger: Ledger, name: str) -> History:
    return await get_history(ledger, await find(ledger, name))


@pytest.mark.rules("G3", "H16")
async def test_history_lists_outcomes_newest_first(projected: Ledger) -> None:
    entries = (await read_history(projected, "red")).entries
    assert [(item.run_id, item.outcome, item.attempt, item.source, item.actor, item.reason) for item in entries] == [
        ("run-doubt", "unknown", 1, "netbox", "ada", "ticket 7"),
        ("run-update", "applied", 2, "library", "bob", "colours of the year"),
        ("run-update", "unknown", 1, "library", "bob", "colours of the year"),
        ("run-create", "applied", 1, "netbox", "ada", "first import"),
    ]
    resumptions = [entry.resumption and (entry.resumption.actor, entry.resumption.reason) for entry in entries]
    assert resumptions == [None, ("eve", "looked, it is safe"), None, None]


@pytest.mark.rules("H16")
async def test_history_includes_previous_values(projected: Ledger) -> None:
    _, changed, _, created = (await read_history(projected, "red")).entries
    assert {name: (change.is_old_known, change.new) for name, change in created.changes.items()} == {
        "description": (False, "a"),
        "name": (False, "red"),
        "tags": (False, ["x"]),
    }
    # In an update, the fields that the coverage leaves out were unchanged.
    assert {name: (change.old, change.new) for name, change in changed.changes.items()} == {
        "description": ("a", "warm"),
        "name": ("red", "red"),
        "tags": (["x"], ["x"]),
    }


@pytest.mark.rules("G5", "G6")
async def test_blame_shows_last_write_and_later_unknown_outcomes(projected: Ledger) -> None:
    doubted, updated, _, _ = (await read_history(projected, "red")).entries
    blame = await read_blame(projected, "red")
    description, tags = blame.get_field("description"), blame.get_field("tags")
    assert (description.value, description.last_change, description.in_doubt) == ("warm", updated, [doubted])
    assert (tags.last_change, tags.in_doubt) == (updated, [])


async def test_blame_at_a_position_has_the_values_and_owners_of_that_time(projected: Ledger) -> None:
    _, _, lost, created = (await read_history(projected, "red")).entries
    description = (await read_blame(projected, "red", at=lost.position)).get_field("description")
    assert (description.value, description.owner) == ("a", "netbox")
    assert (description.last_change, description.in_doubt) == (created, [lost])
    assert (await read_blame(projected, "red")).get_field("description").owner == "library"
    assert (await read_blame(projected, "red", at=0)).fields == []


@pytest.mark.rules("G5")
async def test_failed_operation_is_in_the_history_but_not_in_the_blame(projected: Ledger) -> None:
    failed, created = (await read_history(projected, "blue")).entries
    attempted = failed.changes["description"]
    assert (failed.outcome, failed.error, attempted.old, attempted.new) == ("failed", "PeerNotFoundError", "b", "cold")
    description = (await read_blame(projected, "blue")).get_field("description")
    assert (description.value, description.last_change, description.in_doubt) == ("b", created, [])


@pytest.mark.rules("P111")
async def test_blame_shows_a_recorded_delete(projected: Ledger) -> None:
    blame = await read_blame(projected, "green")
    assert blame.recorded_delete is not None
    assert (blame.recorded_delete.run_id, blame.deletion) == (DELETED.run_id, None)
    assert blame.get_field("name").value == "green"


async def test_unconfirmed_create_has_a_history_that_its_node_inherits(recording: Recorder) -> None:
    plan, ledger = make_covered_plan("run-1", "netbox", [tag("red", note="new")]), recording.ledger
    await recording.commit(plan)
    await recording.started(plan)
    await recording.outcome(plan, 0, "unknown")
    blame = await read_blame(ledger, "red")
    [doubt] = blame.get_field("note").in_doubt
    assert (blame.node.node_id, blame.get_field("note").last_change, doubt.changes["note"].new) == (None, None, "new")
    [state] = await list_states(ledger, recording.binding_id, END_OF_LOG)
    assert state.list_doubts() == [{"position": doubt.position, "fields": {"name": "red", "note": "new"}}]

    await recording.outcome(plan, 0, "applied", attempt=2)
    history = await read_history(ledger, "red")
    assert (history.node.node_id, [entry.outcome for entry in history.entries]) == ("node-red", ["applied", "unknown"])
    assert (await read_blame(ledger, "red")).get_field("note").in_doubt == []


async def test_history_names_who_resumed_a_refused_run(recording: Recorder) -> None:
    await recording.commit(CREATED)
    await recording.refused(CREATED)
    await recording.submit_resume(CREATED, by="eve", reason="it is safe")
    await recording.started(CREATED, by="eve", reason="it is safe")
    await recording.outcome(CREATED, 0, "applied")

    [entry] = (await read_history(recording.ledger, CREATED.operations[0].identity["name"])).entries
    assert entry.resumption is not None
    assert (entry.resumption.actor, entry.resumption.reason) == ("eve", "it is safe")


@pytest.mark.rules("P89", "P90")
async def test_omitted_null_relationship_is_not_reported_as_written(recording: Recorder) -> None:
    plan = make_covered_plan("run-1", "netbox", [tag("red", description=None, parent=None)])
    await recording.commit(plan)
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied", omitted_fields=["parent"])

    [entry] = (await read_history(recording.ledger, "red")).entries
    [state] = await list_states(recording.ledger, recording.binding_id, END_OF_LOG)
    assert list(entry.changes) == list(state.fields) == ["description", "name"]
