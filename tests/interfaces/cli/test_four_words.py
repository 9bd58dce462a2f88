"""A change that is not applied is held, rejected, a problem or left alone."""

import pytest

from ledger.plan.dispositions import format_unapplied
from tests.support.harness.cli import SYNC, CommandLine, make_tags


@pytest.mark.slow
def test_plan_names_each_change_that_it_does_not_apply(cli: CommandLine) -> None:
    approver = cli.read(0, "token", "create", cli.branch, "--role", "approver")["token"]
    cli.declare("require_approval = { deletes = true, more_than = 2 }")
    for names in ("ab", "abcd", "abcdef", "abcdefgh"):  # Below more_than.
        cli.source(*make_tags(names))
        cli.sync()
    edited = make_tags("ab", "edited")
    cli.source(*edited, *make_tags("cdefg"))
    rejected = cli.sync("--prune", code=7)["run"]["run_id"]
    cli.expect(0, "reject", rejected, "--reason", "in use", APPLY_LEDGER_APPROVER_TOKEN=approver)
    cli.source(*edited, *make_tags("cdef"))
    waiting = cli.sync("--prune", code=7)["run"]["run_id"]

    twins = [{"id": text, "name": "y", "description": text} for text in ("one", "another")]
    cli.source(*edited, *make_tags("cde"), {"id": "new", "name": "z"}, *twins)
    output = cli.expect(7, *SYNC, "--prune", "--continue-on-error")
    assert f"Waiting (1)\n  ! BuiltinTag 'g': its deletion already waits for a decision in run {waiting}" in output
    assert "Rejected (2)\n  ! BuiltinTag 'a': its update was rejected by" in output
    assert "Left alone (1)\n  ! BuiltinTag 'h': its deletion was rejected by" in output
    assert "1 to create, 1 other change waiting, 2 rejected, 2 with a problem, 1 left alone" in output


def test_total_of_what_is_left_alone_gives_its_reasons() -> None:
    assert format_unapplied({"left_alone": 2}, in_grace=2, without_row=0) == ["2 left alone (in a grace period)"]
    mixed = format_unapplied({"left_alone": 3}, in_grace=2, without_row=4)
    assert mixed == ["7 left alone (2 in a grace period, 4 not in the source)"]
