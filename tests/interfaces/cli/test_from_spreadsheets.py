"""The tutorial "From spreadsheets", on the schema that ``make sandbox`` serves."""

import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from scripts.paths import ROOT
from tests.support.harness.cli import CommandLine
from tests.support.harness.tutorials import SANDBOX_EXTENSION, check_output, list_blocks, list_commands, start_sandbox

pytestmark = pytest.mark.slow

_EXAMPLE = ROOT / "examples/spreadsheets"
_WAITING_RUN = re.compile(r"next: apply-ledger approve (\S+)")
_INTERNAL_TERM = re.compile(
    r"\b(peers?|operations?|commit\w*|guards?|held|accepted|checksums?|positions?|row ids?|endpoints?)\b", re.IGNORECASE
)


def follow_tutorial(cli: CommandLine) -> list[str]:
    """Run and check the commands of the tutorial, and return what each has printed."""
    outputs = []
    sheets = [path.read_text() for path in (cli.folder / "inventory").iterdir()]
    waiting_run = ""
    for language, text in list_blocks("tutorials/from-spreadsheets.md"):
        if language == "csv":
            assert any(sheet.startswith(text) for sheet in sheets), text
        for command, shown in list_commands(text):
            program, *arguments = shlex.split(command.replace("RUN", waiting_run))
            if program != "apply-ledger":
                subprocess.run(["sh", "-c", command], cwd=cli.folder, check=True)
                continue
            printed = cli.expect(7 if "  waiting  " in shown else 0, *arguments)
            check_output(printed, shown)
            if match := _WAITING_RUN.search(printed):
                waiting_run = match[1]
                outputs.append(cli.expect(0, "status"))
            outputs.append(printed)
    return outputs


def check_found_cable_end(cli: CommandLine) -> None:
    """Move C-001 back in both Infrahub and the sheet, and check that ``blame`` of the cable names its present port."""
    cable, router_port, switch_port = (
        cli.read(0, "blame", name)[0]["node"]["node_id"] for name in ("C-001", "rtr01 / Gi0/1", "dist01 / Gi0/1")
    )
    cli.sandbox.store.update(cable, {"terminations": [router_port, switch_port]})
    sheet = cli.folder / "inventory/cables.csv"
    sheet.write_text(sheet.read_text().replace("dist01,Gi0/2", "dist01,Gi0/1"))
    cli.expect(0, "sync", "--yes")
    assert "dist01 / Gi0/1" in cli.expect(0, "blame", "C-001")


def test_tutorial_prints_what_it_shows_without_internal_terms(cli: CommandLine, private_cli_database: Path) -> None:
    assert f"--extension {SANDBOX_EXTENSION.relative_to(ROOT)}" in (ROOT / "Makefile").read_text()
    shutil.copytree(_EXAMPLE, cli.folder, dirs_exist_ok=True)

    with start_sandbox(cli, private_cli_database) as cli:
        outputs = follow_tutorial(cli)
        assert cli.sandbox.store.count("DcimDevice") == 3
        assert cli.sandbox.store.count("DcimCable") == 2
        for command in ("status", "history", "history dist01", "history sw02", "sync -h", "status -h", "history -h"):
            outputs.append(cli.expect(0, *command.split()))
        check_found_cable_end(cli)

    lines = "".join(outputs).splitlines()
    assert [line for line in lines if _INTERNAL_TERM.search(line)] == []
