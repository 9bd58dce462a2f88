"""A worker that only starts passes. ``test_pass_process.py`` copies this program to a folder, and runs it there.

Each line of the input names a job and its deadline in seconds, as in ``hang 600``. The job prints one line of JSON, and
the worker prints the exit status of the pass when the pass has ended.
"""

import asyncio
import importlib
import json
import logging
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

from ledger.app.worker.pass_process import PassProcess

DESCRIBED = 69
"""The exit status of ``describe``. No failure has this status."""


def describe() -> int:
    """Print what a pass finds when it starts."""
    modules = list(sys.modules)
    description = {
        "pid": os.getpid(),
        "session": os.getsid(0),
        "server": os.getppid(),
        "modules": modules,
        "cwd": str(Path.cwd()),
        "environment": dict(os.environ),
        "log_handlers": len(logging.root.handlers),
        "plug_in": importlib.import_module("plug_in").VERSION,
    }
    print(json.dumps(description), flush=True)
    return DESCRIBED


def hang() -> int:
    """Start a child process as an adapter would, print the process ids, and wait to be killed."""
    child = subprocess.Popen(["sleep", "600"], stdout=subprocess.DEVNULL)
    print(json.dumps({"pid": os.getpid(), "server": os.getppid(), "child": child.pid}), flush=True)
    time.sleep(600)
    return 0


def main() -> None:
    jobs = {"describe": describe, "hang": hang}
    output = sys.stdout
    sys.stdout = sys.stderr  # The worker's log must not mix with the answers.
    with socket.create_server(("127.0.0.1", 0)) as listener:  # The fork server must not inherit this socket.
        listener.set_inheritable(True)
        for line in sys.stdin:
            name, seconds = line.split()
            process = PassProcess(jobs[name], deadline=time.monotonic() + float(seconds))
            print(asyncio.run(process.run()), file=output, flush=True)


if __name__ == "__main__":
    main()
