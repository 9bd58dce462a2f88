"""The tutorial "Follow one device", and what a pass says about rows without an object."""

import re
import shlex
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from scripts.paths import ROOT
from scripts.servers.sandbox.server import add_schema_ids, load_schema_document
from tests.support.harness.cli import SCHEMA, SYNC, TOKEN, CommandLine, make_tags
from tests.support.harness.tutorials import SANDBOX_URL, Reader, list_blocks, list_commands
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

_EVENT = re.compile(r"^ *(\d+)  .*?([a-z]+\.[a-z]+)", re.MULTILINE)  # The position and the kind in a line of `replay`.


@pytest.fixture
def newcomer(cli: CommandLine, private_cli_database: Path) -> Iterator[CommandLine]:
    """Yield the command line with an Infrahub and a ledger that know no source yet."""
    with RunningSandbox(add_schema_ids(load_schema_document(SCHEMA)), token=TOKEN) as sandbox:
        yield replace(cli, sandbox=sandbox, branch="main", data_dir=private_cli_database)


def follow_transcript(reader: Reader, transcript: str) -> None:
    """Run the commands of a transcript. The tables of ``replay`` and ``history`` show only some of their columns."""
    for command, shown in list_commands(transcript):
        arguments = shlex.split(command)[1:]
        if command.startswith("apply-ledger replay"):
            events = _EVENT.findall(reader.cli.expect(0, *arguments))
            assert events == _EVENT.findall(shown), command
        elif command.startswith("apply-ledger history"):
            reader.cli.expect(0, *arguments)
        else:
            reader.follow(f"$ {command}\n{shown}")


@pytest.mark.long
def test_tutorial_prints_and_records_what_it_shows(newcomer: CommandLine) -> None:
    folder = newcomer.folder
    shutil.copytree(ROOT / "examples/second-source", folder, dirs_exist_ok=True)
    reader = Reader(newcomer)
    settings = ""
    for language, text in list_blocks("tutorials/one-device.md"):
        if language == "console":
            follow_transcript(reader, text)
        elif language == "toml":
            settings += text.replace(SANDBOX_URL, newcomer.sandbox.url)
            (folder / "apply-ledger.toml").write_text(settings)
        else:
            assert text == (folder / "assets/register.csv").read_text()
    assert newcomer.sandbox.store.count("DcimDevice") == 4


def test_pass_names_three_rows_without_an_object_and_status_leads_to_all(cli: CommandLine) -> None:
    cli.source(*make_tags("vwxyz"), name="sheet")
    config = cli.folder / "config.yml"
    config.write_text(config.read_text().replace("    mapping: tags\n", "    mapping: tags\n    update_only: true\n"))
    for _ in range(2):  # The second pass takes the shortcut.
        printed = cli.expect(0, *SYNC)
        assert "Rows without an object (5)" in printed
        assert re.findall(r"BuiltinTag '(.)'", printed) == ["v", "w", "x"]

    statuses = cli.read(0, "status")
    (status,) = (item for item in statuses if item["branch"] == cli.branch)
    assert (status["state"], status["unmatched_rows"]) == ("in_sync", 5)
    assert f"5 rows. See `apply-ledger show {status['last_plan']} --detail`" in " ".join(
        cli.expect(0, "status").split()
    )
    assert re.findall(r"BuiltinTag '(.)'", cli.expect(0, "show", status["last_plan"], "--detail")) == list("vwxyz")
