"""Verification of forged and malicious exports."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.export.layout import read_manifest
from ledger.audit.export.verifier import verify_export
from ledger.audit.export.writer import export_binding
from ledger.audit.model.errors import CheckpointBindingError, InvalidAuditFileError
from ledger.audit.model.report import Level, Status, VerifyReport
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import UPDATED
from tests.support.ledgers.forged_exports import FORGERIES, edit_rows, rewrite_manifest

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))


@pytest.fixture
async def exported(scenario_dsns: dict[str, str], tmp_path: Path) -> Path:
    """Export the audit scenario with a checkpoint, in row groups of ten events."""
    async with await Ledger.open(scenario_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        await publish_checkpoint(ledger, (await ledger.list_bindings())[0], [KEY])
        await export_binding(ledger, (await ledger.list_bindings())[0], tmp_path / "export", row_group_size=10)
    return tmp_path / "export"


def _get_failed_levels(report: VerifyReport) -> set[Level]:
    return {level.level for level in report.levels if level.status is Status.FAILED}


@pytest.mark.rules("G8")
async def test_g08_forgery_with_matching_manifest_is_detected(exported: Path, tmp_path: Path) -> None:
    assert (await verify_export(exported, [KEY.public])).is_intact
    missed = []
    for number, forgery in enumerate(FORGERIES):
        copy = tmp_path / str(number)
        shutil.copytree(exported, copy)
        forgery.forge(copy, Random(number))
        rewrite_manifest(copy)
        failed = _get_failed_levels(await verify_export(copy, [KEY.public]))
        if forgery.level not in failed or (Level.FILES in failed and forgery.level is not Level.FILES):
            missed.append(f"{forgery.description}: {sorted(failed)}")
    assert missed == []


@pytest.mark.rules("G8")
@pytest.mark.parametrize("changes", [{"events": 1}, {"plans": []}], ids=str)
async def test_g08_wrong_manifest_totals_are_detected(exported: Path, changes: dict[str, Any]) -> None:
    rewrite_manifest(exported, **changes)
    assert _get_failed_levels(await verify_export(exported, [KEY.public])) == {Level.TABLES}


def _set_checksum(text: str) -> Callable[[Path], None]:
    return lambda root: edit_rows(
        root / "runs.parquet", lambda rows: [{**row, "stored_checksum": text} for row in rows]
    )


def _link_folder(root: Path) -> None:
    folder = root / "plans" / UPDATED.checksum
    folder.rename(root.parent / "elsewhere")
    folder.symlink_to(root.parent / "elsewhere")


def _link_file(root: Path) -> None:
    path = root / "plans" / UPDATED.checksum / "coverage.jsonl"
    path.rename(root.parent / "elsewhere")
    path.symlink_to(root.parent / "elsewhere")


def _replace_with_pipe(root: Path) -> None:
    path = root / "plans" / UPDATED.checksum / "body.json"
    path.unlink()
    os.mkfifo(path)


_HOSTILE: dict[str, tuple[Callable[[Path], None], Level]] = {
    "path traversal": (_set_checksum("../manifest.json"), Level.PLANS),
    "a checksum that is a file": (_set_checksum("../../manifest.json"), Level.PLANS),
    "a checksum with a zero byte": (_set_checksum("\0"), Level.PLANS),
    "a very long checksum": (_set_checksum("0" * 10_000), Level.PLANS),
    "a link instead of a folder": (_link_folder, Level.FILES),
    "a link instead of a file": (_link_file, Level.FILES),
    "a pipe instead of a file": (_replace_with_pipe, Level.FILES),
}


@pytest.mark.rules("G8", "G11")
@pytest.mark.parametrize(("corrupt", "level"), _HOSTILE.values(), ids=_HOSTILE)
async def test_g11_links_and_path_traversal_are_reported_not_followed(
    exported: Path, corrupt: Callable[[Path], None], level: Level
) -> None:
    corrupt(exported)
    rewrite_manifest(exported)
    failed = _get_failed_levels(await verify_export(exported, [KEY.public]))
    assert failed >= {level, Level.PLANS}


@pytest.mark.rules("G11")
@pytest.mark.parametrize("name", ["manifest.json", "events.parquet", "runs.parquet", "operations.parquet"])
async def test_g11_pipe_instead_of_table_raises_error(exported: Path, name: str) -> None:
    (exported / name).unlink()
    os.mkfifo(exported / name)
    with pytest.raises(InvalidAuditFileError, match=name):
        await verify_export(exported, [KEY.public])


async def test_oversized_row_group_is_rejected(exported: Path) -> None:
    rewrite_manifest(exported, events_in_a_row_group=9)
    with pytest.raises(InvalidAuditFileError, match="at most 9 rows"):
        await verify_export(exported, [KEY.public])


@pytest.mark.rules("G8")
async def test_g08_checkpoint_of_other_binding_is_rejected(exported: Path) -> None:
    manifest = read_manifest(exported)
    note = (exported / "checkpoint.note").read_text(encoding="utf-8")
    (exported / "checkpoint.note").write_text(note.replace(manifest.url, "http://elsewhere.example"), encoding="utf-8")
    rewrite_manifest(exported)
    with pytest.raises(CheckpointBindingError):
        await verify_export(exported, [KEY.public])
