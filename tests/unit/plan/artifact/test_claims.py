# mypy: ignore-errors
"""The claims file of a plan."""

from __future__ import annotations

from pathlib import Path

import pytest
from ledger.plan.storage.private_copy import PrivateCopy

from ledger.plan.claims import Claim, ClaimChange, verify_claims
from ledger.plan.files import CLAIMS_FILE
from ledger.plan.saved import read_saved_plan
from tests.support.plans.artifacts import write_plan

FIRST = ClaimChange(kind="BuiltinTag", node="1", claim=Claim(identity={"name": "red"}, values={"weight": 1.0}))
SECOND = ClaimChange(kind="BuiltinTag", node="2")


def test_checksum_covers_claims_in_any_order(tmp_path: Path) -> None:
    variants: list[list[ClaimChange] | None] = [[FIRST, SECOND], [SECOND, FIRST], [FIRST], [], None]
    manifests = [write_plan(tmp_path / str(n), [], claims=claims)[1] for n, claims in enumerate(variants)]
    assert manifests[0] == manifests[1]
    assert len({manifest.plan_checksum for manifest in manifests}) == 4
    assert {manifest.format_version for manifest in manifests} == {3}


@pytest.mark.rules("G1")
def test_claims_are_read_once_and_edits_are_reported(tmp_path: Path) -> None:
    run_dir, _ = write_plan(tmp_path, [], claims=[FIRST])
    plan = read_saved_plan(run_dir)
    (run_dir / CLAIMS_FILE).unlink()
    assert [problem.code for problem in read_saved_plan(run_dir).problems] == ["claims"]
    (run_dir / CLAIMS_FILE).write_bytes(SECOND.line())
    assert [problem.code for problem in read_saved_plan(run_dir).problems] == ["claims"]
    assert (list(plan.claims or ()), plan.problems) == ([FIRST], ())


@pytest.mark.parametrize("data", [b"{}\n", b"[\n", FIRST.line()[:-1], FIRST.line() * 2, SECOND.line() + FIRST.line()])
def test_malformed_claims_are_reported(data: bytes) -> None:
    (finding,) = verify_claims(PrivateCopy(data))
    assert CLAIMS_FILE in finding.checked
