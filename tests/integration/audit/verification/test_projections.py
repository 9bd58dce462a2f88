"""The ``projections`` level of verify (G9)."""

from __future__ import annotations

import pytest

from ledger.audit.model.report import Level, LevelReport, Status
from ledger.audit.verification import projections
from ledger.audit.verification.verify import verify_binding
from ledger.events.catalog import StoredEvent
from ledger.events.encoding import decode_event
from ledger.store.ledger import Ledger
from ledger.store.projections import ProjectionStore
from tests.support.ledgers.recorded_runs import BINDING, make_plan, recorder
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.integration


@pytest.fixture
async def folded_dsns(scenario_dsns: dict[str, str]) -> dict[str, str]:
    async with await ProjectionStore.open(scenario_dsns["projector"], allow_unsafe_fsync=True) as store:
        await store.catch_up()
    return scenario_dsns


async def _verify_projections(dsns: dict[str, str]) -> LevelReport:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as ledger:
        return (await verify_binding(ledger, BINDING)).get_level(Level.PROJECTIONS)


async def test_verify_checks_applied_operations_in_batches(
    private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Fails if a new fold or a new field in ``operation.applied`` disables the fast path."""
    async with recorder(private_dsns) as recording:
        await recording.whole_run(make_plan(creates=30))
    async with await ProjectionStore.open(private_dsns["projector"], allow_unsafe_fsync=True) as store:
        await store.catch_up()
    decoded_kinds = []

    def decode_and_count(data: bytes, event_hash: bytes) -> StoredEvent:
        event = decode_event(data, event_hash)
        decoded_kinds.append(event.kind)
        return event

    monkeypatch.setattr("ledger.audit.verification.events.decode_event", decode_and_count)
    monkeypatch.setattr("ledger.projections.fold.decode_event", decode_and_count)
    assert (await _verify_projections(private_dsns)).status is Status.PASSED
    assert decoded_kinds.count("operation.applied") == 1, "only the binding's status needs the last event"


@pytest.mark.rules("G9")
async def test_g09_stored_projections_match_rebuild(
    folded_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    # Force documents to be finalised while their runs are still open.
    monkeypatch.setattr(projections, "_MAX_OPEN_ITEMS", 1)
    level = await _verify_projections(folded_dsns)
    async with connection_to(folded_dsns["admin"]) as admin:
        documents = await admin.fetchval(
            "select count(*) from ledger.projection_document where projection <> 'ownership'"
        )
    assert (level.status, level.checked, level.unchecked) == (Status.PASSED, documents, [])


@pytest.mark.rules("G9")
async def test_g09_level_is_unchecked_without_projections(scenario_dsns: dict[str, str]) -> None:
    level = await _verify_projections(scenario_dsns)
    assert level.status is Status.NOT_CHECKED
    assert level.unchecked


_EDITS = {
    "a document": "update ledger.projection_document set document = replace(document, 'ada', 'eve') where item = ''",
    "an outcome": "update ledger.projection_document set document = replace(document, 'unknown', 'applied')",
    "a missing document": "delete from ledger.projection_document where item <> '' and subject = 'run-update'",
    "an extra document": (
        "insert into ledger.projection_document select projection, version, slot, binding_id, 'run-x', item, document"
        " from ledger.projection_document where subject = 'run-create' and item = ''"
    ),
    "swapped documents": (
        "update ledger.projection_document d set document = o.document from ledger.projection_document o"
        " where d.projection = o.projection and d.item = o.item and d.item = '' and d.subject = 'run-create'"
        " and o.subject = 'run-update'"
    ),
    "the cursor's hash": "update ledger.projection_cursor set hash = sha256('x')",
    "the cursor": "update ledger.projection_cursor set position = position - 1",
    "a missing cursor": "delete from ledger.projection_cursor where projection = 'runs'",
    "a cursor at zero": "update ledger.projection_cursor set position = 0 where projection = 'runs'",
}


@pytest.mark.rules("G9")
@pytest.mark.parametrize("statement", _EDITS.values(), ids=_EDITS)
async def test_g09_edited_projection_is_detected(folded_dsns: dict[str, str], statement: str) -> None:
    async with connection_to(folded_dsns["admin"]) as admin:
        await admin.execute(statement)
    level = await _verify_projections(folded_dsns)
    assert level.status is Status.FAILED
    assert {finding.code for finding in level.findings} == {"ProjectionMismatch"}


@pytest.mark.rules("G9")
@pytest.mark.parametrize("how", ["delete from", "update"])
async def test_g09_empty_projection_is_reported_as_unchecked(folded_dsns: dict[str, str], how: str) -> None:
    where = "where projection = 'runs'"
    async with connection_to(folded_dsns["admin"]) as admin:
        await admin.execute(f"delete from ledger.projection_document {where}")
        changed = "set position = 0" if how == "update" else ""
        await admin.execute(f"{how} ledger.projection_cursor {changed} {where}")
    level = await _verify_projections(folded_dsns)
    assert level.total == 0
    assert level.checked > 0
    assert [note for note in level.unchecked if note.startswith("runs/")] == level.unchecked != []


@pytest.mark.rules("G9")
async def test_g09_digest_key_differs_per_verification(folded_dsns: dict[str, str]) -> None:
    # With a predictable hash, an attacker could craft documents that have the right sum.
    async with await Ledger.open(folded_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        row = (await ledger.list_bindings())[0]
        once, again = [await projections.load_projections(ledger, row) for _ in range(2)]
    assert len(once) == len(again) > 0
    for first, second in zip(once, again, strict=True):
        assert first.stored.count == second.stored.count
        assert first.stored.value != second.stored.value
