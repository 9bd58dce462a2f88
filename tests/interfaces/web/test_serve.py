"""End-to-end tests of the ``serve``, ``up`` and ``token`` commands."""

import json
import signal
import socket
from collections.abc import Iterator
from contextlib import contextmanager

import httpx
import pytest

from ledger.app.context import get_current_user
from tests.support.harness.cli import CommandLine
from tests.support.harness.workers import run_worker
from tests.support.servers.webhook import SECRET, Webhook
from tests.support.web.visitors import hidden_fields


@contextmanager
def _serving(cli: CommandLine, *options: str) -> Iterator[str]:
    """Run ``serve`` on a free port and yield the API's URL. Check that it exits cleanly on SIGTERM."""
    process = cli.start("serve", "--port", "0", *options)
    assert process.stderr is not None
    line = process.stderr.readline()
    assert "API: " in line, line + process.stderr.read()
    yield json.loads(line)["event"].removeprefix("API: ")
    process.send_signal(signal.SIGTERM)
    _, stderr = process.communicate(timeout=60)
    assert process.returncode == 0, stderr
    assert "Traceback" not in stderr


@pytest.mark.long
@pytest.mark.slow
def test_run_is_reverted_from_the_dashboard(cli: CommandLine) -> None:
    for description in ("first", "second"):
        cli.source({"name": "one", "description": description})
        run = cli.summary(cli.apply(cli.plan()), 0)
    (cli.folder / "apply-ledger.toml").write_text(
        f'[[destination]]\nurl = "{cli.sandbox.url}"\nbranch = "{cli.branch}"\n'
    )
    path = f"/bindings/{run['binding_id']}/runs/{run['run_id']}"
    with (
        _serving(cli, "--local") as url,
        httpx.Client(base_url=url.removesuffix("/api/v1"), timeout=60, follow_redirects=True) as browser,
    ):
        review = browser.post(f"{path}/revert", data=hidden_fields(browser.get(path).text))
        assert review.status_code == 200, review.text
        form = hidden_fields(review.text)
        assert "is submitted" in browser.post("/commit", data=form).text
    reverted = cli.summary(cli.apply({"run": form["run"], "plan_checksum": form["expected_checksum"]}), 0)
    assert (reverted["applied"], reverted["actor"]) == (1, "local")


@pytest.mark.long
@pytest.mark.slow
def test_up_schedules_notifies_and_stops_its_database(cli: CommandLine) -> None:
    cli.data_dir = cli.data_dir.with_name("up")
    (cli.folder / "apply-ledger.toml").write_text(
        '[[sync]]\nname = "tags"\nconfig_file = "missing.yml"\nschedule = "* * * * * *"\n'
        '[[notification]]\nname = "dead"\nurl_env = "DEAD_URL"\n[[notification]]\nname = "ops"\n'
    )
    with Webhook() as webhook:
        cli.variables = {"APPRISE_URL": webhook.url, "DEAD_URL": f"json://127.0.0.1:1/{SECRET}"}
        process = cli.start("up", "--port", "0")
        try:
            link = webhook.received.get(timeout=90)["message"].split()[-1]
            page = httpx.get(link, follow_redirects=True, timeout=60)
        finally:
            process.send_signal(signal.SIGINT)
            _, stderr = process.communicate(timeout=60)
            down = cli.run("down")
    assert (process.returncode, page.status_code) == (0, 200), stderr
    assert link.endswith("/syncs/tags")
    assert f"Dashboard: {link.removesuffix('syncs/tags')}" in stderr
    assert "apply-ledger token create" in stderr
    assert not any(text in stderr for text in (SECRET, "Traceback", '"logger": "apprise'))
    assert "was not running" in down.stderr


@pytest.mark.long
@pytest.mark.slow
def test_commands_know_of_a_running_up_whose_log_has_one_style(cli: CommandLine) -> None:
    (cli.folder / "apply-ledger.toml").write_text(
        f'[[destination]]\nurl = "{cli.sandbox.url}"\nbranch = "{cli.branch}"\nrequire_approval = "always"\n'
    )
    cli.source({"name": "one"})
    cli.apply(cli.plan())

    def describe_destination() -> str:
        return next(line for line in cli.run("runs").stderr.splitlines() if f"[{cli.branch}]" in line)

    with run_worker(cli, ("up", "--local", "--port")) as worker:
        worker.wait_until(lambda: "served by a worker" in describe_destination())
        assert f"http://127.0.0.1:{worker.port}/bindings/" in cli.expect(0, "status")
        with socket.create_connection(("127.0.0.1", worker.port)) as connection:
            connection.sendall(b"This makes a library log a warning.\r\n\r\n")
            connection.recv(1)
    assert "no active writer" in describe_destination()
    assert "http://127.0.0.1:8400/bindings/" in cli.expect(0, "status")

    entries = [json.loads(line) for line in worker.log.read_text().splitlines()]
    assert all({"timestamp", "level", "event"} <= entry.keys() for entry in entries)
    assert any(entry.get("logger") == "uvicorn.error" for entry in entries)


def test_tokens_are_created_listed_and_revoked(cli: CommandLine) -> None:
    created = cli.run("token", "create", cli.branch, "--role", "reader", "--expires-in", "1")
    assert created.returncode == 0, created.stderr
    token = created.stdout.strip()
    assert token not in created.stderr
    assert "cannot be shown again" in created.stderr
    again = cli.run("token", "create", cli.branch, "--role", "operator")
    assert again.returncode == 3
    listed = cli.run("token", "list", "--output", "json")
    assert token not in listed.stdout
    [entry] = [row for row in json.loads(listed.stdout) if row["name"] == cli.branch]
    assert (entry["role"], entry["state"], entry["token_id"]) == ("reader", "active", token[4:20])
    assert cli.run("token", "revoke", cli.branch).returncode == 0
    tokens = json.loads(cli.run("token", "list", "--output", "json").stdout)
    [revoked] = [row for row in tokens if row["name"] == cli.branch]
    user = get_current_user()
    assert (entry["created_actor"], entry["revoked_actor"], entry["revoked_at"]) == (user, None, None)
    assert (revoked["state"], revoked["revoked_actor"], revoked["revoked_by"]) == ("revoked", user, entry["created_by"])
    assert revoked["revoked_at"] >= revoked["created_at"]
    assert f"{user} (unverified user)" in cli.run("token", "list", "--output", "table").stdout
    assert cli.run("token", "revoke", "no such token").returncode == 1
    assert cli.run("token", "create", "a\nb", "--role", "reader").returncode == 64


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    ("variables", "warned"),
    [({}, True), ({"APPLY_LEDGER_API__SECURE_COOKIES": "true"}, False)],
    ids=["plain", "proxied"],
)
def test_plain_http_prints_warning(cli: CommandLine, variables: dict[str, str], warned: bool) -> None:
    cli.variables |= variables
    process = cli.start("serve", "--port", "0", "--host", "0.0.0.0")
    assert process.stderr is not None
    served = [process.stderr.readline() for _ in range(2)]
    process.send_signal(signal.SIGTERM)
    with process:  # communicate() would skip output that is already buffered
        stderr = "".join(served) + process.stderr.read()
    assert "Dashboard: " in stderr
    assert ("sent unencrypted" in stderr) is warned


def test_local_mode_requires_loopback_address(cli: CommandLine) -> None:
    done = cli.run("serve", "--local", "--host", "0.0.0.0", "--port", "0")
    assert (done.returncode, "loopback" in done.stderr) == (1, True)
    without_key = cli.run("serve", "--tls-certificate", "chain.pem")
    assert without_key.returncode == 64


def test_unusable_certificate_is_reported_before_the_server_starts(cli: CommandLine) -> None:
    text = cli.expect(1, "serve", "--port", "0", "--tls-certificate", "chain.pem", "--tls-key", "key.pem")
    assert text.startswith("error: Cannot load the certificate chain.pem")
