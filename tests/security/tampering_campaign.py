"""Make random superuser edits to copies of a ledger, and check that ``verify`` detects each one.

One edit in ten targets an export and updates its manifest. An edit that leaves the database self-consistent must be
detected with an external checkpoint, and every other edit also without one. ``make tamper`` runs this module.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

import asyncpg
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.checkpoints.verifier import TrustedCheckpoint, load_trusted_checkpoint
from ledger.audit.export.verifier import verify_export
from ledger.audit.export.writer import export_binding
from ledger.audit.model.report import Level
from ledger.audit.verification.verify import verify_binding
from ledger.store.ledger import Ledger
from ledger.store.projections import ProjectionStore
from tests.support.fakes.unbatched_ledger import UnbatchedLedger
from tests.support.ledgers.audit_scenario import record_audit_scenario
from tests.support.ledgers.forged_exports import ForgedExport, forge
from tests.support.ledgers.inbox_scenario import record_inbox_scenario
from tests.support.ledgers.recorded_runs import BINDING, build_dsns, recorder
from tests.support.ledgers.tampering import Edit, tamper
from tests.support.servers.postgres import PostgresServer, migrate_fully, run_in_thread

IN_AN_EXPORT = "in an export"
_EXPORT_SHARE = 0.1
KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))


@dataclass
class Result:
    """The detected edits by category, and the missed ones."""

    found: Counter[str] = field(default_factory=Counter)
    missed: list[str] = field(default_factory=list)

    def record(self, number: int, edit: Edit, without_checkpoint: set[Level], with_checkpoint: set[Level]) -> None:
        """Record whether an edit was detected, given the levels that failed without and with a checkpoint."""
        if not with_checkpoint or (edit.covered and Level.CHECKPOINTS not in with_checkpoint):
            self.missed.append(
                f"{number}: {edit.description}: not found with a checkpoint (found: {sorted(with_checkpoint)})"
            )
        elif not without_checkpoint and not edit.covered:
            self.missed.append(f"{number}: {edit.description}: not found without a checkpoint")
        else:
            self.found["with a checkpoint only" if not without_checkpoint else "without a checkpoint as well"] += 1

    def record_export(self, number: int, forged: ForgedExport, failed: set[Level]) -> None:
        """Record whether the expected level detected a forged export."""
        if forged.level in failed:
            self.found[IN_AN_EXPORT] += 1
        else:
            self.missed.append(f"{number}: {forged.description} in an export: not found (found: {sorted(failed)})")


def run_campaign(
    server: PostgresServer, count: int, seed: int, progress: Callable[[int], None] | None = None
) -> Result:
    """Edit and verify ``count`` copies of a ledger. The seed determines the edits."""
    with tempfile.TemporaryDirectory(prefix="apply-ledger-tampering-") as folder:
        return _run(server, count, seed, Path(folder), progress)


def _run(server: PostgresServer, count: int, seed: int, folder: Path, progress: Callable[[int], None] | None) -> Result:
    external: list[TrustedCheckpoint] = []
    exported = folder / "export"

    async def prepare(admin_dsn: str) -> None:
        await migrate_fully(admin_dsn)
        dsns = build_dsns(server, server.get_database_name(admin_dsn))
        async with recorder(dsns) as recording:
            await record_audit_scenario(recording)
            await record_inbox_scenario(recording)
            row = (await recording.ledger.list_bindings())[0]
            published = await publish_checkpoint(recording.ledger, row, [KEY])
            await export_binding(
                recording.ledger, (await recording.ledger.list_bindings())[0], exported, row_group_size=10
            )
        async with await ProjectionStore.open(dsns["projector"], allow_unsafe_fsync=True) as store:
            await store.catch_up()
        external.append(load_trusted_checkpoint(published.note.encode(), "kept.note", [KEY.public]))

    name = server.create_database()
    run_in_thread(prepare(server.dsn(name)))
    result = Result()
    for number in range(count):
        random = Random(f"{seed}/{number}")
        if random.random() < _EXPORT_SHARE:
            result.record_export(number, *_forge(exported, folder / "copy", random))
        else:
            copy = server.create_database(name)
            try:
                edit, without_checkpoint, with_checkpoint = run_in_thread(_run_trial(server, copy, random, external[0]))
                result.record(number, edit, without_checkpoint, with_checkpoint)
            finally:
                server.drop_database(copy)
        if progress is not None:
            progress(number + 1)
    server.drop_database(name)
    return result


def _forge(exported: Path, copy: Path, random: Random) -> tuple[ForgedExport, set[Level]]:
    shutil.copytree(exported, copy)
    try:
        forged = forge(copy, random)
        report = run_in_thread(verify_export(copy, [KEY.public]))
    finally:
        shutil.rmtree(copy)
    return forged, {level.level for level in report.levels if level.total}


async def _run_trial(
    server: PostgresServer, name: str, random: Random, external: TrustedCheckpoint
) -> tuple[Edit, set[Level], set[Level]]:
    dsns = build_dsns(server, name)
    admin = await asyncpg.connect(dsns["admin"])
    try:
        edit = await tamper(admin, random, signed=external.position)
    finally:
        await admin.close()
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as ledger:
        reports = [await verify_binding(ledger, BINDING, checkpoints=trusted) for trusted in ([], [external])]
        unbatched: Any = UnbatchedLedger(ledger)
        if [await verify_binding(unbatched, BINDING, checkpoints=trusted) for trusted in ([], [external])] != reports:
            raise AssertionError(f"{edit.description}: the batched and unbatched reports differ")
    without_checkpoint, with_checkpoint = (
        {level.level for level in report.levels if level.total} for report in reports
    )
    return edit, without_checkpoint, with_checkpoint


def main() -> int:
    """Run a campaign from the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    server = PostgresServer.start("18")
    try:
        result = run_campaign(
            server,
            options.count,
            options.seed,
            lambda done: print(f"{done} of {options.count}", file=sys.stderr) if done % 100 == 0 else None,
        )
    finally:
        server.stop()
    for line in result.missed:
        print(line)
    print(f"seed {options.seed}: {options.count} edits, {dict(result.found)}, {len(result.missed)} missed")
    return 1 if result.missed else 0


if __name__ == "__main__":
    sys.exit(main())
