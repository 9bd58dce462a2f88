"""The audit report: one printable HTML file with the selected changes, their counts and the exceptions.

The changes are read once. They wait in a temporary file while the summary, which comes before them, is collected. So
the two always agree, and the memory does not grow with the number of changes.
"""

from __future__ import annotations

import asyncio
import json
import tempfile
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from functools import partial
from itertools import groupby
from typing import Any, NamedTuple

from jinja2 import Environment, PackageLoader, StrictUndefined

from ledger.audit.changes import ChangeFilter, FieldChange, iter_pages, label_equal_values, load_runs
from ledger.audit.checkpoint import parse_checkpoint_event
from ledger.audit.verify import VerifyReport
from ledger.core.principal import Principal
from ledger.core.text import escape_text, format_count
from ledger.events.catalog import EventKind, LossAccepted, PolicyChanged, Precedence, StoredEvent
from ledger.events.loaded import parse_body
from ledger.lifecycle.run import Run
from ledger.plan.claims import ClaimChange
from ledger.plan.describe import format_value
from ledger.plan.holds import Hold
from ledger.store.changes import LoggedRun, Selection
from ledger.store.ledger import Ledger

MAX_EXAMPLES = 10
"""The number of deleted objects that the summary names for each run. The list of changes has them all."""

_RUNS_PER_QUERY = 500
_CHUNK_LENGTH = 256 * 1024
_NOT_SETTINGS = {"set_by"}

Write = list[FieldChange]
"""The fields of one object that one operation has written."""


class SignedHead(NamedTuple):
    """The event that a checkpoint signs, and whether that covers the period. A verification names its own keys."""

    position: int
    hash: str
    covers_period: bool
    keys: Sequence[str] = ()


@dataclass
class Deletes:
    """The number of objects that a run has deleted, and a change of each of the first few."""

    count: int = 0
    examples: list[FieldChange] = field(default_factory=list)


class ForcedConflict(NamedTuple):
    """A field that a run's plan takes from its owner."""

    run: Run
    kind: str
    name: str
    field: str
    owner: str | None


class ReleasedGuards(NamedTuple):
    """The holds of a run that a person has released at the time ``at``, and the ``reason`` that they gave."""

    run: Run
    holds: Sequence[Hold]
    at: datetime | None
    reason: str
    is_waived: bool = False


class SettingChange(NamedTuple):
    """One setting that a ``policy.changed`` event has changed."""

    event: StoredEvent
    setting: str
    old: Any
    new: Any


@dataclass
class Summary:
    """The counts and the exceptions of a report.

    Attributes:
        counts: The number of writes of each action, and of their ``fields``, by day and source.
        claimed_names: The number of runs, by the name that was claimed and the role in which it was.
    """

    runs: set[LoggedRun] = field(default_factory=set)
    counts: dict[tuple[date, str], Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    unapproved_deletes: dict[LoggedRun, Deletes] = field(default_factory=lambda: defaultdict(Deletes))
    released_guards: list[ReleasedGuards] = field(default_factory=list)
    forced_conflicts: list[ForcedConflict] = field(default_factory=list)
    claimed_names: Counter[tuple[Principal, str]] = field(default_factory=Counter)
    policy_changes: list[SettingChange] = field(default_factory=list)
    unknown_writes: list[FieldChange] = field(default_factory=list)
    losses: list[tuple[StoredEvent, LossAccepted]] = field(default_factory=list)

    @property
    def totals(self) -> Counter[str]:
        """The sum of ``counts``."""
        return sum(self.counts.values(), Counter())

    def add_write(self, write: Write) -> None:
        """Count a write, and note it if it is an exception."""
        first = write[0]
        self.runs.add(first.logged_run)
        self.counts[first.time.date(), first.source].update({first.action: 1, "fields": len(write)})
        if not first.confirmed:
            self.unknown_writes.append(first)
        if first.action == "delete" and first.approver is None:
            deletes = self.unapproved_deletes[first.logged_run]
            deletes.count += 1
            if deletes.count <= MAX_EXAMPLES:
                deletes.examples.append(first)

    def add_run(self, run: Run, waived: Sequence[Hold]) -> None:
        """Note the guards that were waived or released for a run, and the names in it that nothing proves."""
        if waived:
            self.released_guards.append(ReleasedGuards(run, waived, run.committed_at, run.reason, is_waived=True))
        if run.approval is not None and (grant := run.approval.grant) is not None:
            guards = [hold for hold in run.approval.request.holds if hold.cause != "approval_rule"]
            if guards:
                self.released_guards.append(ReleasedGuards(run, guards, grant.at, grant.reason))
        for role, principal in (("committer", run.committer), ("approver", run.approver), ("releaser", run.releaser)):
            if principal is not None and not principal.is_proven:
                self.claimed_names[principal, role] += 1


async def stream_report(
    ledger: Ledger, where: ChangeFilter, selection: Selection, verification: VerifyReport | None = None
) -> AsyncIterator[str]:
    """Yield the HTML of the report on ``selection``, which is what ``where`` selects in one binding.

    ``verification`` is that of the export from which ``ledger`` was loaded, if it was.

    Raises:
        TamperingError: An event is malformed, or the tables contradict each other.
    """
    parts: Any = _create_environment().get_template("report.html").module
    summary = Summary()
    with tempfile.TemporaryFile("w+", encoding="utf-8") as rows:
        previous = None
        async for writes in _iter_writes(ledger, selection):
            for write in writes:
                summary.add_write(write)
            rows.write(await asyncio.to_thread(parts.rows, writes, previous))
            previous = writes[-1]
        await _add_runs(ledger, selection, summary)
        summary.policy_changes = await _list_policy_changes(ledger, selection)
        summary.losses = await _list_losses(ledger, selection)
        checkpoint = await _find_signed_head(ledger, selection, verification)

        yield str(parts.start(where, selection, summary, checkpoint, verification, now=datetime.now(UTC)))
        rows.seek(0)
        while chunk := rows.read(_CHUNK_LENGTH):
            yield chunk
        yield str(parts.end(summary))


async def _iter_writes(ledger: Ledger, selection: Selection) -> AsyncIterator[list[Write]]:
    """Yield pages of whole writes. The last write of a page of changes may continue on the next."""
    last: Write = []
    async for page in iter_pages(ledger, [selection]):
        groups = groupby(last + page, lambda change: (change.position, change.branch_position, change.node_key))
        *complete, last = [list(changes) for _, changes in groups]
        if complete:
            yield complete
    if last:
        yield [last]


async def _add_runs(ledger: Ledger, selection: Selection, summary: Summary) -> None:
    """Add the exceptions of the period's runs. A run can take or give up ownership without writing anything."""
    started = await ledger.list_started_runs(selection.binding.id, selection.after, selection.until)
    candidates = sorted(summary.runs.union(started))
    selects_all_objects = selection.kind is None and selection.node_keys is None
    for start in range(0, len(candidates), _RUNS_PER_QUERY):
        runs = await load_runs(ledger, candidates[start : start + _RUNS_PER_QUERY])
        for logged, run in runs.items():
            if not selection.includes_run(run.source, run.committer, run.approver, run.releaser):
                continue
            forced = await _list_forced_conflicts(ledger, selection, run)
            summary.forced_conflicts += forced
            if selects_all_objects or forced or logged in summary.runs:
                summary.add_run(run, await _list_waived_holds(ledger, run))


async def _list_waived_holds(ledger: Ledger, run: Run) -> Sequence[Hold]:
    body = await ledger.get_plan_body(run.plan_checksum)
    if body is None or '"waived":' not in body:
        return ()
    return [Hold.model_validate(hold) for hold in json.loads(body).get("waived") or ()]


async def _list_forced_conflicts(ledger: Ledger, selection: Selection, run: Run) -> list[ForcedConflict]:
    """Read them from the plan's claims, which admission enforces. Its review may show fewer."""
    claims = []
    async for line in ledger.iter_claim_lines(run.plan_checksum):
        if b'"forced":' not in line:  # This spares parsing nearly all lines.
            continue
        claim = ClaimChange.model_validate_json(line)
        is_node_selected = selection.node_keys is None or claim.node in selection.node_keys
        if is_node_selected and selection.kind in (None, claim.kind):
            claims.append(claim)
    if not claims:
        return []

    nodes = await ledger.list_nodes([selection.binding.id], [claim.node for claim in claims])
    names = {node.node_id: node.name for node in nodes}
    conflicts = []
    for claim in claims:
        for name in claim.forced:
            owner = claim.contested[name].owner if name in claim.contested else None
            conflicts.append(ForcedConflict(run, claim.kind, names.get(claim.node, claim.node), name, owner))
    return conflicts


async def _list_policy_changes(ledger: Ledger, selection: Selection) -> list[SettingChange]:
    changes = []
    before = PolicyChanged(precedence=Precedence()).model_dump(mode="json", exclude=_NOT_SETTINGS)
    kinds = [EventKind.POLICY_CHANGED]
    for event in await ledger.list_events_of_kinds(selection.binding.id, 0, selection.until, kinds, limit=None):
        policy = parse_body(event)
        if policy is None:
            continue
        settings = policy.model_dump(mode="json", exclude=_NOT_SETTINGS)
        if event.position > selection.after:
            changed = [name for name in before | settings if before.get(name) != settings.get(name)]
            changes += [SettingChange(event, name, before.get(name), settings.get(name)) for name in changed]
        before = settings
    return changes


async def _list_losses(ledger: Ledger, selection: Selection) -> list[tuple[StoredEvent, LossAccepted]]:
    """Read up to the head, because events of the period can be lost after its end."""
    binding, kinds = selection.binding, [EventKind.LOSS_ACCEPTED]
    losses = []
    for event in await ledger.list_events_of_kinds(binding.id, selection.after, binding.head_position, kinds, None):
        loss = parse_body(event)
        if isinstance(loss, LossAccepted):
            losses.append((event, loss))
    return losses


async def _find_signed_head(
    ledger: Ledger, selection: Selection, verification: VerifyReport | None
) -> SignedHead | None:
    """Return the checkpoint that a verification has trusted or, without a verification, the last one in the log."""
    binding = selection.binding
    if verification is not None:
        position, keys = verification.signed_position, []
        if position is None:
            return None
        [signed] = await ledger.list_events(binding.id, after=position - 1, until=position, limit=1)
        signed_hash = signed.hash.hex()
    else:
        event = await ledger.get_last_checkpoint_event(binding.id, until=binding.head_position)
        if event is None:
            return None
        checkpoint = parse_checkpoint_event(event)
        position, signed_hash, keys = checkpoint.position, checkpoint.head_hash, list(checkpoint.signatures)
    # A checkpoint cannot cover the event that records it.
    kinds = set(EventKind) - {EventKind.CHECKPOINT_PUBLISHED}
    unsigned = await ledger.list_events_of_kinds(binding.id, position, selection.until, kinds, limit=1)
    return SignedHead(position, signed_hash, covers_period=not unsigned, keys=keys)


def _create_environment() -> Environment:
    environment = Environment(
        loader=PackageLoader("ledger.audit"),
        autoescape=True,
        finalize=_format_output,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters |= {"value": partial(format_value, limit=None), "count": format_count}
    environment.globals["label_equal_values"] = label_equal_values
    return environment


def _format_output(value: Any) -> Any:
    """Format whatever the template prints, so that no name or reason can hide or reorder the text around it."""
    if hasattr(value, "__html__"):  # The result of a macro.
        return value
    if isinstance(value, datetime):
        return f"{value.astimezone(UTC):%Y-%m-%d %H:%M:%S}"
    if isinstance(value, int):
        return f"{value:,}"
    return "–" if value is None else escape_text(str(value))
