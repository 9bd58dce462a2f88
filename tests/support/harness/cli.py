"""Runners for the command line, and the ``cli`` fixture.

Commands run in the test process. Use :meth:`CommandLine.start` only to test signals or concurrent processes.
"""

import asyncio
import contextlib
import io
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import uuid
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any
from unittest import mock

import pytest
import structlog

from ledger.cli.main import main
from ledger.database.connections import check_server
from ledger.database.embedded import Dsns, EmbeddedPostgres
from scripts.paths import ROOT
from tests.support.servers.postgres import run_in_thread
from tests.support.servers.sandbox import RunningSandbox
from tests.support.servers.sessions import close_sessions, keep_sessions

PROGRAM = (sys.executable, "-m", "ledger.cli.main")
SCHEMA = ROOT / "examples/data/schema-api.json"
TOKEN = "canary-1f6b2c90-token"  # Must never appear in any output.

CONFIGURATION = """
name: tags
source:
  name: jsonl
  settings: {directory: data}
destination:
  name: infrahub
schema_mapping:
  - name: BuiltinTag
    mapping: tags
    identifiers: [name]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
"""
SYNC = ("sync", "--config-file", "config.yml", "--yes")
PLAN = ("plan", "--config-file", "config.yml")
SHORT_LEASE_VARIABLES = {"APPLY_LEDGER_WRITER__LEASE_TTL": "8", "APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "4"}
"""Variables for a test that waits until a request times out or the lease expires. They allow for the margin of 1 s."""


def make_tags(names: str, description: str = "old") -> list[dict[str, Any]]:
    """Return a row for each letter of ``names``."""
    return [{"name": name, "description": description} for name in names]


def reviewed(planned: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the arguments that commit or apply a plan."""
    return planned["run"], "--expected-checksum", planned["plan_checksum"]


class _Terminal(io.TextIOWrapper):
    def isatty(self) -> bool:
        return True


def run_main(
    arguments: Sequence[str], *, cwd: Path, env: Mapping[str, str], stdin: str = "", terminal: bool = False
) -> subprocess.CompletedProcess[str]:
    """Call ``main()`` in this process, with its own folder, environment and streams.

    These belong to the whole process, so a call from another thread starts a new interpreter instead.
    """
    if threading.current_thread() is not threading.main_thread():
        command = [*PROGRAM, *arguments]
        return subprocess.run(command, cwd=cwd, env=env, input=stdin, capture_output=True, text=True, check=False)
    out, err = io.BytesIO(), io.BytesIO()
    streams: dict[str, Any] = {
        "stdin": (_Terminal if terminal else io.TextIOWrapper)(io.BytesIO(stdin.encode()), encoding="utf-8"),
        "stdout": io.TextIOWrapper(out, encoding="utf-8", errors="backslashreplace", write_through=True),
        "stderr": io.TextIOWrapper(err, encoding="utf-8", errors="backslashreplace", write_through=True),
    }
    with (
        contextlib.chdir(cwd),
        mock.patch.dict(os.environ, env, clear=True),
        mock.patch.multiple(sys, **streams),
        _hide_running_loop(),
    ):
        try:
            code = main(arguments)
        finally:
            structlog.reset_defaults()
    return subprocess.CompletedProcess(arguments, code, out.getvalue().decode(), err.getvalue().decode())


@contextlib.contextmanager
def _hide_running_loop() -> Iterator[None]:
    """Let a command start its own event loop inside an async test, whose loop waits meanwhile."""
    loop = asyncio._get_running_loop()
    task = None if loop is None else asyncio.current_task()
    if task is not None:
        # The current task belongs to the thread. It would keep the command's tasks from starting.
        asyncio._leave_task(task.get_loop(), task)
    asyncio._set_running_loop(None)
    try:
        yield
    finally:
        asyncio._set_running_loop(loop)
        if task is not None:
            asyncio._enter_task(task.get_loop(), task)
        if loop is not None:
            asyncio.set_event_loop(loop)


@dataclass
class CommandLine:
    """Runs commands in a folder with a source of tags."""

    folder: Path
    sandbox: RunningSandbox
    branch: str
    data_dir: Path
    variables: dict[str, str] = field(default_factory=dict)
    """Additional environment variables for every call."""

    @property
    def environment(self) -> dict[str, str]:
        inherited = {
            key: value for key, value in os.environ.items() if not key.startswith(("INFRAHUB", "APPLY_LEDGER"))
        }
        return {
            **inherited,
            "INFRAHUB_ADDRESS": self.sandbox.url,
            "INFRAHUB_DEFAULT_BRANCH": self.branch,
            "INFRAHUB_API_TOKEN": TOKEN,
            "INFRAHUB_SYNC_CACHE_DIR": str(self.folder / "runs"),
            "APPLY_LEDGER_DATA_DIR": str(self.data_dir),
            "APPLY_LEDGER_WRITER__LEASE_TTL": "90",
            "APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "60",
            "APPLY_LEDGER_WRITER__MARGIN": "1",
            "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "0.3",
            "XDG_CONFIG_HOME": str(self.folder / "config"),
            "XDG_CACHE_HOME": str(self.folder / "cache"),
            "COLUMNS": "200",
            **self.variables,
        }

    def source(self, *rows: dict[str, Any], name: str = "tags", on_drift: str | None = None) -> None:
        """Write the source's rows and its configuration file."""
        (self.folder / "data").mkdir(exist_ok=True)
        lines = "".join(json.dumps({"id": str(number), **row}) + "\n" for number, row in enumerate(rows))
        (self.folder / "data" / "tags.jsonl").write_text(lines, encoding="utf-8")
        configuration = CONFIGURATION.replace("name: tags", f"name: {name}")
        if on_drift is not None:
            configuration += f"on_drift: {on_drift}\n"
        (self.folder / "config.yml").write_text(configuration, encoding="utf-8")

    def declare(self, *lines: str) -> None:
        """Write a settings file that declares this test's destination, followed by more lines of TOML."""
        table = ["[[destination]]", f'url = "{self.sandbox.url}"', f'branch = "{self.branch}"', *lines]
        (self.folder / "apply-ledger.toml").write_text("\n".join(table), encoding="utf-8")

    def get_dsns(self) -> Dsns:
        """Return the DSNs of the embedded database, starting it if necessary."""
        with _hide_running_loop():
            return asyncio.run(EmbeddedPostgres(self.data_dir).ensure_running())

    def mutations(self) -> int:
        """Count the writes that the sandbox has received on this branch."""
        return sum(entry.branch == self.branch for entry in self.sandbox.journal.entries())

    def start(self, *arguments: str, stderr: IO[str] | int = subprocess.PIPE) -> subprocess.Popen[str]:
        """Start a command in a new interpreter. One that keeps logging needs a file, because a full pipe blocks it."""
        return subprocess.Popen(
            [*PROGRAM, *arguments],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=stderr,
            text=True,
        )

    def run(self, *arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
        """Run a command, and check that it prints neither the token nor a traceback."""
        result = run_main(arguments, cwd=self.folder, env={**self.environment, **environment})
        assert TOKEN not in result.stdout + result.stderr
        assert "Traceback" not in result.stderr, result.stderr
        return result

    def expect(self, code: int, *arguments: str, **environment: str) -> str:
        """Run a command, check its exit code, and return all that it printed."""
        result = self.run(*arguments, **environment)
        assert result.returncode == code, result.stdout + result.stderr
        return result.stdout + result.stderr

    def read(self, code: int, *arguments: str, **environment: str) -> Any:
        """Run a command, check its exit code, and return its JSON output."""
        return self.summary(self.run(*arguments, "--output", "json", **environment), code)

    def sync(self, *options: str, code: int = 0) -> Any:
        """Sync the source without asking, and return the JSON output."""
        return self.read(code, *SYNC, *options)

    def plan(self, *options: str) -> dict[str, Any]:
        result = self.run("plan", "--config-file", "config.yml", "--output", "json", *options)
        assert result.returncode == 0, result.stderr
        planned: dict[str, Any] = json.loads(result.stdout)
        return planned

    def apply(self, planned: dict[str, Any], *options: str) -> subprocess.CompletedProcess[str]:
        checksum = planned["plan_checksum"]
        return self.run("apply", planned["run"], "--expected-checksum", checksum, "--output", "json", *options)

    @staticmethod
    def summary(result: subprocess.CompletedProcess[str], code: int) -> dict[str, Any]:
        """Check the exit code and return the printed run."""
        assert result.returncode == code, result.stderr
        summary: dict[str, Any] = json.loads(result.stdout)
        return summary


def accept_test_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let this process use the test cluster, which runs without fsync."""

    async def check(connection: Any, *, allow_unsafe_fsync: bool) -> None:
        await check_server(connection, allow_unsafe_fsync=True)

    for module in ("database.connections", "store.append"):
        monkeypatch.setattr(f"ledger.{module}.check_server", check)


@dataclass(frozen=True)
class CommandOnLedger:
    """Runs commands in the test process, against a test database."""

    dsns: Mapping[str, str]
    folder: Path
    monkeypatch: pytest.MonkeyPatch
    capsys: pytest.CaptureFixture[str]

    @property
    def keys(self) -> Path:
        """The folder of the checkpoint keys."""
        return self.folder / "keys"

    async def run(self, *arguments: str, code: int = 0) -> str:
        """Run a command in a thread, check its exit code and return its stdout."""
        variables = {
            "APPLY_LEDGER_DSN": self.dsns["writer"],
            "APPLY_LEDGER_CHECKPOINT_KEYS": str(self.keys),
            "XDG_CONFIG_HOME": str(self.folder / "config"),
        }
        with self.monkeypatch.context() as patched:
            patched.chdir(self.folder)
            for name in os.environ:
                if name.startswith(("INFRAHUB", "APPLY_LEDGER")):
                    patched.delenv(name)
            for name, value in variables.items():
                patched.setenv(name, value)
            accept_test_cluster(patched)
            self.capsys.readouterr()
            exit_code = await asyncio.to_thread(main, arguments)
            captured = self.capsys.readouterr()
        assert exit_code == code, captured.err
        return captured.out


@pytest.fixture(scope="session")
def cli_sandbox() -> Iterator[RunningSandbox]:
    """Run the sandbox that all command-line tests share."""
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        yield sandbox


@pytest.fixture(scope="session")
def cli_database() -> Iterator[Path]:
    """Yield the folder of the embedded database that all command-line tests share. Do not stop it."""
    with hold_database() as folder:
        with mock.patch("ledger.database.migrate._SCRAM_ITERATIONS", 1):  # Every command logs in.
            dsns = run_in_thread(EmbeddedPostgres(folder).ensure_running())
        keep_sessions([dsns.writer])
        yield folder
        close_sessions([dsns.writer])


@pytest.fixture
def private_cli_database() -> Iterator[Path]:
    """Yield the folder of an embedded database for one test. A worker's metrics cover every sync in its ledger."""
    with hold_database() as folder:
        yield folder


@contextlib.contextmanager
def hold_database() -> Iterator[Path]:
    """Yield the folder for an embedded database, which is stopped and removed afterwards."""
    # The server's account must be able to enter every parent folder, which rules out tmp_path under root.
    folder = Path(tempfile.mkdtemp(prefix="apply-ledger-cli-"))
    os.chmod(folder, 0o755)
    yield folder / "ledger"
    asyncio.run(EmbeddedPostgres(folder / "ledger").stop())
    shutil.rmtree(folder)


@pytest.fixture
def cli(tmp_path: Path, cli_sandbox: RunningSandbox, cli_database: Path) -> Iterator[CommandLine]:
    """Yield a command line with its own folder and its own branch, and therefore its own binding."""
    branch = f"test-{uuid.uuid4().hex[:12]}"
    cli_sandbox.store.create_branch(branch)
    shared_schemas = {"XDG_CACHE_HOME": str(cli_database.parent / "cache")}  # Parsing one costs more than a command.
    yield CommandLine(tmp_path, cli_sandbox, branch, cli_database, shared_schemas)
    cli_sandbox.faults.clear()
