"""A log that has lost events stops its writers and signers until a person accepts the loss."""

import asyncio
import json
import shutil
import uuid
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest

from ledger.app.runs.local_writer import RunWaiter
from ledger.audit.integrity.checkpoint import publish_checkpoint, read_checkpoint
from ledger.audit.integrity.keys import KeyFolder
from ledger.audit.integrity.verify import verify_binding
from ledger.audit.integrity.witness import Witness
from ledger.core.exit_codes import ExitCode
from ledger.database.errors import LostEventsError
from ledger.lifecycle.servers import ServerHistory
from ledger.store.ledger import Ledger
from ledger.web.problems import build_problem
from scripts.servers.sandbox import FaultRule
from tests.support.harness.cli import SYNC, TOKEN, CommandLine, accept_test_cluster, make_tags, reviewed
from tests.support.harness.real_writer import RealWriter
from tests.support.ledgers.backups import Backup, accept_reported_losses
from tests.support.ledgers.store import BINDING, connection_to, make_commit
from tests.support.plans.committed import tag
from tests.support.waiting import until

ACCEPT = ("accept-loss", "--yes", "--reason", "INC-7")


@pytest.fixture
async def ledger(private_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


async def grow(ledger: Ledger, count: int) -> None:
    for _ in range(count):
        commit = make_commit(uuid.uuid4().hex, "0" * 64, binding=BINDING)
        await ledger.inbox.submit_commit(await ledger.bindings.register(BINDING), commit)


async def replace_ledger(empty: Backup, *, is_newer: bool = True) -> None:
    """Turn the database into another, empty ledger. Unless it ``is_newer``, it has existed all along."""
    await empty.restore()
    async with connection_to(empty.admin_dsn) as admin:
        await admin.execute("update ledger.installation set ledger_id = gen_random_uuid()")
        if is_newer:
            await admin.execute("update ledger.schema_migration set applied_at = now() + interval '1 second'")


def release_next_pass(cli: CommandLine) -> None:
    held = cli.read(ExitCode.APPROVAL_MISSING, *SYNC)["plan"]
    assert [hold["cause"] for hold in held["holds"]] == ["destination_changed"]
    cli.expect(ExitCode.DONE, "approve", *reviewed(held), "--reason", "no duplicates")


@pytest.mark.parametrize(("kept", "added"), [(1, 0), (1, 5), (0, 0)], ids=["shorter", "grown again", "lost whole"])
async def test_loss_that_one_process_notices_stops_all_until_it_is_accepted(
    ledger: Ledger, private_dsns: dict[str, str], kept: int, added: int
) -> None:
    witness = Witness()
    await grow(ledger, kept)
    backup = await Backup.take(private_dsns["admin"])
    await grow(ledger, 2)
    assert await witness.check_changed_logs(ledger) == []
    await backup.restore()
    await grow(ledger, added)

    assert [head.position for head in await witness.check_changed_logs(ledger)] == [kept + 2]
    with pytest.raises(LostEventsError):
        await Witness().check(ledger, BINDING)
    await accept_reported_losses(ledger)
    assert await witness.check_changed_logs(ledger) == []
    await witness.check(ledger, BINDING)


async def test_acceptance_covers_earlier_receipts_but_no_larger_or_later_loss(
    ledger: Ledger, private_dsns: dict[str, str], tmp_path: Path
) -> None:
    backup = await Backup.take(private_dsns["admin"])
    for host in ("lower", "accepted", "higher"):
        await grow(ledger, 3)
        await Witness(tmp_path / host).check(ledger, BINDING)
    await backup.restore()
    with pytest.raises(LostEventsError, match=r"event 6 .* receipt"):
        await Witness(tmp_path / "accepted").check(ledger, BINDING)
    await accept_reported_losses(ledger)

    backup = await Backup.take(private_dsns["admin"])
    await grow(ledger, 1)
    await Witness(tmp_path / "lower").check(ledger, BINDING)
    assert len(list((tmp_path / "lower").rglob("*.json"))) == 1
    await backup.restore()
    for host, position in (("lower", 2), ("higher", 9)):
        assert [head.position for head in await Witness(tmp_path / host).find_lost_heads(ledger)] == [position]


@pytest.mark.parametrize("events", [0, 5], ids=["empty", "in use"])
@pytest.mark.parametrize("left", ["receipt", "receipt without an id", "checkpoint", "both"])
async def test_file_of_another_ledger_stops_only_its_finder(
    ledger: Ledger, private_dsns: dict[str, str], tmp_path: Path, left: str, events: int
) -> None:
    pilot = tmp_path / "pilot"
    empty = await Backup.take(private_dsns["admin"])
    await grow(ledger, 2)
    if left in ("checkpoint", "both"):
        keys = KeyFolder(tmp_path / "keys")
        keys.create("audit")
        [row] = await ledger.bindings.list_all()
        path = (await publish_checkpoint(ledger, row, keys, pilot / "checkpoints")).path
    if left != "checkpoint":
        await Witness(pilot / "receipts").check(ledger, BINDING)
        [path] = pilot.glob("receipts/*/*.json")
    if left == "receipt without an id":
        receipt = json.loads(path.read_text())
        receipt.pop("ledger_id", None)
        path.write_text(json.dumps(receipt))
    await replace_ledger(empty, is_newer=left in ("checkpoint", "receipt without an id"))
    await grow(ledger, events)

    finder = Witness(pilot / "receipts", pilot / "checkpoints")
    with pytest.raises(LostEventsError, match="another ledger") as raised:
        await finder.check(ledger, BINDING)
    assert str(path) in raised.value.message
    assert str(pilot) not in build_problem(raised.value).model_dump_json()
    if events:
        assert await finder.check_changed_logs(ledger)
    assert await ledger.losses.list_lost_heads() == []
    await Witness().check(ledger, BINDING)


async def test_database_that_is_replaced_under_a_process_stops_all(
    ledger: Ledger, private_dsns: dict[str, str], tmp_path: Path
) -> None:
    empty, running = await Backup.take(private_dsns["admin"]), Witness(tmp_path)
    await grow(ledger, 2)
    await running.check(ledger, BINDING)
    await replace_ledger(empty)
    for witness in (running, Witness()):
        with pytest.raises(LostEventsError, match="has lost events"):
            await witness.check(ledger, BINDING)


@pytest.mark.long
@pytest.mark.slow
async def test_empty_database_in_place_of_a_used_one_needs_an_acceptance(
    cli: CommandLine, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    accept_test_cluster(monkeypatch)
    cli.variables["APPLY_LEDGER_DSN"] = private_dsns["writer"]
    empty = await Backup.take(private_dsns["admin"])
    cli.source(*make_tags("a"))
    cli.sync()
    await replace_ledger(empty)

    cli.source(*make_tags("ab"))
    assert "another ledger" in cli.expect(ExitCode.TAMPERED, *SYNC)
    assert "another ledger" in cli.expect(ExitCode.ERROR, "doctor")
    cli.expect(ExitCode.DONE, *ACCEPT)
    assert cli.mutations() == 1
    release_next_pass(cli)
    assert cli.mutations() == 2


async def test_waiting_command_is_told_of_a_reported_loss(ledger: Ledger, private_dsns: dict[str, str]) -> None:
    binding_id = await ledger.bindings.register(BINDING)
    await ledger.inbox.submit_commit(binding_id, make_commit("queued", "0" * 64, binding=BINDING))
    backup, witness = await Backup.take(private_dsns["admin"]), Witness()
    await grow(ledger, 1)
    await witness.check(ledger, BINDING)
    await backup.restore()
    async with await Ledger.open(private_dsns["reader"], allow_unsafe_fsync=True) as reader:
        waiter = RunWaiter(reader, Mock(), binding_id, "queued", lambda *_: None)
        assert await waiter.is_pending()
        await witness.check_changed_logs(ledger)
        with pytest.raises(LostEventsError):
            await waiter.is_pending()
        await accept_reported_losses(ledger)
        assert await waiter.is_pending()


async def test_reader_stops_only_itself(ledger: Ledger, private_dsns: dict[str, str]) -> None:
    backup, witness = await Backup.take(private_dsns["admin"]), Witness()
    await grow(ledger, 1)
    await witness.check(ledger, BINDING)
    await backup.restore()
    async with await Ledger.open(private_dsns["reader"], allow_unsafe_fsync=True) as reader:
        with pytest.raises(LostEventsError):
            await witness.check(reader, BINDING)
    assert await ledger.losses.list_lost_heads() == []


@pytest.mark.rules("G8")
async def test_fork_is_signed_only_after_the_acceptance_and_never_passes_the_old_checkpoint(
    ledger: Ledger, private_dsns: dict[str, str], tmp_path: Path
) -> None:
    keys = KeyFolder(tmp_path / "keys")
    keys.create("audit")
    await grow(ledger, 1)
    [row] = await ledger.bindings.list_all()
    backup = await Backup.take(private_dsns["admin"])
    await grow(ledger, 1)
    old = await publish_checkpoint(ledger, row, keys, tmp_path / "first", Witness())
    await backup.restore()
    for host in ("first", "second"):
        with pytest.raises(LostEventsError):
            await publish_checkpoint(ledger, row, keys, tmp_path / host, Witness())

    await accept_reported_losses(ledger)
    new = await publish_checkpoint(ledger, row, keys, tmp_path / "first", Witness())
    assert new.checkpoint.position == old.checkpoint.position
    for published in (old, new):
        checkpoint = read_checkpoint(published.path)
        report = await verify_binding(ledger, BINDING, checkpoints=[checkpoint], keys=keys.list_keys())
        assert report.is_intact == (published is new)
        assert report.losses[2].head_hash == old.checkpoint.head_hash


@pytest.mark.slow
@pytest.mark.rules("G4")
async def test_failover_during_a_run_stops_it_although_the_lease_survives(
    ledger: Ledger, private_dsns: dict[str, str], cli: CommandLine
) -> None:
    real = RealWriter(
        dsn=private_dsns["writer"], ledger=ledger, sandbox=cli.sandbox, token=TOKEN, branch=cli.branch, root=cli.folder
    )
    await real.commit("cut", [tag(name) for name in "abcde"])
    first = cli.sandbox.faults.add(FaultRule(hold="before-answer"))
    writing = asyncio.create_task(real.writer().drain("cut", actor="ada"))
    await until(lambda: first.fired == 1 or writing.done())
    backup = await Backup.take(private_dsns["admin"])
    third = cli.sandbox.faults.add(FaultRule(hold="before-answer", nth=2))
    first.release()
    await until(lambda: third.fired == 1 or writing.done())
    await backup.restore()
    third.release()

    with pytest.raises(LostEventsError):
        await writing
    with pytest.raises(LostEventsError):
        await real.writer().drain("cut", actor="ada")
    assert await real.kinds("cut") == ["plan.committed", "run.started"]

    await accept_reported_losses(ledger)
    outcome = await real.writer().drain("cut", actor="ada")
    assert "has lost events" in outcome.findings[0].message
    assert len(real.sent()) == 3
    await real.commit("new", [tag("z")], position=await real.head(), created_at=datetime.now(UTC))
    assert (await real.writer().drain("new", actor="ada")).state == "applied"
    assert (await verify_binding(ledger, real.binding)).is_intact


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("origin", ["receipt", "checkpoint"])
async def test_commands_write_nothing_after_a_restore_until_the_loss_is_accepted(
    cli: CommandLine, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch, origin: str
) -> None:
    accept_test_cluster(monkeypatch)
    cli.variables["APPLY_LEDGER_DSN"] = private_dsns["writer"]
    backup = await Backup.take(private_dsns["admin"])
    cli.source(*make_tags("ab"))
    planned = cli.plan()
    cli.expect(ExitCode.DONE, "commit", *reviewed(planned))
    assert "No log is known" in cli.expect(ExitCode.ERROR, *ACCEPT)
    if origin == "checkpoint":
        cli.expect(ExitCode.DONE, "checkpoint", "key", "new", "audit")
        cli.expect(ExitCode.DONE, "checkpoint", "publish")
        shutil.rmtree(cli.folder / "runs/.receipts")
    await backup.restore()

    assert "has lost events" in cli.expect(ExitCode.ERROR, "doctor")
    assert origin in cli.expect(ExitCode.TAMPERED, *SYNC)
    cli.expect(ExitCode.TAMPERED, "apply", *reviewed(planned))
    cli.expect(ExitCode.ERROR, *ACCEPT, "--branch", "other")
    assert cli.mutations() == 0

    advice = cli.expect(ExitCode.DONE, *ACCEPT, "--actor", "grace")
    assert "Revoke those tokens" in advice
    assert "Kafka" in advice
    cli.expect(ExitCode.STALE, "apply", *reviewed(planned), "--allow-stale")
    release_next_pass(cli)
    assert cli.mutations() == 2
    assert "grace (unverified user) accepted the loss of events up to 1" in cli.expect(ExitCode.DONE, "verify")


@pytest.mark.long
@pytest.mark.slow
async def test_row_whose_id_was_lost_is_not_created_again_without_a_decision(
    cli: CommandLine, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    accept_test_cluster(monkeypatch)
    cli.variables["APPLY_LEDGER_DSN"] = private_dsns["writer"]

    def write_rows(names: str) -> None:
        cli.source(*make_tags(names))
        with (cli.folder / "config.yml").open("a") as configuration:
            configuration.write("track_renames: true\n")

    write_rows("a")
    cli.sync()
    backup = await Backup.take(private_dsns["admin"])
    write_rows("ab")
    cli.sync()
    await backup.restore()
    cli.expect(ExitCode.DONE, *ACCEPT)

    write_rows("ac")
    assert "has lost events" in cli.expect(ExitCode.APPROVAL_MISSING, *SYNC)
    assert cli.mutations() == 2

    write_rows("abd")
    release_next_pass(cli)
    write_rows("abde")
    cli.sync()
    assert cli.mutations() == 4


def test_loss_does_not_accept_a_server_that_has_answered_by_mistake() -> None:
    misdirected = ServerHistory("right").with_server("wrong").with_loss(7, datetime.now(UTC))
    assert misdirected.is_unaccepted
    assert [change.position for change in misdirected.with_server("right").changes] == [7]
