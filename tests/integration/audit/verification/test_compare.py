"""Comparison of a ledger with an earlier export."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

import pytest

from ledger.audit.checkpoints.publish import compute_seal
from ledger.audit.export.reader import ExportedLedger
from ledger.audit.export.writer import export_binding
from ledger.audit.verification import compare
from ledger.audit.verification.compare import Comparison, compare_copies
from ledger.audit.verification.verify import verify_binding
from ledger.events.catalog import new_event
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import CREATED
from tests.support.ledgers.recorded_runs import BINDING
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tampering import rechain, unguarded

pytestmark = pytest.mark.integration


@pytest.fixture
async def ledger(scenario_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(scenario_dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


@pytest.fixture
async def exported(ledger: Ledger, tmp_path: Path) -> Path:
    await export_binding(
        ledger, (await ledger.list_bindings())[0], tmp_path / "export", program="tests", row_group_size=10
    )
    return tmp_path / "export"


async def _compare(ledger: Ledger, exported: Path) -> Comparison:
    with closing(ExportedLedger(exported)) as there:
        return await compare_copies(ledger, (await ledger.list_bindings())[0], there, (await there.list_bindings())[0])


async def _edit_and_rechain(dsns: dict[str, str], *statements: str) -> None:
    """Run statements as a superuser and recompute the chain."""
    async with connection_to(dsns["admin"]) as admin, unguarded(admin):
        for statement in statements:
            assert not (await admin.execute(statement)).endswith(" 0")
        await rechain(admin)


@pytest.mark.rules("G8")
async def test_g08_older_copy_is_consistent_prefix(ledger: Ledger, exported: Path) -> None:
    head = (await ledger.list_bindings())[0].head_position
    comparison = await _compare(ledger, exported)
    assert (comparison.is_consistent, comparison.compared, comparison.trailing_here) == (True, head, 0)

    row = (await ledger.list_bindings())[0]
    seal = await compute_seal(ledger, CREATED.checksum)
    await ledger.append_control(row.id, [new_event("plan.sealed", seal, url=row.url, branch=row.branch, n="later")])
    comparison = await _compare(ledger, exported)
    assert (comparison.is_consistent, comparison.compared, comparison.trailing_here) == (True, head, 1)


@pytest.mark.rules("G8")
async def test_g08_changed_event_is_reported_with_fields(
    scenario_dsns: dict[str, str], ledger: Ledger, exported: Path
) -> None:
    await _edit_and_rechain(
        scenario_dsns,
        "update ledger.event set body = replace(body, '\"bob\"', '\"eve\"') where kind = 'plan.committed'"
        " and body like '%\"bob\"%'",
    )
    comparison = await _compare(ledger, exported)
    (difference,) = comparison.differences
    document = difference.to_dict()
    assert (document["change"], document["kind"], document["run_id"]) == ("changed", "plan.committed", "run-update")
    assert document["fields"] == {"body.commit.actor": {"here": "eve", "there": "bob"}}
    assert document["position"] == document["position_there"]
    assert (comparison.is_consistent, comparison.total) == (False, 1), "later hashes are not reported"


@pytest.mark.rules("G8")
@pytest.mark.parametrize("ahead", [1_000, 1])
async def test_g08_copies_realign_after_removed_event(
    scenario_dsns: dict[str, str], ledger: Ledger, exported: Path, monkeypatch: pytest.MonkeyPatch, ahead: int
) -> None:
    monkeypatch.setattr(compare, "_LOOKAHEAD", ahead)
    await _edit_and_rechain(scenario_dsns, "delete from ledger.event where kind = 'operation.failed'")
    comparison = await _compare(ledger, exported)
    assert not comparison.is_consistent
    first = comparison.differences[0] if ahead > 1 else comparison.differences[1]
    assert (first.change, first.there and first.there.kind) == ("only there", "operation.failed")
    if ahead > 1:
        assert comparison.total == 1


@pytest.mark.rules("G8")
async def test_g08_truncation_and_changed_hash_are_reported(
    scenario_dsns: dict[str, str], ledger: Ledger, exported: Path
) -> None:
    head = (await ledger.list_bindings())[0].head_position
    async with connection_to(scenario_dsns["admin"]) as admin, unguarded(admin):
        await admin.execute("delete from ledger.event where position > $1", head - 2)
        await admin.execute("update ledger.event set hash = prev_hash where position = 3")
    comparison = await _compare(ledger, exported)
    assert (comparison.is_consistent, comparison.trailing_there) == (False, 2)
    (difference,) = comparison.differences
    assert (difference.to_dict()["position"], list(difference.diff_fields())) == (3, ["hash"])


async def test_unreadable_event_ends_comparison(scenario_dsns: dict[str, str], ledger: Ledger, exported: Path) -> None:
    async with connection_to(scenario_dsns["admin"]) as admin, unguarded(admin):
        await admin.execute("update ledger.event set recorded_at = '50000-01-01' where position = 5")
    comparison = await _compare(ledger, exported)
    assert not comparison.is_consistent
    assert comparison.unreadable
    assert not (await verify_binding(ledger, BINDING)).is_intact
