"""Oversized plans are refused in bounded memory."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.security.fuzz.artifacts.corpus.files import MIB, SIZES

MORE_MEMORY = 256 * MIB
"""The additional address space in bytes. The largest input is 64 MiB."""


@pytest.mark.rules("A12", "A92", "G11")
@pytest.mark.slow
def test_ff18_large_plans_are_refused_in_bounded_memory(tmp_path: Path) -> None:
    process = subprocess.run(
        [sys.executable, "-m", "tests.security.fuzz.artifacts.sizes", str(tmp_path), str(MORE_MEMORY)],
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == 0, process.stderr[-2000:]
    reports = [json.loads(line) for line in process.stdout.splitlines()]
    assert [report["name"] for report in reports] == [case.name for case in SIZES]
    for report, case in zip(reports, SIZES, strict=True):
        assert report["violations"] == []
        assert report["refusal"] == case.refusal, report
        assert case.finding in report["findings"], report
