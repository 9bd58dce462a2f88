"""Temporary data folders for embedded databases."""

from __future__ import annotations

import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from tenacity import Retrying, retry_if_result, stop_after_delay, wait_fixed

from ledger.store.embedded.server import EmbeddedPostgres


@pytest.fixture
def folder() -> Iterator[Path]:
    """Yield a data folder path whose parent every account can enter."""
    parent = Path(tempfile.mkdtemp(prefix="apply-ledger-embedded-"))
    parent.chmod(0o711)
    yield parent / "db"
    for marker in parent.rglob("apply-ledger.json"):
        _kill_server(EmbeddedPostgres(marker.parent))
    shutil.rmtree(parent, ignore_errors=True)


def _kill_server(server: EmbeddedPostgres) -> None:
    """Stop a leftover server without waiting for a checkpoint."""
    if pid := server.status().pid:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGQUIT)
        wait_for_exit = Retrying(
            stop=stop_after_delay(20), wait=wait_fixed(0.02), retry=retry_if_result(lambda running: bool(running))
        )
        wait_for_exit(lambda: server.status().pid)
