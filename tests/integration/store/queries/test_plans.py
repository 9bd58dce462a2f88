"""Storage of plans, artifacts and event details (G1, G8)."""

from __future__ import annotations

import asyncio
import hashlib
from dataclasses import replace
from typing import Any

import asyncpg
import pytest

from ledger.store.errors import IntegrityError, StoreError
from ledger.store.ledger import Ledger
from ledger.store.records import StoredArtifact
from tests.support.ledgers.store import TinyPlan, connection_to
from tests.support.proxies.postgres import postgres_proxy

pytestmark = pytest.mark.integration

NAMES = ["prod", "\u2028 \u0085 \x0b \r", "☃"]
COVERAGE = [b'{"action":"none"}\n', '{"identity":{"name":"é"}}\n'.encode()]


@pytest.mark.rules("G1", "G8")
async def test_g08_plan_round_trips_exactly(ledger: Ledger) -> None:
    plan = TinyPlan.of(NAMES)
    await plan.store(ledger, COVERAGE)
    lines = [line async for line in ledger.iter_plan_lines(plan.checksum)]
    stored = await ledger.get_plan(plan.checksum)
    assert stored is not None
    assert tuple(lines) == plan.lines
    assert hashlib.sha256(stored.body + b"".join(lines)).hexdigest() == plan.checksum
    assert (stored.operations_count, stored.coverage_count) == (3, 2)
    assert [line async for line in ledger.iter_coverage_lines(plan.checksum)] == COVERAGE


@pytest.mark.rules("G7")
async def test_g07_concurrent_stores_create_one_plan(ledger: Ledger) -> None:
    plan = TinyPlan.of(NAMES)
    await asyncio.gather(*(plan.store(ledger, COVERAGE) for _ in range(4)))
    assert [line async for line in ledger.iter_plan_lines(plan.checksum)] == list(plan.lines)


@pytest.mark.rules("G1", "G8")
async def test_g01_checksum_mismatch_stores_nothing(ledger: Ledger) -> None:
    plan = TinyPlan.of(NAMES)
    changed = (
        replace(plan, lines=(*plan.lines[:2], plan.lines[2].replace("☃".encode(), b"x"))),
        replace(plan, lines=plan.lines[:2], object_keys=plan.object_keys[:2]),
        replace(plan, lines=plan.lines[::-1]),
        replace(plan, body=b'{"format_version":4}'),
        replace(plan, checksum="0" * 64),
    )
    for other in changed:
        with pytest.raises(IntegrityError, check=lambda error: error.sqlstate == "LG019"):
            await other.store(ledger)
        assert await ledger.get_plan(other.checksum) is None
    with pytest.raises(StoreError):
        [line async for line in ledger.iter_plan_lines(plan.checksum)]
    await plan.store(ledger)


@pytest.mark.rules("G8")
async def test_g08_different_content_for_stored_checksum_is_rejected(ledger: Ledger) -> None:
    plan = TinyPlan.of(NAMES)
    await plan.store(ledger, COVERAGE)
    with pytest.raises(IntegrityError, check=lambda error: error.sqlstate == "LG019"):
        await replace(plan, body=b'{"format_version":4}').store(ledger, COVERAGE)
    for coverage in (None, COVERAGE[:1], COVERAGE[::-1]):
        with pytest.raises(IntegrityError, check=lambda error: error.sqlstate == "LG019"):
            await plan.store(ledger, coverage)


async def test_empty_plan_and_missing_coverage_are_supported(ledger: Ledger) -> None:
    empty = TinyPlan.of([])
    await empty.store(ledger, [])
    assert [line async for line in ledger.iter_plan_lines(empty.checksum)] == []
    bare = TinyPlan.of(["a"])
    await bare.store(ledger)
    stored = await ledger.get_plan(bare.checksum)
    assert stored is not None
    assert stored.coverage_count is None
    assert [line async for line in ledger.iter_coverage_lines(bare.checksum)] == []


async def test_multi_page_plan_keeps_order(ledger: Ledger) -> None:
    plan = TinyPlan.of([f"name {n}" for n in range(10_001)])
    await plan.store(ledger)
    assert tuple([line async for line in ledger.iter_plan_lines(plan.checksum)]) == plan.lines


@pytest.mark.slow
async def test_plan_with_huge_lines_round_trips(ledger: Ledger) -> None:
    plan = TinyPlan.of([letter * (5 * 1024 * 1024) for letter in "abc"])
    await plan.store(ledger)
    assert tuple([line async for line in ledger.iter_plan_lines(plan.checksum)]) == plan.lines


@pytest.mark.rules("G8")
async def test_g08_unsealed_plan_is_rolled_back(private_dsns: dict[str, str]) -> None:
    async with connection_to(private_dsns["writer"]) as connection:
        with pytest.raises(asyncpg.ForeignKeyViolationError):
            await connection.execute("select ledger.open_plan_v1(sha256('x'), '{}', 0, null, null)")
        assert await connection.fetchval("select count(*) from ledger.plan") == 0


@pytest.mark.rules("G8")
async def test_g08_sealed_plan_rejects_new_lines(ledger: Ledger, private_dsns: dict[str, str]) -> None:
    plan = TinyPlan.of(["a"])
    await plan.store(ledger)
    async with connection_to(private_dsns["writer"]) as connection:
        for statement in (
            "select ledger.add_plan_lines_v1($1, 1, array[E'{}\\n'], array[sha256('x')])",
            "select ledger.add_plan_coverage_v1($1, 0, array[E'{}\\n'])",
            "select ledger.seal_plan_v1($1)",
        ):
            with pytest.raises(asyncpg.PostgresError) as exc_info:
                await connection.execute(statement, bytes.fromhex(plan.checksum))
            assert exc_info.value.sqlstate == "LG021"


@pytest.mark.rules("G8")
async def test_g08_sealing_checks_counts_and_digests(private_dsns: dict[str, str]) -> None:
    plan = TinyPlan.of(["a"])
    digest = hashlib.sha256(b"{}\n").digest()
    async with connection_to(private_dsns["writer"]) as connection:
        for count, coverage_count, coverage_digest in ((2, 1, digest), (1, 2, digest), (1, 1, bytes(32))):
            with pytest.raises(asyncpg.PostgresError) as exc_info:
                async with connection.transaction():
                    checksum = bytes.fromhex(plan.checksum)
                    await connection.execute(
                        "select ledger.open_plan_v1($1, $2, $3, $4, $5)",
                        checksum,
                        plan.body.decode(),
                        count,
                        coverage_count,
                        coverage_digest,
                    )
                    await connection.execute(
                        "select ledger.add_plan_lines_v1($1, 0, $2, $3)",
                        checksum,
                        [plan.lines[0].decode()],
                        [plan.object_keys[0]],
                    )
                    await connection.execute("select ledger.add_plan_coverage_v1($1, 0, $2)", checksum, ["{}\n"])
                    await connection.execute("select ledger.seal_plan_v1($1)", checksum)
            assert exc_info.value.sqlstate == "LG019"


async def test_invalid_object_keys_are_rejected(ledger: Ledger) -> None:
    plan = TinyPlan.of(["a", "b"])
    with pytest.raises(StoreError):
        await replace(plan, object_keys=plan.object_keys[:1]).store(ledger)
    with pytest.raises(StoreError):
        await replace(plan, object_keys=(b"short", b"short")).store(ledger)


@pytest.mark.rules("G7")
async def test_g07_plan_is_stored_once_after_lost_response(private_dsns: dict[str, str]) -> None:
    async with (
        postgres_proxy(private_dsns["writer"]) as (proxy, dsn),
        await Ledger.open(dsn, connections=1, allow_unsafe_fsync=True) as ledger,
    ):
        await TinyPlan.of(["warm up"]).store(ledger)
        # begin, open, lines, seal: the next message is the commit.
        proxy.arm("lose response", after=4)
        plan = TinyPlan.of(NAMES)
        await plan.store(ledger)
        assert proxy.triggered.is_set()
        assert proxy.accepted == 2
        assert tuple([line async for line in ledger.iter_plan_lines(plan.checksum)]) == plan.lines


@pytest.mark.rules("G1", "G7")
async def test_g01_artifact_is_stored_once_with_raw_bytes(ledger: Ledger, binding_id: int) -> None:
    plan = TinyPlan.of(["a"])
    values: dict[str, Any] = {
        "binding_id": binding_id,
        "run_id": "run",
        "checksum": plan.checksum,
        "source": "netbox",
        "manifest": b'{ "spelled": "its own way" }\xff',
        "digest": "a" * 64,
    }
    with pytest.raises(StoreError):
        await ledger.store_artifact(**values)
    assert await ledger.get_artifact(binding_id, "run") is None
    await plan.store(ledger)
    await ledger.store_artifact(**values)
    await ledger.store_artifact(**values)
    stored = await ledger.get_artifact(binding_id, "run")
    assert isinstance(stored, StoredArtifact)
    assert (stored.manifest, stored.digest, stored.checksum) == (values["manifest"], "a" * 64, plan.checksum)
    for change in ({"manifest": b"{}"}, {"digest": "b" * 64}, {"source": "other"}):
        with pytest.raises(IntegrityError, check=lambda error: error.sqlstate == "LG020"):
            await ledger.store_artifact(**(values | change))
    await ledger.store_artifact(**(values | {"run_id": "another run", "manifest": b"{}"}))


@pytest.mark.rules("G7")
async def test_g07_detail_is_stored_once_by_digest(ledger: Ledger) -> None:
    data = b"[" + b"1," * 200_000 + b"1]"
    digests = await asyncio.gather(*(ledger.store_detail(data) for _ in range(4)))
    assert set(digests) == {hashlib.sha256(data).hexdigest()}
    assert await ledger.get_detail(digests[0]) == data
    assert await ledger.get_detail("0" * 64) is None
