"""An option that a command would ignore is a usage error (G11)."""

from __future__ import annotations

import pytest

from ledger.cli.main import main


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("arguments", "unused"),
    [
        (["verify", "--from-kafka", "--checkpoint", "head.note"], "--checkpoint"),
        (["verify", "--from-kafka", "--proof", "proof.json"], "--proof"),
        (["verify", "--proof", "proof.json", "--export", "folder"], "--export"),
        (["verify", "--proof", "proof.json", "--checkpoint", "head.note"], "--checkpoint"),
        (["verify", "--export", "folder", "--resume-from", "head.note"], "--resume-from"),
        (["verify", "--against", "folder", "--checkpoint", "head.note"], "--checkpoint"),
        (["verify", "--against", "folder", "--key", "k"], "--key"),
        (["verify", "--export", "folder", "--url", "https://infrahub.example"], "--url"),
        (["replay", "--record-branch", "main"], "--record-branch"),
        (["replay", "--at", "7"], "--at"),
        (["replay", "--state", "--to", "7"], "--to"),
        (["replay", "--state", "--run", "run-1"], "--run"),
        (["replay", "--state", "--diff", "1", "2"], "--diff"),
        (["replay", "--diff", "1", "2", "--operation", "op_1"], "--operation"),
        (["replay", "--diff", "1", "2", "--after", "1"], "--after"),
        (["replay", "--kind", "BuiltinTag"], "--kind"),
        (["replay", "--identity", "name=red"], "--identity"),
        (["apply", "run-1", "--schema", "schema.json"], "--schema"),
        (["apply", "run-1", "--kind", "BuiltinTag"], "--kind"),
        (["apply", "run-1", "--detail"], "--detail"),
    ],
)
def test_g11_ignored_option_is_a_usage_error(
    capsys: pytest.CaptureFixture[str], arguments: list[str], unused: str
) -> None:
    assert main(arguments) == 64
    assert f"remove {unused}" in capsys.readouterr().err.lower()
