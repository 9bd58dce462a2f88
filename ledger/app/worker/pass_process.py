"""Run a *pass*, one execution of a scheduled sync, in a separate process.

In a fresh Python process, a pass that finds no changes would spend most of its time importing modules. Passes are
therefore forked from a server process that has already imported those modules (ADR 0033). This is the process tree::

    worker              has threads, sockets and leases, so it is never forked
      fork server       is a new interpreter that imports PRELOADED_MODULES, and exits with the worker
        pass            starts its own process session, and loads the plug-ins
          adapter       is killed together with the pass

While a pass runs, the worker holds a lease (an expiring lock) on the sync. The worker sends the pass a deadline through
a pipe, and extends the deadline whenever the lease is renewed. Deadlines use the monotonic clock. The pass exits if the
deadline expires or the pipe closes, so it cannot outlive the lease or the worker.
"""

import asyncio
import gc
import importlib
import multiprocessing
import os
import pickle
import signal
import site
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from multiprocessing import forkserver
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import cast

import structlog

_log = structlog.get_logger(__name__)

PRELOADED_MODULES = (
    "ledger.app.worker.scheduler",
    "ledger.app.worker.preload",
    "ledger.app.planning.plans",
    "ledger.infrahub.sdk",
    "producers.sources.files",
    "producers.sources.rest",
    "consumers.writer.writer",
    "anyio._backends._asyncio",
    "filelock.asyncio",
    "httpcore",
    "networkx",
    "typer",
)
"""The modules that most passes import. Importing them must not start a thread or load a plug-in."""

_STARTUP_VARIABLES = {
    "PYTHONSAFEPATH": "1",  # Files in the working directory must not replace modules.
    "JE_ARROW_MALLOC_CONF": "background_thread:false",  # A process with threads cannot be forked safely.
    "OPENBLAS_NUM_THREADS": "1",  # pyarrow imports NumPy if that is installed.
}

FORK_SERVER_ENDED = 255
"""The exit status that ``multiprocessing`` reports for a process whose fork server has ended."""

# Starting a process blocks while the fork server imports. It also collects the exit status of the other processes,
# which can be read only once. So one thread does both.
_PROCESS_THREAD = ThreadPoolExecutor(max_workers=1, thread_name_prefix="passes")


class PassProcess:
    """Runs a job in a process of its own.

    Args:
        job: Returns the exit status. It must be picklable.
        deadline: The time on the monotonic clock at which the process ends itself.
    """

    def __init__(self, job: Callable[[], int], deadline: float) -> None:
        self._job = job
        self._deadline = deadline
        self._pipe: Connection | None = None

    def set_deadline(self, deadline: float) -> None:
        """Move the deadline. The process need not have started."""
        self._deadline = deadline
        self._send(deadline)

    async def run(self) -> int:
        """Run the job and return its exit status, which is negative for a signal.

        When the job ends or this call is cancelled, the process is killed with its children.

        Raises:
            OSError: No process could be started.
        """
        loop = asyncio.get_running_loop()
        job = pickle.dumps(self._job)
        receiver, sender = multiprocessing.Pipe(duplex=False)
        os.set_blocking(sender.fileno(), False)
        with sender:  # Closing it also ends a process that starts after this call was cancelled.
            process = await loop.run_in_executor(_PROCESS_THREAD, _start_process, job, receiver)
            try:
                self._pipe = sender
                self._send(self._deadline)
                await _wait_for_exit(process)
            finally:
                self._pipe = None
                sender.close()  # A process that has only just started has no group yet.
                with suppress(ProcessLookupError):
                    os.killpg(cast("int", process.pid), signal.SIGKILL)  # A pass never writes to the destination.
                await _wait_for_exit(process)
                await loop.run_in_executor(_PROCESS_THREAD, process.join)
        return cast("int", process.exitcode)

    def _send(self, deadline: float) -> None:
        if self._pipe is not None:
            with suppress(BrokenPipeError, BlockingIOError):  # The process has ended, or has long been stopped.
                self._pipe.send(deadline)


def _start_process(job: bytes, deadlines: Connection) -> BaseProcess:
    arguments = (job, dict(os.environ), deadlines)
    process: BaseProcess
    with deadlines:
        try:
            forkserver.set_forkserver_preload(list(PRELOADED_MODULES))
            with _set_startup_variables():
                forkserver.ensure_running()  # It also replaces a server that has ended.
            process = multiprocessing.get_context("forkserver").Process(target=_run_job, args=arguments)
            process.start()
        except (OSError, EOFError) as error:  # For example, there is no temporary folder for the server's socket.
            _log.warning("pass starts without the fork server", error=str(error))
            process = multiprocessing.get_context("spawn").Process(target=_run_job, args=arguments)
            with _set_startup_variables():
                process.start()
    return process


@contextmanager
def _set_startup_variables() -> Iterator[None]:
    """Set the variables in this process, because ``multiprocessing`` cannot pass any to a new interpreter."""
    previous = dict(os.environ)
    os.environ.update(_STARTUP_VARIABLES)
    try:
        yield
    finally:
        for name in _STARTUP_VARIABLES:
            if name in previous:
                os.environ[name] = previous[name]
            else:
                del os.environ[name]


async def _wait_for_exit(process: BaseProcess) -> None:
    loop = asyncio.get_running_loop()
    exited = asyncio.Event()
    loop.add_reader(process.sentinel, exited.set)
    try:
        await exited.wait()
    finally:
        loop.remove_reader(process.sentinel)


# In the process of the pass


def _run_job(job: bytes, environment: dict[str, str], deadlines: Connection) -> None:
    os.setsid()
    _receive_deadline(deadlines)
    threading.Thread(target=_follow_deadlines, args=(deadlines,), daemon=True).start()
    gc.set_threshold(100_000)  # Collections during imports would dominate a short pass.
    gc.freeze()  # Otherwise a collection would scan, and thereby copy, all that the fork server has imported.

    # Plug-ins must find what a new interpreter would, even if they were installed after the fork server had started.
    os.environ.clear()
    os.environ.update(environment)
    multiprocessing.set_start_method(None, force=True)
    for folder in site.getsitepackages():
        site.addsitedir(folder)
    importlib.invalidate_caches()

    sys.exit(pickle.loads(job)())  # noqa: S301 - it comes from the worker


def _follow_deadlines(deadlines: Connection) -> None:
    while True:
        _receive_deadline(deadlines)


def _receive_deadline(deadlines: Connection) -> None:
    try:
        deadline = deadlines.recv()
    except EOFError:
        os._exit(os.EX_TEMPFAIL)
    # SIGALRM has no handler, so it also ends a process that is stuck in native code.
    signal.setitimer(signal.ITIMER_REAL, max(deadline - time.monotonic(), 0.001))
