"""The processes of passes, below a worker that only starts them."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

from ledger.app.worker.pass_process import FORK_SERVER_ENDED, PRELOADED_MODULES
from tests.support.waiting import until

pytestmark = pytest.mark.slow

WORKER = """
import asyncio, json, logging, os, socket, subprocess, sys, time
from ledger.app.worker.pass_process import PassProcess

def say(value):
    print(json.dumps(value), flush=True)

def describe():
    modules = list(sys.modules)
    import plug_in
    say({"pid": os.getpid(), "session": os.getsid(0), "server": os.getppid(), "modules": modules, "cwd": os.getcwd(),
         "environment": dict(os.environ), "log_handlers": len(logging.root.handlers), "plug_in": plug_in.VERSION})
    return 69

def hang():
    child = subprocess.Popen(["sleep", "600"], stdout=subprocess.DEVNULL)
    say({"pid": os.getpid(), "server": os.getppid(), "child": child.pid})
    time.sleep(600)

async def run(name, seconds):
    return await PassProcess(globals()[name], time.monotonic() + float(seconds)).run()

if __name__ == "__main__":
    sys.stdout, output = sys.stderr, sys.stdout
    listener = socket.create_server(("127.0.0.1", 0))
    listener.set_inheritable(True)
    for line in sys.stdin:
        print(asyncio.run(run(*line.split())), file=output, flush=True)
"""


class Worker:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def start(self, job: str, seconds: float = 600) -> None:
        print(job, seconds, file=self.process.stdin, flush=True)

    def read(self) -> Any:
        assert self.process.stdout is not None
        return json.loads(self.process.stdout.readline())

    def describe_pass(self) -> Any:
        self.start("describe")
        description = self.read()
        assert self.read() == 69
        return description


@contextmanager
def run_worker(folder: Path, **variables: str) -> Iterator[Worker]:
    (folder / "bin").mkdir()
    (folder / "bin/worker.py").write_text(WORKER)
    (folder / "bin/plug_in.py").write_text("VERSION = 1")
    (folder / "selectors.py").write_text("raise SystemExit('imported from the working directory')")
    command = [sys.executable, "bin/worker.py"]
    environment = os.environ | variables
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=folder, env=environment, stdin=pipe, stdout=pipe, text=True) as worker:
        try:
            yield Worker(worker)
        finally:
            worker.kill()


def has_ended(pid: int) -> bool:
    with suppress(psutil.NoSuchProcess):
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    return True


async def test_passes_start_warm_and_end_with_their_deadline_their_server_or_their_worker(tmp_path: Path) -> None:
    with run_worker(tmp_path) as worker:
        first = worker.describe_pass()
        assert set(PRELOADED_MODULES) <= set(first["modules"])
        assert (first["session"], first["cwd"], first["log_handlers"]) == (first["pid"], str(tmp_path), 0)
        assert first["environment"] == psutil.Process(worker.process.pid).environ()
        server = psutil.Process(first["server"])
        assert server.num_threads() == 1
        assert server.net_connections("inet") == []

        (tmp_path / "bin/plug_in.py").write_text("VERSION = 'new'")
        second = worker.describe_pass()
        assert (second["server"], second["plug_in"]) == (server.pid, "new")

        worker.start("hang", seconds=0)
        while isinstance(status := worker.read(), dict):  # It may get as far as its first line.
            pass
        assert status == -signal.SIGALRM

        worker.start("hang")
        orphan = worker.read()
        server.kill()
        assert worker.read() == FORK_SERVER_ENDED
        await until(lambda: has_ended(server.pid) and has_ended(orphan["pid"]) and has_ended(orphan["child"]))

        worker.start("hang")
        last = worker.read()
        assert last["server"] not in (server.pid, worker.process.pid)
        worker.process.kill()
        await until(lambda: has_ended(last["pid"]) and has_ended(last["server"]))
        os.kill(last["child"], signal.SIGKILL)


def test_pass_starts_cold_if_the_fork_server_cannot_listen(tmp_path: Path) -> None:
    too_long_for_a_socket = tmp_path / ("x" * 120)
    too_long_for_a_socket.mkdir()
    with run_worker(tmp_path, TMPDIR=str(too_long_for_a_socket)) as worker:
        description = worker.describe_pass()
    assert description["session"] == description["pid"]
