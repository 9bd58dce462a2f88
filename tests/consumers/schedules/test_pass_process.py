"""The processes of passes, below a worker that only starts them."""

import json
import os
import shutil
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
from tests.consumers.schedules import pass_worker
from tests.support.waiting import until

pytestmark = pytest.mark.slow


class Worker:
    """Controls the program ``pass_worker``, which runs in ``folder``."""

    def __init__(self, process: subprocess.Popen[str], folder: Path) -> None:
        self.process = process
        self.folder = folder

    def start(self, job: str, seconds: float = 600) -> None:
        print(job, seconds, file=self.process.stdin, flush=True)

    def read(self) -> Any:
        assert self.process.stdout is not None
        return json.loads(self.process.stdout.readline())

    def describe_pass(self) -> Any:
        self.start("describe")
        description = self.read()
        assert self.read() == pass_worker.DESCRIBED
        return description


@contextmanager
def run_worker(folder: Path, **variables: str) -> Iterator[Worker]:
    (folder / "bin").mkdir()
    shutil.copy(pass_worker.__file__, folder / "bin/worker.py")
    (folder / "bin/plug_in.py").write_text("VERSION = 1")
    (folder / "selectors.py").write_text("raise SystemExit('imported from the working directory')")
    command = [sys.executable, "bin/worker.py"]
    environment = os.environ | variables
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=folder, env=environment, stdin=pipe, stdout=pipe, text=True) as worker:
        try:
            yield Worker(worker, folder)
        finally:
            worker.kill()


def has_ended(pid: int) -> bool:
    with suppress(psutil.NoSuchProcess):
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    return True


@pytest.fixture(scope="module")
def shared_worker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Worker]:
    """One worker for the tests that kill nothing, because a fork server takes seconds to start."""
    with run_worker(tmp_path_factory.mktemp("worker")) as worker:
        yield worker


@pytest.mark.long
def test_pass_starts_warm_in_its_own_session_with_the_environment_of_the_worker(shared_worker: Worker) -> None:
    description = shared_worker.describe_pass()

    assert set(PRELOADED_MODULES) <= set(description["modules"])
    assert description["session"] == description["pid"]
    assert description["cwd"] == str(shared_worker.folder)
    assert description["log_handlers"] == 0
    assert description["environment"] == psutil.Process(shared_worker.process.pid).environ()


def test_fork_server_has_no_threads_and_no_sockets_of_the_worker(shared_worker: Worker) -> None:
    server = psutil.Process(shared_worker.describe_pass()["server"])

    assert server.num_threads() == 1
    assert server.net_connections("inet") == []


def test_next_pass_loads_a_changed_plug_in_from_the_same_fork_server(shared_worker: Worker) -> None:
    first = shared_worker.describe_pass()
    (shared_worker.folder / "bin/plug_in.py").write_text("VERSION = 'new'")
    second = shared_worker.describe_pass()

    assert (first["plug_in"], second["plug_in"]) == (1, "new")
    assert second["server"] == first["server"]


def test_pass_ends_at_its_deadline(shared_worker: Worker) -> None:
    shared_worker.start("hang", seconds=0)

    status = shared_worker.read()
    if isinstance(status, dict):  # The job has printed its line before the alarm.
        status = shared_worker.read()
    assert status == -signal.SIGALRM


@pytest.mark.long
async def test_pass_ends_with_its_fork_server_and_the_next_pass_gets_a_new_server(tmp_path: Path) -> None:
    with run_worker(tmp_path) as worker:
        worker.start("hang")
        hanging = worker.read()

        os.kill(hanging["server"], signal.SIGKILL)

        assert worker.read() == FORK_SERVER_ENDED
        await until(lambda: all(has_ended(hanging[name]) for name in ("server", "pid", "child")))
        assert worker.describe_pass()["server"] not in (hanging["server"], worker.process.pid)


@pytest.mark.long
async def test_pass_and_fork_server_end_with_their_worker(tmp_path: Path) -> None:
    with run_worker(tmp_path) as worker:
        worker.start("hang")
        hanging = worker.read()

        worker.process.kill()

        await until(lambda: has_ended(hanging["pid"]) and has_ended(hanging["server"]))
        os.kill(hanging["child"], signal.SIGKILL)  # Only a living worker kills the children of a pass.


@pytest.mark.long
def test_pass_starts_cold_if_the_fork_server_cannot_listen(tmp_path: Path) -> None:
    too_long_for_a_socket = tmp_path / ("x" * 120)
    too_long_for_a_socket.mkdir()
    with run_worker(tmp_path, TMPDIR=str(too_long_for_a_socket)) as worker:
        description = worker.describe_pass()
    assert description["session"] == description["pid"]
