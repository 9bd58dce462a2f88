"""The soak: ``python -m tests.simulations.faults.soak --minutes 10 --seed 1``.

Two workers run three scheduled sources against the sandbox. For half of the time, the sources are edited and the
workers are killed at random. The destination must then equal the sources. For the other half nothing changes, and the
log, the run directories and the workers' memory must not grow. The seed fixes the edits, but not the timing.
"""

import argparse
import itertools
import json
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import NamedTuple

import psutil

from scripts.servers.sandbox import FaultRule
from tests.simulations.faults.scenario import SCHEMA
from tests.support.harness.cli import PROGRAM, SHORT_LEASE_VARIABLES, TOKEN, CommandLine
from tests.support.servers.postgres import PostgresServer
from tests.support.servers.sandbox import RunningSandbox

SOURCES = ("east", "north", "west")
MIN_ROWS = 8
"""The size below which a source drops no row. Losing more than half of its rows at once would be held."""
WAIT_SECONDS = 300
MEMORY_TOLERANCE = 1.05

_CONFIGURATION = """
name: NAME
source: {name: jsonl, settings: {directory: .}}
destination: {name: infrahub}
track_renames: true
schema_mapping:
  - name: LabHost
    mapping: NAME
    identifiers: [name]
    fields: [{name: name, mapping: name}, {name: note, mapping: note}]
"""
_SCHEDULE = """
[[sync]]
name = "NAME"
config_file = "NAME.yml"
schedule = "*/15 * * * * *"
prune = true
deletes_need_approval = false
"""


class Usage(NamedTuple):
    """What an idle installation must not need more of. ``memory`` is that of all workers, in bytes."""

    events: int
    run_directories: int
    memory: int


class Soak:
    """An installation with its sources and workers."""

    def __init__(self, cli: CommandLine, random: Random) -> None:
        self._cli = cli
        self._random = random
        self._numbers = itertools.count()
        self._log = cli.folder / "workers.log"
        self._rows = {source: [self._make_row(source) for _ in range(MIN_ROWS)] for source in SOURCES}
        for source in SOURCES:
            (cli.folder / f"{source}.yml").write_text(_CONFIGURATION.replace("NAME", source))
            self._save(source)
        cli.declare(*(_SCHEDULE.replace("NAME", source) for source in SOURCES))
        self._workers = [self._start_worker(), self._start_worker()]

    def disturb(self, seconds: float) -> None:
        """Edit a source every few seconds, and sometimes kill a worker."""
        # With slow responses, a kill often finds an operation in flight.
        self._cli.sandbox.faults.add(FaultRule(delay_before_answer=1.0, count=None))
        edits, kills, end = 0, 0, time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(self._random.uniform(0, 5))
            self._edit(self._random.choice(SOURCES))
            edits += 1
            if self._random.random() < 0.15:
                self._replace_worker(self._random.choice(self._workers))
                kills += 1
        self._cli.sandbox.faults.clear()
        self._wait_until(self._has_converged, "the destination to equal the sources")
        in_flight = json.dumps(self._cli.read(0, "replay")).count("WriterDiedError")
        print(f"Converged after {edits} edits and {kills} kills, {in_flight} of them during an operation.", flush=True)

    def idle(self, seconds: float) -> None:
        """Let the schedules run without changes, and check that nothing grows."""
        # The first pass after a change plans once more.
        first_idle_pass = self._count_passes() + 2 * len(SOURCES)
        self._wait_until(lambda: self._count_passes() >= first_idle_pass, "two passes of each source")
        before = self._measure()
        time.sleep(seconds)
        after, passes = self._measure(), self._count_passes() - first_idle_pass
        print(f"{passes} idle passes led from {before} to {after}.")
        assert passes >= len(SOURCES), "The schedules have stopped."
        assert after.events == before.events, "Idle passes have appended events."
        assert after.run_directories <= before.run_directories, "Idle passes have left run directories."
        assert after.memory <= before.memory * MEMORY_TOLERANCE, "Idle workers have grown."

    def check(self) -> None:
        """Check the destination, the ledger and the workers' log."""
        assert self._has_converged(), "The destination no longer equals the sources."
        self._cli.expect(0, "verify")
        self._cli.expect(0, "rebuild")
        assert "Traceback" not in self._log.read_text(), "A worker has logged an internal error."

    def stop(self) -> None:
        for worker in self._workers:
            worker.terminate()
            worker.wait()

    def _make_row(self, source: str) -> dict[str, str]:
        number = next(self._numbers)
        return {"id": str(number), "name": f"{source}-{number}", "note": "new"}

    def _edit(self, source: str) -> None:
        rows = self._rows[source]
        row = self._random.choice(rows)
        action = self._random.choice(("add", "update", "rename", "drop"))
        if action == "update":
            row["note"] = f"edit {next(self._numbers)}"
        elif action == "rename":
            row["name"] = f"{source}-{next(self._numbers)}"
        elif action == "drop" and len(rows) > MIN_ROWS:
            rows.remove(row)
        else:
            rows.append(self._make_row(source))
        self._save(source)

    def _save(self, source: str) -> None:
        draft = self._cli.folder / "draft"  # A pass must never read half a file.
        draft.write_text("".join(json.dumps(row) + "\n" for row in self._rows[source]))
        draft.replace(self._cli.folder / f"{source}.jsonl")

    def _start_worker(self) -> subprocess.Popen[bytes]:
        command = [*PROGRAM, "--verbose", "work"]
        with self._log.open("ab") as log:
            return subprocess.Popen(command, cwd=self._cli.folder, env=self._cli.environment, stdout=log, stderr=log)

    def _replace_worker(self, worker: subprocess.Popen[bytes]) -> None:
        assert worker.poll() is None, "A worker has exited by itself."
        worker.kill()
        worker.wait()
        self._workers.remove(worker)
        self._workers.append(self._start_worker())

    def _has_converged(self) -> bool:
        """Return whether the destination has exactly one object for each row, and every sync says so."""
        wanted = []
        for rows in self._rows.values():
            wanted += [(row["name"], row["note"]) for row in rows]
        found = []
        store = self._cli.sandbox.store
        with store.lock:
            for node in store.default_branch.nodes.values():
                found += [(node.read("name"), node.read("note"))] * node.copies
        if sorted(found) != sorted(wanted):
            return False
        return all(status["state"] == "in_sync" for status in self._cli.read(0, "status"))

    def _count_passes(self) -> int:
        return self._log.read_text().count("pass ended")

    def _measure(self) -> Usage:
        return Usage(
            events=len(self._cli.read(0, "replay")),
            run_directories=sum(path.is_dir() for path in self._cli.folder.glob("runs/*/*")),
            memory=sum(psutil.Process(worker.pid).memory_info().rss for worker in self._workers),
        )

    def _wait_until(self, condition: Callable[[], bool], subject: str) -> None:
        deadline = time.monotonic() + WAIT_SECONDS
        while not condition():
            assert all(worker.poll() is None for worker in self._workers), "A worker has exited by itself."
            assert time.monotonic() < deadline, f"Waited in vain for {subject}:\n{self._cli.expect(0, 'status')}"
            time.sleep(2)


def run_soak(minutes: float, seed: int) -> None:
    """Run the soak. If it fails, raise ``AssertionError`` and keep its files."""
    folder = Path(tempfile.mkdtemp(prefix="apply-ledger-soak-"))
    print(f"The sources and the workers' log are in {folder}.", flush=True)
    server = PostgresServer.start(durable=True)
    dsn = server.get_dsns(server.create_ledger())["writer"]
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        cli = CommandLine(folder, sandbox, "main", folder, SHORT_LEASE_VARIABLES | {"APPLY_LEDGER_DSN": dsn})
        soak = Soak(cli, Random(seed))
        try:
            soak.disturb(minutes * 60 / 2)
            soak.idle(minutes * 60 / 2)
            soak.check()
        finally:
            soak.stop()
    shutil.rmtree(folder)
    print("The soak has passed.")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Run scheduled syncs under edits and kills, and then idle.")
    parser.add_argument("--minutes", type=float, default=10, help="the duration, apart from the time to converge")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the edits and kills")
    options = parser.parse_args()
    run_soak(options.minutes, options.seed)
