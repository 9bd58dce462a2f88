"""``apply --dry-run`` predicts an apply and writes nothing."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import httpx
import pytest

from ledger.store.embedded.server import EmbeddedPostgres
from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from tests.support.harness.cli import TOKEN, CommandLine, InProcessCli
from tests.support.servers.sandbox import RunningSandbox

SCHEMA = ROOT / "examples/data/schema-api.json"
pytestmark = pytest.mark.integration


def _dry_run(
    here: InProcessCli, run: str, *options: str, code: int = 0, environment: dict[str, str] | None = None
) -> dict[str, Any]:
    result = here.run("apply", "--dry-run", run, "--output", "json", *options, **(environment or {}))
    assert result.returncode == code, result.stderr
    document: dict[str, Any] = json.loads(result.stdout)
    return document


def _outcomes(document: dict[str, Any]) -> dict[str, str]:
    return {effect["identity"]["name"]: effect["outcome"] for effect in document["effects"]}


async def _events(cli: CommandLine) -> int:
    dsns = await EmbeddedPostgres(cli.data_dir).ensure_running()
    async with await Ledger.open(dsns.reader) as ledger:
        return sum(row.head_position for row in await ledger.list_bindings())


@pytest.mark.rules("G1", "P36", "P65")
def test_dry_run_predicts_apply_without_writing(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red", "description": "old"}, {"name": "green", "description": "kept"})
    assert cli.apply(cli.plan()).returncode == 0
    cli.source({"name": "red", "description": "new"}, {"name": "green", "description": "kept"}, {"name": "blue"})
    planned = cli.plan()
    before = (cli.mutations(), asyncio.run(_events(cli)), sorted(cli.folder.rglob("*")))
    document = _dry_run(here, planned["run"])
    assert (cli.mutations(), asyncio.run(_events(cli)), sorted(cli.folder.rglob("*"))) == before
    assert _outcomes(document) == {"red": "updated", "blue": "created"}
    assert document["counts"] == {"created": 1, "updated": 1, "unchanged": 0, "refused": 0, "skipped": 0}
    assert document["observed"]["objects"] == 2
    (red,) = (effect for effect in document["effects"] if effect["outcome"] == "updated")
    assert red["fields"] == [{"field": "description", "before": "old", "after": "new"}]
    assert cli.apply(planned).returncode == 0
    assert cli.mutations() == before[0] + 2


@pytest.mark.rules("P80", "P66")
def test_refused_operations_are_all_listed_and_exit_4(cli: CommandLine, here: InProcessCli) -> None:
    """Without the snapshot, the node ids in the plan refer to missing objects."""
    cli.source({"name": "red", "description": "old"}, {"name": "green", "description": "old"})
    assert cli.apply(cli.plan()).returncode == 0
    cli.source({"name": "red", "description": "new"}, {"name": "green", "description": "new"})
    planned = cli.plan()
    (cli.folder / "runs" / planned["run"] / "B" / "BuiltinTag.parquet").unlink()
    document = _dry_run(here, planned["run"], code=4)
    assert set(_outcomes(document).values()) == {"refused"}
    first, second = document["effects"]
    assert document["stopped_at"] == first["operation_id"]
    assert document["reached"] == 1
    assert (first["after_stop"], second["after_stop"]) == (False, True)
    assert first["refusal"]["name"] == "StaleDestinationIdError"
    shown = here.run("apply", "--dry-run", planned["run"])
    assert shown.returncode == 4
    assert f"would stop at operation 1 of 2 ({first['operation_id']})" in shown.stdout


@pytest.mark.rules("P102", "G11", "G12")
def test_inadmissible_plan_exits_3(cli: CommandLine, here: InProcessCli, tmp_path: Path) -> None:
    """The new schema limits the description to four characters."""
    cli.source({"name": "red", "description": "far too long"}, {"name": "green", "description": "also too long"})
    planned = cli.plan()
    document = json.loads(SCHEMA.read_text(encoding="utf-8"))
    (tag,) = (node for node in document["nodes"] if node["kind"] == "BuiltinTag")
    (description,) = (item for item in tag["attributes"] if item["name"] == "description")
    description["parameters"] = {"max_length": 4}
    narrow = tmp_path / "narrow.json"
    narrow.write_text(json.dumps(document), encoding="utf-8")
    result = here.run("apply", "--dry-run", planned["run"], "--schema", str(narrow))
    assert result.returncode == 3, result.stderr
    assert "2 findings" in result.stderr
    assert result.stderr.count("description") >= 2
    assert result.stdout == ""


def test_schema_file_needs_no_destination(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red"})
    planned = cli.plan()
    offline = {"INFRAHUB_ADDRESS": "", "INFRAHUB_API_TOKEN": ""}
    document = _dry_run(here, planned["run"], "--schema", str(SCHEMA), environment=offline)
    assert _outcomes(document) == {"red": "created"}
    assert "not contacted" in document["schema"]["from"]


def test_ndjson_and_table_output(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red", "description": "words"}, {"name": "blue"})
    planned = cli.plan()
    lines = [
        json.loads(line) for line in here.run("apply", "--dry-run", planned["run"], "-o", "ndjson").stdout.splitlines()
    ]
    assert lines[0] == {"stream": "dry-run", "version": 1}
    assert [line["record"] for line in lines[1:]] == ["dry-run", "effect", "effect", "summary"]
    assert lines[-1]["counts"]["created"] == 2
    shown = here.run("apply", "--dry-run", planned["run"], "--detail")
    assert shown.returncode == 0
    assert '+ created   BuiltinTag(name="red")' in shown.stdout
    assert 'description: "words"' in shown.stdout
    assert shown.stdout.splitlines()[-1] == "2 created · 0 updated · 0 unchanged · 0 refused · 0 skipped"
    assert f"apply-ledger apply {planned['run']} --expected-checksum {planned['plan_checksum']}" in shown.stderr


def test_unknown_kind_is_a_usage_error(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red"})
    result = here.run("apply", "--dry-run", cli.plan()["run"], "--kind", "BuiltinTagg")
    assert result.returncode == 64
    assert "did you mean BuiltinTag" in result.stderr


@pytest.mark.rules("G5")
def test_destination_is_only_read(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red"}, {"name": "blue"})
    planned = cli.plan()
    with _recording(cli.sandbox) as (url, requests):
        config = cli.folder / "apply-ledger.toml"
        config.write_text(
            f'[[destination]]\nurl = "{url}"\nbranch = "{cli.branch}"\naliases = ["{cli.sandbox.url}"]\n', "utf-8"
        )
        document = _dry_run(here, planned["run"], environment={"INFRAHUB_ADDRESS": "", "INFRAHUB_DEFAULT_BRANCH": ""})
    assert _outcomes(document) == {"red": "created", "blue": "created"}
    assert (requests[0], cli.mutations()) == (f"GET /api/schema?branch={cli.branch}", 0)
    assert requests[1:] == [f"POST /graphql/{cli.branch}"], "the freshness check counts the tags"


@pytest.mark.rules("G1")
def test_expected_checksum_is_checked(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red"})
    planned = cli.plan()
    _dry_run(here, planned["run"], "--expected-checksum", planned["plan_checksum"])
    result = here.run("apply", "--dry-run", planned["run"], "--expected-checksum", "0" * 64)
    assert result.returncode != 0
    assert planned["plan_checksum"] in result.stderr
    assert cli.mutations() == 0


@pytest.mark.rules("G12")
def test_g12_undeclared_address_receives_no_request(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red"})
    with _recording(cli.sandbox) as (url, requests):
        planned = here.run("plan", "--config-file", "config.yml", "--output", "json", INFRAHUB_ADDRESS=url)
        assert cli.apply(cli.plan()).returncode == 0
        requests.clear()
        for arguments in (
            ("apply", "--dry-run", json.loads(planned.stdout)["run"], "--url", url),
            ("replay", "--onto", url, "--url", cli.sandbox.url, "--record-branch", cli.branch),
        ):
            result = here.run(*arguments)
            assert (result.returncode, requests) == (1, [])
            assert "declared" in result.stderr


@pytest.mark.rules("C27")
def test_other_destination_is_read_instead_of_snapshot(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red"})
    other = f"{cli.branch}-other"
    cli.sandbox.store.create_branch(other)
    planned = here.run("plan", "--config-file", "config.yml", "--output", "json", INFRAHUB_DEFAULT_BRANCH=other)
    assert cli.apply(cli.plan()).returncode == 0
    run = json.loads(planned.stdout)["run"]
    result = here.run("apply", "--dry-run", run, "--allow-destination-change", "--branch", cli.branch)
    assert "0 created · 0 updated · 1 unchanged" in result.stdout, result.stderr
    assert f"--allow-destination-change --url {cli.sandbox.url} --branch {cli.branch}" in result.stderr


@contextmanager
def _recording(sandbox: RunningSandbox) -> Iterator[tuple[str, list[str]]]:
    """Run a proxy to the sandbox that records every request."""
    requests: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self._forward("GET", b"")

        def do_POST(self) -> None:
            self._forward("POST", self.rfile.read(int(self.headers.get("content-length", "0"))))

        def _forward(self, method: str, body: bytes) -> None:
            requests.append(f"{method} {self.path}")
            response = httpx.request(
                method,
                f"{sandbox.url}{self.path}",
                content=body,
                headers={"X-INFRAHUB-KEY": TOKEN, "content-type": "application/json"},
                trust_env=False,
            )
            self.send_response(response.status_code)
            self.send_header("content-length", str(len(response.content)))
            self.send_header("content-type", "application/json")
            self.end_headers()
            self.wfile.write(response.content)

        def log_message(self, *_: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    thread = Thread(target=server.serve_forever, daemon=True)
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_address[1]}", requests
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def test_dry_run_finds_the_blocker_that_would_refuse_a_delete(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red"}, {"name": "green"})
    assert cli.apply(cli.plan()).returncode == 0
    cli.source({"name": "green"})
    planned, sent = cli.plan("--prune", "--allow-rowcount-drop"), cli.mutations()
    (effect,) = _dry_run(here, planned["run"])["effects"]
    assert (effect["outcome"], effect["cascade"][0]["values"], cli.mutations()) == ("deleted", {"name": "red"}, sent)
    fields = {"name": "acme", "tags": [effect["destination_id"]]}
    cli.sandbox.store.create("OrganizationManufacturer", fields, branch=cli.branch)
    refused = here.run("apply", "--dry-run", planned["run"])
    assert refused.returncode == cli.apply(planned, "--allow-deletes").returncode != 0
    assert "acme" in refused.stderr
    review = here.run("plan", "--config-file", "config.yml", "--prune", "--allow-rowcount-drop").stdout
    assert '! BuiltinTag(name="red"): OrganizationManufacturer(name="acme") refers to' in review
