"""Keys, and the publication of checkpoints by hand and by the worker."""

import asyncio
import json
import shutil
import stat
from pathlib import Path

import pytest

from ledger.app.context import Context
from ledger.app.reports.audit import publish_checkpoints, verify, verify_on_server
from ledger.app.settings import Settings
from ledger.audit.integrity.checkpoint import (
    CheckpointScheduler,
    PublishedCheckpoint,
    count_unsigned_events,
    find_signers,
    publish_checkpoint,
    read_checkpoint,
)
from ledger.audit.integrity.keys import KeyFolder, load_public_key
from ledger.audit.integrity.results import Check
from ledger.audit.integrity.verify import verify_binding
from ledger.core.errors import (
    ApplyLedgerError,
    ConfigurationError,
    ConflictError,
    NotFoundError,
    TamperingError,
    UsageError,
)
from ledger.events.envelope import new_event
from ledger.store.ledger import Ledger
from tests.support.ledgers.recorded_runs import BINDING, make_commit, make_plan
from tests.support.ledgers.tampering import edit

TRUNCATE = (
    "delete from ledger.event where position > 7",
    "update ledger.binding set (head_position, head_hash) ="
    " (select position, hash from ledger.event where position = 7)",
)
EDIT_LAST_COMMIT = "update ledger.event set body = replace(body, 'somebody', 'nobody') where run_id = 'later'"


async def publish(ledger: Ledger, keys: KeyFolder) -> PublishedCheckpoint:
    [row] = await ledger.bindings.list_all()
    return await publish_checkpoint(ledger, row, keys, keys.path.parent / "checkpoints")


async def append_commit(ledger: Ledger, run_id: str = "later") -> None:
    [row] = await ledger.bindings.list_all()
    await ledger.inbox.submit_commit(row.id, make_commit(make_plan(run_id)))


def list_signed_positions(folder: Path) -> list[int]:
    return sorted(read_checkpoint(path).position for path in folder.glob("*/*.json"))


def test_private_key_is_readable_only_by_its_owner(keys: KeyFolder) -> None:
    path = keys.path / "audit.key"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600

    path.chmod(0o640)
    with pytest.raises(ConfigurationError, match="chmod 600"):
        keys.load_private_keys()


def test_retired_key_keeps_its_name_and_public_half(keys: KeyFolder) -> None:
    key = keys.get_key("audit")
    keys.retire(key)

    assert (keys.list_keys(), keys.is_active(key)) == ([key], False)
    with pytest.raises(ConfigurationError, match="no signing key"):
        keys.load_private_keys()
    with pytest.raises(ConflictError):
        keys.create("audit")


def test_key_name_must_exist_and_cannot_be_a_path(keys: KeyFolder) -> None:
    (keys.path / "copy.pub").write_bytes((keys.path / "audit.pub").read_bytes())
    for name in ("other", "copy"):
        with pytest.raises(NotFoundError):
            keys.get_key(name)
    with pytest.raises(ConfigurationError, match="invalid"):
        keys.create("../other")


def test_unreadable_key_folder_is_not_taken_for_an_empty_one(keys: KeyFolder) -> None:
    with pytest.raises(ConfigurationError, match="Cannot read the key folder"):
        KeyFolder(keys.path / "audit.pub").list_keys()


def test_private_key_must_match_its_public_key(keys: KeyFolder) -> None:
    keys.create("other")
    for content in ((keys.path / "other.key").read_bytes(), b"not a key"):
        (keys.path / "audit.key").write_bytes(content)
        with pytest.raises(ConfigurationError, match="private half of the key 'audit'"):
            keys.load_private_keys()


@pytest.mark.rules("G12")
def test_public_key_is_given_as_text_or_file(keys: KeyFolder) -> None:
    key = keys.get_key("audit")
    assert load_public_key(str(key)) == load_public_key(str(keys.path / "audit.pub")) == key

    with pytest.raises(ConfigurationError, match="Cannot read"):
        load_public_key(str(keys.path / "missing.pub"))
    with pytest.raises(ConfigurationError, match=r"audit\.key must have the form NAME:HEX") as raised:
        load_public_key(str(keys.path / "audit.key"))
    assert "PRIVATE" not in str(raised.value)
    for text in (str(key)[:-1], (keys.path / "audit.key").read_text()):
        with pytest.raises(ConfigurationError, match="NAME:HEX") as raised:
            load_public_key(text)
        assert text not in str(raised.value)


def test_other_file_is_not_a_checkpoint(keys: KeyFolder) -> None:
    with pytest.raises(ApplyLedgerError, match="not a checkpoint"):
        read_checkpoint(keys.path / "audit.pub")
    with pytest.raises(ApplyLedgerError, match="Cannot read"):
        read_checkpoint(keys.path / "missing.json")


@pytest.mark.rules("G8")
async def test_checkpoint_signs_the_head_with_every_active_key(copy: Ledger, keys: KeyFolder) -> None:
    keys.create("next")
    [row] = await copy.bindings.list_all()

    checkpoint = read_checkpoint((await publish(copy, keys)).path)

    assert (checkpoint.position, checkpoint.head_hash) == (row.head_position, row.head_hash.hex())
    assert [key.name for key in find_signers(checkpoint, keys.list_keys())] == ["audit", "next"]
    report = await verify_binding(copy, BINDING, checkpoints=[checkpoint], keys=keys.list_keys())
    assert (report.problems, report.signed_position) == ([], row.head_position)


async def test_checkpoint_that_was_saved_again_on_windows_is_the_same(copy: Ledger, keys: KeyFolder) -> None:
    path = (await publish(copy, keys)).path
    original = read_checkpoint(path)
    path.write_text(path.read_text(), encoding="utf-16", newline="\r\n")
    assert read_checkpoint(path) == original


async def test_log_is_signed_again_only_after_new_events(copy: Ledger, keys: KeyFolder) -> None:
    first = await publish(copy, keys)
    assert await publish(copy, keys) == PublishedCheckpoint(first.checkpoint, first.path, is_new=False)

    await append_commit(copy)
    second = await publish(copy, keys)
    assert (second.is_new, second.checkpoint.position) == (True, first.checkpoint.position + 2)


async def test_checkpoint_of_an_unknown_key_is_not_reused(copy: Ledger, keys: KeyFolder, tmp_path: Path) -> None:
    strangers = KeyFolder(tmp_path / "elsewhere" / "keys")
    strangers.create("audit")
    await publish(copy, strangers)

    assert find_signers((await publish(copy, keys)).checkpoint, keys.list_keys())


async def test_idle_log_is_signed_again_after_a_rotation(copy: Ledger, keys: KeyFolder) -> None:
    await publish(copy, keys)
    new_key = keys.create("next")

    assert find_signers(read_checkpoint((await publish(copy, keys)).path), [new_key])
    assert not (await publish(copy, keys)).is_new


@pytest.mark.rules("G8")
@pytest.mark.slow
async def test_server_finds_a_forged_signature_if_it_can_read_the_keys(copy: Ledger, keys: KeyFolder) -> None:
    forged = (await publish(copy, keys)).checkpoint.model_copy(update={"signed_at": "2020-01-01T00:00:00Z"})
    event = new_event(forged, url=forged.url, branch=forged.branch, key="forged")
    await copy.events.append_control((await copy.bindings.list_all())[0].id, [event])
    [row] = await copy.bindings.list_all()

    report = await verify_on_server(Settings(checkpoint_keys=keys.path), copy, row)
    assert [problem.check for problem in report.problems] == [Check.CHECKPOINTS]
    assert (await verify_on_server(Settings(checkpoint_keys=keys.path / "audit.pub"), copy, row)).is_intact


async def test_tampered_log_does_not_keep_others_from_being_signed(
    copy: Ledger, copy_dsns: dict[str, str], keys: KeyFolder, tmp_path: Path
) -> None:
    await append_commit(copy)
    other = BINDING.model_copy(update={"branch": "other"})
    commit = make_commit(make_plan("other")).model_copy(update={"binding": other})
    await copy.inbox.submit_commit(await copy.bindings.register(other), commit)
    await edit(copy_dsns, EDIT_LAST_COMMIT)
    context = Context(Settings(checkpoint_keys=keys.path, cache_dir=keys.path.parent), ledger=copy)

    with pytest.raises(TamperingError):
        await publish_checkpoints(context, tmp_path)
    assert list_signed_positions(tmp_path) == [1]

    keys.retire(keys.get_key("audit"))  # That the other log cannot be signed must not hide the tampering.
    with pytest.raises(TamperingError):
        await publish_checkpoints(context, tmp_path)


async def test_filter_that_leaves_out_a_checkpoint_is_not_tampering(copy: Ledger, keys: KeyFolder) -> None:
    published = await publish(copy, keys)
    await copy.bindings.register(BINDING.model_copy(update={"branch": "other"}))

    context = Context(Settings(checkpoint_keys=keys.path, cache_dir=keys.path.parent), ledger=copy)
    with pytest.raises(UsageError, match="not among the destinations"):
        await verify(context, branch="other", checkpoints=[published.path])


async def test_empty_log_is_not_signed(copy: Ledger, keys: KeyFolder, tmp_path: Path) -> None:
    await copy.bindings.register(BINDING.model_copy(update={"branch": "empty"}))
    with pytest.raises(ConflictError, match="empty"):
        await publish_checkpoint(copy, (await copy.bindings.list_all())[-1], keys, tmp_path)


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    ("statements", "reason"),
    [
        (TRUNCATE, "does not match the earlier checkpoint"),
        ([EDIT_LAST_COMMIT], "chain is broken"),
        (["delete from ledger.event where run_id = 'later'"], "does not match the recorded end"),
        (["update ledger.event set body = '{}' where kind = 'checkpoint.published'"], "malformed"),
    ],
    ids=["truncated", "edited", "last event removed", "checkpoint edited"],
)
async def test_tampered_log_is_not_signed(
    copy: Ledger, copy_dsns: dict[str, str], keys: KeyFolder, statements: list[str], reason: str
) -> None:
    await publish(copy, keys)
    await append_commit(copy)
    await edit(copy_dsns, *statements)

    with pytest.raises(TamperingError, match=reason):
        await publish(copy, keys)


@pytest.mark.rules("G8")
async def test_recorded_checkpoint_protects_the_log_if_the_files_are_lost(
    copy: Ledger, copy_dsns: dict[str, str], keys: KeyFolder
) -> None:
    first = await publish(copy, keys)
    shutil.rmtree(first.path.parent)
    await edit(copy_dsns, f"update ledger.event set hash = prev_hash where position = {first.checkpoint.position}")

    with pytest.raises(TamperingError, match="does not match the earlier checkpoint"):
        await publish(copy, keys)


async def test_worker_publishes_after_enough_events(copy: Ledger, keys: KeyFolder, tmp_path: Path) -> None:
    [row] = await copy.bindings.list_all()
    scheduler = CheckpointScheduler(keys, tmp_path, every_events=2)
    for run_id in ("first", "second", "third"):
        await scheduler.publish_due(copy)
        await append_commit(copy, run_id)

    assert list_signed_positions(tmp_path) == [row.head_position, row.head_position + 3]


async def test_checkpoint_that_claims_a_later_position_postpones_no_other(
    copy: Ledger, keys: KeyFolder, tmp_path: Path
) -> None:
    await CheckpointScheduler(keys, tmp_path, every_events=1).publish_due(copy)
    await append_commit(copy, "later")
    [row] = await copy.bindings.list_all()
    event = await copy.events.get_last_checkpoint(row.id)
    assert event is not None
    forged_body = json.dumps(json.loads(event.body) | {"position": 10**9}).encode()

    assert count_unsigned_events(row, event._replace(body=forged_body)) == 1


async def test_worker_publishes_after_enough_time_unless_idle(copy: Ledger, keys: KeyFolder, tmp_path: Path) -> None:
    [row] = await copy.bindings.list_all()
    await CheckpointScheduler(keys, tmp_path, every_seconds=86_400).publish_due(copy)
    assert list_signed_positions(tmp_path) == []

    for _ in range(2):
        await CheckpointScheduler(keys, tmp_path, every_seconds=0).publish_due(copy)
    assert list_signed_positions(tmp_path) == [row.head_position]


async def test_worker_reports_a_failure_until_it_recovers(
    copy: Ledger, keys: KeyFolder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    scheduler = CheckpointScheduler(keys, tmp_path, every_events=1)
    problems: list[str] = []
    keys.retire(keys.get_key("audit"))

    async def between_passes(stop: asyncio.Event, _seconds: float) -> None:
        problems.append(scheduler.problem)
        if len(problems) == 1:
            keys.create("next")
        else:
            stop.set()

    monkeypatch.setattr("ledger.audit.integrity.checkpoint.wait_unless_stopped", between_passes)
    await scheduler.run(copy, asyncio.Event())

    assert problems == [f"There is no signing key in {keys.path}.", ""]


def test_worker_needs_a_key_at_startup(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="no signing key"):
        CheckpointScheduler(KeyFolder(tmp_path), tmp_path, every_events=1)
