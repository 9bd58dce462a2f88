"""Wherever a name is shown, a proven one can be told from an unverified one."""

from typing import Any

import pyarrow.parquet as pq
import pytest

from ledger.core.principal import Principal, read_principal
from tests.support.harness.cli import CommandLine, make_tags

TOKEN_ID = "0123456789abcdef"


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("zoë.o'neil@example.com", "zoë.o'neil@example.com"),
        ("ada (token)", '"ada (token)"'),
        ("ada \uff08token\uff09", '"ada \uff08token\uff09"'),
        ('ada" (token)', r'"ada\" (token)"'),
        ("ada\u202e\x1b[8m\n", r'"ada\u202e\u001b[8m\u000a"'),
        ("ada" + " " * 1000, '"ada' + " " * 60 + '…"'),
    ],
    ids=["plain", "parentheses", "look-alikes", "quote", "controls", "padding"],
)
def test_name_cannot_imitate_or_hide_its_proof(name: str, shown: str) -> None:
    assert str(Principal(name=name)) == f"{shown} (unverified user)"


@pytest.mark.parametrize(
    ("body", "shown"),
    [
        ({"actor": f"ada (token {TOKEN_ID})", "authenticated": True}, "ada (token)"),
        ({"actor": f"ada (token {TOKEN_ID})", "authenticated": False}, f'"ada (token {TOKEN_ID})" (unverified user)'),
        ({"actor": "scheduler", "authenticated": True}, "scheduler (database login)"),
        ({"actor": "grace", "token_id": TOKEN_ID}, "grace (token)"),
        ({"actor": "grace", "token_id": None}, "grace (unverified user)"),
    ],
)
def test_first_release_proves_only_what_it_vouched_for(body: dict[str, Any], shown: str) -> None:
    assert str(read_principal(body)) == shown


@pytest.mark.slow
def test_claims_are_marked_and_a_release_is_no_approval(cli: CommandLine) -> None:
    cli.source(*make_tags("abc"))
    cli.sync()
    cli.source(*make_tags("a", "new"))
    run_id = cli.sync("--prune", "--actor", "ada (token)", code=7)["held_run"]["run_id"]
    run = cli.read(0, "approve", run_id, "--reason", "retired", "--actor", "grace")
    assert (run["approver"], run["approved_by"], run["approved_at"]) == (None, None, None)
    assert Principal(**run["releaser"]) == Principal(name="grace", proof="claim", via="ledger_writer")

    branch = ("--branch", cli.branch)
    for command in (("history", "BuiltinTag", "c", *branch), ("runs", "show", run_id)):
        output = cli.expect(0, *command)
        assert all(
            text in output for text in ('by "ada (token)" (unverified user)', "confirmed", "by grace (unverified user)")
        )
        assert "approved" not in output

    cli.expect(0, "export", "export", *branch)
    [row] = [row for row in pq.read_table(cli.folder / "export/runs.parquet").to_pylist() if row["run_id"] == run_id]
    assert (row["actor"], row["actor_proof"], row["actor_via"]) == ("ada (token)", "claim", "ledger_writer")
    assert (row["approval"], row["approver"], row["releaser"]) == ("released", None, "grace")
