"""Commands reach Infrahub and a source through a proxy, with a private authority and a client certificate."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.harness.cli import CONFIGURATION, PLAN, SYNC, CommandLine, make_tags
from tests.support.proxies.tls import serve_tls, write_certificates
from tests.support.servers.rest_source import TOKEN, RestServer, serve_rows

pytestmark = pytest.mark.slow

PASSWORD = "canary-proxy-password"
FILES = {"ca_file": "ca.pem", "cert_file": "client.pem", "key_file": "client.key"}


@pytest.fixture(autouse=True)
def _use_own_ledger(cli: CommandLine, private_cli_database: Path) -> None:
    """Avoid the shared ledger, which may know the sandbox by its plain address."""
    cli.variables["APPLY_LEDGER_DATA_DIR"] = str(private_cli_database)


def test_variables_of_the_sdk_are_honoured_and_errors_name_the_setting(cli: CommandLine) -> None:
    write_certificates(cli.folder)
    cli.source(*make_tags("a"))
    with serve_tls(cli.sandbox.url, cli.folder, verify_client=False) as url:
        assert "Set INFRAHUB_TLS_CA_FILE (or ca_file" in cli.expect(8, *PLAN, INFRAHUB_ADDRESS=url)
        cli.expect(0, *PLAN, INFRAHUB_ADDRESS=url, INFRAHUB_TLS_CA_FILE="ca.pem", NO_PROXY="fd00::/8")
    with serve_tls(cli.sandbox.url, cli.folder) as url:
        output = cli.expect(8, *PLAN, INFRAHUB_ADDRESS=url, INFRAHUB_TLS_INSECURE="true")
        assert "requires a client certificate.\n  Set cert_file" in output
    output = cli.expect(8, *PLAN, INFRAHUB_PROXY=f"http://me:{PASSWORD}@127.0.0.1:1")
    assert "the proxy http://127.0.0.1:1 (connection refused).\n  Check INFRAHUB_PROXY" in output
    assert PASSWORD not in output


@pytest.fixture
def tinyproxy(tmp_path: Path) -> Iterator[tuple[str, subprocess.Popen[str]]]:
    """Yield the address of a proxy that asks for a password, and its process, which logs to standard output."""
    program = shutil.which("tinyproxy")
    assert program, "Run scripts/require.sh tinyproxy."
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    config = tmp_path / "tinyproxy.conf"
    config.write_text(f"Port {port}\nListen 127.0.0.1\nTimeout 60\nLogLevel Info\nBasicAuth me {PASSWORD}\n")
    with subprocess.Popen([program, "-d", "-c", config], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert any("Accepting connections" in line for line in process.stdout)
            yield f"http://me:{PASSWORD}@127.0.0.1:{port}", process
        finally:
            process.kill()


@pytest.mark.long
@pytest.mark.tinyproxy
def test_sync_runs_through_a_real_proxy(cli: CommandLine, tinyproxy: tuple[str, subprocess.Popen[str]]) -> None:
    proxy, process = tinyproxy
    folder = cli.folder / "etc"  # Not the current folder, so the paths must start at their files.
    folder.mkdir()
    write_certificates(folder)
    rows = [{"id": number, **row} for number, row in enumerate(make_tags("abcde"), start=1)]
    with (
        serve_rows(RestServer({"tags": rows})) as api,
        serve_tls(api.url, folder) as source_url,
        serve_tls(cli.sandbox.url, folder) as infrahub_url,
    ):
        settings = {"url": source_url, "api_endpoint": "api", "proxy": "${PROXY}", "attempts": 1, **FILES}
        config = CONFIGURATION.replace("jsonl", "genericrestapi").replace("{directory: data}", str(settings))
        (folder / "config.yml").write_text(config)
        table = {"url": infrahub_url, "branch": cli.branch, "proxy": proxy, **FILES}
        lines = [f'{key} = "{value}"' for key, value in table.items()]
        (folder / "settings.toml").write_text("\n".join(["[[destination]]", *lines]))
        cli.variables |= {"APPLY_LEDGER_CONFIG": "etc/settings.toml", "INFRAHUB_ADDRESS": infrahub_url, "TOKEN": TOKEN}
        sync = [argument.replace("config.yml", "etc/config.yml") for argument in SYNC]

        refused = cli.run(*sync, PROXY=proxy.replace(PASSWORD, "canary-wrong"))
        output = cli.expect(0, *sync, PROXY=proxy)

    assert cli.mutations() == len(rows)
    assert "Check the user and password in the source's proxy" in refused.stderr
    assert "canary" not in output + refused.stderr
    assert not any(b"canary" in path.read_bytes() for path in (cli.folder / "runs").rglob("*") if path.is_file())
    process.kill()
    log = process.communicate()[0]
    for url in (source_url, infrahub_url):
        assert f"CONNECT {url.removeprefix('https://')}" in log
