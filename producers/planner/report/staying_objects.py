"""Warn about the objects that have left the source, but stay in Infrahub (ADR 0030).

Suppose that router rtr1 is removed from ``devices.csv``, while ``ports.csv`` still has one of its ports. The plan has
no delete of rtr1, no problem and nothing to approve, so the sync is in sync. Only a warning can tell the user that the
router is still in Infrahub. The warning is therefore derived from the current state, rather than from the plan's
changes, and every pass repeats it.

An object can stay for the following reasons. This module reports those that nothing else reports:

================================================  ==========================================================
Reason                                            Reported
================================================  ==========================================================
A row of this source refers to the object.        Here, on every pass
Another source links to the object.               Here, on every pruning pass, unless its delete is blocked
Another source was the last to have the object.   Here, on every pruning pass
The object has no key of its own in Infrahub.     Here, on every pruning pass
Another source still has the object.              Here, once, because there is nothing to correct
The delete is blocked.                            As a problem
A skipped row may describe the object.            With that row
The delete waits for approval, or was rejected.   By ``triage``
The object is adopted, or in its grace period.    In ``Omissions``
================================================  ==========================================================
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ledger.core.text import format_count, format_sources
from ledger.plan.changes import Change
from ledger.plan.model import collect_removed
from ledger.plan.report import MAX_EXAMPLES
from producers.planner.extract.records import NodeRecord
from producers.planner.match.skipped import find_skipped_nodes
from producers.planner.model import ComputedPlan, PlanningContext, Referrer


class _Explanation(NamedTuple):
    """Why a node stays, as a clause, and what the user can do, as a sentence. Nodes are grouped by their remedy."""

    node: NodeRecord
    reason: str
    remedy: str = ""


def warn_about_staying_objects(
    context: PlanningContext, computed: ComputedPlan, changes: Iterable[Change]
) -> list[str]:
    """Return one warning for each remedy, with the objects that need it. ``changes`` are those that triage has left."""
    explanations: dict[str, _Explanation] = {}
    removed = collect_removed(computed.operations)
    for node in _list_dropped_nodes(context, computed):
        explanation = None
        if referrer := computed.matches.referenced.get(node.id):
            explanation = _explain_reference(node, referrer)
        elif context.options.prune_mode and node.id not in removed and node.id not in computed.blockers:
            explanation = _explain_unpruned(context, node)
        if explanation is not None:
            explanations[node.id] = explanation

    for change in changes:
        released = context.destination.nodes.get(change.target)
        if released is None or change.claim is None or released.id in explanations:
            continue
        if context.claims.is_used_by_others(released.id) and context.claims.is_release(change.claim):
            explanations[released.id] = _Explanation(released, _describe_other_users(context, released))

    by_remedy = defaultdict(list)
    for explanation in explanations.values():
        by_remedy[explanation.remedy].append(explanation)
    return [_format_warning(context.source, by_remedy[remedy]) for remedy in sorted(by_remedy)]


def _list_dropped_nodes(context: PlanningContext, computed: ComputedPlan) -> list[NodeRecord]:
    """Return the nodes that this source once had a row for, and that no source has a row for now."""
    if not context.is_sync or not context.records_deletes:
        return []
    claims, matches = context.claims, computed.matches
    dropped = []
    for node in matches.unmatched:
        had_row = node.id in claims.dropped or claims.is_mapped(node.id)
        if had_row and not claims.list_other_claimants(node.id):
            dropped.append(node)
    if not dropped:
        return []
    skipped = find_skipped_nodes(context, matches, computed.problems)  # These may not have left the source at all.
    return [node for node in dropped if node.id not in skipped]


def _explain_reference(node: NodeRecord, referrer: Referrer) -> _Explanation:
    target = "it" if referrer.peer.id == node.id else f"its {referrer.peer.short_label}"
    return _Explanation(
        node,
        reason=f"{referrer.record.location} still refers to {target}",
        remedy="To retire an object, remove or correct every row that refers to it. "
        "If the object is still in service, restore its own row.",
    )


def _explain_unpruned(context: PlanningContext, node: NodeRecord) -> _Explanation | None:
    """Return why a pruning pass does not delete a node, or None if the node is adopted or in its grace period."""
    if context.claims.is_used_by_others(node.id):
        remedy = "To retire an object, remove the links to it from the other source."
        return _Explanation(node, _describe_other_users(context, node), remedy)

    last_claimant = context.claims.get_last_claimant(node.id)
    if last_claimant is not None and last_claimant != context.source:
        remedy = "To retire an object, prune the source that had it last, or delete it in Infrahub."
        return _Explanation(node, f"{format_sources(last_claimant)} was the last to have it", remedy)

    if node.ref is None:
        reason = f"it cannot be identified ({node.unidentified_reason})"
    elif len(context.destination.find(node.ref)) > 1:
        reason = f"another object in Infrahub has the same key (the id of this one is {node.id})"
    elif not context.is_in_scope(node):
        reason = "the mapping covers only the default namespace"
    else:
        return None
    return _Explanation(node, reason, remedy="To retire an object, delete it in Infrahub.")


def _describe_other_users(context: PlanningContext, node: NodeRecord) -> str:
    claimants = context.claims.list_other_claimants(node.id)
    sources = claimants or context.claims.list_other_users(node.id)
    singular, plural = ("has", "have") if claimants else ("links to", "link to")
    verb = singular if len(sources) == 1 else plural
    return f"{format_sources(*sources)} still {verb} it"


def _format_warning(source: str, explanations: Sequence[_Explanation]) -> str:
    ordered = sorted(explanations, key=_rank_as_example)
    objects = format_count(len(ordered), "object")
    pronoun = "it" if len(ordered) == 1 else "them"
    sentences = [f"Infrahub keeps {objects}, although {format_sources(source)} no longer has {pronoun}."]
    for item in ordered[:MAX_EXAMPLES]:
        sentences.append(f"{item.node.short_label} stays, because {item.reason}.")
    if len(ordered) > MAX_EXAMPLES:
        sentences.append(f"This message leaves out {format_count(len(ordered) - MAX_EXAMPLES, 'more object')}.")
    sentences.append(ordered[0].remedy)
    return " ".join(sentences).rstrip()


def _rank_as_example(explanation: _Explanation) -> tuple[int, str]:
    """Put parents first, because devices are better examples than ports."""
    node = explanation.node
    return (0 if node.ref is None else node.ref.parents_first_key), node.label
