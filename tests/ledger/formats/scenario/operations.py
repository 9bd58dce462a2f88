"""The steps of the scenario that concern the installation: freezes, schedules, notifications and faults."""

import asyncio
import contextlib
import os
from unittest import mock

from ledger.app.context import Context
from ledger.app.settings import NotificationSettings, load_settings
from ledger.app.worker.notifications.notifier import Notifier
from ledger.app.worker.scheduler import MAX_LEASE_TTL, PassEnd, run_pass
from ledger.core.exit_codes import ExitCode
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.ledger.formats.scenario.lab import write_source, write_tags
from tests.support.harness.cli import CommandLine, reviewed
from tests.support.ledgers.backups import Backup
from tests.support.ledgers.store import connection_to
from tests.support.servers.mail import MailServer

RECEIVER = NotificationSettings(name="ops", subjects=("sync_failing",))
REACHED_ADDRESS = "team@example.com"
REFUSED_ADDRESS = "former@example.com"


def freeze_and_pause(cli: CommandLine) -> None:
    """Freeze the destination and pause a schedule, and end both."""
    for command in ("freeze", "unfreeze"):
        cli.expect(ExitCode.DONE, command, "--reason", "CHG-1", "--branch", "main")
    settings = cli.folder / "scheduled.toml"
    settings.write_text('[[sync]]\nname = "nightly"\nconfig_file = "config.yml"\nschedule = "@daily"\n')
    for command in ("pause", "unpause"):
        cli.expect(ExitCode.DONE, "--config", str(settings), "syncs", command, "nightly", "--reason", "CHG-2")
    cli.expect(ExitCode.DONE, "syncs", "forget", "nightly")


async def freeze_under_slow_clock(cli: CommandLine, admin_dsn: str) -> None:
    """Stamp a freeze a day too early, so that ``ledger.clock_step`` gets a row."""
    async with connection_to(admin_dsn) as admin:
        definition = await admin.fetchval("select pg_get_functiondef('ledger.insert_events'::regproc)")
        await admin.execute(definition.replace("clock_timestamp()", "clock_timestamp() - interval '1 day'"))
        cli.expect(ExitCode.DONE, "freeze", "--reason", "CHG-3", "--branch", "main")
        await admin.execute(definition)
    cli.expect(ExitCode.DONE, "unfreeze", "--reason", "CHG-3", "--branch", "main")


async def fail_scheduled_sync(cli: CommandLine) -> None:
    """Trigger a sync that fails, recovers and fails again. Of two mail addresses, only one learns of the last failure.

    The last failed pass and a later trigger leave their reasons in the schedule.
    """
    config_file = write_tags(cli, "lockers", {"locker-1": "free", "locker-2": "free", "locker-3": "free"})
    cli.expect(ExitCode.DONE, "sync", "--config-file", config_file, "--yes")
    rows_file = cli.folder / "rows/lockers.jsonl"
    settings_file = cli.folder / "lockers.toml"
    settings_file.write_text(f'[[sync]]\nname = "lockers"\nconfig_file = "{config_file}"\nschedule = "@daily"\n')

    def trigger(reason: str) -> None:
        cli.expect(ExitCode.DONE, "--config", str(settings_file), "syncs", "trigger", "lockers", "--reason", reason)

    with MailServer() as mail, contextlib.chdir(cli.folder), mock.patch.dict(os.environ, cli.environment, clear=True):
        mail.refused.add(REFUSED_ADDRESS)
        os.environ[RECEIVER.url_env] = f"{mail.url}&to={REACHED_ADDRESS},{REFUSED_ADDRESS}"
        notifier = Notifier(RECEIVER, "https://ledger.example")
        async with Context.open(load_settings(config=settings_file)) as context:
            rows_file.write_text("cut off")
            trigger("CHG-90")
            assert await _run_due_pass(context) is PassEnd.FAILED

            write_tags(cli, "lockers", {"locker-1": "taken", "locker-2": "free"})  # The third stays, unpruned.
            trigger("CHG-91")
            assert await _run_due_pass(context) is PassEnd.FINISHED

            rows_file.write_text("cut off")
            trigger("CHG-92")
            assert await _run_due_pass(context) is PassEnd.FAILED
            trigger("CHG-93")

            ledger = await context.get_ledger()
            await notifier.collect(ledger)
            await notifier.deliver(ledger, asyncio.Event())


async def _run_due_pass(context: Context) -> PassEnd:
    """Run a pass of the only schedule as a worker does, but in this process."""
    [schedule] = context.settings.sync
    ledger = await context.get_ledger()
    next_pass = schedule.get_next_pass(await ledger.read_time())
    assert await ledger.schedules.claim_pass(schedule.name, "worker", MAX_LEASE_TTL, next_pass)
    end = await run_pass(context, schedule)
    await ledger.schedules.release_pass(schedule.name, "worker", repeat=False)
    return end


def lose_events(cli: CommandLine, admin_dsn: str) -> None:
    """Lose a commit in a restore, and accept that."""
    write_source(cli, "abcdexy", "lost")
    planned = cli.plan()
    backup = asyncio.run(Backup.take(admin_dsn))
    cli.expect(ExitCode.DONE, "commit", *reviewed(planned))
    asyncio.run(backup.restore())
    cli.expect(ExitCode.DONE, "accept-loss", "--yes", "--reason", "restored from a backup")


def lose_destination(cli: CommandLine) -> None:
    """Sync while Infrahub does not answer. ``ledger.outage`` keeps its row, unless a later step reaches Infrahub."""
    config_file = write_tags(cli, "desks", {"desk-1": "unreachable"})
    cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, operation="any", count=None))
    cli.expect(ExitCode.BUSY, "sync", "--config-file", config_file, "--yes")
