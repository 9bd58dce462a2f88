"""Building a commit from a run directory."""

import json
from pathlib import Path

import pytest

from ledger.core.binding import DestinationBinding
from ledger.core.errors import RefusalError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy, commit_id
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.errors import InvalidPlanError, PlanArtifactError
from ledger.plan.manifest import plan_checksum
from ledger.plan.read import read_raw_artifact
from producers.commit import build_commit
from producers.config_loader import load_configuration
from producers.errors import RunDirectoryError, UnexpectedChecksumError
from producers.planner.result import Plan
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, plan, write_config

TAGS = entry("BuiltinTag", "tags", ["name"], mapped("name"))


async def _make_run(folder: Path) -> Plan:
    loaded = write_config(folder, {"tags": [{"id": 1, "name": "t"}]}, [TAGS])
    overridden = load_configuration(loaded.path, source_settings={"directory": str(folder / "rows")})
    return await plan(overridden, FakeDestination(), folder, ledger_position=41)


async def test_commit_has_checksum_digest_and_location(tmp_path: Path) -> None:
    run = await _make_run(tmp_path)
    commit = build_commit(run.run_dir, actor="alice", reason="because", policy=Policy())
    assert commit.commit_id == commit_id(run.run_id, run.manifest.plan_checksum)
    assert commit.artifact_digest == read_raw_artifact(run.run_dir).artifact_digest
    assert commit.artifact == f"small/{run.run_id}"
    assert (commit.source, commit.operations_count, commit.ledger_position) == ("small", 1, 41)
    assert commit.binding == DestinationBinding(url="http://infrahub.example:8000", branch="main")
    assert b"BuiltinTag" not in commit.canonical_bytes()


@pytest.mark.rules("A60", "A71", "C22")
async def test_configuration_version_is_recomputed_with_the_recorded_overrides(tmp_path: Path) -> None:
    run = await _make_run(tmp_path)
    commit = build_commit(run.run_dir, actor="a", reason="", policy=Policy())
    assert commit.config_version == run.manifest.config_version
    path = tmp_path / "small.yml"
    path.write_text(path.read_text().replace("infrahub.example", "elsewhere.example"))
    with pytest.raises(RefusalError) as caught:
        build_commit(run.run_dir, actor="a", reason="", policy=Policy())
    assert run.manifest.config_version in caught.value.expected


async def test_g01_unexpected_checksum_is_rejected(tmp_path: Path) -> None:
    run = await _make_run(tmp_path)
    reviewed = run.manifest.plan_checksum
    assert (
        build_commit(run.run_dir, actor="a", reason="", policy=Policy(), expected_checksum=reviewed).plan_checksum
        == reviewed
    )
    with pytest.raises(UnexpectedChecksumError) as caught:
        build_commit(run.run_dir, actor="a", reason="", policy=Policy(), expected_checksum="0" * 64)
    assert caught.value.exit_code is ExitCode.STALE


async def test_commit_can_target_another_destination(tmp_path: Path) -> None:
    run = await _make_run(tmp_path)
    other_binding = DestinationBinding(url="http://elsewhere.example", branch="main")
    commit = build_commit(run.run_dir, actor="a", reason="", policy=Policy(), select_binding=lambda _: other_binding)
    assert commit.binding == other_binding
    assert commit.ledger_position is None, "the position applies only to the planned destination"
    equivalent_binding = DestinationBinding(url="HTTP://Infrahub.Example:8000/", branch="main")
    same = build_commit(run.run_dir, actor="a", reason="", policy=Policy(), select_binding=lambda _: equivalent_binding)
    assert same.ledger_position == 41


@pytest.mark.rules("G11")
@pytest.mark.parametrize("position", [-1, 2**63, 10**30, True, "41", 4.5])
async def test_invalid_ledger_position_is_rejected(tmp_path: Path, position: object) -> None:
    run = await _make_run(tmp_path)
    record = json.loads((run.run_dir / "run.json").read_bytes())
    (run.run_dir / "run.json").write_text(json.dumps({**record, "ledger_position": position}))
    with pytest.raises(RunDirectoryError):
        build_commit(run.run_dir, actor="a", reason="", policy=Policy())


@pytest.mark.rules("G11")
async def test_invalid_manifest_field_is_reported_without_its_value(tmp_path: Path) -> None:
    """A plan from another tool may have any source name."""
    run = await _make_run(tmp_path)
    path = run.run_dir / "plan" / "manifest.json"
    document = {**json.loads(path.read_bytes()), "source": "planted % name"}
    document["plan_checksum"] = plan_checksum(document, (run.run_dir / "plan" / "operations.jsonl").read_bytes())
    path.write_bytes(canonical_json_bytes(document))
    with pytest.raises(InvalidPlanError) as caught:
        build_commit(run.run_dir, actor="a", reason="", policy=Policy())
    assert "source" in caught.value.found
    assert "planted" not in str(caught.value)


@pytest.mark.rules("A1", "C34")
async def test_missing_plan_or_run_record_is_rejected(tmp_path: Path) -> None:
    run = await _make_run(tmp_path)
    (run.run_dir / "run.json").unlink()
    with pytest.raises(RunDirectoryError):
        build_commit(run.run_dir, actor="a", reason="", policy=Policy())
    with pytest.raises(RefusalError):
        # The file is given explicitly, but the override used for planning is lost.
        build_commit(run.run_dir, actor="a", reason="", policy=Policy(), configuration=tmp_path / "small.yml")
    empty = tmp_path / "small" / "20260101T0000-00000000"
    empty.mkdir()
    with pytest.raises(PlanArtifactError):
        build_commit(empty, actor="a", reason="", policy=Policy())
