"""Limits on memory, open files and processes never leave a partial plan or a false event."""

from __future__ import annotations

import asyncio

import asyncpg
import pytest
from structlog.testing import capture_logs

from consumers.writer.failpoints import Failpoint
from consumers.writer.outcomes import classify_exception
from consumers.writer.worker import Worker
from ledger.cli.main import main
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.core.exit_codes import ExitCode
from ledger.core.resources import find_resource_error
from ledger.plan.model import PlannedOperation
from ledger.store.errors import translate_errors
from tests.resilience.resources.program import CallResult, Limits, call, plan
from tests.support.harness.cli import CommandLine
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.operations import create
from tests.support.waiting import until

pytestmark = pytest.mark.integration

MIB = 1024 * 1024


def tag(name: str) -> PlannedOperation:
    return create("BuiltinTag", {"name": name}, {"name": name})


def _assert_done_or_resource_error(result: CallResult) -> None:
    assert result.code in (ExitCode.DONE, ExitCode.ERROR), result.stderr
    if result.code:
        assert "Too many open files" in result.stderr, result.stderr


@pytest.mark.slow
@pytest.mark.rules("A5", "C32", "G3", "G11")
@pytest.mark.parametrize("open_files", [1, 5])
async def test_commands_report_too_many_open_files(cli: CommandLine, open_files: int) -> None:
    limits = Limits(open_files=open_files)
    cli.source(*({"name": f"tag-{number:04}", "description": "x" * 900} for number in range(150)))
    planned = await plan(cli)
    apply = ("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    folder = cli.folder / "runs" / "tags"
    before = {path.name for path in folder.iterdir()}
    result = await call(cli, "plan", "--config-file", "config.yml", limits=limits)
    _assert_done_or_resource_error(result)
    for new in {path.name for path in folder.iterdir() if path.is_dir()} - before:
        assert (folder / new / "plan" / "manifest.json").exists() == (result.code == ExitCode.DONE)
    for arguments in (
        ("show", planned["run"], "--output", "json"),
        ("verify",),
        ("replay", "--output", "ndjson"),
    ):
        _assert_done_or_resource_error(await call(cli, *arguments, limits=limits))
    _assert_done_or_resource_error(await call(cli, *apply, limits=limits))
    done = await call(cli, *apply)
    if done.code != ExitCode.DONE:  # the run was interrupted partway
        assert done.code in (ExitCode.STOPPED_MAYBE_WRITTEN, ExitCode.INTERRUPTED), done.stderr
        assert (await call(cli, "resume", planned["run"])).code == ExitCode.DONE
    assert 150 <= cli.mutations() <= 151


@pytest.mark.rules("G3", "G4", "G5")
async def test_g04_run_recovers_after_memory_error(harness: WriterHarness) -> None:
    """As after a kill, the operation in flight is unknown and a resume completes the run."""
    operations = harness.commit([tag("a"), tag("b"), tag("c")])
    harness.destination.answers[operations[1].operation_id] = [MemoryError()]
    with pytest.raises(MemoryError):
        await harness.drain()
    assert harness.ledger.kinds("run-1")[-3:] == ["operation.applied", "operation.unknown", "run.interrupted"]
    harness.ledger.resume("run-1")
    await harness.drain()
    kinds = harness.ledger.kinds("run-1")
    assert (kinds.count("operation.applied"), kinds.count("operation.unknown"), kinds[-1]) == (3, 1, "run.applied")


@pytest.mark.rules("G3", "G10")
@pytest.mark.parametrize("missing", [MemoryError(), OSError(24, "Too many open files"), OSError(28, "No space left")])
async def test_g10_resource_error_in_admission_is_logged_once_and_retried(
    harness: WriterHarness, missing: Exception
) -> None:
    harness.commit([tag("a")])
    tries: list[int] = []

    def fail() -> None:
        tries.append(1)
        if len(tries) < 4:
            raise missing

    harness.destination.before_open = fail
    stop = asyncio.Event()
    with capture_logs() as logs:
        serving = asyncio.create_task(Worker([harness.writer()]).run_until(stop))
        await until(lambda: "run.applied" in harness.ledger.kinds("run-1"))
        stop.set()
        await serving
    assert "plan.refused" not in harness.ledger.kinds("run-1")
    assert [entry["event"] for entry in logs if entry["log_level"] == "error"] == ["command postponed"]


@pytest.mark.rules("G3", "G11")
async def test_g03_worker_restarts_writer_after_resource_error(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    stop = asyncio.Event()

    async def fail() -> None:
        harness.failpoints.actions.clear()
        raise OSError(12, "Cannot allocate memory")

    harness.failpoints.actions[Failpoint.AFTER_RUN_STARTED] = fail
    with capture_logs() as logs:
        serving = asyncio.create_task(Worker([harness.writer()], restart_delay=0.001).run_until(stop))
        await until(lambda: "run.applied" in harness.ledger.kinds("run-1"))
        stop.set()
        await serving
    (logged,) = [entry for entry in logs if entry["log_level"] == "error"]
    assert "Cannot allocate memory" in logged["error"]
    assert "exc_info" not in logged


@pytest.mark.parametrize(
    "error",
    [
        MemoryError(),
        OSError(28, "No space left on device", "/somewhere/file"),
        OSError(30, "Read-only file system"),
        BlockingIOError(11, "Resource temporarily unavailable"),
        RuntimeError("can't start new thread"),
        ExceptionGroup("both sides", [MemoryError(), OSError(24, "Too many open files")]),
    ],
    ids=lambda error: type(error).__name__,
)
def test_resource_error_is_found_directly_and_as_cause(error: Exception) -> None:
    resource_error = find_resource_error(error)
    assert resource_error is not None
    assert resource_error.next_action
    wrapper = ConfigurationError("Unreadable.", checked="a plan", expected="bytes", found="none", next_action="retry")
    wrapper.__cause__ = error
    assert find_resource_error(wrapper) is not None


def _with_cause(error: Exception, cause: Exception) -> Exception:
    error.__cause__ = cause
    return error


def test_cyclic_causes_terminate() -> None:
    error = RuntimeError("one")
    assert find_resource_error(_with_cause(error, _with_cause(RuntimeError("two"), error))) is None


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("cause", "expected", "code"),
    [
        (OSError(24, "Too many open files"), "Too many open files", ExitCode.ERROR),
        (ConnectionResetError(104, "Connection reset by peer"), "LedgerUnavailableError", ExitCode.BUSY),
    ],
    ids=["local", "remote"],
)
def test_g11_connection_error_distinguishes_local_limits(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], cause: Exception, expected: str, code: ExitCode
) -> None:
    lost = asyncpg.ConnectionDoesNotExistError("connection was closed in the middle of operation")

    def broken(**_: object) -> object:
        with translate_errors("list the runs"):
            raise _with_cause(lost, cause)

    monkeypatch.setattr("ledger.cli.main.build_cli", lambda: broken)
    assert main(["runs"]) == code
    assert expected in capfd.readouterr().err


@pytest.mark.parametrize(
    "error",
    [
        ValueError("no"),
        PermissionError(13, "Permission denied"),
        RuntimeError("dictionary changed size"),
        ImportError("No module named 'pyarrow'"),
        BlockingIOError(11, "write could not complete without blocking", 0),
        ExceptionGroup("both sides", [MemoryError(), ValueError("no")]),
        ConfigurationError("Unreadable.", checked="a plan", expected="bytes", found="none", next_action="retry"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_other_exceptions_are_not_resource_errors(error: Exception) -> None:
    assert find_resource_error(error) is None
    if not isinstance(error, ApplyLedgerError):
        assert "internal error" in str(classify_exception(error, sent=True).body)
