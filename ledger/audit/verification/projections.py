"""The ``projections`` level: rebuilds each projection during the event pass and compares it with the stored one (G9).

To keep memory bounded, both sides are reduced to the sum of their documents' hashes, which does not depend on order.
The hash uses a random key, because an attacker could otherwise craft documents with a given sum (Wagner's generalised
birthday attack).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from hashlib import blake2b
from secrets import token_bytes
from typing import Any

from ledger.audit.model.report import LevelReport
from ledger.audit.model.source import AuditSource
from ledger.audit.verification.subject_states import SubjectStates
from ledger.core.errors import ApplyLedgerError
from ledger.events.catalog import StoredEvent
from ledger.projections.fold import AppliedBatch, Fold, Key, Projection, State
from ledger.projections.registry import PROJECTIONS
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow

_MODULUS = 1 << 256
_SUCCESSES = frozenset({"operation.applied", "operation.skipped"})
_MAX_OPEN_ITEMS = 1_000
"""Number of unsuccessful operations whose documents are kept for a retry. Older ones are treated as final."""
_MAX_READ_ATTEMPTS = 5


@dataclass(slots=True)
class SetDigest:
    """An order-independent digest of documents. Two digests are comparable only if they have the same key."""

    key: bytes = field(repr=False)
    count: int = 0
    value: int = 0

    def add(self, key: Key, document: bytes) -> None:
        """Add a document."""
        self.add_encoded([b"".join(map(_prefix_length, (key.subject.encode(), key.item.encode(), document)))])

    def add_encoded(self, documents: Sequence[bytes]) -> None:
        """Add documents that are encoded as length-prefixed subject, item and JSON."""
        total = sum(int.from_bytes(blake2b(document, digest_size=32, key=self.key).digest()) for document in documents)
        self.value = (self.value + total) % _MODULUS
        self.count += len(documents)


def _prefix_length(data: bytes) -> bytes:
    return len(data).to_bytes(8) + data


class RebuiltDocuments(SubjectStates):
    """The documents of a projection during a rebuild. Each one moves into ``digest`` once it can no longer change."""

    def __init__(self, key: bytes) -> None:
        super().__init__()
        self.digest = SetDigest(key)
        self._open_items: dict[Key, State] = {}

    def apply(self, fold: Fold[Any], event: StoredEvent) -> None:
        """Apply one event to the document that it belongs to."""
        key = fold.key(event)
        if key is None:
            return
        if not key.item:
            self.put(key.subject, fold.apply(self.get(key.subject), event))
            return
        self._open_items[key] = fold.apply(self._open_items.pop(key, None), event)
        if event.kind in _SUCCESSES:
            self._close_item(key)
        elif len(self._open_items) > _MAX_OPEN_ITEMS:
            self._close_item(next(iter(self._open_items)))

    def list_open_items(self, subject: str) -> list[str]:
        """Return the items of a subject whose documents can still change."""
        return [key.item for key in self._open_items if key.subject == subject]

    def add_final_items(self, subject: str, documents: Iterable[tuple[bytes, bytes]]) -> None:
        """Add ``(item, canonical JSON)`` pairs that no later event can change."""
        prefix = _prefix_length(subject.encode())
        self.digest.add_encoded([prefix + _prefix_length(item) + _prefix_length(data) for item, data in documents])

    def finish(self) -> None:
        """Add all remaining documents to the digest."""
        for subject, document in self.iter_documents():
            self.digest.add(Key(subject, ""), document)
        for key in list(self._open_items):
            self._close_item(key)

    def _close_item(self, key: Key) -> None:
        self.digest.add(key, self._open_items.pop(key).canonical_bytes())


@dataclass(slots=True)
class ProjectionCheck:
    """A stored projection and its rebuilt counterpart. The caller must close ``documents``.

    Attributes:
        position: The stored projection's cursor, or 0 if it has none.
        hash: The event hash stored with the cursor.
        stored: The digest of the stored documents.
        rows: The number of stored documents, counted separately.
        stable: False if the projection kept changing while it was read.
        reached_hash: The hash of the log's event at ``position``, once it has been read.
        error: Why the rebuild failed, if it did.
    """

    projection: Projection
    position: int
    hash: bytes
    stored: SetDigest
    rows: int = 0
    stable: bool = True
    documents: RebuiltDocuments = field(init=False)
    reached_hash: bytes | None = None
    error: str | None = None

    def __post_init__(self) -> None:
        self.documents = RebuiltDocuments(self.stored.key)

    @property
    def name(self) -> str:
        """The name and version, as ``rebuild`` displays them."""
        return f"{self.projection.name}/{self.projection.version}"

    @property
    def is_computed(self) -> bool:
        """Whether the stored projection has a cursor or any documents."""
        return bool(self.position or self.stored.count or self.rows)

    def feed(self, event: StoredEvent) -> None:
        """Apply the next event, unless it is after the stored cursor."""
        if event.position > self.position or self.error is not None:
            return
        try:
            for fold in self.projection.folds:
                self.documents.apply(fold, event)
        except ApplyLedgerError as exc:
            self.error = exc.found
        if event.position == self.position:
            self.reached_hash = event.hash

    def accepts(self, batch: AppliedBatch) -> bool:
        """Return whether a batch lies entirely on one side of the stored cursor."""
        return not batch.first_position <= self.position < batch.last_position

    def feed_batch(self, batch: AppliedBatch) -> None:
        """Apply a batch that :meth:`accepts` allows."""
        if batch.first_position > self.position or self.error is not None:
            return
        for fold in self.projection.folds:
            for event in fold.apply_batch(batch, self.documents):
                self.documents.apply(fold, event)
        if batch.last_position == self.position:
            self.reached_hash = batch.hashes[-1]

    def find_mismatch(self) -> tuple[str, str] | None:
        """Finish the rebuild and return ``(expected, found)`` if the stored projection differs."""
        self.documents.finish()
        if not self.position:
            return "no documents, because it has no cursor", str(self.rows)
        if self.error is not None:
            return "valid event bodies", self.error
        if self.reached_hash != self.hash:
            actual = "no such event" if self.reached_hash is None else self.reached_hash.hex()
            return f"the event at its cursor ({self.hash.hex()})", actual
        if self.stored != self.documents.digest:
            return f"the {self.documents.digest.count} rebuilt documents", f"a different set of {self.stored.count}"
        if self.stored.count != self.rows:
            # If the primary key was dropped, paging can skip a duplicate row.
            return f"{self.stored.count} documents by key", str(self.rows)
        return None


async def load_projections(ledger: AuditSource, row: BindingRow) -> list[ProjectionCheck]:
    """Compute the digest of each projection that the event pass rebuilds, including those without a cursor."""
    return [await load_projection(ledger, row, projection) for projection in PROJECTIONS if projection.folds]


async def load_projection(ledger: AuditSource, row: BindingRow, projection: Projection) -> ProjectionCheck:
    """Read one projection, and retry if its cursor moved in the meantime."""
    key = token_bytes(32)
    if not isinstance(ledger, Ledger):  # An export has no projections.
        return ProjectionCheck(projection, 0, b"", SetDigest(key), rows=0, stable=True)
    selector = (projection.name, projection.version, row.id)
    for _ in range(_MAX_READ_ATTEMPTS):
        cursor = await ledger.get_live_cursor(*selector)
        digest = SetDigest(key)
        async with aclosing(ledger.iter_encoded_documents(*selector)) as pages:
            async for documents in pages:
                digest.add_encoded(documents)
        rows = await ledger.count_live_documents(*selector)
        if stable := await ledger.get_live_cursor(*selector) == cursor:
            break
    position, event_hash = cursor or (0, b"")
    return ProjectionCheck(projection, position, event_hash, digest, rows, stable)


def report_projections(projections: Sequence[ProjectionCheck], report: LevelReport, *, resumed: bool) -> None:
    """Compare each rebuilt projection with the stored one."""
    if resumed:
        report.skip("all projections: rebuilding them requires reading the log from the first event")
    elif not any(projection.is_computed for projection in projections):
        report.skip("all projections: none has been computed yet, or this is an export")
        return
    for projection in projections:
        if not projection.stable:
            report.skip(f"{projection.name}: it kept changing while it was read")
        elif not projection.is_computed:
            report.skip(f"{projection.name}: it has not been computed yet, or was deleted")
        else:
            report.checked += projection.stored.count
            if mismatch := projection.find_mismatch():
                report.add(
                    "ProjectionMismatch",
                    f"The stored projection {projection.name} does not match the log.",
                    checked=f"the projection {projection.name} up to position {projection.position}",
                    expected=mismatch[0],
                    found=mismatch[1],
                    next_action="check whether it was edited or a backup was restored, then run `apply-ledger rebuild`",
                )
    report.finish()
