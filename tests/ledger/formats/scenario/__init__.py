"""The scenario that a recording plays. It produces every kind of event, and every key that a release has added.

To cover a new kind or key, write a step in one of this package's modules, and call it in :func:`play_scenario`.
"""

import asyncio
import shutil
from pathlib import Path

from ledger.core.exit_codes import ExitCode
from tests.ledger.formats.scenario import approvals, confirmations, operations, writes
from tests.support.harness.cli import CommandLine


def play_scenario(cli: CommandLine, admin_dsn: str, saved_runs: Path) -> None:
    """Play all steps. Copy one plan to ``saved_runs``, before a later step makes its directory expire."""
    run_dir = writes.apply_plans(cli)
    for name in ("plan", "A"):  # The checksum covers nothing else, and run.json has paths of this machine.
        shutil.copytree(run_dir / name, saved_runs / run_dir.name / name)

    operations.freeze_and_pause(cli)
    asyncio.run(operations.freeze_under_slow_clock(cli, admin_dsn))
    writes.interrupt_runs(cli)
    writes.enrich_tags(cli)
    writes.share_device(cli)
    writes.revert_one_tag(cli)
    writes.restore_dropped_tag(cli)
    asyncio.run(operations.fail_scheduled_sync(cli))

    confirmations.confirm_recreation(cli)
    confirmations.decide_on_manual_edits(cli)
    confirmations.fill_in_empty_field(cli)
    confirmations.delete_entered_value(cli)
    confirmations.reject_mass_delete(cli)
    confirmations.find_deleted_tag(cli)
    confirmations.overwrite_edit_in_advance(cli)
    confirmations.reopen_one_keep(cli)
    confirmations.override_keep_in_document(cli)
    confirmations.repeat_reverted_change(cli)
    confirmations.confirm_doubted_match(cli)

    approvals.decide_on_deletes(cli)
    approvals.retire_devices(cli)
    approvals.retire_device_with_kept_port(cli)
    approvals.keep_named_objects(cli)
    approvals.keep_device_during_swap(cli)
    approvals.approve_suspected_rename(cli)
    approvals.exceed_allowance_of_field(cli)

    writes.correct_link_on_both_sides(cli)
    writes.deliver_proposals(cli)
    operations.lose_events(cli, admin_dsn)
    writes.rename_kind(cli)
    cli.expect(ExitCode.DONE, "ownership", "transfer", "tags", "labels", "--yes", "--branch", "main")
    operations.lose_destination(cli)
