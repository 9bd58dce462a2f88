"""FF34: only a line feed ends a line. Other Unicode line separators are data."""

from __future__ import annotations

import pytest

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.plan.files import OPERATIONS_FILE
from ledger.plan.read import load_plan_artifact
from tests.support.harness.real_writer import RealWriter
from tests.support.harness.sync import SyncHarness
from tests.support.plans.artifacts import tags
from tests.support.plans.forged import FORGED, commit_forged
from tests.support.plans.lines import classify
from tests.support.plans.planning import entry, mapped, operations

pytestmark = pytest.mark.integration

SEPARATORS = "\u2028\u2029\u0085\x0b\x0c\r\x1c\x1d\x1e"
"""Every separator of ``str.splitlines`` except the line feed."""
TEXT = "one" + "".join(f"{character}next" for character in SEPARATORS) + "\u2028"
TAGS = entry("BuiltinTag", "tags", ["name"], mapped("name"), mapped("description"))


@pytest.mark.rules("A15", "C13", "G1")
async def test_ff34_unicode_line_separators_round_trip(real: RealWriter) -> None:
    assert len(TEXT.splitlines()) == len(SEPARATORS) + 1
    rows = {
        "tags": [
            {"id": 1, "name": "plain", "description": TEXT},
            {"id": 2, "name": f"named{SEPARATORS}so", "description": "two\nlines"},
        ]
    }
    sync = SyncHarness(real, [TAGS])
    run = await sync.plan(rows)
    data = (run.run_dir / OPERATIONS_FILE).read_bytes()
    assert data.count(b"\n") == len(operations(run)) == run.manifest.operations_count == 2
    assert (await sync.apply(run)).ending == "run.applied"
    stored = {
        row["values"]["name"]: row["values"]["description"] for row in real.content() if row["kind"] == "BuiltinTag"
    }
    assert stored == {row["name"]: row["description"] for row in rows["tags"]}
    stored_lines = [line async for line in real.ledger.iter_plan_lines(run.manifest.plan_checksum)]
    assert b"".join(stored_lines) == data
    assert len(stored_lines) == 2
    assert operations(await sync.plan(rows)) == ()


LINES = [operation.line() for operation in sorted(tags("a", "b"), key=lambda operation: operation.operation_id)]
FAULTY = {
    "carriage-return": LINES[0][:-1] + b"\r\n" + LINES[1],
    "blank-line": LINES[0] + b"\n" + LINES[1],
    "unterminated-line": LINES[0] + LINES[1][:-1],
}
VARIANTS = {
    "a blank line at the end": ("blank-line", LINES[0] + LINES[1] + b"\n"),
    "a blank line at the start": ("blank-line", b"\n" + LINES[0] + LINES[1]),
    "blanks in a line": ("blank-line", LINES[0] + b"  \n" + LINES[1]),
    "a carriage return alone": ("", LINES[0][:-1] + b"\r" + LINES[1]),
    "a line separator between records": ("", LINES[0][:-1] + "\u2028".encode() + LINES[1]),
    "a next line between records": ("", LINES[0][:-1] + "\u0085".encode() + LINES[1]),
    "carriage returns at all ends": ("carriage-return", (LINES[0] + LINES[1]).replace(b"\n", b"\r\n")),
}


@pytest.mark.rules("A15", "C13", "P100", "P104")
@pytest.mark.parametrize(
    ("name", "data"),
    [*FAULTY.items(), *VARIANTS.values()],
    ids=[*FAULTY, *VARIANTS],
)
async def test_ff34_invalid_line_ending_is_rejected(real: RealWriter, name: str, data: bytes) -> None:
    """The checksum is valid, so the line ending alone causes the error."""
    count = data.count(b"\n") + (not data.endswith(b"\n"))
    await commit_forged(real, data, operations_count=count)
    with pytest.raises(ApplyLedgerError) as caught:
        load_plan_artifact(real.root / "sync" / FORGED)
    assert caught.value.exit_code is ExitCode.REFUSED
    outcome = await real.writer().drain(FORGED, by="ada")
    assert outcome.exit_code is ExitCode.REFUSED
    assert await real.kinds(FORGED) == ["plan.committed", "plan.refused"]
    assert real.sent() == []
    if name:
        assert name in {classify(finding) for finding in outcome.findings}
        assert name in {classify(finding) for finding in caught.value.findings}
