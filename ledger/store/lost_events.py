"""Detect and record that the ledger has lost events, for example after a database failover or restore (ADR 0053).

The latest event of a log is called the *head*. The position and hash of the head are also kept outside the database,
for example in local files and in Kafka. If the log no longer contains a head that was seen earlier, events have been
lost.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Literal

from ledger.core.binding import DestinationBinding
from ledger.database.connections import Session
from ledger.database.errors import ACCEPT_LOSS, LostEventsError, OtherLedgerError
from ledger.events.bodies.destination import LossAccepted

Origin = Literal["process", "receipt", "checkpoint", "topic"]

_ORIGINS: Mapping[Origin, str] = {
    "process": "a running process",
    "receipt": "a receipt file in cache_dir",
    "checkpoint": "a checkpoint",
    "topic": "the event topic or the change feed",
}


@dataclass(frozen=True, slots=True)
class KnownHead:
    """An event that was the last of its log at the time ``seen_at``.

    Attributes:
        origin: Where the head was remembered.
        path: The file that it was read from, if any.
        ledger_id: The ledger that contained the event. Checkpoints, and receipts of version 0.6.0 or earlier, do not
            record this id.
        is_foreign: Whether a comparison has shown that it belongs to another ledger.
    """

    binding: DestinationBinding
    position: int
    hash: bytes
    seen_at: datetime
    origin: Origin
    path: Path | None = None
    ledger_id: str | None = None
    is_foreign: bool = False

    def build_error(self) -> LostEventsError:
        """Return an error which says that the log lacks this head."""
        if self.is_foreign:
            subject = f"The {self.origin} {self.path}" if self.path else f"A {self.origin}"
            return OtherLedgerError(
                f"{subject} belongs to another ledger. It refers to event {self.position:,} of {self.binding}, "
                "but the connected ledger does not contain that event.",
                next_action="check APPLY_LEDGER_DSN and APPLY_LEDGER_DATA_DIR, or give this ledger its own "
                "cache_dir and checkpoint_dir; run `apply-ledger accept-loss --reason TEXT` only if "
                "this ledger replaces a lost ledger",
            )
        return LostEventsError(
            f"The log of {self.binding} has lost events: event {self.position:,} with the hash"
            f" {self.hash.hex()[:12]} is missing, although {_ORIGINS[self.origin]} has a record of that event.",
            next_action=ACCEPT_LOSS,
        )


def select_highest(heads: Iterable[KnownHead]) -> list[KnownHead]:
    """Return the head with the highest position of each binding. This ledger's own heads go before foreign ones."""
    ascending = sorted(heads, key=lambda head: (str(head.binding), not head.is_foreign, head.position))
    return list({head.binding: head for head in ascending}.values())


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result of comparing a log with known heads.

    Attributes:
        head: The present head. None if the log is empty, or if the server is a standby, which may only be lagging.
        lost: The known heads that the log lacks, unless they are abandoned.
        abandoned: The known heads that the log lacks, and whose loss a person has accepted.
        ledger_id: The ledger that has answered, unless it is a standby.
        has_reported_loss: Whether any process has reported a head that stops the log's writers.
    """

    head: KnownHead | None
    lost: Sequence[KnownHead] = ()
    abandoned: Sequence[KnownHead] = ()
    ledger_id: str | None = None
    has_reported_loss: bool = False


def _mark_foreign(lost: Sequence[KnownHead], ledger_id: str, created_at: datetime) -> list[KnownHead]:
    """Set ``is_foreign`` on the heads from files that another ledger has left on this host."""
    has_foreign_receipt = any(head.ledger_id not in (None, ledger_id) for head in lost)
    marked = []
    for head in lost:
        if head.origin not in ("receipt", "checkpoint"):
            is_foreign = False  # A database that changes under a running process was replaced.
        elif head.ledger_id is not None:
            is_foreign = head.ledger_id != ledger_id
        else:
            is_foreign = has_foreign_receipt or head.seen_at < created_at
        marked.append(replace(head, is_foreign=is_foreign))
    return marked


class LossQueries:
    """The reports of lost events. The methods take normalised bindings."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def compare_heads(self, binding: DestinationBinding, heads: Sequence[KnownHead]) -> Comparison:
        """Look for known heads in the log of a binding, which need not be registered."""
        row = await self._session.fetch_one(
            "compare_heads",
            url=binding.url,
            branch=binding.branch,
            positions=[head.position for head in heads],
            hashes=[head.hash for head in heads],
            seen_times=[head.seen_at for head in heads],
        )
        if row["is_standby"]:
            return Comparison(head=None, has_reported_loss=row["has_reported_loss"])
        present = None
        if row["head_position"]:
            present = KnownHead(binding, row["head_position"], row["head_hash"], row["seen_at"], "process")
        states = dict(zip(heads, row["states"], strict=True))
        lost = [head for head in heads if states[head] == "lost"]
        return Comparison(
            head=present,
            lost=_mark_foreign(lost, row["ledger_id"], row["created_at"]),
            abandoned=[head for head in heads if states[head] == "abandoned"],
            ledger_id=row["ledger_id"],
            has_reported_loss=row["has_reported_loss"],
        )

    async def report_lost_head(self, head: KnownHead) -> None:
        """Tell all other processes of a lost head. This needs a writer's login, and can be repeated."""
        url, branch = head.binding.url, head.binding.branch
        await self._session.fetch_value(
            "report_lost_head",
            url=url,
            branch=branch,
            position=head.position,
            hash=head.hash,
            seen_at=head.seen_at,
            origin=head.origin,
        )

    async def list_lost_heads(self) -> list[KnownHead]:
        """Return the reported heads that are not abandoned, with the highest of each binding first."""
        heads = []
        for row in await self._session.fetch_all("open_losses"):
            binding = DestinationBinding(url=row["url"], branch=row["branch"])
            heads.append(KnownHead(binding, row["position"], row["hash"], row["seen_at"], row["origin"]))
        return heads

    async def accept(self, binding_id: int, body: LossAccepted, *, settle: float) -> None:
        """Abandon a reported head, unless it is abandoned already, and start a settle period of ``settle`` seconds."""
        await self._session.fetch_value("accept_loss", binding_id, body.canonical_bytes().decode(), settle)

    async def get_accepted_at(self, binding_id: int) -> datetime | None:
        """Return the time of a binding's last ``loss.accepted``, or None."""
        accepted_at: datetime | None = await self._session.fetch_value("last_accepted_loss", binding_id)
        return accepted_at

    async def list_asynchronous_standbys(self) -> list[str]:
        """Return the names of the connected standbys for which a commit does not wait."""
        return [row["application_name"] for row in await self._session.fetch_all("asynchronous_standbys")]
