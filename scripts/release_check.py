"""Build the wheel and use it in clean environments outside the checkout. Run it with ``make release-check``."""

from __future__ import annotations

import argparse
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

import httpx

from scripts.paths import ROOT
from tests.integration.test_upgrade import DATA, restore_dump
from tests.support.servers.postgres import PostgresServer
from tests.support.servers.webhook import Webhook

TIMEOUT = 300
CONFIG = """
name: tags
source: {name: jsonl, settings: {directory: .}}
destination: {name: infrahub}
schema_mapping:
  - {name: BuiltinTag, mapping: tags, identifiers: [name], fields: [{name: name, mapping: name}]}
"""
SETTINGS = """
[[destination]]
url = "{url}"
require_approval = "always"

[[sync]]
name = "tags"
config_file = "tags.yml"
schedule = "* * * * *"

[[notification]]
name = "webhook"
"""


@dataclass
class Installation:
    """A folder with a virtual environment, and the processes that were started from it."""

    folder: Path
    env: dict[str, str]
    processes: list[subprocess.Popen[str]] = field(default_factory=list)

    def install(self, requirement: str) -> None:
        """Install with the newest allowed dependencies, as a user would."""
        subprocess.run(["uv", "pip", "install", "--quiet", "--python", self.folder / "venv", requirement], check=True)

    def start(self, command: str, **env: str) -> subprocess.Popen[str]:
        """Start a command of apply-ledger in its own process group."""
        print(f"  apply-ledger {command}", flush=True)
        process = subprocess.Popen(
            [self.folder / "venv/bin/apply-ledger", *shlex.split(command)],
            cwd=self.folder,
            env=self.env | env,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        self.processes.append(process)
        return process

    def run(self, command: str, **env: str) -> str:
        """Run a command that must succeed, and return its output."""
        return finish(self.start(command, **env))

    def close(self) -> None:
        """Stop the remaining processes and the embedded database."""
        for process in self.processes:
            process.kill()
            process.wait()
        self.run("down --force")


def finish(process: subprocess.Popen[str]) -> str:
    """Wait for a process to succeed, and return its remaining output."""
    output, _ = process.communicate(timeout=TIMEOUT)
    assert process.returncode == 0, output
    assert "Traceback" not in output, output
    return output


def read_url(process: subprocess.Popen[str], label: str) -> str:
    """Return the address that a server prints after ``label``."""
    output = ""
    for line in process.stdout or ():
        output += line
        if match := re.search(rf"{label} (http://[\d.:]+)", line):
            return match[1]
    raise AssertionError(output)


def check_sync(site: Installation) -> None:
    """Sync a row to the sandbox, without any extra installed."""
    shutil.copy(ROOT / "examples/data/schema-api.json", site.folder)
    site.env["INFRAHUB_ADDRESS"] = read_url(site.start("sandbox --schema schema-api.json --port 0"), "Infrahub at")
    (site.folder / "tags.yml").write_text(CONFIG)
    (site.folder / "tags.jsonl").write_text('{"id": 1, "name": "core"}\n')
    site.run("init")
    assert "1 applied" in site.run("sync --config-file tags.yml --yes")
    site.run("verify")


def check_up(site: Installation) -> None:
    """Let a scheduled sync request approval, fetch a page with its assets, and press Ctrl-C."""
    (site.folder / "up.toml").write_text(SETTINGS.format(url=site.env["INFRAHUB_ADDRESS"]))
    (site.folder / "tags.jsonl").write_text('{"id": 1, "name": "edge"}\n')
    site.run("down")
    with Webhook() as webhook:
        process = site.start("--config up.toml up --local --port 0", APPRISE_URL=webhook.url)
        url = read_url(process, "Dashboard:")
        notification = webhook.received.get(timeout=TIMEOUT)
        assert notification["title"] == "Approval needed: tags", notification
        page = httpx.get(url, timeout=TIMEOUT).raise_for_status().text
        assets = re.findall(r'"(/static/[^"]+)"', page)
        assert assets, page
        for path in assets:
            httpx.get(url + path, timeout=TIMEOUT).raise_for_status()
        os.killpg(process.pid, signal.SIGINT)
        finish(process)
    assert "is stopped" in site.run("migrate --status")


def check_upgrade(site: Installation) -> None:
    """Migrate a database of version 0.1.0, and verify it against a checkpoint that 0.1.0 signed."""
    shutil.copytree(DATA, site.folder / "old")
    server = PostgresServer.start("18", durable=True)
    try:
        database = server.create_database(server.template("0.1.0", restore_dump))
        assert "Applied" in site.run("migrate", APPLY_LEDGER_ADMIN_DSN=server.dsn(database))
        for command in (
            "verify --checkpoint old/checkpoint.txt --key old/checkpoint.pub",
            "blame BuiltinTag name=red --branch main",
        ):
            site.run(command, APPLY_LEDGER_DSN=server.dsn(database, user="operator"), INFRAHUB_ADDRESS="")
    finally:
        server.stop()


def check_wheel(wheel: Path, python: str, version: str) -> None:
    """Run all checks with one interpreter."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)  # For root, PostgreSQL runs under another account.
        subprocess.run(["uv", "venv", "--quiet", "--no-project", "--python", python, folder / "venv"], check=True)
        env = {
            "PATH": os.environ["PATH"],
            "HOME": name,
            "XDG_CACHE_HOME": f"{name}/cache",
            "APPLY_LEDGER_DATA_DIR": f"{name}/data",
            "INFRAHUB_API_TOKEN": "release-check",
        }
        site = Installation(folder, env)
        site.install(str(wheel))
        try:
            banner = site.run("--version").strip()
            assert banner.startswith(f"apply-ledger {version} "), banner
            check_sync(site)
            site.install(f"{wheel}[notifications]")
            check_up(site)
            check_upgrade(site)
        finally:
            site.close()
        print(f"Passed: {banner}")


def main() -> None:
    """Build the wheel from the source distribution, and check it with each interpreter."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, required=True, help="the folder for the distributions")
    parser.add_argument("pythons", nargs="+", help="versions or paths of interpreters")
    args = parser.parse_args()
    if shutil.which("uv") is None:
        sys.exit("The release check needs uv. Install it with `pip install uv`.")
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    subprocess.run(["uv", "build", "--quiet", "--python", sys.executable, "--out-dir", args.out, ROOT], check=True)
    for python in args.pythons:
        check_wheel(args.out.resolve() / f"apply_ledger-{version}-py3-none-any.whl", python, version)


if __name__ == "__main__":
    main()
