"""``docs/reference/output.md`` names the fields that commands print."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass

import pytest

from scripts.paths import ROOT
from tests.support.harness.cli import CONFIGURATION, InProcessCli
from tests.support.harness.output_document import parse_shape, read_documented_rows

pytestmark = pytest.mark.integration

CLI = ROOT / "ledger/cli"
NOT_RUN = {"kafka init", "verify --from-kafka", "replay --onto", "reject"}
"""These commands need brokers, an empty Infrahub or a waiting plan."""

Call = tuple[str, ...]


@dataclass(frozen=True)
class Scenario:
    """A ledger with one applied run, and the plan of a second one."""

    run: str
    checksum: str
    operation: str
    destination: Call
    """The options that select the destination."""


def _plan(here: InProcessCli, description: str) -> dict[str, str]:
    here.cli.source({"name": "red", "description": description}, {"name": "blue", "description": "cold"})
    planned: dict[str, str] = json.loads(here.run("plan", "--config-file", "config.yml", "--output", "json").stdout)
    return planned


def _create_scenario(here: InProcessCli) -> Scenario:
    cli, first = here.cli, _plan(here, "warm")
    applied = here.run("apply", first["run"], "--expected-checksum", first["plan_checksum"])
    assert applied.returncode == 0, applied.stderr
    planned = _plan(here, "hot")
    lines = (cli.folder / "runs" / planned["run"] / "plan" / "operations.jsonl").read_text(encoding="utf-8")
    operation = json.loads(lines.splitlines()[0])["operation_id"]
    assert here.run("checkpoint", "key", "new", "audit").returncode == 0
    return Scenario(
        planned["run"], planned["plan_checksum"], operation, ("--url", cli.sandbox.url, "--branch", cli.branch)
    )


def _cause_conflict_and_drift(here: InProcessCli) -> None:
    cli = here.cli
    cli.source({"name": "red", "description": "contested"})
    (cli.folder / "rival.yml").write_text(CONFIGURATION.replace("name: tags", "name: rival"), encoding="utf-8")
    assert here.run("sync", "--config-file", "rival.yml", "--yes").returncode == 0
    [conflict] = json.loads(here.run("conflicts", "--branch", cli.branch, "--output", "json").stdout)
    cli.sandbox.store.update(conflict["node_id"], {"description": "edited"}, branch=cli.branch)


def _list_calls(scenario: Scenario) -> Mapping[str, tuple[Call, Call]]:
    """Return a JSON and an NDJSON call for each command, in an order in which all succeed."""
    checked = ("--expected-checksum", scenario.checksum)

    def twice(*arguments: str) -> tuple[Call, Call]:
        return arguments, arguments

    def new(*arguments: str) -> tuple[Call, Call]:
        """Give each call its own name in place of ``*``."""
        return tuple(word.replace("*", "one") for word in arguments), tuple(w.replace("*", "two") for w in arguments)

    return {
        "plan": twice("plan", "--config-file", "config.yml"),
        "show": twice("show", scenario.run),
        "apply --dry-run": twice("apply", "--dry-run", scenario.run),
        "commit": twice("commit", scenario.run, *checked),
        "apply": twice("apply", scenario.run, *checked),
        "sync": twice("sync", "--config-file", "config.yml", "--yes"),
        "syncs": twice("syncs"),
        "runs": twice("runs"),
        "runs show": twice("runs", "show", scenario.run),
        "replay": twice("replay", *scenario.destination),
        "replay --state": twice("replay", "--state", *scenario.destination),
        "replay --diff": twice("replay", "--diff", "0", "2999-01-01", *scenario.destination),
        "history": twice("history", "BuiltinTag", "name=red", *scenario.destination),
        "blame": twice("blame", "BuiltinTag", "name=red", *scenario.destination),
        "conflicts": twice("conflicts", *scenario.destination),
        "drift": twice("drift", *scenario.destination),
        "revert": twice("revert", scenario.run),
        "checkpoint publish": twice("checkpoint", "publish", *scenario.destination),
        "checkpoint list": twice("checkpoint", "list", *scenario.destination),
        "checkpoint key list": twice("checkpoint", "key", "list"),
        "checkpoint key new": new("checkpoint", "key", "new", "key-*"),
        "verify": twice("verify", *scenario.destination),
        "rebuild": twice("rebuild"),
        "export": new("export", "*", *scenario.destination),
        "verify --export": twice("verify", "--export", "one"),
        "verify --against": twice("verify", "--against", "one"),
        "prove": new("prove", scenario.run, scenario.operation, "--to", "*.json"),
        "verify --proof": twice("verify", "--proof", "one.json"),
        "doctor": twice("doctor"),
        "token create": new("token", "create", f"*-{scenario.destination[-1]}", "--role", "reader"),
        "token list": twice("token", "list"),
        "ownership release": (
            ("ownership", "release", "rival", "--yes", *scenario.destination),
            ("ownership", "release", "tags", "--yes", *scenario.destination),
        ),
    }


@pytest.mark.timeout(900)
@pytest.mark.slow
def test_documented_fields_match_output(here: InProcessCli) -> None:
    rows: dict[str, str] = {}
    silent = []
    for command, calls in _list_calls(_create_scenario(here)).items():
        if command == "conflicts":
            _cause_conflict_and_drift(here)
        printed = [here.run(*call, "--output", form) for call, form in zip(calls, ("json", "ndjson"), strict=True)]
        if all(result.stdout for result in printed):
            rows[command] = parse_shape(printed[0].stdout, printed[1].stdout).format_row(command)
        else:
            silent.append((command, [result.stderr for result in printed]))
    assert silent == []
    known = read_documented_rows()
    wrong = [row for command, row in rows.items() if command not in known or known[command].group(0) != row]
    assert wrong == [], "docs/reference/output.md should say:\n" + "\n".join(wrong)
    assert set(known) - set(rows) == NOT_RUN


def test_every_stream_is_documented() -> None:
    source = "".join(path.read_text(encoding="utf-8") for path in sorted(CLI.rglob("*.py")))
    named = set(re.findall(r'(?:stream=|write_stream(?:_header)?\()"([a-z-]+)"', source, re.MULTILINE))
    assert {row["stream"] for row in read_documented_rows().values()} == named
