"""Detect that the database has lost events, using information kept outside the database (ADR 0053).

The *head* of a log is the number and hash of its latest event. Each process remembers the heads that it has seen. It
can also save a head in a file, called a *receipt*, for the next process to check.

Suppose that a worker appends event 120, and the database then fails over to a standby whose log ends at event 105. The
standby's log looks intact, but the worker cannot find the remembered hash of event 120. This check works even if new
events have since reused the missing numbers. The worker records the loss in the database, which stops the other workers
too. Once a person runs ``accept-loss``, the missing head is marked as *abandoned*, and the workers continue.

If a remembered head is still in the log, the hash chain guarantees that all earlier events are there too. After a
successful check, the process therefore only needs to remember the log's current head.

A saved head is *foreign* if it belongs to a different ledger. The head's file may just be left over from a trial
installation, but it is also possible that the real database was replaced by an empty one. A process that finds a
foreign head therefore stops. The process does not record a loss in the database, so other workers are not affected.
"""

import asyncio
import hashlib
import re
from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import structlog
from pydantic import AwareDatetime, BaseModel, Field

from ledger.core.binding import DestinationBinding
from ledger.core.decoding import read_text_file
from ledger.core.errors import ApplyLedgerError
from ledger.database.errors import LedgerPermissionError
from ledger.events.bodies.destination import Checkpoint
from ledger.plan.files import write_durably
from ledger.store.ledger import Ledger
from ledger.store.lost_events import Comparison, KnownHead, select_highest

_log = structlog.get_logger(__name__)

_FILES = "[0-9]*.json"
"""The names of checkpoints and receipts. They start with the position, and sort by it."""


class Witness:
    """Remembers the heads of logs, and checks that the database still has them. A process needs one instance.

    Args:
        receipts: The folder for receipts. Without it, heads are kept only in memory.
        checkpoints: The folder in which checkpoints are saved.
    """

    def __init__(self, receipts: Path | None = None, checkpoints: Path | None = None) -> None:
        self._receipts = receipts
        self._checkpoints = checkpoints
        self._heads: dict[DestinationBinding, set[KnownHead]] = defaultdict(set)
        self._ledger_id: str | None = None  # From the last check that has passed.

    async def check(
        self, ledger: Ledger, binding: DestinationBinding, others: Collection[KnownHead] = ()
    ) -> KnownHead | None:
        """Check a log against the known heads and ``others``, and return its head, or None if it is empty.

        Raises:
            LostEventsError: This process or another has found that a head is missing, and nobody has accepted the loss.
            OtherLedgerError: The only missing heads are foreign.
        """
        binding = binding.normalised()
        comparison = await self._compare(ledger, binding, others)
        if comparison.lost or comparison.has_reported_loss:
            await _report(ledger, comparison.lost)
            await require_no_loss(ledger, binding, comparison.lost)
        return comparison.head

    async def check_changed_logs(self, ledger: Ledger) -> list[KnownHead]:
        """Check each log whose head is not the remembered one, and return the lost heads that stop writers.

        A log that has become dormant is checked one last time, and its receipt is kept. Such a log cannot lose a write
        unless the default branch also loses the later event that records the end of the branch.
        """
        hashes = {row.binding: row.head_hash for row in await ledger.bindings.list_active() if row.head_position}
        foreign = []
        for binding in hashes.keys() | self._heads.keys():
            remembered = {head.hash for head in self._heads[binding]}
            if remembered == {hashes.get(binding)}:
                continue
            comparison = await self._compare(ledger, binding)
            await _report(ledger, comparison.lost)
            foreign += [head for head in comparison.lost if head.is_foreign]
            if binding not in hashes and not comparison.lost and self._heads[binding] == {comparison.head}:
                del self._heads[binding]
        return foreign + [head for head in await ledger.losses.list_lost_heads() if head.origin != "topic"]

    async def find_lost_heads(self, ledger: Ledger) -> list[KnownHead]:
        """Return all lost heads that were reported or that this host knows, highest first. This reports nothing."""
        found = await ledger.losses.list_lost_heads()
        for binding in await asyncio.to_thread(self._list_saved_bindings) | self._heads.keys():
            comparison = await self._compare(ledger, binding)
            found += comparison.lost
        return sorted(found, key=lambda head: head.position, reverse=True)

    async def remember(self, head: KnownHead) -> None:
        """Add a head that the database has acknowledged."""
        self._heads[head.binding].add(head)
        await asyncio.to_thread(self._save_receipt, head, replaces=())

    async def _compare(
        self, ledger: Ledger, binding: DestinationBinding, others: Collection[KnownHead] = ()
    ) -> Comparison:
        """Compare a log with the known heads. If none is lost, the present head replaces the checked heads."""
        remembered = set(self._heads.get(binding, ()))
        receipts = await asyncio.to_thread(self._read_receipts, binding)
        known = [*remembered, *receipts.values(), *others]
        if not remembered:  # The folder can be large, so it is read only until a check has passed.
            known += await self._read_last_checkpoint(ledger, binding)

        comparison = await ledger.losses.compare_heads(binding, known)
        if comparison.ledger_id is not None and not comparison.lost:
            self._ledger_id = comparison.ledger_id
        if comparison.head is not None and not comparison.lost:
            # Other tasks and processes may have added heads meanwhile. Those stay, because they were not compared.
            self._heads[binding] -= remembered
            self._heads[binding].add(comparison.head)
            await asyncio.to_thread(self._save_receipt, comparison.head, replaces=receipts)
        return comparison

    async def _read_last_checkpoint(self, ledger: Ledger, binding: DestinationBinding) -> list[KnownHead]:
        """Return the head of the highest checkpoint that is not abandoned, if there is one."""
        for path in await asyncio.to_thread(list_saved_heads, self._checkpoints, binding):
            head = await asyncio.to_thread(_read_checkpoint, path)
            if head is not None and not (await ledger.losses.compare_heads(binding, [head])).abandoned:
                return [head]
        return []

    def _read_receipts(self, binding: DestinationBinding) -> dict[Path, KnownHead]:
        receipts = {path: _read_receipt(path) for path in list_saved_heads(self._receipts, binding)}
        return {path: head for path, head in receipts.items() if head is not None}

    def _save_receipt(self, head: KnownHead, replaces: Iterable[Path]) -> None:
        if self._receipts is None:
            return
        path = self._receipts / format_folder_name(head.binding) / f"{head.position:012}-{head.hash.hex()[:12]}.json"
        receipt = _Receipt(
            binding=head.binding,
            position=head.position,
            hash=head.hash.hex(),
            seen_at=head.seen_at,
            ledger_id=self._ledger_id,
        )
        try:
            saved = _read_receipt(path)
            if saved is None or saved.ledger_id is None:
                path.parent.mkdir(parents=True, exist_ok=True)
                write_durably(path, receipt.model_dump_json().encode())
            for earlier in set(replaces) - {path}:
                earlier.unlink(missing_ok=True)
        except (OSError, ApplyLedgerError) as error:  # A worker may have only read access to the folder.
            _log.debug("receipt not saved", error=str(error))

    def _list_saved_bindings(self) -> set[DestinationBinding]:
        bindings = set()
        for root, read in ((self._receipts, _read_receipt), (self._checkpoints, _read_checkpoint)):
            for folder in root.glob("*/") if root else ():
                readable_heads = filter(None, map(read, folder.glob(_FILES)))
                if head := next(readable_heads, None):
                    bindings.add(head.binding)
        return bindings


async def require_no_loss(ledger: Ledger, binding: DestinationBinding, noticed: Iterable[KnownHead] = ()) -> None:
    """Raise ``LostEventsError`` if a reported loss stops a binding's writers, or the caller has ``noticed`` one."""
    lost = list(noticed)
    for reported in await ledger.losses.list_lost_heads():
        if reported.binding == binding and reported.origin != "topic":
            lost.append(reported)
    if lost:
        raise select_highest(lost)[0].build_error()


async def _report(ledger: Ledger, heads: Iterable[KnownHead]) -> None:
    with suppress(LedgerPermissionError):  # Only a writer's login may stop other processes.
        for head in heads:
            if not head.is_foreign:
                await ledger.losses.report_lost_head(head)


def format_folder_name(binding: DestinationBinding) -> str:
    """Return a name that is readable, and unique for the binding."""
    address = binding.url.partition("://")[2]
    readable = re.sub(r"[^a-z0-9]+", "-", f"{address}-{binding.branch}".lower()).strip("-")
    digest = hashlib.sha256(f"{binding.url} {binding.branch}".encode()).hexdigest()
    return f"{readable[:60]}-{digest[:8]}"


def list_saved_heads(root: Path | None, binding: DestinationBinding) -> list[Path]:
    """Return a binding's files in a folder of checkpoints or receipts, highest position first."""
    if root is None:
        return []
    try:
        return sorted((root / format_folder_name(binding)).glob(_FILES), reverse=True)
    except OSError:
        return []


def get_signed_head(checkpoint: Checkpoint) -> KnownHead:
    """Return the head that a checkpoint signs."""
    try:
        signed_at = datetime.fromisoformat(checkpoint.signed_at)
    except ValueError:  # Only an acceptance that names this very head then abandons it.
        signed_at = datetime.now(UTC)
    return KnownHead(
        checkpoint.binding, checkpoint.position, bytes.fromhex(checkpoint.head_hash), signed_at, "checkpoint"
    )


class _Receipt(BaseModel):
    binding: DestinationBinding
    position: int = Field(gt=0, lt=2**63)
    hash: str = Field(pattern="^[0-9a-f]{64}$")
    seen_at: AwareDatetime
    ledger_id: str | None = None


def _read_receipt(path: Path) -> KnownHead | None:
    try:
        receipt = _Receipt.model_validate_json(path.read_bytes())
    except OSError, ValueError:  # Another process has replaced it, or it is damaged.
        return None
    return KnownHead(
        receipt.binding,
        receipt.position,
        bytes.fromhex(receipt.hash),
        receipt.seen_at,
        "receipt",
        path=path,
        ledger_id=receipt.ledger_id,
    )


def _read_checkpoint(path: Path) -> KnownHead | None:
    try:
        return replace(get_signed_head(Checkpoint.model_validate_json(read_text_file(path))), path=path)
    except OSError, ValueError:  # The signer reports this. It must not stop the writers.
        return None
