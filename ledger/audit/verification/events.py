"""The main pass of ``verify``, which reads each event of a binding once, in order."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field

from ledger.audit.checkpoints.verifier import CheckpointVerifier
from ledger.audit.model.records import is_canonical
from ledger.audit.model.report import CHAIN_BREAK_MESSAGES, Level, LevelReport
from ledger.audit.model.source import AuditSource, HashedSource, Progress
from ledger.audit.verification.batches import APPLIED, BatchParser, is_plain_body
from ledger.audit.verification.log_order import Contradiction, check_epoch, check_references
from ledger.audit.verification.projections import ProjectionCheck
from ledger.audit.verification.run_traces import RunTrace, try_parse_body
from ledger.core.errors import get_error_code
from ledger.events.approval_policy import ApprovalPolicy
from ledger.events.catalog import BODIES, SCHEMA_VERSION, PolicyChanged, StoredEvent
from ledger.events.chain import GENESIS, BreakKind, ChainBreak, ChainVerifier
from ledger.events.encoding import decode_event
from ledger.projections.fold import AppliedBatch
from ledger.store.errors import UnreadableValueError
from ledger.store.records import BindingRow

_PAGE_SIZE = 5000
_PROGRESS_INTERVAL = 1000
_LEVEL_BY_BREAK = {BreakKind.GAP: Level.POSITIONS, BreakKind.ORDER: Level.POSITIONS}


@dataclass(slots=True)
class EventPass:
    """Passes each event to the chain, checkpoint, projection and catalogue checks, and tracks open runs.

    Attributes:
        row: The binding, read before the first event.
        after: Events up to this position are trusted and skipped.
        trusted_hash: The hash of the event at ``after``.
        audit: Called for each run once all its events have been read.
        runs: The runs that are not audited yet. Any run that was not applied can still be resumed.
        applied: The ids of applied runs, which must have no further events.
        unreadable: Whether the pass ended at an unreadable event.
        epoch: The epoch of the last lease claim read, if any.
    """

    row: BindingRow
    reports: dict[Level, LevelReport]
    checkpoints: CheckpointVerifier
    after: int = 0
    trusted_hash: bytes = GENESIS
    projections: Sequence[ProjectionCheck] = ()
    audit: Callable[[RunTrace], Awaitable[None]] | None = None
    verifier: ChainVerifier = field(init=False)
    runs: dict[str, RunTrace] = field(default_factory=dict)
    applied: set[str] = field(default_factory=set)
    unreadable: bool = False
    epoch: int | None = None
    _required: ApprovalPolicy = "never"
    _finished: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.verifier = ChainVerifier(self.row.url, self.row.branch, self.after, self.trusted_hash)

    async def run(self, ledger: AuditSource, progress: Progress | None) -> None:
        """Check all events up to the head, the head itself, and that no event follows it."""
        if isinstance(ledger, HashedSource):
            await self._check_pages(ledger, progress)
        async for event in self._iter_readable(ledger):
            await self._check_event(ledger, event)
            if self.verifier.events % _PROGRESS_INTERVAL == 0:
                self._report_progress(progress)
                await self._audit_finished()
        self._report_progress(progress)
        for level in (Level.POSITIONS, Level.CHAIN, Level.CATALOGUE):
            self.reports[level].checked = self.verifier.events
        self._compare_head()
        await self._check_row_count(ledger)
        await self._check_after_head(ledger)
        for level in (Level.POSITIONS, Level.CHAIN, Level.CATALOGUE, Level.HEAD):
            self.reports[level].finish()
        self._finished = list(dict.fromkeys([*self._finished, *self.runs]))
        await self._audit_finished()

    async def _audit_finished(self) -> None:
        """Audit the finished runs and release their traces, to keep memory bounded."""
        for run_id in self._finished:
            trace = self.runs.pop(run_id, None)
            if trace is not None and self.audit is not None:
                await self.audit(trace)
        self._finished.clear()

    async def _check_pages(self, ledger: HashedSource, progress: Progress | None) -> None:
        """Check events in encoded pages. After an unreadable one, the caller continues event by event."""
        parser = BatchParser(self.row.url, self.row.branch)
        pages = ledger.iter_encoded_events(self.row.id, after=self.verifier.position, until=self.row.head_position)
        async with aclosing(pages):
            while (page := await _fetch_page(pages)) is not None and await self._check_page(ledger, parser, *page):
                self._report_progress(progress)
                await self._audit_finished()

    async def _check_page(
        self, ledger: HashedSource, parser: BatchParser, encoded: Sequence[bytes], hashes: Sequence[bytes]
    ) -> bool:
        """Check one page of events. Stop and return False at the first unreadable event."""
        candidates = [*parser.find_candidates(encoded), False]
        start = 0
        while start < len(encoded):
            end = candidates.index(False, start) if candidates[start] else start + 1
            batch = parser.parse(encoded[start:end], hashes[start:end], self.verifier) if candidates[start] else None
            if batch is not None and (batch.run_id not in self.runs or batch.run_id in self.applied):
                batch, end = None, start + 1  # An unknown or finished run needs the per-event checks.
            if batch is None or not self._accept_batch(batch):
                events = _decode_events(encoded[start:end], hashes[start:end])
                for event in events:
                    await self._check_event(ledger, event)
                if len(events) < end - start:
                    return False
            start = end
        return True

    def _accept_batch(self, batch: AppliedBatch) -> bool:
        """Accept a verified batch, or return False if its events must be checked individually."""
        if self.checkpoints.has_claims_between(batch.first_position, batch.last_position):
            return False
        if not all(projection.accepts(batch) for projection in self.projections):
            return False
        trace, last_ordinal = self.runs[batch.run_id], batch.first_ordinal + len(batch.hashes) - 1
        epoch_matches = self._current_epoch in (None, batch.writer_epoch)
        if not epoch_matches or not trace.lifecycle.accept_batch(batch.first_ordinal, last_ordinal):
            return False
        for projection in self.projections:
            projection.feed_batch(batch)
        self.checkpoints.advance(batch.hashes)
        self.verifier.advance(len(batch.hashes), batch.last_position, batch.hashes[-1])
        trace.outcomes += len(batch.hashes)
        trace.outcome_digest.add_applied(batch.first_ordinal, batch.operation_ids)
        return True

    async def _check_event(self, ledger: AuditSource, event: StoredEvent) -> None:
        for chain_break in self.verifier.feed(event):
            self._report_break(chain_break)
        self.checkpoints.feed(event)
        for projection in self.projections:
            projection.feed(event)
        run_id = event.run_id
        if self.after and run_id is not None and run_id not in self.runs and run_id not in self.applied:
            await self._load_earlier_events(ledger, run_id)
        self._check_catalogue(event)

    def _report_progress(self, progress: Progress | None) -> None:
        if progress:
            progress(self.after + self.verifier.events, self.row.head_position)

    async def _load_earlier_events(self, ledger: AuditSource, run_id: str) -> None:
        """Load the earlier events of a run that started in the skipped part of the log."""
        self.runs[run_id] = RunTrace(run_id)
        async for event in ledger.iter_events(self.row.id, until=self.after, run_id=run_id):
            self._track_run(run_id, event, try_parse_body(event))

    async def _iter_readable(self, ledger: AuditSource) -> AsyncIterator[StoredEvent]:
        """Yield events up to the head. An unreadable event ends the pass with a finding."""
        page_size = _PAGE_SIZE
        while True:
            after = self.verifier.position
            try:
                async for event in ledger.iter_events(
                    self.row.id, after=after, until=self.row.head_position, page_size=page_size
                ):
                    yield event
                return
            except (UnreadableValueError, OverflowError, ValueError) as exc:
                if page_size == 1:
                    self.unreadable = True
                    self.reports[Level.CHAIN].add(
                        "UnreadableEventError",
                        f"The event after position {after:,} contains a value that cannot be read.",
                        checked=f"the event after position {after}",
                        expected="valid column values",
                        found=get_error_code(exc),
                        position=after + 1,
                    )
                    return
                # Read the page again one event at a time, to find the unreadable one.
                page_size = 1

    def _report_break(self, chain_break: ChainBreak) -> None:
        self.reports[_LEVEL_BY_BREAK.get(chain_break.kind, Level.CHAIN)].add(
            f"Chain{chain_break.kind.capitalize()}",
            CHAIN_BREAK_MESSAGES[chain_break.kind].format(position=chain_break.position),
            checked=f"the {chain_break.kind} of event {chain_break.position}",
            expected=chain_break.expected,
            found=chain_break.found,
            position=chain_break.position,
        )

    def _check_catalogue(self, event: StoredEvent) -> None:
        report, current = self.reports[Level.CATALOGUE], self._current_epoch
        if event.kind == "writer.opened":
            self.epoch = event.writer_epoch
        if event.kind not in BODIES or event.schema_version > SCHEMA_VERSION:
            report.add(
                "UnknownEventKind",
                f"Event {event.position:,} has an unknown kind or version: {event.kind} v{event.schema_version}.",
                checked=f"the kind of event {event.position}",
                expected=f"a known kind, version {SCHEMA_VERSION} or older",
                found=f"{event.kind}, version {event.schema_version}",
                position=event.position,
            )
            return
        if event.kind == APPLIED and is_plain_body(event.body):
            body: object | None = None  # Known to be valid, and no later check needs it.
        elif (body := try_parse_body(event)) is None or not is_canonical(event.body):
            report.add(
                "EventBodyInvalid",
                f"The body of event {event.position:,} is not a valid, canonical {event.kind} body.",
                checked=f"the body of event {event.position}",
                expected=f"a {event.kind} body in canonical JSON",
                found="invalid fields" if body is None else "non-canonical JSON",
                position=event.position,
            )
        self._report_contradictions(event, check_references(event, body))
        self._report_contradictions(event, check_epoch(event, body, current))
        if isinstance(body, PolicyChanged):
            self._required = body.require_approval
        if event.run_id is not None:
            self._track_run(event.run_id, event, body)

    def _track_run(self, run_id: str, event: StoredEvent, body: object) -> None:
        if run_id in self.applied:
            self.reports[Level.OUTCOMES].add(
                "EventAfterRunEnd",
                f"Run {run_id} has an event at position {event.position:,}, after it finished as applied.",
                checked=f"event {event.position} of run {run_id}",
                expected="no events after run.applied",
                found=event.kind,
                position=event.position,
            )
            return
        trace = self.runs.setdefault(run_id, RunTrace(run_id))
        self._report_contradictions(event, trace.lifecycle.feed(event))
        trace.feed(event, body)
        if event.kind in ("run.started", "run.resumed") and event.position > self.after:
            trace.starts[event.position] = self._required
        if event.kind == "run.applied":
            self.applied.add(run_id)
            self._finished.append(run_id)

    @property
    def _current_epoch(self) -> int | None:
        """The epoch of the last lease claim, or None if that claim is in the skipped part of the log."""
        return 0 if self.epoch is None and not self.after else self.epoch

    def _report_contradictions(self, event: StoredEvent, contradictions: Iterable[Contradiction]) -> None:
        for contradiction in contradictions:
            self.reports[Level.CATALOGUE].add(
                "EventOutOfPlace",
                f"Event {event.position:,} ({event.kind}) {contradiction.problem}.",
                checked=f"event {event.position}, {event.kind}: {contradiction.subject}",
                expected=contradiction.expected,
                found=contradiction.found,
                position=event.position,
            )

    def _compare_head(self) -> None:
        report, row = self.reports[Level.HEAD], self.row
        report.checked = 1
        if (self.verifier.position, self.verifier.head) != (row.head_position, row.head_hash):
            report.add(
                "HeadMismatch",
                f"The binding's head (position {row.head_position:,}) does not match the last event in the log.",
                checked="the head of the binding against its last event",
                expected=f"position {row.head_position}, hash {row.head_hash.hex()}",
                found=f"position {self.verifier.position}, hash {self.verifier.head.hex()}",
                position=self.verifier.position,
            )
        self._compare_epoch(report)

    def _compare_epoch(self, report: LevelReport) -> None:
        """Check the binding's epoch against the last claim. A lowered epoch would admit a stale writer (G2)."""
        claimed = self._current_epoch
        if claimed not in (None, self.row.writer_epoch):
            report.add(
                "EpochMismatch",
                f"The binding's writer epoch is {self.row.writer_epoch}, but the last lease claim has epoch {claimed}.",
                checked="the epoch of the binding against its last claim",
                expected=str(claimed),
                found=str(self.row.writer_epoch),
            )

    async def _check_row_count(self, ledger: AuditSource) -> None:
        """Count the rows separately, because paging can skip duplicate positions if the primary key was dropped."""
        count = await ledger.count_events(self.row.id, after=self.after, until=self.row.head_position)
        if count is not None and count != self.verifier.events and not self.unreadable:
            self.reports[Level.POSITIONS].add(
                "EventCountMismatch",
                "The event table contains rows with a duplicate or invalid position.",
                checked=f"the rows up to position {self.row.head_position}",
                expected=f"{self.verifier.events} rows",
                found=f"{count} rows",
            )

    async def _check_after_head(self, ledger: AuditSource) -> None:
        """Report events after the head. The head is read again to allow for concurrent appends."""
        last = 0
        async for event in ledger.iter_events(self.row.id, after=self.row.head_position):
            last = event.position
        rows = [row for row in await ledger.list_bindings() if row.id == self.row.id]
        head = rows[0].head_position if rows else 0
        if last > head:
            self.reports[Level.HEAD].add(
                "EventAfterHead",
                f"The log has an event at position {last:,}, after the binding's head at {head:,}.",
                checked="the end of the log",
                expected=f"no event above position {head}",
                found=f"one at position {last}",
                position=last,
            )


async def _fetch_page(
    pages: AsyncGenerator[tuple[Sequence[bytes], Sequence[bytes]], None],
) -> tuple[Sequence[bytes], Sequence[bytes]] | None:
    """Return the next page, or None at the end or if the page is unreadable."""
    try:
        return await anext(pages, None)
    except (OverflowError, ValueError):
        return None


def _decode_events(encoded: Sequence[bytes], hashes: Sequence[bytes]) -> list[StoredEvent]:
    """Decode events, stopping at the first unreadable one."""
    events: list[StoredEvent] = []
    try:
        for data, stored_hash in zip(encoded, hashes, strict=True):
            events.append(decode_event(data, stored_hash))
    except (OverflowError, ValueError):
        pass  # The per-event pass reports it.
    return events
