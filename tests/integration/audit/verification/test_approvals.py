"""Verify detects a run that started without the approval that it needed, also in an export."""

from __future__ import annotations

from pathlib import Path

import pyarrow.parquet as pq
import pytest

from ledger.audit.export.columns import APPROVAL_COLUMNS
from ledger.audit.export.verifier import verify_export
from ledger.audit.export.writer import export_binding
from ledger.audit.model.report import Level
from ledger.audit.verification.verify import verify_binding
from ledger.events.approval_policy import ApprovalPolicy, ApprovalRules
from ledger.events.catalog import PlanDecided, PolicyChanged, new_event
from ledger.events.precedence import Precedence
from tests.support.ledgers.audit_reports import edit, get_failed_levels
from tests.support.ledgers.forged_exports import edit_rows, rewrite_manifest
from tests.support.ledgers.recorded_runs import Recorder, make_commit, make_plan

pytestmark = pytest.mark.integration

PLAN = make_plan("run-3", creates=3)


async def list_problems(recording: Recorder, root: Path) -> list[str]:
    (row,) = await recording.ledger.list_bindings()
    await export_binding(recording.ledger, row, root)
    reports = [await verify_binding(recording.ledger, row.binding), await verify_export(root, [])]
    online, offline = ([item.found for item in report.get_level(Level.APPROVALS).findings] for report in reports)
    assert online == offline
    return online


async def test_each_run_is_judged_by_the_policy_of_its_time(recording: Recorder, tmp_path: Path) -> None:
    lease, kind = recording.lease, PLAN.operations[0].kind
    policies: list[ApprovalPolicy] = [
        ApprovalRules(more_than=2),
        ApprovalRules(more_than=3, deletes=True),
        ApprovalRules(kinds=[kind]),
        "never",
    ]
    for n, policy in enumerate(policies):
        body = PolicyChanged(precedence=Precedence(), require_approval=policy)
        await recording.writer.append(
            lease, [new_event("policy.changed", body, url=lease.url, branch=lease.branch, n=n)]
        )
        await recording.whole_run(make_plan(f"later-{n}", creates=3))
    assert await list_problems(recording, tmp_path) == [
        "none was requested, although it changes 3 objects, more than 2",
        f"none was requested, although it changes {kind}",
    ]


@pytest.mark.parametrize(
    ("kind", "by", "checksum", "problems"),
    [
        ("plan.approved", "grace", PLAN.checksum, []),
        ("plan.rejected", "grace", PLAN.checksum, ["its request was rejected"]),
        ("plan.approved", "grace", "0" * 64, ["its request was waiting"]),
        ("plan.approved", make_commit(PLAN).actor, PLAN.checksum, ["its committer approved it"]),
    ],
    ids=["approved", "rejected", "another plan", "own commit"],
)
async def test_start_needs_a_matching_approval(
    recording: Recorder,
    private_dsns: dict[str, str],
    tmp_path: Path,
    kind: str,
    by: str,
    checksum: str,
    problems: list[str],
) -> None:
    await recording.commit(PLAN)
    await recording.requested(PLAN)
    await recording.refused(PLAN)
    await recording.started(PLAN)
    body = PlanDecided(plan_checksum=checksum, actor=by, token_id="0" * 16, reason="seen").canonical_bytes().decode()
    await edit(private_dsns, f"update ledger.event set kind = '{kind}', body = '{body}' where kind = 'plan.refused'")
    assert await list_problems(recording, tmp_path) == problems


async def test_approver_column_is_checked_and_version_1_has_none(recording: Recorder, tmp_path: Path) -> None:
    await list_problems(recording, tmp_path)
    table = tmp_path / "runs.parquet"
    edit_rows(table, lambda rows: [row | {"approver": "mallory"} for row in rows])
    rewrite_manifest(tmp_path)
    assert get_failed_levels(await verify_export(tmp_path, [])) == {Level.TABLES}
    pq.write_table(pq.read_table(table).drop_columns(list(APPROVAL_COLUMNS)), table)
    rewrite_manifest(tmp_path, version=1)
    assert get_failed_levels(await verify_export(tmp_path, [])) == set()
