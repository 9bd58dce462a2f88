"""Storage of plans, manifests and event details in the ledger (G1, G7, G8)."""

import asyncio
import hashlib
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from ledger.core.binding import DestinationBinding
from ledger.database import plans
from ledger.database.errors import IntegrityError, StoreError
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import Difference
from ledger.plan.files import MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.ids import TargetId
from ledger.plan.read import PlanArtifact, load_plan_artifact
from ledger.plan.verify import check_stored_plan
from ledger.store.ledger import Ledger
from tests.support.plans.artifacts import RUN_ID, tags, write_plan
from tests.support.plans.operations import step
from tests.support.plans.validation import coverage_line, update

CREATES = tags("a", "\u2028 \u0085 \r", "☃")
UPDATE = update("BuiltinTag", {"name": "b"}, {"description": "new"})
STEP = step(UPDATE, {"description": "new"})
COVERAGE = [
    *(coverage_line("create", "BuiltinTag", operation.identity) for operation in CREATES),
    coverage_line(
        "update", "BuiltinTag", {"name": "b"}, differences={"description": Difference(observed="old", desired="new")}
    ),
    coverage_line("skip", "BuiltinTag", {"name": "bad"}, reason="invalid"),
    *(coverage_line("none", "BuiltinTag", {"name": f"same {number}"}) for number in range(20)),
]


@pytest.fixture
async def ledger(ledger_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        yield ledger


@pytest.fixture
async def binding_id(ledger: Ledger, binding: DestinationBinding) -> int:
    return await ledger.bindings.register(binding)


@pytest.fixture
def artifact(tmp_path: Path, binding: DestinationBinding) -> PlanArtifact:
    """Return a plan whose checksum no other test has."""
    claims = [ClaimChange(kind="BuiltinTag", node=TargetId(node)) for node in "ab"]
    operations = [*CREATES, UPDATE, STEP]
    run_dir, _ = write_plan(tmp_path, operations, coverage=COVERAGE, claims=claims, destination_binding=binding)
    return load_plan_artifact(run_dir)


def replace_file(artifact: PlanArtifact, name: str, data: bytes) -> PlanArtifact:
    return replace(artifact, raw=replace(artifact.raw, files={**artifact.raw.files, name: data}))


@pytest.mark.rules("G1", "G7", "G8")
async def test_plan_round_trips_exactly_without_its_unchanged_lines(
    ledger: Ledger, binding_id: int, artifact: PlanArtifact, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(plans, "PAGE_SIZE", 2)
    await asyncio.gather(*(ledger.plans.store(binding_id, artifact, source="netbox") for _ in range(3)))

    stored = await ledger.plans.get_artifact(binding_id, RUN_ID)
    assert stored is not None
    operations = [line async for line in ledger.plans.iter_plan_lines(stored.checksum)]
    coverage = [line async for line in ledger.plans.iter_coverage_lines(stored.checksum)]
    claims = [line async for line in ledger.plans.iter_claim_lines(stored.checksum)]
    assert (stored.manifest, operations) == (artifact.raw.manifest_bytes, artifact.lines)
    assert len(coverage) == len(COVERAGE) - 20
    assert check_stored_plan(stored.manifest, operations, coverage, claims) == []


async def test_step_shares_the_observed_values_of_its_update(
    ledger: Ledger, binding_id: int, artifact: PlanArtifact
) -> None:
    await ledger.plans.store(binding_id, artifact, source="netbox")
    checksum = artifact.manifest.plan_checksum

    for operation in (UPDATE, STEP):
        assert await ledger.plans.find_coverage(checksum, operation.record()) == COVERAGE[3].record()
    assert await ledger.plans.find_coverage(checksum, step(CREATES[0], {}).record()) is None


@pytest.mark.rules("G1", "G8")
async def test_plan_that_does_not_match_its_checksum_is_not_stored(
    ledger: Ledger, binding_id: int, artifact: PlanArtifact
) -> None:
    reordered = replace_file(artifact, OPERATIONS_FILE, b"".join(artifact.lines[::-1]))

    with pytest.raises(IntegrityError, match="checksum"):
        await ledger.plans.store(binding_id, reordered, source="netbox")

    assert await ledger.plans.get_artifact(binding_id, RUN_ID) is None
    for iter_lines in (ledger.plans.iter_plan_lines, ledger.plans.iter_claim_lines):
        with pytest.raises(StoreError, match="is not stored"):
            await anext(iter_lines(artifact.manifest.plan_checksum))


@pytest.mark.rules("G1")
async def test_run_cannot_get_another_manifest(ledger: Ledger, binding_id: int, artifact: PlanArtifact) -> None:
    await ledger.plans.store(binding_id, artifact, source="netbox")

    with pytest.raises(IntegrityError, match="another artifact"):
        await ledger.plans.store(binding_id, replace_file(artifact, MANIFEST_FILE, b"{}"), source="netbox")
    with pytest.raises(IntegrityError, match="another artifact"):
        await ledger.plans.store(binding_id, artifact, source="other")


@pytest.mark.rules("G7")
async def test_detail_is_stored_once_by_digest(ledger: Ledger) -> None:
    data = b"[" + b"1," * 200_000 + b"1]"
    digests = await asyncio.gather(*(ledger.plans.store_detail(data) for _ in range(3)))

    assert set(digests) == {hashlib.sha256(data).hexdigest()}
