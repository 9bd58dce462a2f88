"""Process management and server selection of the live tests."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.servers.infrahub.managed import ManagedProcesses
from tests.support.servers.live_infrahub import ADDRESS, HOME, TOKEN, get_live_infrahub

_IDLE_COMMAND = [sys.executable, "-c", "import signal; print('up', flush=True); signal.pause()"]


@pytest.mark.slow
def test_process_can_be_stopped_from_saved_state(tmp_path: Path) -> None:
    ManagedProcesses(tmp_path).spawn("api", _IDLE_COMMAND, os.environ)
    reloaded = ManagedProcesses(tmp_path)
    pid = reloaded.pid("api")
    assert pid is not None
    assert reloaded.peak_memory()["api"] >= 0
    reloaded.stop("api", signal.SIGKILL)
    assert reloaded.pid("api") is None
    assert ManagedProcesses(tmp_path).pid("api") is None


@pytest.mark.slow
def test_reused_pid_is_not_signalled(tmp_path: Path) -> None:
    processes = ManagedProcesses(tmp_path)
    with subprocess.Popen(_IDLE_COMMAND, stdout=subprocess.PIPE, start_new_session=True) as unrelated:
        processes.state["processes"] = {"api": [unrelated.pid, 1]}  # Same pid, different start time.
        assert processes.pid("api") is None
        processes.stop("api", signal.SIGKILL)
        assert unrelated.poll() is None
        unrelated.kill()


@pytest.mark.parametrize("missing", [ADDRESS, TOKEN])
def test_missing_server_fails_with_instructions(missing: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (ADDRESS, TOKEN):
        monkeypatch.setenv(name, "http://127.0.0.1:9")
    monkeypatch.delenv(missing)
    with pytest.raises(RuntimeError, match="make live"):
        get_live_infrahub()


def test_production_variables_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (ADDRESS, TOKEN, HOME):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("INFRAHUB_ADDRESS", "https://production.example")
    monkeypatch.setenv("INFRAHUB_API_TOKEN", "a-token")
    with pytest.raises(RuntimeError, match=ADDRESS):
        get_live_infrahub()
