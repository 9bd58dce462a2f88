"""The tutorials "Add a second source" and "Follow one device", and what a pass says about rows without an object."""

import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from scripts.paths import ROOT
from scripts.servers.sandbox.server import add_schema_ids, load_schema_document
from tests.support.harness.cli import SCHEMA, SYNC, TOKEN, CommandLine, make_tags
from tests.support.harness.tutorials import check_output, list_blocks, list_commands
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

_EVENT = re.compile(r"^ *(\d+)  .*?([a-z]+\.[a-z]+)", re.MULTILINE)  # The position and the kind in a line of `replay`.


@pytest.fixture
def newcomer(cli: CommandLine, private_cli_database: Path) -> Iterator[CommandLine]:
    """Yield the command line with an Infrahub and a ledger that know no source yet."""
    with RunningSandbox(add_schema_ids(load_schema_document(SCHEMA)), token=TOKEN) as sandbox:
        yield replace(cli, sandbox=sandbox, branch="main", data_dir=private_cli_database)


def check_commands(cli: CommandLine, transcript: str) -> None:
    for command, shown in list_commands(transcript):
        program, *arguments = shlex.split(command)
        if program != "apply-ledger":
            subprocess.run([program, *arguments], cwd=cli.folder, check=True)
            continue
        check_output(cli.expect(0, *arguments), shown)


@pytest.mark.long
def test_tutorial_prints_what_it_shows(newcomer: CommandLine) -> None:
    folder = newcomer.folder
    shutil.copytree(ROOT / "examples/second-source", folder, dirs_exist_ok=True)
    for language, text in list_blocks("tutorials/second-source.md"):
        if language == "console":
            check_commands(newcomer, text)
        elif language == "toml":
            (folder / "apply-ledger.toml").write_text(text.replace("http://127.0.0.1:8000", newcomer.sandbox.url))
        else:
            assert text in (folder / {"csv": "assets/register.csv", "yaml": "assets.yml"}[language]).read_text()
    assert newcomer.sandbox.store.count("DcimDevice") == 3


@pytest.mark.long
def test_each_step_of_one_device_records_the_events_that_its_tutorial_shows(newcomer: CommandLine) -> None:
    folder = newcomer.folder
    shutil.copytree(ROOT / "examples/second-source", folder, dirs_exist_ok=True)
    settings, *transcripts = [text for _, text in list_blocks("tutorials/one-device.md")]
    (folder / "apply-ledger.toml").write_text(settings.replace("http://127.0.0.1:8000", newcomer.sandbox.url))

    token = waiting_run = ""
    events = []
    for command, shown in list_commands("".join(transcripts)):
        program, *arguments = shlex.split(command)
        if program != "apply-ledger":
            subprocess.run(["sh", "-c", command], cwd=folder, check=True)
        elif arguments[0] == "replay":
            events = _EVENT.findall(newcomer.expect(0, *arguments))
            assert events == _EVENT.findall(shown), command
        elif arguments[0] == "token":
            token = newcomer.read(0, *arguments)["token"]
        elif arguments[0] == "approve":
            newcomer.expect(0, "approve", waiting_run, *arguments[2:], APPLY_LEDGER_APPROVER_TOKEN=token)
        elif "--prune" in arguments:
            waiting_run = newcomer.read(7, *arguments)["held_run"]["run_id"]
        else:
            newcomer.expect(0, *arguments)
    assert events[-1] == ("50", "run.applied")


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
