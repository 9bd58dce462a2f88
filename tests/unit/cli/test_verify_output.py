"""The terminal output of ``verify``."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.app.audit.models import Evidence, VerificationInfo
from ledger.app.audit.service import describe_export
from ledger.audit.checkpoints.proof_check import ProofReport
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.model.report import Level, LevelReport, VerifyReport
from ledger.cli.output import OutputFormat
from ledger.cli.terminal.verification import print_report, write_proof_report
from ledger.core.errors import Finding

KEY = SigningKey("audit", Ed25519PrivateKey.from_private_bytes(bytes(range(32)))).public
FACTS: dict[str, Any] = {
    "run_id": "run-1",
    "source": "netbox",
    "actor": "ada",
    "reason": "",
    "operation": {"operation_id": "op_1", "action": "update", "kind": "BuiltinTag", "identity": {"name": "red"}},
    "resumptions": [{"position": 4, "by": "eve", "reason": "looked"}],
    "signed_by": ["audit"],
    "signed_at": "2026-11-30",
    "checkpoint_position": 9,
    "not_proven": [],
}


def _outcome(kind: str, **body: Any) -> dict[str, Any]:
    return {"position": 5, "kind": f"operation.{kind}", "attempt": 1, "recorded_at": "2026-11-30", **body}


@pytest.mark.rules("G5")
@pytest.mark.parametrize(
    ("outcomes", "expected"),
    [
        ([_outcome("applied", node_id="n-1")], "the operation was written"),
        ([_outcome("unknown"), _outcome("applied", node_id="n-1")], "the operation was written"),
        ([_outcome("failed", error="PeerNotFoundError", message="no such peer")], "the operation wrote nothing"),
        ([_outcome("unknown", error="ReadTimeout"), _outcome("failed")], "may have been written"),
        ([_outcome("skipped")], "never sent"),
    ],
)
def test_g05_proof_starts_with_outcome(
    capsys: pytest.CaptureFixture[str],
    outcomes: list[dict[str, Any]],
    expected: str,
) -> None:
    write_proof_report(ProofReport(facts=FACTS | {"outcomes": outcomes}), OutputFormat.TABLE)
    output = capsys.readouterr().out
    assert expected in output.splitlines()[0]
    assert "resumed by eve (looked)" in output
    for outcome in outcomes:
        assert all(str(value) in output for name, value in outcome.items() if name in ("node_id", "error", "message"))


def test_invalid_proof_lists_findings(capsys: pytest.CaptureFixture[str]) -> None:
    finding = Finding(
        code="ProofEventChanged", message="It failed.", checked="c", expected="e", found="f", next_action="n"
    )
    write_proof_report(ProofReport(findings=[finding]), OutputFormat.TABLE)
    assert "ProofEventChanged" in capsys.readouterr().out


def test_export_is_identified_by_manifest_digest(tmp_path: Path) -> None:
    (tmp_path / "manifest.json").write_bytes(b"{}")
    assert hashlib.sha256(b"{}").hexdigest() in describe_export(tmp_path)
    assert "unknown" in describe_export(tmp_path / "nowhere")


@pytest.mark.rules("G8", "G11")
def test_g08_report_on_stdout_is_self_contained(
    capsys: pytest.CaptureFixture[str],
) -> None:
    level = LevelReport(Level.CHECKPOINTS, checked=1)
    level.add(
        "CheckpointMismatch", "A check failed.", checked="head.note", expected="a", found="b", position=9, after=4
    )
    report = VerifyReport("http://infrahub.example", "main", 9, bytes(32), 9, (level,))
    record = VerificationInfo("the embedded ledger in /data", Evidence([KEY], digests={"head.note": "5eed"}))
    print_report(report, record)
    output = capsys.readouterr()
    assert (
        "first break: at or before event 9, where a checkpoint does not match (the checkpoint at event 4" in output.out
    )
    for expected in (
        "CheckpointMismatch",
        "checked  head.note",
        "expected a",
        "found    b",
        record.to_dict()["program"],
        record.to_dict()["host"],
        "the embedded ledger in /data",
        f"audit+{KEY.key_hash.hex()}",
        "head.note, sha256 5eed",
        f"{record.started_at:%Y-%m-%dT%H:%M:%S}Z",
    ):
        assert expected in output.out
    assert output.err == ""
