"""The ``plans`` and ``outcomes`` levels for one run.

The plan is hashed again from its stored bytes and compared with the run's outcomes. Both are streamed.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ledger.audit.checkpoints.checkpoint import Seal
from ledger.audit.checkpoints.merkle import Frontier
from ledger.audit.model.records import try_parse_json, try_parse_object
from ledger.audit.model.report import LevelReport
from ledger.audit.model.source import AuditSource
from ledger.audit.verification.plan_lines import PlanDigest, derive_columns, iter_plan_pages
from ledger.audit.verification.run_traces import RunTrace
from ledger.events.catalog import OUTCOME_KINDS, StoredEvent
from ledger.plan.manifest import encode_checksum_body
from ledger.store.ledger import Ledger
from ledger.store.records import StoredArtifact, StoredOperation, StoredPlan

_KEY_SIZE = 32
_SUCCESSES = frozenset({"operation.applied", "operation.skipped"})


@dataclass(slots=True)
class _Line:
    """The plan line that outcomes are currently matched against."""

    ordinal: int
    operation_id: str
    action: str
    has_cascade: bool
    done: bool = False


@dataclass(slots=True)
class RunAudit:
    """Verifies one run's stored plan and outcomes."""

    ledger: AuditSource
    binding_id: int
    head_position: int
    trace: RunTrace
    plans: LevelReport
    outcomes: LevelReport
    seals: Mapping[str, Sequence[Seal]] = field(default_factory=dict)

    async def run(self) -> str | None:
        """Run all checks and return the checksum of the run's stored plan, if it has one."""
        await self._check_details()
        await self._check_inbox_row()
        artifact = await self.ledger.get_artifact(self.binding_id, self.trace.run_id)
        if artifact is None:
            self._check_missing_artifact()
            return None
        await self._check_plan(artifact)
        return artifact.checksum

    async def _check_plan(self, artifact: StoredArtifact) -> None:
        document = try_parse_object(artifact.manifest)
        stored = await self.ledger.get_plan(artifact.checksum)
        if document is None or stored is None:
            self._report_missing("the stored plan" if stored is None else "a valid manifest")
            return
        self.plans.checked += 1
        body = encode_checksum_body(document)
        self._compare("the stored body of the manifest", body.decode(), stored.body.decode(), show_values=False)
        count = await self._check_lines(artifact, body)
        self._compare("the number of plan lines", str(stored.operations_count), str(count))
        self._compare("the number of seals", "1", str(stored.seals))
        covered = await self._check_coverage(artifact.checksum, document, stored)
        claims = await self._check_claims(artifact.checksum, document)
        await self._check_ordinals(artifact.checksum, count, covered, claims)
        if self.trace.commit is not None:
            self._check_commit(artifact, count)

    def _check_missing_artifact(self) -> None:
        if self.trace.started or self.trace.outcomes:
            self._report_missing("the stored plan")
        else:
            self.plans.skip(f"run {self.trace.run_id}: never admitted, so no plan was stored")

    async def _check_lines(self, artifact: StoredArtifact, body: bytes) -> int:
        """Hash the plan's lines, check the outcomes against them, and return the number of lines."""
        checksum, digest = hashlib.sha256(body), hashlib.sha256(artifact.manifest)
        seals, tree = self.seals.get(artifact.checksum, ()), Frontier()
        planned, count = PlanDigest(self.trace.outcome_digest.count), 0
        async for lines, ids, keys in iter_plan_pages(self.ledger, artifact.checksum):
            data = b"".join(lines)
            checksum.update(data)
            digest.update(data)
            if seals:
                tree.extend(lines)
            derived_ids, derived_keys, records = derive_columns(lines, data)
            if derived_ids != list(ids) or derived_keys != list(keys):
                self._check_index_columns(count, list(zip(derived_ids, ids, derived_keys, keys, strict=True)))
            planned.extend(records)
            count += len(lines)
        await self._check_outcomes(artifact, planned, count)
        self._compare("the plan checksum", artifact.checksum, checksum.hexdigest())
        self._compare("the artifact digest", artifact.digest, digest.hexdigest())
        for seal in seals:
            self._compare("the sealed Merkle root", seal.lines_root, tree.root().hex())
            self._compare("the sealed operation count", str(seal.operations_count), str(tree.size))
        return count

    async def _check_outcomes(self, artifact: StoredArtifact, planned: PlanDigest, count: int) -> None:
        """Compare the outcomes with the plan by digest. If that fails, match them one by one."""
        digest, applied = self.trace.outcome_digest, self.trace.last_end == "run.applied"
        if digest.matches(planned):
            self.outcomes.checked += digest.count
            self.check_complete(digest.count, count, applied)
            return
        matcher = _OutcomeMatcher(self, self.ledger.iter_plan_operations(artifact.checksum))
        async for event in self.ledger.iter_events(self.binding_id, until=self.head_position, run_id=self.trace.run_id):
            if event.kind in OUTCOME_KINDS:
                await matcher.feed(event)
        await matcher.finish(applied)

    def check_complete(self, successes: int, lines: int, applied: bool) -> None:
        """Check that every operation of an applied run succeeded (P114, P147)."""
        if applied and successes != lines:
            self.outcomes.add(
                "RunIncomplete",
                f"Run {self.trace.run_id} ended as applied, but only {successes:,} of {lines:,} operations succeeded.",
                checked=f"run {self.trace.run_id}, which ended as applied",
                expected=f"{lines} operations applied or skipped",
                found=f"{successes}",
                position=self.trace.committed_at or None,
            )

    async def _check_coverage(self, checksum: str, document: dict[str, Any], stored: StoredPlan) -> int:
        """Check the coverage digest and return the number of coverage lines."""
        recorded, count = document.get("coverage"), stored.coverage_count
        if recorded is None and count is None and stored.coverage_digest is None:
            return 0
        digest, seen = hashlib.sha256(), 0
        async for line in self.ledger.iter_coverage_lines(checksum):
            digest.update(line)
            seen += 1
        expected = recorded.get("digest") if isinstance(recorded, dict) else "no coverage"
        self._compare("the coverage digest", str(expected), digest.hexdigest())
        self._compare("the coverage digest column", digest.hexdigest(), str(stored.coverage_digest))
        self._compare("the number of coverage lines", str(count), str(seen))
        return seen

    async def _check_claims(self, checksum: str, document: dict[str, Any]) -> int:
        """Check the digest of the claims and return their number."""
        digest, count = hashlib.sha256(), 0
        async for line in self.ledger.iter_claim_lines(checksum):
            digest.update(line)
            count += 1
        recorded = document.get("claims")
        if recorded is not None or count:
            expected = recorded.get("digest") if isinstance(recorded, dict) else "no claims"
            self._compare("the claims digest", str(expected), digest.hexdigest())
        return count

    async def _check_ordinals(self, checksum: str, lines: int, coverage: int, claims: int) -> None:
        """Check that ordinals are consecutive and that paging skipped no row. Outcomes find their lines by ordinal."""
        if not isinstance(self.ledger, Ledger):
            return
        rows = await self.ledger.count_plan_rows(checksum)
        self._compare("the number of stored claims", str(claims), str(rows.claims))
        self._compare("the number of operation rows", str(lines), str(rows.operations))
        self._compare("the number of misplaced operation rows", "0", str(rows.operations_misplaced))
        self._compare("the number of coverage rows", str(coverage), str(rows.coverage))
        self._compare("the number of misplaced coverage rows", "0", str(rows.coverage_misplaced))

    def _check_commit(self, artifact: StoredArtifact, count: int) -> None:
        commit = self.trace.commit
        if commit is not None:
            self._compare("the committed plan checksum", commit.plan_checksum, artifact.checksum)
            self._compare("the committed artifact digest", commit.artifact_digest, artifact.digest)
            self._compare("the committed operation count", str(commit.operations_count), str(count))
            self._compare("the committed source", commit.source, artifact.source)

    async def _check_inbox_row(self) -> None:
        """Check the inbox's commit row against the log, because ``blame`` reads the actor from that row."""
        commit = self.trace.commit
        if commit is None:
            return
        command = await self.ledger.get_commit_row(self.binding_id, self.trace.run_id)
        if command is None:
            self._report_missing("the inbox row of its commit")
            return
        body = hashlib.sha256(command.body).hexdigest()
        self._compare("the inbox's commit", commit.digest.hex(), body, show_values=False)
        self._compare("the inbox's commit id", commit.commit_id, command.commit_id)
        self._compare("the inbox's plan checksum", commit.plan_checksum, command.plan_checksum)
        self._compare("the inbox's artifact digest", commit.artifact_digest, command.artifact_digest)
        self._compare("the inbox's source", commit.source, command.source)
        self._compare("the inbox's position", str(self.trace.committed_at), str(command.position))

    def _check_index_columns(self, first: int, rows: Sequence[tuple[bytes, bytes, bytes, bytes]]) -> None:
        """Report index columns that do not match their plan line."""
        for ordinal, (derived_id, stored_id, derived_key, key) in enumerate(rows, first):
            self._compare(f"the id column of operation {ordinal}", _decode(derived_id), _decode(stored_id))
            self._compare(f"the object key column of operation {ordinal}", _format_key(derived_key), _format_key(key))

    async def _check_details(self) -> None:
        for truncation in self.trace.truncations:
            data = await self.ledger.get_detail(truncation.sha256)
            found = "none" if data is None else hashlib.sha256(data).hexdigest()
            self._compare("the full version of a truncated list", truncation.sha256, found)

    def _compare(self, subject: str, expected: str, found: str, *, show_values: bool = True) -> None:
        if expected != found:
            details = (expected, found) if show_values else ("the recorded bytes", "different bytes")
            self._report(f"The stored data of run {self.trace.run_id} is inconsistent in {subject}.", subject, *details)

    def _report_missing(self, subject: str) -> None:
        self._report(f"Run {self.trace.run_id} is missing {subject}.", subject, "one", "none")

    def _report(self, message: str, subject: str, expected: str, found: str) -> None:
        self.plans.add(
            "StoredPlanMismatch",
            message,
            checked=f"run {self.trace.run_id}: {subject}",
            expected=expected,
            found=found,
            position=self.trace.committed_at or None,
        )


@dataclass(slots=True)
class _OutcomeMatcher:
    """Matches outcomes to plan lines. Each operation must succeed before the next is attempted (P112, P120)."""

    audit: RunAudit
    lines: AsyncIterator[StoredOperation]
    current: _Line | None = None
    lines_seen: int = 0
    successes: int = 0

    async def feed(self, event: StoredEvent) -> None:
        """Check the next outcome."""
        self.audit.outcomes.checked += 1
        ordinal = -1 if event.ordinal is None else event.ordinal
        while self.current is None or self.current.ordinal < ordinal:
            if self.current is not None and not self.current.done:
                self._report_mismatch(event, f"a success of operation {self.current.ordinal} before it", "none")
            if not await self._advance():
                break
        line = self.current
        if line is None or line.ordinal != ordinal:
            actual = (
                "no operation" if line is None or ordinal > line.ordinal else f"the run at operation {line.ordinal}"
            )
            self._report_mismatch(event, f"a pending operation at ordinal {ordinal}", actual)
        elif line.operation_id != event.operation_id:
            self._report_mismatch(event, f"operation {line.operation_id}", f"operation {event.operation_id}")
        elif line.done:
            self._report_mismatch(event, "no outcome after a success", event.kind)
        elif line.action == "delete" and not line.has_cascade and event.kind == "operation.applied":
            self._report_mismatch(event, "a recorded delete that is skipped", event.kind)
        elif line.has_cascade and event.kind == "operation.skipped":
            self._report_mismatch(event, "a delete that is executed", event.kind)
        elif event.kind in _SUCCESSES:
            line.done = True
            self.successes += 1

    async def finish(self, applied: bool) -> None:
        """Count the remaining lines and check that an applied run has none."""
        while await self._advance():
            pass
        self.audit.check_complete(self.successes, self.lines_seen, applied)

    async def _advance(self) -> bool:
        stored = await anext(self.lines, None)
        if stored is None:
            return False
        # An unreadable line has no id. The checksum check reports it.
        record = try_parse_json(stored.line)
        record = record if isinstance(record, dict) else {}
        operation_id, action = str(record.get("operation_id")), str(record.get("action"))
        self.current = _Line(self.lines_seen, operation_id, action, "cascade" in record)
        self.lines_seen += 1
        return True

    def _report_mismatch(self, event: StoredEvent, expected: str, found: str) -> None:
        self.audit.outcomes.add(
            "OutcomeMismatch",
            f"The outcome in event {event.position:,} does not follow the plan of run {self.audit.trace.run_id}.",
            checked=f"the outcome at position {event.position} of run {self.audit.trace.run_id}",
            expected=expected,
            found=found,
            position=event.position,
        )


def _decode(name: bytes) -> str:
    return name.decode("utf-8", "backslashreplace")


def _format_key(key: bytes) -> str:
    return key.hex() if len(key) == _KEY_SIZE else _decode(key)
