"""Read the warnings, problems and counts of a pass from its verdicts on removed objects (ADR 0030).

:data:`REPORTS` says how the user learns of each reason. A verdict describes the current state, rather than a change.
Every pass therefore repeats its warning or problem, for as long as the object stays.
"""

import heapq
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from ledger.core.errors import Finding
from ledger.core.text import format_count, format_sources
from ledger.plan.changes import Change, PlanContent
from ledger.plan.describe import format_object
from ledger.plan.grace import summarise_grace
from ledger.plan.report import MAX_EXAMPLES, DeleteCause, Omissions, Problem, UnprunedObject
from producers.errors import PlanningError
from producers.planner.deletes.screening import is_own
from producers.planner.extract.records import NodeRecord
from producers.planner.model import PlanningContext
from producers.planner.problems import RootCause
from producers.planner.reasons import Reason
from producers.planner.report.removals import Removal
from producers.planner.report.root_causes import Occurrence, group_occurrences


class Channel(Enum):
    """How the user learns of a verdict."""

    DOUBT_WARNING = auto()
    """A warning that the sync leaves the object alone, because the object may still be in the source."""
    WARNING = auto()
    """A warning that the object stays, although it has left the source."""
    PRUNING_WARNING = auto()
    """The same warning, but only if the pass prunes. Otherwise the object would stay anyway."""
    PROBLEM = auto()
    """A problem that names the object, so the sync is not ``in_sync``."""
    CAUSE = auto()
    """The stage that gave the reason reports a problem or makes a request, so the sync is not ``in_sync``."""
    COUNT = auto()
    """``Omissions`` counts the object, and ``status`` shows that count."""
    PLAN = auto()
    """The plan lists the object."""
    SETTINGS = auto()
    """The user has asked for this result, with an option or in the mapping."""


class Report(NamedTuple):
    """How a reason is reported.

    Attributes:
        advice: The next step. It is one or more sentences for a warning, and a clause for a problem.
        subject: The ``RootCause.subject`` of a problem.
        max_examples: How many objects a warning names.
    """

    channel: Channel
    advice: str = ""
    subject: str = ""
    max_examples: int = MAX_EXAMPLES


class _StayingNode(NamedTuple):
    node: NodeRecord
    clause: str


_MAX_UNPRUNED_EXAMPLES = 20
_CORRECT_ROWS = "The sync decides about these objects once the rows are corrected."

REPORTS: Mapping[Reason, Report] = {
    Reason.SKIPPED_ROW: Report(Channel.DOUBT_WARNING, _CORRECT_ROWS),
    Reason.UNREADABLE_ROW: Report(Channel.DOUBT_WARNING, _CORRECT_ROWS),
    Reason.REPEATED_ROW: Report(Channel.PROBLEM, "remove the repeated row, or export the file again", "copied row"),
    Reason.MISSING_LIST: Report(
        Channel.DOUBT_WARNING, "To remove these objects from the source, provide an empty list."
    ),
    Reason.UNKNOWN_VALUE: Report(
        Channel.DOUBT_WARNING, "Fill in the value. Until then, these objects are neither updated nor deleted."
    ),
    Reason.SCHEMA_EXTENSION: Report(Channel.CAUSE),
    Reason.RENAME_QUESTION: Report(Channel.CAUSE),
    Reason.UNMAPPED_KIND: Report(Channel.SETTINGS),
    Reason.REFERENCED: Report(
        Channel.WARNING,
        "To retire an object, remove or correct every row that refers to it. "
        "If the object is still in service, restore its own row.",
    ),
    Reason.NO_OWN_KEY: Report(Channel.PRUNING_WARNING, "To retire an object, delete it in Infrahub."),
    Reason.OTHER_SOURCE: Report(
        Channel.PRUNING_WARNING,
        "To retire an object, remove it from every source and prune them, or delete it in Infrahub.",
    ),
    Reason.NOT_PRUNING: Report(Channel.COUNT),
    Reason.ADOPTED: Report(Channel.COUNT),
    Reason.GRACE_PERIOD: Report(Channel.COUNT),
    Reason.BLOCKED: Report(Channel.CAUSE),
    Reason.KEPT: Report(Channel.COUNT),
    Reason.KEPT_AFTER_RETURN: Report(
        Channel.WARNING,
        "If an object is still in service, restore its row. Otherwise delete it in Infrahub, which ends only its own "
        "keep. The other objects of the same rejection stay kept.",
        max_examples=20,  # This warning is the only list of these objects.
    ),
    Reason.REJECTED: Report(Channel.CAUSE),
    Reason.FAILING: Report(Channel.CAUSE),
    Reason.UNSELECTED: Report(Channel.SETTINGS),
    Reason.APPROVAL: Report(Channel.CAUSE),
    Reason.DELETED: Report(Channel.PLAN),
    Reason.UNEXPLAINED: Report(
        Channel.PROBLEM,
        "report this as a fault of apply-ledger. To retire the object meanwhile, delete it in Infrahub",
        "unexplained removal",
    ),
}
"""How each reason is reported. A test checks that no reason is missing."""

_LINKED = Report(Channel.PRUNING_WARNING, "To retire an object, remove the links to it from the other source.")
"""A further warning for the reasons in ``_WITHOUT_DELETE``, if another source links to the object."""
_SHARED = Report(Channel.WARNING)
"""The warning about an object that another source still has. It has not left all its sources, so it has no verdict."""

_WITHOUT_DELETE = (Reason.NO_OWN_KEY, Reason.OTHER_SOURCE, Reason.ADOPTED, Reason.GRACE_PERIOD)
"""The reasons for which a pruning pass does not try the delete, and so does not find what would block it."""


# Counts


def add_removal_counts(context: PlanningContext, omissions: Omissions, removals: Sequence[Removal]) -> Omissions:
    """Return some omissions with the objects that are kept, adopted, unpruned or in a grace period."""
    unpruned = _list_unpruned(context, removals)
    examples = heapq.nsmallest(_MAX_UNPRUNED_EXAMPLES, unpruned, key=_rank_as_example)
    kept_by_run = Counter(removal.kept_by for removal in removals if removal.kept_by is not None)
    adopted = [removal for removal in removals if removal.reason is Reason.ADOPTED]
    grace_lines = [removal.grace_line for removal in removals if removal.grace_line is not None]
    counts = {
        "kept_objects": kept_by_run.total(),
        "kept_by_run": dict(sorted(kept_by_run.items())),
        "adopted_objects": len(adopted),
        "unpruned_objects": len(unpruned),
        "unpruned_examples": tuple(UnprunedObject(node_id=node.id, name=node.short_label) for node, _ in examples),
        "grace": summarise_grace(grace_lines),
    }
    return omissions.model_copy(update=counts)


def _list_unpruned(context: PlanningContext, removals: Iterable[Removal]) -> list[_StayingNode]:
    """Return the nodes that a pass without pruning leaves behind, and that nothing else reports."""
    if context.options.prune_mode:
        return []
    unpruned = []
    for removal in removals:
        # Only a pruning pass warns about a missing key. An object that another source had last counts for that source.
        is_own_without_key = removal.reason is Reason.NO_OWN_KEY and is_own(context, removal.node_id)
        if removal.reason is Reason.NOT_PRUNING or is_own_without_key:
            unpruned.append(_StayingNode(context.destination.nodes[removal.node_id], removal.why.clause))
    return unpruned


def list_delete_causes(removals: Iterable[Removal], content: PlanContent) -> list[DeleteCause]:
    """Return why a sync asks for the deletes of one of its plans. A cascade shares the cause of its delete."""
    deletes = {delete.target: delete for delete in content.deletes}
    labels_by_clause = defaultdict(list)
    for removal in removals:
        if removal.delete is not None and removal.node_id in deletes:
            labels_by_clause[removal.why.clause].append(format_object(removal.delete.kind, removal.delete.identity))

    causes = []
    for clause, labels in sorted(labels_by_clause.items()):
        labels.sort(key=lambda label: (len(label), label))  # The name of a port or a cable contains its device's name.
        causes.append(DeleteCause(clause=clause, count=len(labels), examples=labels[:MAX_EXAMPLES]))
    return causes


# Problems


def list_removal_problems(context: PlanningContext, removals: Iterable[Removal]) -> list[Problem]:
    """Return the problems of the objects that stay for a reason which nothing else reports as a problem."""
    occurrences = []
    for report, staying in _group_by_report(context, removals, [Channel.PROBLEM]).items():
        kinds: dict[str, str] = {}  # A switch and its ports share one problem, which is filed under the switch's kind.
        for node, clause in sorted(staying, key=_rank_as_example):
            message = f"The sync does not remove {node.short_label}, because {clause}."
            finding = Finding(code=PlanningError.code, message=message, next_action=report.advice)
            cause = RootCause(finding.code, kinds.setdefault(clause, node.kind), report.subject)
            occurrences.append(Occurrence(cause.key, node.short_label, finding))
    return group_occurrences(occurrences)


def _group_by_report(
    context: PlanningContext, removals: Iterable[Removal], channels: Sequence[Channel]
) -> dict[Report, list[_StayingNode]]:
    groups = defaultdict(list)
    for removal in removals:
        report = REPORTS[removal.reason]
        node = context.destination.nodes.get(removal.node_id)  # A cascade can have members that were not read.
        if report.channel in channels and node is not None:
            groups[report].append(_StayingNode(node, removal.why.clause))
    return dict(groups)


# Warnings


def warn_about_removals(context: PlanningContext, removals: Sequence[Removal], changes: Iterable[Change]) -> list[str]:
    """Return one warning for each remedy, with the objects that need it. ``changes`` are those that triage has left."""
    channels = [Channel.DOUBT_WARNING, Channel.WARNING]
    linked = {}
    if context.options.prune_mode:
        channels.append(Channel.PRUNING_WARNING)
        linked = _find_linked_nodes(context, removals)
    groups = _group_by_report(context, (removal for removal in removals if removal.node_id not in linked), channels)
    groups[_LINKED] = list(linked.values())

    warned = {item.node.id for staying in groups.values() for item in staying}
    shared = [item for item in _list_shared_releases(context, changes) if item.node.id not in warned]
    groups[_SHARED] = shared

    warnings = []
    for report in sorted(groups, key=lambda report: report.advice):
        if groups[report]:
            warnings.append(_format_warning(context.source, groups[report], report))
    return warnings


def _find_linked_nodes(context: PlanningContext, removals: Iterable[Removal]) -> dict[str, _StayingNode]:
    """Return the nodes that another source's links would keep in Infrahub, even if their present reason ended."""
    linked = {}
    for removal in removals:
        if removal.reason in _WITHOUT_DELETE and context.claims.is_used_by_others(removal.node_id):
            node = context.destination.nodes[removal.node_id]
            linked[node.id] = _StayingNode(node, _describe_other_users(context, node))
    return linked


def _list_shared_releases(context: PlanningContext, changes: Iterable[Change]) -> list[_StayingNode]:
    """Return the nodes that this plan leaves to another source. There is nothing to correct, so one pass says so."""
    shared = []
    for change in changes:
        node = context.destination.nodes.get(change.target)
        if node is None or change.claim is None:
            continue
        if context.claims.is_used_by_others(node.id) and context.claims.is_release(change.claim):
            shared.append(_StayingNode(node, _describe_other_users(context, node)))
    return shared


def _describe_other_users(context: PlanningContext, node: NodeRecord) -> str:
    claimants = context.claims.list_other_claimants(node.id)
    sources = claimants or context.claims.list_other_users(node.id)
    singular, plural = ("has", "have") if claimants else ("links to", "link to")
    verb = singular if len(sources) == 1 else plural
    return f"{format_sources(*sources)} still {verb} it"


def _format_warning(source: str, staying: Sequence[_StayingNode], report: Report) -> str:
    if report.channel is Channel.DOUBT_WARNING:
        kinds = {item.node.kind for item in staying}
        noun = f"{kinds.pop()} object" if len(kinds) == 1 else "object"
        sentences = [f"The sync leaves {format_count(len(staying), noun)} alone."]
    else:
        objects = format_count(len(staying), "object")
        pronoun = "it" if len(staying) == 1 else "them"
        sentences = [f"Infrahub keeps {objects}, although {format_sources(source)} no longer has {pronoun}."]
    for node, clause in sorted(staying, key=_rank_as_example)[: report.max_examples]:
        sentences.append(f"{node.short_label} stays, because {clause}.")
    omitted = len(staying) - report.max_examples
    if omitted > 0:
        sentences.append(f"This message leaves out {format_count(omitted, 'more object')}.")
    if report.advice:
        sentences.append(report.advice)
    return " ".join(sentences)


def _rank_as_example(item: _StayingNode) -> tuple[int, str]:
    """Put parents first, because devices are better examples than ports."""
    node = item.node
    return (0 if node.ref is None else node.ref.parents_first_key), node.label
