"""FF35: incomplete or damaged plan files are never accepted, and each kind of damage has its own error."""

from __future__ import annotations

import contextlib
import json
import os
import resource
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from pathlib import Path
from unittest import mock

import pytest

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.plan.errors import InvalidPlanError, PlanArtifactError
from ledger.plan.files import MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.read import load_plan_artifact
from tests.support.harness.cli import PROGRAM, CommandLine
from tests.support.harness.processes import RealProcess
from tests.support.harness.real_writer import RealWriter
from tests.support.plans.artifacts import tags, write_plan
from tests.support.plans.inventory_operations import manufacturer

pytestmark = pytest.mark.integration

Damage = Callable[[Path], None]


def _empty_manifest(run_dir: Path) -> None:
    (run_dir / MANIFEST_FILE).write_bytes(b"")


def _truncate_manifest(run_dir: Path) -> None:
    data = (run_dir / MANIFEST_FILE).read_bytes()
    (run_dir / MANIFEST_FILE).write_bytes(data[: len(data) // 2])


def _zero_manifest(run_dir: Path) -> None:
    """Fill the manifest with zeros, as some file systems do after a power loss."""
    (run_dir / MANIFEST_FILE).write_bytes(bytes((run_dir / MANIFEST_FILE).stat().st_size))


def _remove(name: str) -> Damage:
    def damage(run_dir: Path) -> None:
        (run_dir / name).unlink()

    return damage


def _truncate_operations(run_dir: Path) -> None:
    data = (run_dir / OPERATIONS_FILE).read_bytes()
    (run_dir / OPERATIONS_FILE).write_bytes(data[:-7])


def _drop_last_line(run_dir: Path) -> None:
    lines = (run_dir / OPERATIONS_FILE).read_bytes().splitlines(keepends=True)
    (run_dir / OPERATIONS_FILE).write_bytes(b"".join(lines[:-1]))


def _set_unknown_version(run_dir: Path) -> None:
    document = json.loads((run_dir / MANIFEST_FILE).read_bytes())
    (run_dir / MANIFEST_FILE).write_text(json.dumps({**document, "format_version": 5}))


def _replace_with_file(run_dir: Path) -> None:
    shutil.rmtree(run_dir / "plan")
    (run_dir / "plan").write_bytes(b"")


def _replace_with_directory(name: str) -> Damage:
    def damage(run_dir: Path) -> None:
        (run_dir / name).unlink()
        (run_dir / name).mkdir()

    return damage


def _use_legacy_format(run_dir: Path) -> None:
    shutil.rmtree(run_dir / "plan")
    (run_dir / "plan.parquet").write_bytes(b"PAR1")


DAMAGES: dict[str, tuple[Damage, str]] = {
    "an empty manifest": (_empty_manifest, "InvalidPlanError"),
    "half a manifest": (_truncate_manifest, "InvalidPlanError"),
    "a manifest of zeros": (_zero_manifest, "InvalidPlanError"),
    "no manifest": (_remove(MANIFEST_FILE), "InvalidPlanError"),
    "no operations": (_remove(OPERATIONS_FILE), "InvalidPlanError"),
    "a cut last line": (_truncate_operations, "InvalidPlanError"),
    "a last line less": (_drop_last_line, "InvalidPlanError"),
    "another version": (_set_unknown_version, "UnrecognisedPlanFormatError"),
    "plan is a file": (_replace_with_file, "PlanArtifactUnreadableError"),
    "a folder for a manifest": (_replace_with_directory(MANIFEST_FILE), "PlanArtifactUnreadableError"),
    "a folder for operations": (_replace_with_directory(OPERATIONS_FILE), "PlanArtifactUnreadableError"),
    "the older format": (_use_legacy_format, "PlanArtifactError"),
}


@pytest.mark.rules("A7", "A8", "A9", "A10", "A11", "A12", "C33", "C34", "P101", "P104")
async def test_ff35_damaged_plan_is_rejected_until_restored(real: RealWriter) -> None:
    await real.commit("run-1", [manufacturer("first"), manufacturer("second")])
    run_dir = real.root / "sync" / "run-1"
    backup = shutil.copytree(run_dir, real.root / "whole")
    for number, (case, (damage, error_name)) in enumerate(DAMAGES.items()):
        damage(run_dir)
        with pytest.raises(ApplyLedgerError) as caught:
            load_plan_artifact(run_dir)
        assert type(caught.value).__name__ == error_name, case
        if number:
            await real.resume("run-1")
        outcome = await real.writer().drain("run-1", by="ada")
        assert outcome.exit_code is ExitCode.REFUSED, case
        shutil.rmtree(run_dir)
        shutil.copytree(backup, run_dir)
    assert real.sent() == []
    for name in (".manifest.json.0123456789abcdef.tmp", ".operations.jsonl.0123456789abcdef.tmp"):
        (run_dir / "plan" / name).write_bytes(b"half")
    await real.resume("run-1")
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    assert len(real.sent()) == 2


# Crashes in a subprocess.


def _write_and_crash(root: str, at: int, connection: Connection) -> None:
    """Write a plan and kill the process at fsync number ``at``."""
    original, flushes = os.fsync, iter(range(1, 1000))

    def fsync(descriptor: int) -> None:
        if next(flushes) == at:
            os.kill(os.getpid(), signal.SIGKILL)
        original(descriptor)

    with mock.patch.object(os, "fsync", fsync):
        write_plan(Path(root), tags("a", "b", "c"))
    connection.send("written")


@pytest.mark.rules("A5", "A6", "A8", "C32")
async def test_ff35_crash_at_any_fsync_leaves_complete_plan_or_none(tmp_path: Path) -> None:
    states: list[str] = []
    for at in range(1, 30):
        process = RealProcess(_write_and_crash, str(tmp_path / str(at)), at)
        status, result = await process.wait_for_exit()
        process.clean_up()
        [run_dir] = (tmp_path / str(at)).iterdir()
        try:
            assert len(load_plan_artifact(run_dir).operations) == 3
            states.append("whole")
        except (PlanArtifactError, InvalidPlanError) as error:
            assert status == -signal.SIGKILL
            states.append(type(error).__name__)
        if result == "written":
            break
    assert states[-1] == "whole"
    assert states == sorted(states)  # Always absent, then torn, then whole.
    assert set(states) == {"PlanArtifactError", "InvalidPlanError", "whole"}


@pytest.mark.rules("A5", "C32")
def test_ff35_file_and_directory_are_synced_in_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[str] = []
    original: dict[str, Callable[..., None]] = {
        "fsync": os.fsync,
        "link": os.link,
        "rename": os.rename,
        "replace": os.replace,
    }

    def fsync(descriptor: int) -> None:
        calls.append(f"flush {Path(os.readlink(f'/proc/self/fd/{descriptor}')).name.split('.tmp')[0]}")
        original["fsync"](descriptor)

    def make_spy(name: str) -> Callable[..., None]:
        def call(source: str, target: str, **kwargs: object) -> None:
            calls.append(f"name {Path(target).name}")
            original[name](source, target, **kwargs)

        return call

    monkeypatch.setattr(os, "fsync", fsync)
    for name in ("link", "rename", "replace"):
        monkeypatch.setattr(os, name, make_spy(name))
    write_plan(tmp_path, tags("a"))
    simple = ["flush" if call.startswith("flush .") else call for call in calls]
    tail = simple[simple.index("name operations.jsonl") - 1 :]
    assert tail == ["flush", "name operations.jsonl", "flush plan", "flush", "name manifest.json", "flush plan"]


def _write_with_size_limit(root: str, limit: int, connection: Connection) -> None:
    """Write a plan with files limited to ``limit`` bytes, to simulate a full disk."""
    signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (limit, limit))
    try:
        write_plan(Path(root), tags(*(f"tag-{number:04}" for number in range(200))))
    except ApplyLedgerError as error:
        connection.send(type(error).__name__)


@pytest.mark.rules("A5", "A13", "C32", "G11")
@pytest.mark.parametrize("limit", [0, 4096, 16384])
async def test_ff35_full_disk_leaves_no_manifest(tmp_path: Path, limit: int) -> None:
    process = RealProcess(_write_with_size_limit, str(tmp_path), limit)
    status, result = await process.wait_for_exit()
    process.clean_up()
    assert (status, result) == (0, "PlanWriteFailedError")
    assert not list(tmp_path.rglob("manifest.json"))
    assert not list(tmp_path.rglob("*.tmp"))


def _read_unprivileged(run_dir: str, connection: Connection) -> None:
    """Read a plan as an unprivileged user."""
    if os.geteuid() == 0:
        os.setuid(65534)
    try:
        connection.send(f"{len(load_plan_artifact(Path(run_dir)).operations)} operations")
    except ApplyLedgerError as error:
        connection.send(f"{type(error).__name__}: {error.found}")


@pytest.fixture
def public_folder() -> Iterator[Path]:
    """Yield a directory that every user can traverse."""
    folder = Path(tempfile.mkdtemp(prefix="apply-ledger-ff35-"))
    folder.chmod(0o755)
    yield folder
    shutil.rmtree(folder)


@pytest.mark.rules("A12", "A13")
@pytest.mark.parametrize("unreadable", [MANIFEST_FILE, OPERATIONS_FILE, "plan", None])
async def test_ff35_permission_error_is_reported_as_unreadable(public_folder: Path, unreadable: str | None) -> None:
    run_dir, _ = write_plan(public_folder, tags("a"))
    if unreadable is not None:
        (run_dir / unreadable).chmod(0)
    process = RealProcess(_read_unprivileged, str(run_dir))
    _, result = await process.wait_for_exit()
    process.clean_up()
    with contextlib.suppress(OSError):
        (run_dir / "plan").chmod(0o700)
    assert result == ("1 operations" if unreadable is None else "PlanArtifactUnreadableError: Permission denied")


@pytest.mark.rules("A5", "C32", "C34", "P101", "G11")
def test_ff35_failed_plan_run_cannot_be_applied(cli: CommandLine) -> None:
    cli.source(*({"name": f"tag-{number:03}", "description": "x" * 400} for number in range(60)))
    planned = cli.plan()  # Starts the database first, so that it does not inherit the limit.
    failed = subprocess.run(
        ["/bin/sh", "-c", 'ulimit -f 8; exec "$@"', "sh", *PROGRAM, "plan", "--config-file", "config.yml"],
        cwd=cli.folder,
        env=cli.environment,
        capture_output=True,
        text=True,
        check=False,
        timeout=90,
    )
    assert failed.returncode in (1, 3), failed.stderr
    assert "Traceback" not in failed.stderr
    assert "space" in failed.stderr
    folders = [path for path in (cli.folder / "runs" / "tags").iterdir() if path.is_dir()]
    [other] = [path for path in folders if path.name != planned["run_id"]]
    assert not (other / "plan" / "manifest.json").exists()
    result = cli.run("apply", f"tags/{other.name}", "--expected-checksum", planned["plan_checksum"])
    assert result.returncode == 3, result.stderr
    assert cli.mutations() == 0
