"""Render the audit report as one printable HTML file.

The report contains a summary, the irregularities that an auditor should examine, the rules in force, the selected
changes, and the selected rejections, reopenings and found deletions.

The summary comes first in the report, but is computed from the changes. The changes are therefore read once, and
buffered in a temporary file until the summary is complete. As a result, the summary always agrees with the list, and
memory use does not grow with the number of changes.

The report checks that each plan's approver and committer are different people. The report also flags a possible
self-approval: the approver has the same name as the person who edited the data in the source, such as NetBox. The
writer accepts such an approval, because the matching name is not proof. The source has its own user accounts, and its
change log cannot be verified.
"""

import asyncio
import tempfile
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from functools import partial
from itertools import batched, groupby
from typing import Any, NamedTuple

from jinja2 import Environment, PackageLoader, StrictUndefined
from pydantic import BaseModel

from ledger.audit.bounds import describe_clock_steps
from ledger.audit.history.changes import ChangeFilter, FieldChange, iter_pages, label_equal_values, load_runs
from ledger.audit.history.notes import Note
from ledger.audit.history.resumptions import RunStart, list_resumptions, read_starts
from ledger.audit.history.signoff import Signoff
from ledger.audit.history.timeline import iter_notes
from ledger.audit.integrity.checkpoint import parse_checkpoint_event
from ledger.audit.integrity.results import VerifyReport
from ledger.audit.report.evidence import EvidenceEnd, find_ledger_end, get_export_end
from ledger.audit.report.freezes import FrozenMerge, Halt, list_frozen_merges, list_halts
from ledger.audit.report.merged_runs import MergedRunCheck, WeakerRun, list_admissions
from ledger.audit.report.refusals import Refusal, RefusedWrite, list_refusals, list_refused_writes
from ledger.core.principal import Principal
from ledger.core.text import escape_text, format_count, format_omitted
from ledger.events.bodies.destination import LossAccepted
from ledger.events.bodies.operations import EFFECT_LABELS
from ledger.events.bodies.ownership import ConflictResolved
from ledger.events.bodies.policy import ApprovalRules, PolicyChanged, Precedence
from ledger.events.catalog import EventKind
from ledger.events.envelope import StoredEvent
from ledger.events.loaded import parse_body
from ledger.lifecycle.approval_rules import get_exempt_kinds
from ledger.lifecycle.credits import list_credits
from ledger.lifecycle.policy_comparison import list_weaker_settings
from ledger.lifecycle.run import Run
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import describe_source_edits, merge_source_edits
from ledger.plan.describe import format_value
from ledger.plan.holds import Hold
from ledger.plan.masking import mask_result
from ledger.store.changes import LoggedRun, Selection
from ledger.store.ledger import Ledger

MAX_EXAMPLES = 10
"""The number of objects that an exception names for each run. The list of changes has them all."""

_RUNS_PER_QUERY = 500
_NOTES_PER_CHUNK = 2000
_CHUNK_LENGTH = 256 * 1024
_FIRST_RUN_KINDS = (
    EventKind.RUN_STARTED,
    EventKind.DELIVERY_STARTED,
    EventKind.APPROVAL_REQUESTED,
    EventKind.PLAN_REFUSED,
    EventKind.BRANCH_CLOSED,
)
"""The first event of these kinds ends the initial set-up.

Holds and refusals are included, so that the report shows a rule that was lifted to let the first plan through.
"""

_OPTION_BY_CAUSE = {"mass_delete": "--allow-rowcount-drop", "manual_edit": "--overwrite-edits"}

_SETTING_TITLES = {
    "require_approval": "Needs an approver who is not the committer",
    "approve_deletes": "Sources whose deletes always need approval",
    "max_deletes": "Maximum number of deletes in a plan without approval",
    "deliver": "How writes must reach the branch",
    "require_authentication": "Names must be proven",
    "require_scope": "Only sources with a scope may write",
    "scopes": "Kinds that each source may write",
    "precedence": "Which source wins a conflict",
}

Write = list[FieldChange]
"""The fields of one object that one operation has written."""


class SignedHead(NamedTuple):
    """The event that a checkpoint signs, and whether the signature covers the selected events and period.

    ``keys`` is empty for a verified export, because the verification report names the keys.
    """

    position: int
    hash: str
    covers_events: bool
    covers_period: bool
    keys: Sequence[str] = ()


@dataclass
class ObjectSample:
    """The number and kinds of some objects that a run has written, with example changes for the first few."""

    count: int = 0
    kinds: set[str] = field(default_factory=set)
    examples: list[FieldChange] = field(default_factory=list)
    resumptions: list[Signoff] = field(default_factory=list)

    def add(self, change: FieldChange) -> None:
        """Count the object of a change."""
        self.count += 1
        self.kinds.add(change.kind)
        if self.count <= MAX_EXAMPLES:
            self.examples.append(change)
        if change.resumption and change.resumption not in self.resumptions:
            self.resumptions.append(change.resumption)


class ForcedConflict(NamedTuple):
    """A field that a run's plan takes from its owner."""

    run: Run
    kind: str
    name: str
    field: str
    owner: str | None


class ResolvedConflict(NamedTuple):
    """A field for which a person has chosen the value of a source."""

    event: StoredEvent
    decision: ConflictResolved
    kind: str
    name: str
    field: str
    source: str


class ReleasedGuards(NamedTuple):
    """The holds of a run that a person has released at the time ``at``, and the ``reason`` that they gave."""

    run: Run
    holds: Sequence[Hold]
    at: datetime | None
    reason: str
    is_waived: bool = False
    waived_by: str | None = None

    @property
    def options(self) -> list[str]:
        """The command-line options that have waived the holds."""
        return sorted({_OPTION_BY_CAUSE[hold.cause] for hold in self.holds if hold.cause in _OPTION_BY_CAUSE})


class Waivers(BaseModel):
    """The part of a plan's manifest that says which holds were waived in advance, and by whom."""

    waived: list[Hold] | None = None
    waived_by: str | None = None


class UncheckedRun(NamedTuple):
    """A run without a freshness check, or with a number of ``old_values`` that only its plan states.

    ``turned_off_by`` has the commit or the resumptions that asked for no check, as far as the log records them.
    """

    run: Run
    was_check_off: bool
    turned_off_by: Sequence[Signoff]
    old_values: int


class SettingChange(NamedTuple):
    """One setting that a ``policy.changed`` event has changed. If it ``is_weaker``, it may admit more plans."""

    event: StoredEvent
    setting: str
    old: str
    new: str
    is_weaker: bool


@dataclass
class Summary:
    """The counts and the exceptions of a report.

    Attributes:
        counts: The number of writes of each action, and of their ``fields``, by day and source.
        approved: The number of writes of each action that an approver has approved.
        notes: The number of notes with each label.
        approved_by_author: The objects of each run whose author in the source has the name of the run's approver.
        exempt_deletes: The number of objects that the policy allowed to delete without an approver.
        unverified_names: The number of runs, by each unverified name and the role in which it was used.
        first_rules, last_rules: The text of each setting at the start and at the end of the period.
    """

    runs: set[LoggedRun] = field(default_factory=set)
    counts: dict[tuple[date, str], Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    approved: Counter[str] = field(default_factory=Counter)
    notes: Counter[str] = field(default_factory=Counter)
    approved_by_author: dict[LoggedRun, ObjectSample] = field(default_factory=lambda: defaultdict(ObjectSample))
    unapproved_deletes: dict[LoggedRun, ObjectSample] = field(default_factory=lambda: defaultdict(ObjectSample))
    exempt_deletes: int = 0
    misnamed: dict[LoggedRun, ObjectSample] = field(default_factory=lambda: defaultdict(ObjectSample))
    released_guards: list[ReleasedGuards] = field(default_factory=list)
    forced_conflicts: list[ForcedConflict] = field(default_factory=list)
    resolved_conflicts: list[ResolvedConflict] = field(default_factory=list)
    unverified_names: Counter[tuple[Principal, str]] = field(default_factory=Counter)
    unchecked_values: Counter[LoggedRun] = field(default_factory=Counter)
    unchecked_runs: list[UncheckedRun] = field(default_factory=list)
    weaker_runs: list[WeakerRun] = field(default_factory=list)
    refused_writes: list[RefusedWrite] = field(default_factory=list)
    refusals: list[Refusal] = field(default_factory=list)
    halts: list[Halt] = field(default_factory=list)
    frozen_merges: list[FrozenMerge] = field(default_factory=list)
    first_rules: dict[str, str] = field(default_factory=dict)
    last_rules: dict[str, str] = field(default_factory=dict)
    policy_changes: list[SettingChange] = field(default_factory=list)
    unknown_writes: list[FieldChange] = field(default_factory=list)
    losses: list[tuple[StoredEvent, LossAccepted]] = field(default_factory=list)
    clock_steps: list[int] = field(default_factory=list)

    @property
    def totals(self) -> Counter[str]:
        """The sum of ``counts``."""
        return sum(self.counts.values(), Counter())

    def count_exceptions(self) -> dict[str, int]:
        """Return the number of each kind of exception, by the id of its section."""
        return {
            "losses": len(self.losses),
            "deletes": sum(sample.count for sample in self.unapproved_deletes.values()),
            "authors": len(self.approved_by_author),
            "frozen": len(self.frozen_merges),
            "weaker": len(self.weaker_runs),
            "policy": sum(change.is_weaker for change in self.policy_changes),
            "guards": len(self.released_guards),
            "forced": len(self.forced_conflicts),
            "resolved": len(self.resolved_conflicts),
            "unchecked": len(self.unchecked_runs),
            "misnamed": sum(sample.count for sample in self.misnamed.values()),
            "unverified": len({principal.name for principal, _ in self.unverified_names}),
            "unknown": len(self.unknown_writes),
        }

    def add_write(self, write: Write) -> None:
        """Count a write, and note it if it is an exception."""
        first = write[0]
        self.runs.add(first.logged_run)
        self.counts[first.time.date(), first.source].update({first.action: 1, "fields": len(write)})
        for change in write:
            if change.is_old_known and not change.is_old_checked:
                self.unchecked_values[first.logged_run] += 1
        if not first.confirmed:
            self.unknown_writes.append(first)
        if first.approver is not None:
            self.approved[first.action] += 1
            edits = merge_source_edits(change.source_edits for change in write)
            authors = [Principal(name=edit.user) for edit in edits]
            if any(first.approver.is_same_person(author) for author in authors):
                self.approved_by_author[first.logged_run].add(first)
        elif first.action == "delete":
            self.unapproved_deletes[first.logged_run].add(first)
        if first.found_name is not None:
            self.misnamed[first.logged_run].add(first)

    def add_run(self, run: Run, waivers: Waivers, resumers: Sequence[Principal]) -> None:
        """Note the guards that were waived or released for a run, and the names in it that nothing proves."""
        if waivers.waived:
            waived = ReleasedGuards(
                run, waivers.waived, run.committed_at, run.reason, is_waived=True, waived_by=waivers.waived_by
            )
            self.released_guards.append(waived)
        if run.approval is not None and (grant := run.approval.grant) is not None:
            # A suspected rename is a routine question, because a sheet without ids has no other way to rename.
            holds = run.approval.request.holds
            guards = [hold for hold in holds if hold.cause != "approval_rule" and not hold.is_guess]
            if guards:
                self.released_guards.append(ReleasedGuards(run, guards, grant.at, grant.reason))
        roles = [(credit.role, credit.principal) for credit in list_credits(run)]
        roles += [("resumer", resumer) for resumer in resumers]
        for role, principal in dict.fromkeys(roles):
            if not principal.is_proven:
                self.unverified_names[principal, role] += 1


async def stream_report(
    ledger: Ledger, where: ChangeFilter, selection: Selection, verification: VerifyReport | None = None
) -> AsyncIterator[str]:
    """Yield the HTML of the report on ``selection``, which is what ``where`` selects in one binding.

    If ``ledger`` was loaded from an export, ``verification`` is the result of verifying that export.

    Raises:
        TamperingError: An event is malformed, or the tables contradict each other.
        NotFoundError: The period starts after the evidence ends.
    """
    evidence = await find_ledger_end(ledger, selection) if verification is None else get_export_end(verification)
    evidence.require_start(where.start)
    parts: Any = _create_environment().get_template("report.html").module
    summary = Summary()
    with tempfile.TemporaryFile("w+", encoding="utf-8") as rows:
        previous = None
        async for writes in _iter_writes(ledger, selection):
            for write in writes:
                summary.add_write(write)
            rows.write(await asyncio.to_thread(parts.rows, writes, previous))
            previous = writes[-1]
        rows.write(parts.start_of_notes())
        previous_note = None
        noted_positions: set[int] = set()
        async for notes in _iter_notes(ledger, selection):
            summary.notes.update(note.label for note in notes)
            noted_positions.update(note.position for note in notes)
            rows.write(await asyncio.to_thread(parts.note_rows, notes, previous_note))
            previous_note = notes[-1]
        await _add_runs(ledger, selection, summary)
        summary.resolved_conflicts = await _list_resolved_conflicts(ledger, selection)
        await _add_policy(ledger, selection, summary)
        summary.halts = await list_halts(ledger, selection)
        summary.frozen_merges = await list_frozen_merges(ledger, selection)
        summary.refused_writes = await list_refused_writes(ledger, selection)
        summary.refusals = await list_refusals(ledger, selection, noted_positions)
        summary.losses = await _list_losses(ledger, selection)
        summary.clock_steps = await ledger.events.list_clock_steps(
            selection.binding.id, selection.binding.head_position
        )
        checkpoint = await _find_signed_head(ledger, where, selection, verification)

        yield str(parts.start(where, selection, summary, evidence, verification))
        rows.seek(0)
        while chunk := rows.read(_CHUNK_LENGTH):
            yield chunk
        yield str(parts.end(selection, summary, checkpoint, verification, now=datetime.now(UTC)))


async def _iter_writes(ledger: Ledger, selection: Selection) -> AsyncIterator[list[Write]]:
    """Yield pages of whole writes. The last write of a page of changes may continue on the next."""
    last: Write = []
    async for page in iter_pages(ledger, [selection]):
        changes = last + mask_result(page)
        groups = groupby(changes, lambda change: (change.position, change.branch_position, change.node_key))
        *complete, last = [list(write) for _, write in groups]
        if complete:
            yield complete
    if last:
        yield [last]


async def _iter_notes(ledger: Ledger, selection: Selection) -> AsyncIterator[list[Note]]:
    """Yield pages of notes that are not empty."""
    page = []
    async for note in iter_notes(ledger, selection):
        page.append(note)
        if len(page) == _NOTES_PER_CHUNK:
            yield page
            page = []
    if page:
        yield page


async def _add_runs(ledger: Ledger, selection: Selection, summary: Summary) -> None:
    """Add the exceptions of the period's runs. A run can take or give up ownership without writing anything."""
    started = await ledger.changes.find_started_runs(selection)
    candidates = sorted(summary.runs.union(started))
    selects_all_objects = selection.kind is None and selection.node_keys is None
    merged_runs = await MergedRunCheck.load(ledger, selection)
    for batch in batched(candidates, _RUNS_PER_QUERY, strict=False):
        runs = await load_runs(ledger, batch)
        starts = await read_starts(ledger, runs.keys())
        for logged, run in runs.items():
            resumptions = list_resumptions(starts[logged])
            # A run that has selected writes may have the person or the reason only in an entry of its source's log.
            if not selection.includes_run(run, resumptions) and logged not in summary.runs:
                continue
            deletes = summary.unapproved_deletes.get(logged)
            if deletes is not None and await _are_exempt(ledger, run, deletes.kinds):
                summary.exempt_deletes += summary.unapproved_deletes.pop(logged).count
            forced = await _list_forced_conflicts(ledger, selection, run)
            summary.forced_conflicts += forced
            if selects_all_objects or forced or logged in summary.runs:
                resumers = [resumption.principal for resumption in resumptions]
                summary.add_run(run, await _read_waivers(ledger, run), resumers)
                if weaker := await merged_runs.check(run):
                    summary.weaker_runs.append(weaker)
                if unchecked := _find_unchecked(run, starts[logged], summary.unchecked_values[logged]):
                    summary.unchecked_runs.append(unchecked)


def _find_unchecked(run: Run, starts: Sequence[RunStart], old_values: int) -> UncheckedRun | None:
    unchecked_starts = [start for start in starts if not start.is_checked]
    if not unchecked_starts and not old_values:
        return None
    if unchecked_starts and run.policy.freshness == "none":  # A resumption keeps the options of the commit.
        commit = Signoff(principal=run.committer, actor=run.committer.name, reason=run.reason, at=run.committed_at)
        return UncheckedRun(run, True, [commit], old_values)
    resumptions = []
    for start in unchecked_starts:
        if start.check_turned_off_by and start.check_turned_off_by not in resumptions:
            resumptions.append(start.check_turned_off_by)
    return UncheckedRun(run, bool(unchecked_starts), resumptions, old_values)


async def _are_exempt(ledger: Ledger, run: Run, kinds: set[str]) -> bool:
    """Return whether each policy under which a run was admitted exempts the deletes of all these kinds."""
    positions = list_admissions(run)
    for position in positions:
        _, policy = await ledger.policies.get_last(run.binding_id, until=position)
        if not kinds <= get_exempt_kinds(policy.require_approval):
            return False
    return bool(positions)


async def _read_waivers(ledger: Ledger, run: Run) -> Waivers:
    body = await ledger.plans.get_body(run.plan_checksum)
    if body is None or '"waived":' not in body:
        return Waivers()
    return Waivers.model_validate_json(body)


async def _list_forced_conflicts(ledger: Ledger, selection: Selection, run: Run) -> list[ForcedConflict]:
    """Read the forced conflicts from the plan's claims, which admission enforces. The review may show fewer."""
    claims = []
    async for line in ledger.plans.iter_claim_lines(run.plan_checksum):
        if b'"forced":' not in line:  # This spares parsing nearly all lines.
            continue
        claim = ClaimChange.model_validate_json(line)
        is_node_selected = selection.node_keys is None or claim.node in selection.node_keys
        if is_node_selected and selection.kind in (None, claim.kind):
            claims.append(claim)
    if not claims:
        return []

    nodes = await ledger.history.list_nodes([selection.binding.id], [claim.node for claim in claims])
    names = {node.node_id: node.name for node in nodes}
    conflicts = []
    for claim in claims:
        for name in claim.forced:
            owner = claim.contested[name].owner if name in claim.contested else None
            conflicts.append(ForcedConflict(run, claim.kind, names.get(claim.node, claim.node), name, owner))
    return conflicts


async def _list_resolved_conflicts(ledger: Ledger, selection: Selection) -> list[ResolvedConflict]:
    binding_id, kinds = selection.binding.id, [EventKind.CONFLICT_RESOLVED]
    conflicts = []
    for event in await ledger.events.list_of_kinds(binding_id, selection.after, selection.until, kinds, limit=None):
        if not selection.includes_position(event.position):
            continue
        decision = parse_body(event)
        if not isinstance(decision, ConflictResolved) or not selection.includes_reason(decision.reason):
            continue
        nodes = await ledger.history.list_nodes([binding_id], [chosen.node_id for chosen in decision.choices])
        names = {node.node_id: node.name for node in nodes}
        for chosen in decision.choices:
            is_node_selected = selection.node_keys is None or chosen.node_id in selection.node_keys
            is_object_selected = is_node_selected and selection.kind in (None, chosen.kind)
            if is_object_selected and selection.includes_acts(chosen.source, [decision]):
                name = names.get(chosen.node_id, chosen.node_id)
                conflicts.append(ResolvedConflict(event, decision, chosen.kind, name, chosen.field, chosen.source))
    return conflicts


async def _add_policy(ledger: Ledger, selection: Selection, summary: Summary) -> None:
    """Add the rules of the period. Settings recorded before the first run are initial rules, not changes."""
    binding_id = selection.binding.id
    first_runs = await ledger.events.list_of_kinds(binding_id, 0, selection.until, _FIRST_RUN_KINDS, limit=1)
    end_of_setup = first_runs[0].position if first_runs else selection.until
    start = min(max(selection.after, end_of_setup), selection.until)
    _, policy = await ledger.policies.get_last(binding_id, until=start)
    summary.first_rules = _describe_policy(policy)

    events = await ledger.events.list_of_kinds(binding_id, start, selection.until, [EventKind.POLICY_CHANGED], None)
    node_kinds = await ledger.history.list_node_kinds([binding_id]) if events else []
    for event in events:
        new_policy = parse_body(event)
        if not isinstance(new_policy, PolicyChanged):
            continue
        weaker = list_weaker_settings(new_policy, policy, node_kinds=node_kinds)
        old_rules = _describe_policy(policy)
        for name, rule in _describe_policy(new_policy).items():
            if rule != old_rules[name]:
                summary.policy_changes.append(SettingChange(event, name, old_rules[name], rule, name in weaker))
        policy = new_policy
    summary.last_rules = _describe_policy(policy)


def _describe_policy(policy: PolicyChanged) -> dict[str, str]:
    return {name: _describe_setting(value) for name, value in policy if name not in ("set_by", "reach")}


def _get_settings_key(policy_field: str) -> str:
    """Return the key in ``apply-ledger.toml`` that sets a field of the event ``policy.changed``."""
    return "deletes_need_approval" if policy_field == "approve_deletes" else policy_field


def _describe_setting(value: Any) -> str:
    match value:
        case ApprovalRules():
            return _describe_approval_rules(value)
        case Precedence():
            general = {"all fields": value.sources} if value.sources else {}
            orders = general | value.kinds | value.fields
            return _describe_setting({subject: " before ".join(order) for subject, order in orders.items()})
        case dict():
            return "; ".join(f"{key}: {_describe_setting(item)}" for key, item in value.items()) or "not set"
        case list():
            return ", ".join(value) or "none"
        case bool():
            return "yes" if value else "no"
        case _:
            return str(value)


def _describe_approval_rules(rules: ApprovalRules) -> str:
    clauses = []
    if exempt_kinds := get_exempt_kinds(rules):
        clauses.append(f"deletes, except of {', '.join(sorted(exempt_kinds))}")
    elif rules.deletes:
        clauses.append("deletes")
    if rules.forced_conflicts:
        clauses.append("forced conflicts")
    if rules.more_than is not None:
        clauses.append(f"changes of more than {format_count(rules.more_than, 'object')}")
    if rules.kinds:
        clauses.append(f"changes of {', '.join(rules.kinds)}")
    for name, rule in rules.fields.items():
        limit = f" on more than {format_count(rule.more_than, 'object')} in an hour" if rule.more_than else ""
        clauses.append(f"changes of {name}{limit}")
    return "; ".join(clauses)


async def _list_losses(ledger: Ledger, selection: Selection) -> list[tuple[StoredEvent, LossAccepted]]:
    """Read up to the head, because events of the period can be lost after its end."""
    binding, kinds = selection.binding, [EventKind.LOSS_ACCEPTED]
    losses = []
    for event in await ledger.events.list_of_kinds(binding.id, selection.after, binding.head_position, kinds, None):
        loss = parse_body(event)
        if isinstance(loss, LossAccepted):
            losses.append((event, loss))
    return losses


async def _find_signed_head(
    ledger: Ledger, where: ChangeFilter, selection: Selection, verification: VerifyReport | None
) -> SignedHead | None:
    """Return the checkpoint that a verification has trusted or, without a verification, the last one in the log."""
    binding = selection.binding
    if verification is not None:
        position, keys = verification.signed_position, []
        if position is None:
            return None
        [signed] = await ledger.events.list_page(binding.id, after=position - 1, until=position, limit=1)
        signed_hash, signed_at = signed.hash.hex(), str(verification.signed_at)
    else:
        event = await ledger.events.get_last_checkpoint(binding.id, until=binding.head_position)
        if event is None:
            return None
        checkpoint = parse_checkpoint_event(event)
        position, signed_hash, keys = checkpoint.position, checkpoint.head_hash, list(checkpoint.signatures)
        signed_at = checkpoint.signed_at
    # A checkpoint cannot cover the event that records it.
    kinds = set(EventKind) - {EventKind.CHECKPOINT_PUBLISHED}
    unsigned = await ledger.events.list_of_kinds(binding.id, position, selection.until, kinds, limit=1)
    signature = EvidenceEnd(position, datetime.fromisoformat(signed_at), "when the log was signed")
    covers_period = not unsigned and signature.covers(where.end)
    return SignedHead(position, signed_hash, covers_events=not unsigned, covers_period=covers_period, keys=keys)


def _create_environment() -> Environment:
    environment = Environment(
        loader=PackageLoader("ledger.audit.report"),
        autoescape=True,
        finalize=_format_output,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters |= {"value": partial(format_value, limit=None), "count": format_count}
    environment.filters |= {"omitted": format_omitted, "settings_key": _get_settings_key}
    environment.globals.update(label_equal_values=label_equal_values, setting_titles=_SETTING_TITLES)
    environment.globals.update(describe_source_edits=describe_source_edits, merge_source_edits=merge_source_edits)
    environment.globals.update(describe_setting=_describe_setting, effect_labels=EFFECT_LABELS)
    environment.globals.update(describe_clock_steps=describe_clock_steps)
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
