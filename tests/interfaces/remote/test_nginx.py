"""The dashboard and the API behind a real nginx with the example file. Only its ports and paths are replaced."""

import os
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import httpx
import pytest

from ledger.app.tokens import Role
from scripts.paths import ROOT
from scripts.servers.kafka_broker import free_ports
from tests.support.harness.cli import CommandLine
from tests.support.harness.workers import run_worker
from tests.support.proxies.tls import write_certificates
from tests.support.servers.postgres import run_in_thread
from tests.support.web.api import make_tokens
from tests.support.web.visitors import hidden_fields

pytestmark = pytest.mark.nginx

MAIN_FILE = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    scgi_temp_path temp;
    uwsgi_temp_path temp;
    include site.conf;
}
"""


@contextmanager
def run_nginx(folder: Path, port: int, upstream_port: int) -> Iterator[str]:
    """Run nginx during the block, and yield its URL. ``folder`` gets the authority's certificate, ``ca.pem``."""
    nginx = shutil.which("nginx") or shutil.which("nginx", path=ROOT / ".venv/bin")
    assert nginx, "Run scripts/require.sh nginx."
    write_certificates(folder)
    site = (ROOT / "examples/deploy/nginx.conf").read_text()
    site = site.replace(":8400", f":{upstream_port}").replace("listen 443", f"listen 127.0.0.1:{port}")
    site = site.replace("/etc/apply-ledger/tls-chain.pem", "server.pem")
    site = site.replace("/etc/apply-ledger/tls-key.pem", "server.key")
    (folder / "site.conf").write_text(site)
    (folder / "nginx.conf").write_text(MAIN_FILE)
    with subprocess.Popen([nginx, "-p", folder, "-c", "nginx.conf", "-e", "stderr"]) as process:
        try:
            while process.poll() is None:
                with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)):
                    break
            yield f"https://127.0.0.1:{port}"
        finally:
            process.kill()


def test_login_forms_and_a_large_sync_pass_through_nginx(cli: CommandLine, private_cli_database: Path) -> None:
    cli.data_dir = private_cli_database
    cli.variables["APPLY_LEDGER_API__SECURE_COOKIES"] = "true"
    token = run_in_thread(make_tokens({"admin": cli.get_dsns().admin}))[Role.OPERATOR]
    authority = cli.folder / "ca.pem"
    with run_worker(cli, ("up", "--port")) as worker, run_nginx(cli.folder, free_ports(1)[0], worker.port) as url:
        variables = {"APPLY_LEDGER_SERVER": url, "APPLY_LEDGER_TOKEN": token, "SSL_CERT_FILE": str(authority)}
        producer = replace(cli, variables=cli.variables | variables)
        # The plan is larger than the 1 MiB that nginx accepts by default.
        producer.source(*({"name": f"tag{number}", "description": os.urandom(2000).hex()} for number in range(150)))
        assert producer.sync()["run"]["created"] == 150

        tls = ssl.create_default_context(cafile=authority)
        with httpx.Client(base_url=url, verify=tls, headers={"Origin": url}, trust_env=False, timeout=60) as browser:
            assert browser.post("/login", data={"token": token}).status_code == 303
            assert list(browser.cookies) == ["__Host-apply-ledger"]
            form = hidden_fields(browser.get("/status").text)
            assert browser.post("/logout", data=form, headers={"Origin": "https://evil.example"}).status_code == 403
            assert browser.post("/logout", data=form).status_code == 303
            assert browser.get("/api/v1/runs").status_code == 401
