"""A large plan starts with groups of equal changes."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from ledger.plan.coverage import Difference
from ledger.plan.saved import read_saved_plan
from ledger.review.changes import group_changes
from ledger.review.render import render_markdown
from tests.support.plans.reviewed import render_text
from tests.support.plans.validation import coverage_line, operation, save_plan

ACTIVATED = Difference(observed="planned", desired="active")


def save_updates(run_dir: Path, devices: Sequence[dict[str, Difference]]) -> Path:
    operations, lines = [], []
    for number, differences in enumerate(devices):
        identity = {"name": f"sw{number}"}
        desired = {name: difference.desired for name, difference in differences.items()}
        operations.append(operation("update", "DcimDevice", identity, desired))
        lines.append(coverage_line("update", "DcimDevice", identity, differences=differences))
    return save_plan(run_dir, operations, lines)


def list_groups(run_dir: Path) -> list[str]:
    return [str(group) for group in group_changes(read_saved_plan(run_dir).resources())]


def test_equal_changes_are_grouped_and_the_rest_is_counted(tmp_path: Path) -> None:
    devices = [{"status": ACTIVATED, "serial": Difference(observed=None, desired=f"S{number}")} for number in range(3)]
    devices += [{"status": ACTIVATED}, {"status": Difference(observed="offline", desired="active")}]

    assert list_groups(save_updates(tmp_path / "run", devices)) == [
        'status: "planned" → "active", 4 DcimDevice objects',
        "serial: various values, 3 DcimDevice objects",
        'status: "offline" → "active", 1 DcimDevice object',
    ]


@pytest.mark.rules("G12")
def test_groups_do_not_reveal_which_secrets_are_equal(tmp_path: Path) -> None:
    devices = [{"api_token": Difference(observed="old", desired=token)} for token in ("a", "a", "b")]

    assert list_groups(save_updates(tmp_path / "run", devices)) == ["api_token: (sensitive), 3 DcimDevice objects"]


def test_only_a_large_review_starts_with_groups(tmp_path: Path, run_dir: Path) -> None:
    large = save_updates(tmp_path / "run", [{"status": ACTIVATED}] * 21)

    for text in (render_text(large), render_markdown(read_saved_plan(large))):
        assert text.index('~ status: "planned" → "active", 21 DcimDevice objects') < text.index("~ sw0")
    assert "updates change" not in render_text(run_dir)
