# mypy: ignore-errors
"""Plans share their unchanged coverage lines, and each report is still restored exactly (G8)."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection
from dataclasses import replace
from typing import Any

import pytest

from ledger.audit.history.before_images import find_coverage
from ledger.audit.verify import verify_binding
from ledger.plan.canonical import canonical_json_bytes, operation_id
from ledger.plan.coverage import CoverageLine, MappingEntry, Providers, encode_coverage
from ledger.plan.manifest import encode_checksum_body, plan_checksum
from ledger.store.ledger import Ledger
from tests.support.ledgers.recorded_runs import BINDING, RecordedPlan, make_plan, recorder
from tests.support.ledgers.store import TinyPlan
from tests.support.ledgers.tampering import unguarded

pytestmark = pytest.mark.integration

OBJECTS = 30


@pytest.fixture(autouse=True)
def _use_small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.store.coverage._PAGE_LINES", 4)
    monkeypatch.setattr("ledger.store.plans._CHUNK_LINES", 7)


def _build_report(creates: Collection[int], *, tiers: int = 2) -> list[bytes]:
    lines = []
    for number in range(OBJECTS):
        identity, is_new = {"name": f"create-{number}"}, number in creates
        line = CoverageLine(
            kind="BuiltinTag",
            identity=identity,
            action="create" if is_new else "none",
            tier=0 if is_new else number % tiers,
            operation_id=operation_id("create", "BuiltinTag", identity) if is_new else None,
            destination_id=None if is_new else f"node-{number}",
            entry=MappingEntry(index=0, name='tags \u2028 \x00 ☃,"tier":1}'),
            providers=Providers(source="csv", destination="infrahub"),
        )
        lines.append(line)
    return list(encode_coverage(lines))


def _build_plan(creates: int) -> RecordedPlan:
    plan, report = make_plan(creates=creates, deletes=0), _build_report(range(creates))
    document = json.loads(plan.manifest)
    document["coverage"]["digest"] = hashlib.sha256(b"".join(report)).hexdigest()
    checksum = plan_checksum(document, b"".join(plan.lines))
    manifest = canonical_json_bytes({**document, "plan_checksum": checksum})
    body = encode_checksum_body(document)
    return replace(plan, manifest=manifest, body=body, checksum=checksum, coverage=tuple(report))


async def _assert_round_trip(ledger: Ledger, report: list[bytes]) -> str:
    plan = TinyPlan.of([hashlib.sha256(b"".join(report)).hexdigest()])
    await plan.store(ledger, report)
    assert [line async for line in ledger.iter_coverage_lines(plan.checksum)] == report
    rows = await ledger.count_plan_rows(plan.checksum)
    assert (rows.coverage, rows.coverage_misplaced) == (len(report), 0)
    return plan.checksum


async def _count_rows(admin: Any) -> list[int]:
    return [await admin.fetchval(f"select count(*) from ledger.{name}") for name in ("coverage_pool", "plan_coverage")]


@pytest.mark.rules("G8")
async def test_plan_stores_only_its_changed_lines(ledger: Ledger, admin: Any) -> None:
    await _assert_round_trip(ledger, _build_report(()))
    await _assert_round_trip(ledger, _build_report(range(0, OBJECTS, 3)))
    await _assert_round_trip(ledger, _build_report([5], tiers=12))
    assert await _count_rows(admin) == [OBJECTS, 11]


async def test_unsorted_repeated_and_malformed_lines_round_trip(ledger: Ledger) -> None:
    report = _build_report([1, 2])
    await _assert_round_trip(ledger, [report[9], *report, b'{"action":"none",,"tier":3}\n', *reversed(report)])


@pytest.mark.rules("H16")
async def test_line_of_operation_is_found_between_pooled_lines(ledger: Ledger) -> None:
    report = _build_report(range(0, OBJECTS, 4))
    checksum = await _assert_round_trip(ledger, report)
    records = [record for record in map(json.loads, report) if record["action"] == "create"]
    assert [await find_coverage(ledger, checksum, record) for record in records] == records


async def test_run_pools_next_lines_of_the_objects_that_it_wrote(private_dsns: dict[str, str], admin: Any) -> None:
    plan = _build_plan(OBJECTS)
    async with recorder(private_dsns) as recording:
        await recording.commit(plan)
        await recording.started(plan)
        for ordinals in (range(10), range(10, OBJECTS)):
            for ordinal in ordinals:
                await recording.outcome(plan, ordinal, "applied")
            await recording.ledger.pool_next_coverage(recording.binding_id, plan.run_id, plan.checksum)
            assert await _count_rows(admin) == [ordinals.stop, OBJECTS]
        await _assert_round_trip(recording.ledger, _build_report(()))
    assert await _count_rows(admin) == [OBJECTS, OBJECTS]


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    "statement",
    [
        "update ledger.coverage_pool set prefix = replace(prefix, 'node-', 'edon-') where id = 3",
        "update ledger.coverage_pool set sort_key = '' where id = 3",
        "delete from ledger.coverage_pool where id = 3",
        "update ledger.plan_coverage_range set ids = ids + '{[900,901)}'",
        "update ledger.plan_coverage set ordinal = ordinal + 1",
    ],
)
async def test_tampering_is_detected_and_spares_later_plans(
    private_dsns: dict[str, str], admin: Any, statement: str
) -> None:
    async with recorder(private_dsns) as recording:
        await recording.whole_run(_build_plan(1))
        assert (await verify_binding(recording.ledger, BINDING)).is_intact
        async with unguarded(admin):
            await admin.execute(statement)
        assert not (await verify_binding(recording.ledger, BINDING)).is_intact
        await _assert_round_trip(recording.ledger, _build_report(()))
