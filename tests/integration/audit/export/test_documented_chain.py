"""Run the standalone verifier from docs/reference/chain.md."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.export.writer import export_binding
from ledger.store.ledger import Ledger
from scripts.paths import ROOT

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))
OTHER_KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(1, 33))))
PAGE = ROOT / "docs/reference/chain.md"
Change = Callable[[list[dict[str, Any]]], object]


@pytest.fixture
async def exported(scenario_dsns: dict[str, str], tmp_path: Path) -> Path:
    async with await Ledger.open(scenario_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        await publish_checkpoint(ledger, (await ledger.list_bindings())[0], [KEY])
        await export_binding(ledger, (await ledger.list_bindings())[0], tmp_path / "export", program="tests")
    [program] = re.findall(r'```python title="check-log"\n(.*?)```', PAGE.read_text(encoding="utf-8"), re.DOTALL)
    (tmp_path / "check_log.py").write_text(program, encoding="utf-8")
    shutil.copy(tmp_path / "export" / "checkpoint.note", tmp_path / "mailed.note")
    return tmp_path


def _run_verifier(folder: Path, key: SigningKey = KEY) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-I", "check_log.py", "export/events.ndjson", "mailed.note", key.public.to_text()]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)


@pytest.mark.rules("G8")
async def test_g08_documented_verifier_accepts_valid_log(exported: Path) -> None:
    events = len((exported / "export" / "events.ndjson").read_bytes().splitlines())
    result = _run_verifier(exported)
    assert (result.returncode, result.stderr) == (0, "")
    assert result.stdout == f"{events} events verified; tests signed the first {events - 1}\n"
    assert "InvalidSignature" in _run_verifier(exported, OTHER_KEY).stderr


def _change_actor(events: list[dict[str, Any]]) -> None:
    next(event for event in events if "by" in event["body"])["body"]["by"] = "somebody else"


def _change_actor_and_keep_body_text(events: list[dict[str, Any]]) -> None:
    event = next(event for event in events if "by" in event["body"])
    event["body_text"] = json.dumps(event["body"], sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    event["body"]["by"] = "somebody else"


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    ("change", "message"),
    [
        (_change_actor, "does not match its hash"),
        (_change_actor_and_keep_body_text, "has a non-canonical body"),
        (lambda events: events.pop(3), "event 5 follows 3"),
        (lambda events: events.__delitem__(slice(-2, None)), "the checkpoint covers"),
        (
            lambda events: events[2].update(recorded_at="2026-01-01T00:00:00.000000+00:00"),
            "event 3 does not match its hash",
        ),
        (lambda events: events[4].update(prev_hash="00" * 32), "event 5 does not link to the previous event"),
    ],
    ids=["actor", "actor-beside", "missing", "cut", "time", "link"],
)
@pytest.mark.slow
async def test_g08_documented_verifier_detects_changes(exported: Path, change: Change, message: str) -> None:
    path = exported / "export" / "events.ndjson"
    events = [json.loads(line) for line in path.read_bytes().splitlines()]
    change(events)
    path.write_text("".join(json.dumps(event) + "\n" for event in events), encoding="utf-8")
    result = _run_verifier(exported)
    assert result.returncode == 1
    assert message in result.stderr
