"""The ``--freshness`` option."""

from __future__ import annotations

import json

import pytest

from scripts.servers.sandbox import FaultRule
from tests.support.harness.cli import CommandLine, InProcessCli

pytestmark = pytest.mark.integration

TAGS = [{"name": name, "description": "planned"} for name in ("red", "green")]


def _plan(here: InProcessCli) -> tuple[str, ...]:
    planned = json.loads(here.run("plan", "--config-file", "config.yml", "--output", "json").stdout)
    return planned["run"], "--expected-checksum", planned["plan_checksum"]


def test_stale_batch_exits_6_and_can_be_overridden(cli: CommandLine, here: InProcessCli) -> None:
    ids = [cli.sandbox.store.create("BuiltinTag", {"name": tag["name"]}, branch=cli.branch) for tag in TAGS]
    cli.source(*TAGS)
    run = _plan(here)

    def edit() -> None:
        for node_id in ids:
            cli.sandbox.store.update(node_id, {"description": "by hand"}, branch=cli.branch)

    cli.sandbox.faults.add(FaultRule(branch=cli.branch), before=edit)
    applied = here.run("apply", *run, APPLY_LEDGER_WRITER__FRESHNESS_BATCH_SIZE="1")
    for result in (applied, here.run("apply", *run, "--dry-run")):
        assert result.returncode == 6, result.stderr
        assert all(text in result.stderr for text in ("null (observed)", '"planned" (desired)', '"by hand" (current)'))
    assert "the plan was stale (--freshness objects)" in applied.stdout
    assert "the rest of the plan was refused" in applied.stdout
    resumed = cli.summary(here.run("resume", run[0], "--freshness", "none", "--output", "json"), 0)
    assert (resumed["applied"], resumed["freshness"]) == (2, {"mode": "none", "result": "unchecked"})
    assert here.run("verify", "--branch", cli.branch).returncode == 0


@pytest.mark.rules("H27", "H29")
def test_replan_reads_source_again(cli: CommandLine, here: InProcessCli) -> None:
    cli.source(TAGS[0])
    run = _plan(here)
    cli.source(*TAGS)
    assert (here.run("apply", *run, "--freshness", "replan").returncode, cli.mutations()) == (6, 0)
    cli.source(TAGS[0])
    resumed = cli.summary(here.run("resume", run[0], "--output", "json"), 0)
    assert resumed["freshness"] == {"mode": "replan", "result": "fresh"}


@pytest.mark.rules("G12")
@pytest.mark.parametrize(("listed", "state"), [("[]", "refused"), ('["config.yml"]', "applied")])
def test_queued_run_is_replanned_only_from_listed_file(
    cli: CommandLine, here: InProcessCli, listed: str, state: str
) -> None:
    cli.source(*TAGS)
    queued = _plan(here)
    here.run("commit", *queued, "--freshness", "replan")
    here.run("apply", *_plan(here), APPLY_LEDGER_REPLAN_CONFIGS=listed)  # This writes the queued run first.
    assert json.loads(here.run("runs", "show", queued[0], "--output", "json").stdout)["state"] == state
