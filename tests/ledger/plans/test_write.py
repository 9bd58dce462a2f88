"""Writing a plan: its bytes are deterministic, and it appears completely or not at all."""

import json
import os
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from ledger.core.errors import ApplyLedgerError
from ledger.plan import write
from ledger.plan.claims import ClaimChange
from ledger.plan.errors import PlanArtifactError
from ledger.plan.files import MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.ids import TargetId
from ledger.plan.manifest import PlanHeader
from ledger.plan.read import load_plan_artifact
from ledger.plan.write import write_plan_artifact
from tests.support.plans.artifacts import CREATED_AT, RUN_ID, operation, tags, write_plan
from tests.support.plans.validation import coverage_line, create, ref

HEADER = PlanHeader(config_version="1", source_snapshot=[], delete_operations_computed=True)


@pytest.mark.rules("A30", "A68", "A70", "A77", "A78", "C29")
def test_equal_inputs_give_equal_bytes_apart_from_run_id_and_time(tmp_path: Path) -> None:
    operations = [*tags("late", tier=1), *tags("a", "b", "c")]
    first, manifest = write_plan(tmp_path, operations)
    second, _ = write_plan(tmp_path, operations[::-1], run_id="later", created_at=CREATED_AT + timedelta(days=1))

    assert (first / OPERATIONS_FILE).read_bytes() == (second / OPERATIONS_FILE).read_bytes()
    documents = [json.loads((run_dir / MANIFEST_FILE).read_bytes()) for run_dir in (first, second)]
    assert {key for key in documents[0] if documents[0][key] != documents[1][key]} == {"run_id", "created_at"}
    assert load_plan_artifact(first).manifest == manifest
    assert load_plan_artifact(first).operations[-1].identity == {"name": "late"}


@pytest.mark.rules("A54", "A79")
def test_checksum_covers_the_payload_and_the_header_but_an_id_does_not(tmp_path: Path) -> None:
    plain, described = operation(), operation(payload={"name": "prod", "description": "x"})
    manifests = [
        write_plan(tmp_path, [plain], run_id="a")[1],
        write_plan(tmp_path, [described], run_id="b")[1],
        write_plan(tmp_path, [plain], run_id="c", delete_operations_computed=False)[1],
    ]

    assert plain.operation_id == described.operation_id
    assert len({manifest.plan_checksum for manifest in manifests}) == 3


@pytest.mark.rules("A21", "A22", "A32", "C19")
def test_peers_are_a_sorted_set_and_list_values_keep_their_order(tmp_path: Path) -> None:
    peers = ref("tags", "Tag", {"name": "b"}, {"name": "a"}, {"name": "b"}, many=True)
    host = create("Host", {"name": "h"}, {"servers": [2, 1, 2]}, peers, ref("ports", "Port", many=True))

    written = json.loads((write_plan(tmp_path, [host])[0] / OPERATIONS_FILE).read_bytes())

    assert written["payload"]["servers"] == [2, 1, 2]
    assert [item["peers"] for item in written["relationships"]] == [[{"name": "a"}, {"name": "b"}], []]


@pytest.mark.rules("A16", "A62", "C20")
def test_empty_plan_has_an_empty_file(tmp_path: Path) -> None:
    run_dir, manifest = write_plan(tmp_path, [])
    assert ((run_dir / OPERATIONS_FILE).read_bytes(), manifest.operations_count) == (b"", 0)


@pytest.mark.rules("A55", "C15", "H5")
@pytest.mark.parametrize(
    "content",
    [
        {"operations": [*tags("a"), *tags("a", tier=1)]},
        {"operations": [operation("update", destination_id=None)]},
        {"operations": [], "coverage": [coverage_line("none", "Tag", {"name": "a"})] * 2},
        {"operations": [], "claims": [ClaimChange(kind="Tag", node=TargetId("a"))] * 2},
        {"operations": tags("a" * 2000)},
    ],
)
def test_plan_that_could_not_be_read_is_not_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: dict[str, Any]
) -> None:
    monkeypatch.setattr(write, "MAX_FILE_BYTES", 2000)
    with pytest.raises(PlanArtifactError):
        write_plan(tmp_path, **content)
    assert not (tmp_path / RUN_ID / "plan").exists()


@pytest.mark.rules("A5", "A6", "C32")
@pytest.mark.parametrize("completed", [0, 1])
def test_failed_write_leaves_no_manifest_and_no_partial_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, completed: int
) -> None:
    (tmp_path / RUN_ID).mkdir()
    replace = os.replace
    moved: list[Path] = []

    def fail_later(source: Path, target: Path) -> None:
        if len(moved) == completed:
            raise OSError(28, "No space left on device")
        moved.append(target)
        replace(source, target)

    monkeypatch.setattr(os, "replace", fail_later)
    with pytest.raises(ApplyLedgerError, match="No space left on device"):
        write_plan_artifact(tmp_path / RUN_ID, HEADER, tags("a"), created_at=CREATED_AT)

    assert os.listdir(tmp_path / RUN_ID / "plan") == ["operations.jsonl"][:completed]


@pytest.mark.rules("G1")
def test_plan_is_never_overwritten(tmp_path: Path) -> None:
    run_dir, manifest = write_plan(tmp_path, tags("a"))

    with pytest.raises(PlanArtifactError, match="never overwritten"):
        write_plan_artifact(run_dir, HEADER, tags("b"), created_at=CREATED_AT)

    assert load_plan_artifact(run_dir).manifest == manifest
