"""A producer with a URL and a token gets the same results as one with the database."""

import copy
import json
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from unittest import mock

import httpx
import pytest
import yaml

from ledger.app.tokens import Role, parse_token_id
from ledger.core.exit_codes import ExitCode
from ledger.plan.manifest import PlanHeader
from scripts.paths import ROOT
from scripts.servers.kafka_broker import free_ports
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.interfaces.remote.service import Service
from tests.support.harness.cli import (
    PLAN,
    PROGRAM,
    SCHEMA,
    SYNC,
    TOKEN,
    CommandLine,
    hold_database,
    make_tags,
    reviewed,
    run_main,
)
from tests.support.harness.workers import run_service
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.servers.logged_source import serve_sites
from tests.support.servers.postgres import run_in_thread
from tests.support.servers.sandbox import RunningSandbox
from tests.support.web.api import make_tokens

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox, hold_database() as database:
        host = CommandLine(tmp_path_factory.mktemp("service"), sandbox, "main", database)
        host.variables["APPLY_LEDGER_API__MAX_UPLOAD_BYTES"] = "1000000"
        tokens = run_in_thread(make_tokens({"admin": host.get_dsns().admin}))
        with run_service(host) as url:
            yield Service(host, url, tokens)


@pytest.fixture
def remote(service: Service, tmp_path: Path) -> Iterator[CommandLine]:
    """Yield a producer with its own branch, and check that it never gets a database."""
    producer = service.add_team(tmp_path)
    producer.source(*make_tags("abc"))
    yield producer
    assert not producer.data_dir.exists()


@pytest.fixture(params=["cli", "remote"], ids=["local", "remote"])
def producer(request: pytest.FixtureRequest) -> CommandLine:
    chosen: CommandLine = request.getfixturevalue(request.param)
    chosen.source(*make_tags("abc"))
    return chosen


# Both backends


@pytest.mark.long
def test_passes_create_rename_and_then_have_nothing_to_do(producer: CommandLine) -> None:
    configuration, rows = producer.folder / "config.yml", producer.folder / "data/tags.jsonl"
    configuration.write_text(configuration.read_text() + "track_renames: true")
    assert producer.sync()["run"]["created"] == 3
    rows.write_text(rows.read_text().replace('"c"', '"x"'))
    renamed = producer.sync()["run"]
    assert (renamed["created"], renamed["updated"]) == (0, 1)
    assert "Nothing to apply: 3 unchanged." in producer.expect(0, *SYNC)
    assert producer.mutations() == 4


@pytest.mark.long
def test_server_learns_of_unmapped_columns(remote: CommandLine) -> None:
    sheet = remote.folder / "tags.csv"
    sheet.write_text("name\na\n")
    (remote.folder / "config.yml").unlink()
    remote.expect(0, "init", "tags.csv", "--name", "sheet", "--pair", "tags=BuiltinTag", "--create")
    sheet.write_text("name,description\na,new\n")
    remote.sync()
    columns = [{"table": "tags", "name": "description", "cause": "filled"}]
    assert remote.read(0, "status", "sheet")["unmapped"] == {"config_file": "config.yml", "columns": columns}


@pytest.mark.long
def test_repeated_apply_resumes_its_run_through_the_server(remote: CommandLine) -> None:
    tag = remote.sandbox.store.create("BuiltinTag", {"name": "a"}, branch=remote.branch)
    command = ("apply", *reviewed(remote.plan()), "--freshness", "none")
    remote.sandbox.store.delete(tag, branch=remote.branch)
    remote.expect(4, *command)
    assert "Resuming run" in remote.expect(4, *command)
    remote.sync()
    assert "The run was not retried" in remote.expect(4, *command)


@pytest.mark.long
def test_producer_learns_what_has_used_an_allowance_and_holds_only_the_excess(cli: CommandLine, tmp_path: Path) -> None:
    cli.declare('require_approval.fields."BuiltinTag.description" = { more_than = 1 }')
    tokens = run_in_thread(make_tokens({"admin": cli.get_dsns().admin}))
    folder = tmp_path / "producer"
    folder.mkdir()
    with run_service(cli) as url:
        variables = {"APPLY_LEDGER_SERVER": url, "APPLY_LEDGER_TOKEN": tokens[Role.OPERATOR]}
        remote = CommandLine(folder, cli.sandbox, cli.branch, folder / "no-database", variables)
        remote.source({"name": "a", "description": "up"}, {"name": "b", "description": "up"})
        remote.sync()
        remote.source({"name": "a", "description": "down"}, {"name": "b", "description": "up"})
        remote.sync()
        remote.source(*({"name": name, "description": "down"} for name in "abc"))
        remote.expect(ExitCode.APPROVAL_MISSING, *SYNC)

    # The writer alone would have made the new tag wait too.
    tags = cli.sandbox.store.branches[cli.branch].iter_nodes("BuiltinTag")
    assert {tag.values["name"]: tag.values["description"] for tag in tags} == {"a": "down", "b": "up", "c": "down"}


@pytest.mark.long
def test_entry_does_not_prune_by_a_rule_that_only_the_producer_has(remote: CommandLine) -> None:
    table = ("[[sync]]", 'config_file = "config.yml"', 'schedule = "@daily"', "prune = true")
    remote.declare("require_approval = { deletes = true }", *table)
    assert "Add --prune" in remote.expect(0, "plan", "tags")


@pytest.mark.long
def test_producer_counts_adopted_objects_or_asks_about_them(service: Service, remote: CommandLine) -> None:
    remote.sandbox.store.create("BuiltinTag", {"name": "c"}, branch=remote.branch)
    remote.sync()
    remote.source(*make_tags("ab"))
    remote.sync("--prune")
    assert "Left alone: 1 object that the source no longer has" in remote.expect(0, "status")

    remote.declare(
        "[[sync]]", 'config_file = "config.yml"', 'schedule = "@daily"', "prune = true", "prune_adopted = true"
    )
    # The shared server has no approval rule, so this stands for one that exempts tags.
    with mock.patch("ledger.app.planning.selection._deletes_need_approval", return_value=True):
        request = remote.sync(code=ExitCode.APPROVAL_MISSING)["held_run"]
    assert [hold["cause"] for hold in request["approval"]["request"]["holds"]] == ["unconfirmed_delete"]
    remote.expect(0, "reject", request["run_id"], "--reason", "In use.", **service.approver)
    remote.sync("--prune-adopted")
    assert "chose to keep 1 object" in remote.expect(0, "status")


@pytest.mark.long
def test_server_remembers_a_missing_row_and_holds_the_reuse_of_its_id(remote: CommandLine) -> None:
    configuration, rows = remote.folder / "config.yml", remote.folder / "data/tags.jsonl"
    configuration.write_text(configuration.read_text() + "track_renames: true")
    remote.sync()
    lines = rows.read_text().splitlines(keepends=True)
    rows.write_text("".join(lines[:2]))
    remote.expect(0, *SYNC, "--prune", "--only", "a")
    rows.write_text("".join(lines).replace('"c"', '"x"'))
    remote.expect(ExitCode.APPROVAL_MISSING, *SYNC)
    assert remote.mutations() == 3


@pytest.mark.long
def test_server_finds_the_former_values_of_rows_in_several_requests(
    remote: CommandLine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "ledger.app.producer_backend.remote._NAME_BYTES_PER_REQUEST", 100
    )  # Two names, and then the third.
    store, branch = remote.sandbox.store, remote.branch
    tags = {name: store.create("BuiltinTag", {"name": name}, branch=branch) for name in "abc"}
    configuration = remote.folder / "config.yml"
    document = yaml.safe_load(configuration.read_text())
    document["schema_mapping"][0]["update_only"] = True
    configuration.write_text(yaml.safe_dump(document))
    remote.sync()
    for name, node_id in tags.items():
        store.delete(node_id, branch=branch)
        store.create("BuiltinTag", {"name": name}, branch=branch)
    remote.expect(ExitCode.APPROVAL_MISSING, *SYNC)
    assert remote.mutations() == 3


@pytest.mark.long
def test_plan_names_the_author_of_an_edit_in_the_source(remote: CommandLine) -> None:
    with serve_sites(remote.folder) as server:
        remote.sync()
        server.edit_site("ada", "CHG-77", 1, description="new")
        assert 'in netbox: ada, "CHG-77"' in remote.expect(0, *SYNC)
    assert 'in netbox: ada, "CHG-77"' in remote.expect(0, "blame", "ams", "--branch", remote.branch)


@pytest.mark.long
def test_grace_period_is_dated_by_the_server(remote: CommandLine) -> None:
    remote.sync()
    remote.source(*make_tags("ab"))
    configuration = remote.folder / "config.yml"
    configuration.write_text(configuration.read_text() + "prune_after: 7d")
    assert "Due 7 d after this plan is applied" in remote.expect(0, *SYNC, "--prune")
    assert "Due at 2" in remote.expect(0, *SYNC, "--prune")
    assert remote.mutations() == 3


@pytest.mark.long
@pytest.mark.rules("G7")
def test_plan_is_checked_committed_and_applied_once(producer: CommandLine) -> None:
    planned = producer.plan()
    assert "passes the writer's checks" in producer.expect(0, "apply", planned["run"], "--dry-run")
    assert producer.read(0, "commit", *reviewed(planned))["first"] is True
    applied = producer.read(0, "apply", *reviewed(planned))
    assert len(applied["applied_operations"]) == 3
    assert "already applied" in producer.expect(0, "apply", *reviewed(planned))
    assert producer.read(0, "runs", "show", planned["run"])["timeline"] == applied["timeline"]
    assert producer.mutations() == 3


@pytest.mark.long
def test_overtaken_plan_is_shown_and_refused_as_stale(producer: CommandLine) -> None:
    older = producer.plan()
    producer.source(*make_tags("d"))
    producer.sync()
    assert "apply-ledger plan" in producer.run("show", older["run"]).stderr
    assert producer.read(ExitCode.STALE, "apply", *reviewed(older))["state"] == "refused"


@pytest.mark.long
def test_second_source_sees_what_the_first_owns(producer: CommandLine) -> None:
    producer.sync()
    producer.source(*make_tags("a", "other"), name="rival")
    planned = producer.plan()
    assert planned["conflicts"]["open"] == 1
    producer.source(*make_tags("abc"), name="renamed")
    assert "reads the same source as 'tags'" in producer.plan()["warnings"][0]


@pytest.mark.long
def test_producer_loads_what_others_own_on_the_default_branch(cli: CommandLine, tmp_path: Path) -> None:
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        host = replace(cli, sandbox=sandbox, branch="main")
        host.source(*make_tags("abc"))
        host.sync()
        tokens = run_in_thread(make_tokens({"admin": host.get_dsns().admin}))
        folder = tmp_path / "producer"
        folder.mkdir()
        with run_service(host) as url:
            variables = {"APPLY_LEDGER_SERVER": url, "APPLY_LEDGER_TOKEN": tokens[Role.OPERATOR]}
            remote = CommandLine(folder, sandbox, "main", folder / "no-database", variables)
            remote.source(*make_tags("a", "other"), name="rival")
            assert remote.plan()["conflicts"]["open"] == 1
            remote.source(*make_tags("abc"), name="renamed")
            assert "reads the same source as 'tags'" in remote.plan()["warnings"][0]


@pytest.mark.long
def test_dropped_row_is_recorded_once_and_then_pruned(producer: CommandLine) -> None:
    producer.sync()
    producer.source(*make_tags("ab"))
    assert [producer.sync()["outcome"] for _ in range(2)] == ["committed", "unchanged"]
    assert producer.sync("--prune")["run"]["deleted"] == 1


@pytest.mark.long
def test_problems_of_a_remote_pass_are_listed_without_its_files(remote: CommandLine, service: Service) -> None:
    remote.source(*make_tags("a"), *[{"name": None}] * 4)
    run = remote.sync("--continue-on-error")["run"]
    shutil.rmtree(remote.folder / "runs")
    assert "row 5" in remote.expect(ExitCode.DONE, "show", run["run_id"], "--detail")
    url = f"{service.url}/api/v1/bindings/{run['binding_id']}/runs/{run['run_id']}/review"
    review = httpx.get(url, headers={"Authorization": f"Bearer {service.tokens[Role.OPERATOR]}"}).json()
    assert review["totals"] == {"create": 1, "skip": 4}


@pytest.mark.long
def test_too_many_deletes_of_a_remote_document_wait_for_an_approver(remote: CommandLine) -> None:
    for number in range(101):
        remote.sandbox.store.create("BuiltinTag", {"name": f"tag{number}"}, branch=remote.branch)
    (remote.folder / "tags.yml").write_text('- {"@type": reconcile, object: BuiltinTag, value: {new: {name: new}}}')
    options = "--yes", "--prune", "--allow-rowcount-drop", "--overwrite-edits"
    result = remote.read(7, "sync", "--document", "tags.yml", "--name", "tags", *options)
    request = result["held_run"]["approval"]["request"]
    assert (request["needs_approver"], [hold["limit"] for hold in request["holds"]]) == (True, [100])


@pytest.mark.long
def test_held_changes_wait_once_and_are_released_at_a_terminal(producer: CommandLine) -> None:
    producer.source(*make_tags("abcdefghijkl"))
    producer.sync()
    producer.source(*make_tags("a"))
    held = producer.sync("--prune", code=7)["held_run"]
    again = producer.sync("--prune", code=7)
    assert (again["outcome"], again["held_run"]["run_id"]) == ("duplicate", held["run_id"])

    arguments = ["sync", "--config-file", "config.yml", "--prune"]
    released = run_main(arguments, cwd=producer.folder, env=producer.environment, stdin="y\n", terminal=True)
    assert released.returncode == 0, released.stderr
    assert producer.read(0, "runs", "show", held["run_id"])["deleted"] == 11


@pytest.mark.long
def test_manual_edit_is_kept_at_a_terminal(producer: CommandLine) -> None:
    producer.sync()
    node_id = producer.read(0, "history", "--branch", producer.branch)[0]["node_id"]
    producer.sandbox.store.update(node_id, {"description": "mine"}, branch=producer.branch)

    arguments = ["sync", "--config-file", "config.yml"]
    kept = run_main(arguments, cwd=producer.folder, env=producer.environment, stdin="keep\n", terminal=True)

    assert kept.returncode == 0, kept.stderr
    assert producer.sync()["plan"]["omissions"]["kept_edits"] == 1


def test_write_with_an_unknown_outcome_is_checked_before_the_next_plan(producer: CommandLine) -> None:
    # After a dropped connection, the worker would continue the run by itself, and race with the plan.
    producer.sandbox.faults.add(FaultRule(branch=producer.branch, answer=FaultAnswer.UNAUTHORISED_401, write=True))
    assert producer.sync(code=5)["run"]["state"] == "interrupted"
    assert producer.plan()["claims_count"] == 2


def test_applied_plan_is_shown_without_its_files(producer: CommandLine) -> None:
    run_id = producer.sync()["run"]["run_id"]
    shutil.rmtree(producer.folder / "runs")
    assert len(producer.read(0, "show", run_id)["resources"]) == 3


def test_mistakes_have_the_same_messages_and_exit_codes(producer: CommandLine) -> None:
    assert "has been submitted" in producer.expect(1, "runs", "show", "nothing")
    assert "no saved plan" in producer.expect(1, "show", "nothing")
    planned = producer.plan()
    (Path(planned["run_dir"]) / "plan/claims.jsonl").write_text("")
    assert "claims.jsonl" in producer.expect(3, "apply", *reviewed(planned))
    assert producer.mutations() == 0


@pytest.mark.rules("A71")
def test_plan_of_another_ledger_is_refused(producer: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as elsewhere:
        elsewhere.setattr(
            "producers.planner.run.PlanHeader", lambda **header: PlanHeader(**header | {"ledger_id": "another"})
        )
        planned = producer.plan()
    assert "another ledger" in producer.expect(0, "show", planned["run"])
    assert "another ledger" in producer.expect(3, "apply", *reviewed(planned), "--allow-stale")
    assert producer.mutations() == 0


# Only the remote backend


@pytest.mark.long
def test_service_has_the_same_run_and_the_status_of_the_pass(remote: CommandLine, service: Service) -> None:
    remote.source(*make_tags("a"), {"name": None}, name="faulty")
    run = remote.sync("--continue-on-error", "--actor", "somebody else")["run"]
    assert (run["commit"]["actor"], run["commit"]["proof"]) == ("the operator", "token")
    assert remote.run("runs", "show", run["run_id"]).stdout == service.host.run("runs", "show", run["run_id"]).stdout
    [status] = [status for status in service.host.read(0, "status") if status["source"] == "faulty"]
    assert len(status["problems"]) == 1
    assert {path.name for path in (service.host.folder / "runs").iterdir()} == {".dashboard-url", ".receipts"}


@pytest.mark.long
def test_open_proposal_is_not_repeated(remote: CommandLine) -> None:
    remote.branch = "main"
    remote.source(*make_tags("p"), name="proposing")
    assert remote.sync("--propose")["run"]["state"] == "proposed"
    assert remote.sync("--propose")["outcome"] == "duplicate"


@pytest.mark.long
def test_restored_infrahub_is_noticed_from_past_writes(remote: CommandLine) -> None:
    remote.branch = "main"
    remote.source(*make_tags("xyz"), name="restored")
    remote.sync()
    branches = remote.sandbox.store.branches
    backup = copy.deepcopy(branches["main"])
    remote.source(*make_tags("xy"), name="restored")
    remote.sync("--prune")
    branches["main"] = backup
    assert "1 deleted object came back" in remote.expect(0, *PLAN, "--prune")


@pytest.mark.long
def test_value_of_a_replaced_object_is_held(remote: CommandLine) -> None:
    store, branch = remote.sandbox.store, remote.branch
    mapping = [entry("BuiltinTag", "tags", ["name"], mapped("name"), mapped("description"), update_only=True)]
    destination = {"name": "infrahub", "settings": {"branch": branch}}
    rows = [{"name": "sw1", "description": "F1"}]
    path = str(write_config(remote.folder, {"tags": rows}, mapping, destination=destination).path)
    old_id = store.create("BuiltinTag", {"name": "sw1"}, branch=branch)
    remote.expect(0, "sync", "--yes", "--config-file", path)
    store.delete(old_id, branch=branch)
    store.create("BuiltinTag", {"name": "sw1"}, branch=branch)
    review = " ".join(remote.expect(0, "plan", "--config-file", path).split())
    assert "[reused name]" in review
    assert "correct the source" in review


def run_workflow_job(remote: CommandLine, job: str, token: str) -> int:
    """Run the last step of a job of the example workflow with an empty cache, and return its exit code."""
    jobs = yaml.safe_load((ROOT / "examples/ci/github-workflow.yml").read_text())["jobs"]
    script = f'apply-ledger() {{ {shlex.join(PROGRAM)} "$@"; }}\n' + jobs[job]["steps"][-1]["run"]
    shutil.rmtree(remote.folder / "runs", ignore_errors=True)
    environment = remote.environment | {"APPLY_LEDGER_TOKEN": token, "GITHUB_STEP_SUMMARY": "summary.md"}
    return subprocess.call(["bash", "-eo", "pipefail", "-c", script], cwd=remote.folder, env=environment)


@pytest.mark.long
def test_example_workflow_shows_a_plan_and_then_applies_it(remote: CommandLine, service: Service) -> None:
    shutil.copytree(ROOT / "examples/documents/network", remote.folder / "network")
    for job, role in (("plan", Role.AUDITOR), ("apply", Role.OPERATOR)):
        assert remote.mutations() == 0
        assert run_workflow_job(remote, job, service.tokens[role]) == 0
    assert "DcimDevice" in (remote.folder / "summary.md").read_text()
    assert remote.mutations() > 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("setting", "code"),
    [
        ("require_approval = { deletes = true }", ExitCode.DONE),
        ("require_approval = { deletes = true }\nmax_deletes = 0", ExitCode.REFUSED),
        ("scopes = { network = ['BuiltinTag'] }", ExitCode.REFUSED),
    ],
)
def test_example_workflow_fails_only_if_a_plan_would_be_refused(cli: CommandLine, setting: str, code: int) -> None:
    shutil.copytree(ROOT / "examples/documents/network", cli.folder / "network")
    cli.expect(0, "sync", "--yes", "--document", "network", "--name", "network")
    cli.declare(setting)
    devices = cli.folder / "network/2-devices.yml"
    text = devices.read_text().replace("upsert\n  object: DcimDeviceRole", "reconcile\n  object: DcimDeviceRole")
    devices.write_text(text.replace("Leaf", "Spine"))  # The devices leave a role, which is then deleted.
    assert run_workflow_job(cli, "plan", token="") == code


@pytest.mark.long
@pytest.mark.parametrize("job", ["plan", "apply"])
def test_example_workflow_fails_if_another_source_owns_a_different_value(cli: CommandLine, job: str) -> None:
    cli.source({"name": "core", "description": "theirs"})
    cli.sync()
    tag = {"@type": "upsert", "object": "BuiltinTag", "value": {"core": {"name": "core", "description": "ours"}}}
    (cli.folder / "network").mkdir()
    (cli.folder / "network/tags.yml").write_text(yaml.safe_dump([tag]))
    assert run_workflow_job(cli, job, token="") == ExitCode.REFUSED


def test_refused_requests_are_logged_by_default(service: Service) -> None:
    url, token = f"{service.url}/api/v1/syncs/refused/trigger", service.tokens[Role.READER]
    for headers in ({}, {"Authorization": f"Bearer {token}"}):
        httpx.post(url, headers=headers, trust_env=False, timeout=60)
    [log] = service.host.folder.glob("worker-*.log")
    entries = [json.loads(line) for line in log.read_text().splitlines() if "/refused/" in line]
    assert [(entry["status"], entry["token"]) for entry in entries] == [(401, None), (403, parse_token_id(token))]


@pytest.mark.long
def test_sync_gives_up_while_an_earlier_run_is_running(remote: CommandLine) -> None:
    remote.sync()
    remote.source(*make_tags("abc", "wrong"))
    remote.sandbox.faults.add(FaultRule(hold="before-write", branch=remote.branch))
    try:
        remote.expect(8, *SYNC, "--wait-timeout", "0")
        remote.source(*make_tags("abc"))
        assert "submitted nothing" in remote.expect(8, *SYNC, "--wait-timeout", "0")
    finally:
        remote.sandbox.faults.clear()
    assert remote.sync()["run"]["updated"] == 3


def test_oversized_upload_is_not_taken_for_an_outage(remote: CommandLine) -> None:
    planned = remote.plan()
    (Path(planned["run_dir"]) / "A/BuiltinTag.parquet").write_bytes(bytes(30_000_000))
    assert "api.max_upload_bytes" in remote.expect(1, "commit", *reviewed(planned))


def test_auditor_plans_but_cannot_commit(remote: CommandLine, service: Service) -> None:
    remote.variables["APPLY_LEDGER_TOKEN"] = service.tokens[Role.AUDITOR]
    assert "needs the role operator" in remote.expect(1, "apply", *reviewed(remote.plan()))
    assert "can only read and plan" in remote.expect(0, "doctor")


@pytest.mark.parametrize("command", ["replay", "verify", "syncs forget x", "migrate", "work", "token list"])
def test_other_commands_say_that_they_need_the_database(remote: CommandLine, command: str) -> None:
    assert "needs the ledger's database" in remote.expect(1, *command.split())


@pytest.mark.rules("G12")
def test_nothing_is_planned_without_the_service(remote: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.app.producer_backend.client.RETRY_SECONDS", 0)
    assert "Cannot reach" in remote.expect(8, *SYNC, APPLY_LEDGER_SERVER=f"http://127.0.0.1:{free_ports(1)[0]}")
    assert "missing, invalid" in remote.expect(1, *PLAN, APPLY_LEDGER_TOKEN="")
    assert "not an apply-ledger token" in remote.expect(1, *PLAN, APPLY_LEDGER_TOKEN=TOKEN)
    only_brokers = {"APPLY_LEDGER_SERVER": "", "APPLY_LEDGER_KAFKA__BROKERS": "127.0.0.1:1"}
    for command in (PLAN, SYNC):
        assert "APPLY_LEDGER_SERVER" in remote.expect(1, *command, **only_brokers)
    assert not list(remote.folder.glob("runs/*/*/plan"))
