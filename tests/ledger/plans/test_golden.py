"""Byte-level compatibility with plans written by infrahub-sync."""

from dataclasses import replace
from pathlib import Path

import pytest

from ledger.plan.canonical import canonical_operation_id
from ledger.plan.files import MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.manifest import PlanHeader, plan_checksum
from ledger.plan.read import load_plan_artifact, read_raw_artifact, require_applicable
from ledger.plan.snapshots import snapshot_digest
from ledger.plan.verify import verify_plan
from ledger.plan.write import write_plan_artifact
from tests.support.plans.artifacts import CONFIG_VERSION, CREATED_AT, GOLDEN, GOLDEN_NAMES, RUN_ID


def _created_at(manifest: bytes) -> range:
    """Return the byte offsets of the ``created_at`` value."""
    text = CREATED_AT.isoformat().encode()
    start = manifest.index(text)
    return range(start, start + len(text))


pytestmark = pytest.mark.parametrize("name", GOLDEN_NAMES)


@pytest.mark.rules("A81", "A82", "A14", "A15", "A30", "A67", "C13", "C14", "P52")
def test_golden_plan_verifies_and_parses(name: str) -> None:
    raw = read_raw_artifact(GOLDEN / name)

    assert verify_plan(artifact=raw, run_id=RUN_ID, config_version=CONFIG_VERSION) == []
    artifact = load_plan_artifact(GOLDEN / name)
    require_applicable(artifact.manifest)
    assert len(artifact.operations) == artifact.manifest.operations_count
    assert b"".join(artifact.lines) == raw.operations_bytes


@pytest.mark.rules("A5", "A14", "A21", "A53", "A57", "A58", "A59", "A61", "A66", "A69", "C13")
def test_writer_reproduces_golden_bytes(name: str, tmp_path: Path) -> None:
    artifact = load_plan_artifact(GOLDEN / name)
    run_dir = tmp_path / RUN_ID
    run_dir.mkdir()

    fields = artifact.manifest.model_dump(include=set(PlanHeader.model_fields))
    write_plan_artifact(run_dir, PlanHeader(**fields), reversed(artifact.operations), created_at=CREATED_AT)

    for file in (OPERATIONS_FILE, MANIFEST_FILE):
        assert (run_dir / file).read_bytes() == (GOLDEN / name / file).read_bytes()


@pytest.mark.rules("A66", "A68", "A69", "C29")
def test_golden_checksum_matches(name: str) -> None:
    artifact = load_plan_artifact(GOLDEN / name)

    assert plan_checksum(artifact.manifest_document, artifact.raw.operations_bytes) == artifact.manifest.plan_checksum


@pytest.mark.rules("A61", "A74")
def test_golden_snapshot_digest_matches(name: str) -> None:
    (recorded,) = load_plan_artifact(GOLDEN / name).manifest.source_snapshot

    assert snapshot_digest(GOLDEN / name / recorded.path) == (recorded.digest, recorded.row_count)


@pytest.mark.rules("A53", "A23")
def test_operation_id_matches_specification(name: str) -> None:
    first = load_plan_artifact(GOLDEN / name).operations[0]

    assert (
        canonical_operation_id("create", "BuiltinTag", {"name": "prod"}) == "op_3531c0d83d698fd1" == first.operation_id
    )


@pytest.mark.rules("G1", "A66", "C30", "C52")
@pytest.mark.slow
def test_any_flipped_byte_is_detected(name: str) -> None:
    intact = read_raw_artifact(GOLDEN / name)
    for file, original in intact.files.items():
        # The larger plan has the same keys, so sampling it is enough.
        for offset in range(0, len(original), 1 if name == GOLDEN_NAMES[0] else 41):
            flipped = original[:offset] + bytes([original[offset] ^ 1]) + original[offset + 1 :]
            raw = replace(intact, files={**intact.files, file: flipped})
            if file == MANIFEST_FILE and offset in _created_at(original):
                # The checksum excludes created_at, but the commit's artifact digest covers it.
                assert raw.artifact_digest != intact.artifact_digest
            else:
                assert verify_plan(artifact=raw, run_id=RUN_ID, config_version=CONFIG_VERSION), (file, offset)
