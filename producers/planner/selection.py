"""``--only``: the part of a full plan that concerns some kinds and named objects.

The pipeline plans every object and the guards judge all of it. Only then does a :class:`Selection` narrow the plan to
the selected changes and those that they need. Each value of ``--only`` is a *term*: a kind, or the name of an object.
:func:`find_named_objects` finds the objects of a term, and :func:`explain_selection` reports on them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

from ledger.approvals import HeldChange
from ledger.core.errors import UsageError
from ledger.core.text import escape_text, shorten_text, with_close_match
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_name, format_object, list_spellings, quote_object
from ledger.plan.manifest import Hold
from ledger.plan.model import collect_removed, list_deletes
from ledger.plan.report import SelectedObject, SelectedOutcome
from ledger.plan.split import PlanContent, find_dependants, find_needed, skip_changes
from producers.planner.coverage import SOURCE_ID, get_source_id
from producers.planner.decisions import Earlier
from producers.planner.extract.records import UNKNOWN_PART, ExcludedRow, SourceRecord
from producers.planner.model import ComputedPlan, Context, Matches

if TYPE_CHECKING:  # That module imports this one.
    from producers.planner.triage import PlanPart

_SEPARATOR = " / "

_Verdict = tuple[SelectedOutcome, str]


class Selection:
    """The kinds and objects that ``PlanOptions.only`` names.

    Selected objects are recognised by the *line keys* of their coverage lines (:func:`get_line_key`). The line key of
    a change is its target.

    Attributes:
        named: The objects of each term that is not a kind. There are none if it is in neither side.

    Raises:
        UsageError: A term fits several unrelated objects.
    """

    def __init__(self, context: Context, matches: Matches) -> None:
        self._context = context
        self._kinds: set[str] = set()
        names = []
        for term in context.options.only:
            if term in context.schema.kinds:
                self._kinds.update(context.schema.concrete_kinds(term))
            else:
                names.append(term)
        self.named = find_named_objects(context, matches, names)
        self._objects = list(chain.from_iterable(self.named.values()))
        self._line_keys = {key for item in self._objects for key in item.line_keys}

    def narrow_problems(self, computed: ComputedPlan) -> ComputedPlan:
        """Return a plan that reports only what keeps selected objects back. Only their own errors can refuse it."""
        matches = computed.matches
        records = {record for record in matches.unidentified if record.kind in self._kinds}
        records.update(row.record for row in matches.rows if row.kind in self._kinds)
        records.update(item.record for item in self._objects if item.record is not None)
        return replace(
            computed,
            coverage=[line for line in computed.coverage if self._selects_line(line)],
            findings=computed.problems.list_errors(among=records),
            problems=computed.problems.narrow(records),
        )

    def narrow_changes(self, content: PlanContent) -> PlanContent:
        """Return the selected changes with those that they need, and the lines of the other selected objects."""
        selected = {line.target for line in content.coverage if line.target and self._selects_line(line)}
        selected.update(claim.node for claim in content.claims or () if self._selects(claim.kind, claim.node))

        reasons = self._find_excluded(content, selected)
        content = skip_changes(content, reasons)
        targets = find_needed(content, selected - reasons.keys())
        targets |= self._find_following_claims(content, targets)

        coverage = [line for line in content.coverage if line.target in targets or self._selects_line(line)]
        # A recorded delete is not a change, so it is never among the targets. It stays if its line does.
        kept_ids = {line.operation_id for line in coverage}
        operations = [item for item in content.operations if item.target in targets or item.operation_id in kept_ids]
        claims = None if content.claims is None else [claim for claim in content.claims if claim.node in targets]
        return PlanContent(operations, coverage, claims)

    def narrow_context(self, content: PlanContent) -> Context:
        """Return the context in which the narrowed plan ``content`` is divided into its safe and its held part.

        A pass withdraws each earlier change that its plan lacks, but a narrowed plan lacks most. This context therefore
        hides all rejections, and the waiting changes that are not selected. It also keeps the confirmed fingerprints,
        because only a full pass can confirm new settings.
        """
        ledger, targets, shared_runs = self._context.ledger, content.targets, self._find_shared_runs()
        waiting = []
        for change in ledger.waiting:
            is_selected = change.target in targets or self.has_change(change)
            if is_selected and change.approval.run_id not in shared_runs:
                waiting.append(change)
        waiting_claims = []
        for held in ledger.waiting_claims:
            if self._selects(held.claim.kind, held.target) and held.approval.run_id not in shared_runs:
                waiting_claims.append(held)
        narrowed = replace(ledger, waiting=waiting, waiting_claims=waiting_claims, rejected=())
        sync = replace(self._context.sync, fingerprints=ledger.fingerprints or None)
        return replace(self._context, ledger=narrowed, sync=sync)

    def find_left_waiting(self) -> dict[str, str]:
        """Return the run id of each waiting change that this pass must not withdraw or replace, by target."""
        ledger, shared_runs = self._context.ledger, self._find_shared_runs()
        waiting: list[Earlier] = [*ledger.waiting, *ledger.waiting_claims]
        return {change.target: change.approval.run_id for change in waiting if change.approval.run_id in shared_runs}

    def _find_shared_runs(self) -> set[str]:
        """Return the waiting runs that this pass leaves alone, because they have a dependant which is not selected.

        Withdrawing a change also withdraws its dependants, and this pass would not ask for that one again.
        """
        waiting = self._context.ledger.waiting
        return {change.approval.run_id for change in waiting if change.is_dependant and not self.has_change(change)}

    def _find_excluded(self, content: PlanContent, selected: Set[str]) -> dict[str, str]:
        """Return why some changes cannot be part of this pass, even if a selected change needs them, by target.

        These are the deletes and releases that are not selected, the changes that wait in a run which this pass leaves
        alone, and the dependants of both.
        """
        reasons = self._find_unselected_removals(content, selected)
        obstacles = dict(reasons)  # For each excluded change, how the reason of one of its dependants names it.
        planned = content.targets
        for target, run_id in self.find_left_waiting().items():
            if target in planned:
                obstacles[target] = f"a change that waits in run {run_id}"
                reasons[target] = f"it waits in run {run_id}, along with changes that are not selected"
        for dependant, needed in find_dependants(content, obstacles).items():
            reasons[dependant] = f"it needs {obstacles[needed]}"
        return reasons

    def _find_unselected_removals(self, content: PlanContent, selected: Set[str]) -> dict[str, str]:
        """Describe each release and each delete that is not selected, by target. A selected delete has its cascade."""
        deletes = list_deletes(content.operations)
        cascaded = collect_removed([delete for delete in deletes if delete.target in selected])
        removals = {}
        for claim in content.claims or ():
            is_selected = claim.node in selected or claim.node in cascaded
            if self._is_release(claim) and not is_selected:
                removals[claim.node] = f"the release of {claim.kind} {claim.node}, which is not selected"
        for delete in deletes:
            if delete.target not in selected:
                label = format_object(delete.kind, delete.identity)
                removals[delete.target] = f"the delete of {label}, which is not selected"
        return removals

    def _find_following_claims(self, content: PlanContent, targets: Set[str]) -> set[str]:
        """Return the claims on other objects that merely record what the changes ``targets`` do to those objects.

        Examples are the claims on the interfaces of a device that is renamed or deleted.
        """
        removed = collect_removed([operation for operation in content.operations if operation.target in targets])
        following = set()
        for claim in content.claims or ():
            needs_only_targets = bool(claim.needs) and set(claim.needs) <= targets
            if claim.node in removed or (needs_only_targets and not self._is_release(claim)):
                following.add(claim.node)
        return following

    def _is_release(self, change: ClaimChange) -> bool:
        """Return whether the source stops mapping an object. A claim without an identity has only links to it."""
        previous = self._context.claims.get_own_claim(change.node)
        was_mapped = previous is not None and previous.identity is not None
        return was_mapped and (change.claim is None or change.claim.identity is None)

    def _selects(self, kind: str, line_key: str) -> bool:
        return kind in self._kinds or line_key in self._line_keys

    def _selects_line(self, line: CoverageLine) -> bool:
        return self._selects(line.kind, get_line_key(line))

    def has_change(self, change: HeldChange) -> bool:
        """Return whether the object of an earlier change is selected."""
        return self._selects(change.operation.kind, change.target)


# Finding the objects that a user names


class NamedObject(NamedTuple):
    """An object under one of its names. A node that is being renamed has two.

    Attributes:
        name: As ``format_name`` gives it. ``UNKNOWN_PART`` stands for a parent whose name cannot be told.
        line_keys: Those of the lines that it can have, starting with its target. An ``excluded`` row has none.
        record: Its row, unless it has none or that is ``excluded``.
    """

    kind: str
    name: str
    line_keys: tuple[str, ...] = ()
    node_id: str | None = None
    record: SourceRecord | None = None
    excluded: ExcludedRow | None = None


def get_line_key(line: CoverageLine) -> str:
    """Return the node id of a line's object, or else the id of its create, or else its place in the source."""
    if line.destination_id is not None:
        return line.destination_id
    if SOURCE_ID in line.identity:
        return f"{line.entry_index}:{line.identity[SOURCE_ID]}"
    return line.operation_id or canonical_operation_id("create", line.kind, line.identity)


def find_named_objects(context: Context, matches: Matches, terms: Sequence[str]) -> dict[str, list[NamedObject]]:
    """Return the objects that each term names, such as ``sw1 / eth0``, ``DcimDevice sw1`` or a node id.

    Objects of the same kind and name are found together, such as a new one and the one that it replaces.

    Raises:
        UsageError: A term fits several unrelated objects.
    """
    if not terms:
        return {}
    whole: dict[str, list[NamedObject]] = defaultdict(list)  # By full name, with or without the kind, and by id.
    by_last_part: dict[str, list[NamedObject]] = defaultdict(list)
    for item in iter_objects(context, matches):
        target = item.line_keys[:1]  # Empty for an excluded row.
        for spelling in {*list_spellings(item.kind, item.name), *target}:
            whole[spelling].append(item)
        by_last_part[_get_last_part(item.name)].append(item)

    found = {}
    for term in terms:
        kind, _, name = term.partition(" ")
        if kind in context.schema.kinds:
            kinds = context.schema.concrete_kinds(kind)
            similar = [item for item in by_last_part[_get_last_part(name)] if item.kind in kinds]
        else:
            name, similar = term, by_last_part[_get_last_part(term)]
        found[term] = _choose_objects(term, whole.get(term) or _match_in_part(name, similar))
    return found


def iter_objects(context: Context, matches: Matches) -> Iterator[NamedObject]:
    """Yield every object of both sides under each of its names."""
    for row in matches.rows:
        node = matches.get_node(row)
        name = format_name(row.ref.identity)
        if node is not None:
            yield NamedObject(row.kind, name, (node.id,), node.id, row.record)
        else:  # It is created, or else skipped with a line that may name it by its place in the source.
            create_id = canonical_operation_id("create", row.kind, row.ref.identity)
            yield NamedObject(row.kind, name, (create_id, _get_record_key(row.record)), record=row.record)
    for record in matches.unidentified:
        identifiers = context.mapping.kinds[record.kind].identifiers
        values = {name: record.values[name] for name in identifiers if name in record.values}
        name = UNKNOWN_PART + _SEPARATOR + format_name(values)
        yield NamedObject(record.kind, name, (_get_record_key(record),), record=record)
    for node in context.destination.nodes.values():
        own_row = matches.get_row(node.id)
        if own_row is None or own_row.ref != node.ref:
            name = format_name(node.identity or {"id": node.id})
            yield NamedObject(node.kind, name, (node.id,), node.id, own_row.record if own_row else None)
    records = [*matches.unidentified, *(row.record for row in matches.rows)]
    included = {(record.kind, record.entry.endpoint, record.row_number) for record in records}
    for excluded in context.sync.excluded_rows.values():
        entry = excluded.entry
        if (entry.kind, entry.endpoint, excluded.row_number) not in included:  # Another entry may map the row.
            yield NamedObject(entry.kind, excluded.name, excluded=excluded)


def _get_record_key(record: SourceRecord) -> str:
    return f"{record.entry.index}:{get_source_id(record)}"


def _get_last_part(name: str) -> str:
    return name.rpartition(_SEPARATOR)[2]


def _match_in_part(name: str, objects: Sequence[NamedObject]) -> list[NamedObject]:
    """Return the objects whose names end with ``name``, as ``ams / sw1 / eth0`` ends with ``sw1 / eth0``.

    If there are none, return those that may have the name, such as an ``eth0`` whose device is unknown.
    """
    ending = _SEPARATOR + name
    certain = [item for item in objects if (_SEPARATOR + item.name).endswith(ending)]
    if certain:
        return certain
    incomplete = [item for item in objects if item.name.startswith(UNKNOWN_PART + _SEPARATOR)]
    return [item for item in incomplete if ending.endswith(item.name.removeprefix(UNKNOWN_PART))]


def _choose_objects(term: str, objects: Sequence[NamedObject]) -> list[NamedObject]:
    """Return each object once, or raise ``UsageError`` if they have different kinds or names.

    Rows that a filter has excluded are returned only if no other row fits, because they then explain the term.
    """
    mapped = {item.line_keys[0]: item for item in objects if item.excluded is None}  # By target.
    choices = sorted({f"{item.kind} {item.name}" for item in mapped.values()})
    if len(choices) > 1:
        raise UsageError(
            f"--only '{escape_text(term)}' fits {len(choices):,} objects.",
            next_action=f"use one of these instead: {shorten_text(', '.join(map(repr, choices)), 500)}",
        )
    if any(item.record for item in mapped.values()):
        return list(mapped.values())
    excluded = {(item.kind, item.name, item.excluded.filter): item for item in objects if item.excluded}
    return [*excluded.values(), *mapped.values()]


# Explaining what the pass does about each named object


def explain_selection(
    context: Context, computed: ComputedPlan, selection: Selection, parts: Sequence[PlanPart]
) -> list[SelectedObject]:
    """Return the result for each named object, given the full plan and the ``parts`` that are saved."""
    verdicts = _judge_cascades(computed, parts)
    left_waiting = selection.find_left_waiting()
    for part in parts:
        for line in part.content.coverage:
            key = get_line_key(line)
            is_left_waiting = key in left_waiting and line.action == "skip"
            verdicts[key] = ("held", line.reason or "") if is_left_waiting else _judge_line(line, part.holds)

    results = []
    for term, objects in selection.named.items():
        results += [_explain_object(term, item, verdicts) for item in objects]
        if not objects:
            results.append(_explain_unknown(context, computed.matches, term))
    return results + _explain_unmapped_kinds(context, computed)


def _explain_unmapped_kinds(context: Context, computed: ComputedPlan) -> list[SelectedObject]:
    mapped = {entry.kind for entry in context.mapping.entries}
    mapped.update(line.kind for line in computed.coverage)  # A document needs no entry for what it deletes.
    results = []
    for term in context.options.only:
        if term in context.schema.kinds and mapped.isdisjoint(context.schema.concrete_kinds(term)):
            reason = "the source does not map this kind"
            results.append(SelectedObject(term=term, label=term, outcome="unknown", reason=reason))
    return results


def _explain_object(term: str, item: NamedObject, verdicts: Mapping[str, _Verdict]) -> SelectedObject:
    planned = [verdicts[key] for key in item.line_keys if key in verdicts]
    verdict: _Verdict
    if item.excluded is not None:
        verdict = "filtered", f"its row is excluded by {item.excluded.describe_filter()}"
    elif planned:
        verdict = planned[0]
    elif item.record is not None:
        verdict = "unchanged", "its row asks for no change"
    else:
        verdict = "no_row", "the source has no row for it, and it stays"
    label = quote_object(item.kind, item.name)
    if item.record is not None:
        label += f" ({item.record.location})"
    return SelectedObject(term=term, label=label, node_id=item.node_id, outcome=verdict[0], reason=verdict[1])


def _explain_unknown(context: Context, matches: Matches, term: str) -> SelectedObject:
    has_kind = term.partition(" ")[0] in context.schema.kinds
    known = {f"{item.kind} {item.name}" if has_kind else item.name for item in iter_objects(context, matches)}
    suggestion = with_close_match(term, known.union(context.schema.kinds))
    reason = f"neither the source nor the destination has a mapped object or a kind named {suggestion}"
    return SelectedObject(term=term, label=term, outcome="unknown", reason=reason)


def _judge_cascades(computed: ComputedPlan, parts: Sequence[PlanPart]) -> dict[str, _Verdict]:
    """Return the verdict on each object that would be deleted along with another, and so has no line, by node id."""
    outcomes: dict[str, SelectedOutcome] = {}
    for part in parts:
        outcomes.update(dict.fromkeys(part.content.targets, "held" if part.holds else "delete"))
    verdicts: dict[str, _Verdict] = {}
    for operation in computed.operations:
        for member in (operation.cascade or ())[1:]:
            reason = f"it is deleted only along with {format_object(operation.kind, operation.identity)}"
            verdicts[member.id] = outcomes.get(operation.target, "skipped"), reason
    return verdicts


def _judge_line(line: CoverageLine, holds: Sequence[Hold]) -> _Verdict:
    """Return the verdict on a line of a plan that has these ``holds``."""
    if line.action == "none":
        return "unchanged", line.reason or "its row and its node agree"
    if line.action == "skip":
        if line.problem or line.blocker:
            return "problem", line.reason or ""
        has_conflict = any(conflict.is_lost for conflict in line.conflicts)
        return ("conflict" if has_conflict else "skipped"), line.reason or ""
    if line.action == "remove" and line.differences:  # Only a recorded delete lists the observed values.
        return "no_row", "the source has no row for it, so its delete is recorded but not executed"

    outcome, description = _describe_change(line)
    if holds:
        reasons = " and ".join(hold.reason for hold in holds if hold.cause == line.hold)
        return "held", f"its {outcome} waits, because {reasons or 'it needs another held change'}"
    return outcome, f"{description}; {line.reason}" if line.reason else description


def _describe_change(line: CoverageLine) -> _Verdict:
    if line.action == "create":
        return "create", "no node matches its row"
    if line.action == "update":
        return "update", f"its row differs in {', '.join(sorted(line.differences))}"
    return "delete", "the source no longer has it"
