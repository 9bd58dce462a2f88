"""Lifecycle of a local Infrahub server. Its state is on disk, so a later command can control it."""

import contextlib
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict, fields
from pathlib import Path
from typing import Any

import httpx
import yaml

from scripts.servers.infrahub.commands import TOKEN, Commands, Ports, Process
from scripts.servers.infrahub.complete import CompleteCommands
from scripts.servers.infrahub.errors import LiveServerError
from scripts.servers.infrahub.installation import find_venv
from scripts.servers.infrahub.managed import ManagedProcesses
from scripts.servers.kafka_broker import free_ports

START_LIMIT = 360.0
"""Startup timeout in seconds, including the schema load."""
_POLL_INTERVAL = 0.2


class InfrahubServer:
    """A server installed in ``home``, with its data and logs in ``home/run``."""

    def __init__(self, home: Path) -> None:
        self._home = home.resolve()
        self._run = self._home / "run"
        self._processes = ManagedProcesses(self._run)
        self._deadline = time.monotonic() + START_LIMIT

    @property
    def is_running(self) -> bool:
        """Whether any process is running."""
        return any(self._processes.pid(name) for name in self._processes.names)

    @property
    def is_ready(self) -> bool:
        """Whether startup finished and all processes are running."""
        return bool(self._processes.state.get("ready")) and all(map(self._processes.pid, self._processes.names))

    @property
    def is_complete(self) -> bool:
        """Whether it was started with a task worker, Redis and RabbitMQ."""
        return bool(self._processes.state.get("is_complete"))

    @property
    def venv(self) -> Path:
        """The virtual environment that it was started from."""
        return Path(self._processes.state["venv"])

    @property
    def url(self) -> str:
        """The address of the API."""
        return self._commands.ports.url

    @property
    def token(self) -> str:
        """The admin token."""
        return TOKEN

    @property
    def seconds(self) -> dict[str, float]:
        """The duration of each startup step."""
        durations: dict[str, float] = self._processes.state.get("seconds", {})
        return durations

    def start(self, schemas: tuple[Path, ...] = (), *, limit: float = START_LIMIT, complete: bool = False) -> None:
        """Start with an empty database, wait until the server is ready and load ``schemas``.

        Raises ``LiveServerError`` if it is already running, a process exits or ``limit`` seconds pass.
        """
        if self.is_running:
            raise LiveServerError(f"The server in {self._home} is already running at {self.url}. Stop it first.")
        self._deadline = time.monotonic() + limit
        shutil.rmtree(self._run, ignore_errors=True)
        self._run.mkdir(parents=True)
        self._processes = ManagedProcesses(self._run)
        self._processes.state["ports"] = asdict(Ports(*free_ports(len(fields(Ports)))))
        self._processes.state["is_complete"] = complete
        self._processes.state["venv"] = str(find_venv(self._home))
        try:
            self._commands.write_settings()
            for stage in self._commands.list_stages():
                self._start_processes(*stage)
            if schemas:
                with self._timed("schema"):
                    self._load_schemas(schemas)
        except BaseException:
            self.stop()
            raise
        self._processes.state["ready"] = True
        self._processes.save()

    def stop(self) -> None:
        """Stop all processes. Data and logs remain until the next start."""
        for name in reversed(self._processes.names):
            self._processes.stop(name)
        if self._run.is_dir():
            self._processes.save()

    def peak_memory(self) -> dict[str, int]:
        """Return the peak resident memory of each process in MB."""
        return self._processes.peak_memory()

    def count_tasks(self) -> int:
        """Return the number of unfinished background tasks, without the periodic ones.

        This asks Prefect, because Infrahub's own list omits some, such as a pipeline that has just been requested.
        """
        unfinished = {"flow_runs": {"state": {"type": {"any_": ["SCHEDULED", "PENDING", "RUNNING"]}}}}
        url = f"http://127.0.0.1:{self._commands.ports.prefect}/api/flow_runs/filter"
        runs = httpx.post(url, json=unfinished, trust_env=False, timeout=120).raise_for_status().json()
        return sum(not run["auto_scheduled"] for run in runs)

    def kill_api(self) -> None:
        """Send SIGKILL to the API."""
        self._processes.stop("api", signal.SIGKILL)

    def start_api(self, *, limit: float = START_LIMIT) -> None:
        """Start the API again on the same database and port."""
        self._deadline = time.monotonic() + limit
        self._start_processes(self._commands.api())

    def kill_database(self) -> None:
        """Send SIGKILL to the database."""
        self._processes.stop("neo4j", signal.SIGKILL)

    def start_database(self, *, limit: float = START_LIMIT) -> None:
        """Restart the database with the same data and port, and wait for the API to reconnect."""
        self._deadline = time.monotonic() + limit
        self._start_processes(self._commands.neo4j())
        self._wait("api", self._is_database_reachable)

    def revive(self) -> None:
        """Restart the database and the API if they are not running."""
        self._processes = ManagedProcesses(self._run)
        if self._processes.pid("neo4j") is None:
            self.start_database()
        if self._processes.pid("api") is None:
            self.start_api()

    @property
    def _commands(self) -> Commands:
        ports = self._processes.state.get("ports")
        if ports is None:
            raise LiveServerError(f"no server was started in {self._home}")
        commands_class = CompleteCommands if self.is_complete else Commands
        return commands_class(self._home, self.venv, self._run, Ports(**ports))

    def _start_processes(self, *processes: Process) -> None:
        for process in processes:
            self._processes.spawn(process.name, process.command, self._commands.environment())
        for process in processes:
            with self._timed(process.name):
                self._wait(process.name, process.is_ready)

    def _is_database_reachable(self) -> bool:
        query = {"query": "query { Branch { name } }"}
        try:
            response = httpx.post(f"{self.url}/graphql", json=query, headers=self._headers, trust_env=False, timeout=10)
        except httpx.TransportError:
            return False
        return response.status_code == 200 and "errors" not in response.json()

    def _wait(self, name: str, ready: Callable[[], bool]) -> None:
        started = time.monotonic()
        while not ready():
            if self._processes.pid(name) is None:
                raise LiveServerError(f"{name} exited during startup:\n{self._processes.log_tail(name)}")
            if time.monotonic() > self._deadline:
                waited = time.monotonic() - started
                raise LiveServerError(f"{name} was not up after {waited:.0f} s\n{self._processes.log_tail(name)}")
            time.sleep(_POLL_INTERVAL)

    def _load_schemas(self, schemas: tuple[Path, ...]) -> None:
        documents = [yaml.safe_load(path.read_text(encoding="utf-8")) for path in schemas]
        remaining = max(1.0, self._deadline - time.monotonic())
        try:
            response = httpx.post(
                f"{self.url}/api/schema/load",
                params={"branch": "main"},
                json={"schemas": documents},
                headers=self._headers,
                trust_env=False,
                timeout=remaining,
            )
        except httpx.TransportError as exc:
            raise LiveServerError(f"the schema was not loaded: {type(exc).__name__} after {remaining:.0f} s") from exc
        if response.status_code != 200:
            raise LiveServerError(f"the schema was not loaded: HTTP {response.status_code} {response.text[:2000]}")

    @property
    def _headers(self) -> dict[str, Any]:
        return {"X-INFRAHUB-KEY": self.token}

    @contextlib.contextmanager
    def _timed(self, step: str) -> Iterator[None]:
        started = time.monotonic()
        yield
        seconds = round(time.monotonic() - started, 1)
        self._processes.state.setdefault("seconds", {})[step] = seconds
        sys.stderr.write(f"live server: {step} up after {seconds:g} s\n")
