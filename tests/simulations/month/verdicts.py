"""What the month knows about the objects that have left a source, in the terms of ``tests.support.removal_reasons``."""

from collections import Counter
from collections.abc import Iterable, Sequence, Set

from ledger.lifecycle.held_changes import HeldClaim
from tests.simulations.month.history import History, Outcome
from tests.simulations.month.model import ENDPOINTS
from tests.simulations.month.nodes import Nodes
from tests.simulations.month.person import Held
from tests.support.removal_reasons import PassFacts, Verdicts, iter_false_verdicts


def require_true_verdicts(
    history: History,
    outcome: Outcome,
    plans: Sequence[Verdicts],
    *,
    before: Nodes,
    held: Sequence[Held],
    proposed: Sequence[Held],
) -> None:
    """Raise ``AssertionError`` with all false verdicts of a pass. Cables are not among the nodes, and are left out."""
    source = outcome.source
    settings, items = history.model.sources[source], history.model.export(source)
    with_row = history.find_described(source, before)
    has_faulty_row = any(item.typos or item.missing_column for item in items) or bool(history.model.twins)
    rejected = _find_deleted(change for change in held if change.approval.state == "rejected")
    unrejected = [change for change in held if change.approval.state != "rejected"]  # An approved run may be queued.
    facts = PassFacts(
        existing=before.keys(),
        left=history.find_departed(source, before) - _find_doubted(held, before),
        with_row=with_row,
        deleted=before.keys() - outcome.nodes.keys(),
        waiting=_find_deleted([*unrejected, *proposed]),
        prunes=settings.prune,
        kept=rejected,
        rejected=rejected,
        in_doubt=before.keys() if has_faulty_row else set(),
        ambiguous=_find_namesakes(before),
        shared=_include_children(history.find_shared(source), before),
        adopted=_include_children(history.hand_made, before),
        in_grace=before.keys() if settings.has_grace_period else history.find_in_grace(before),
        needed=_find_needed(outcome.nodes) | _find_sensors_of_dropped_places(outcome.nodes, with_row),
        undelivered=before.keys() if outcome.had_fault else _find_deleted(proposed),
        has_older_request=bool(outcome.earlier_requests or proposed),
        has_failed_write=outcome.had_fault,
    )
    known_plans = []
    for plan in plans:
        removals = {node_id: removal for node_id, removal in plan.removals.items() if node_id in before}
        known_plans.append(plan._replace(removals=removals))
    violations = [f"{before[node_id]} {detail}." for node_id, detail in iter_false_verdicts(facts, known_plans)]
    if violations:
        raise AssertionError("\n".join(violations))


def _find_deleted(changes: Iterable[Held]) -> set[str]:
    """Return the nodes that some changes delete or release. A release starts the grace period of a delete."""
    node_ids: set[str] = set()
    for held in changes:
        node_ids.update(member.id for member in held.change.cascade)
        if isinstance(held, HeldClaim) and held.is_release:
            node_ids.add(held.target)
    return node_ids


def _find_doubted(held: Sequence[Held], nodes: Nodes) -> set[str]:
    """Return the nodes whose row id another row seems to have taken, and their children. That row may be theirs."""
    return _include_children({change.target for change in held if change.is_doubted_rename}, nodes)


def _include_children(node_ids: Set[str], nodes: Nodes) -> set[str]:
    """Return the ids of some nodes, and of their children."""
    return {node.id for node in nodes.values() if node.id in node_ids or node.parent_id in node_ids}


def _find_namesakes(nodes: Nodes) -> set[str]:
    keys = {node.id: (ENDPOINTS[node.kind], node.parent_id, node.name) for node in nodes.values()}
    counts = Counter(keys.values())
    return {node_id for node_id, key in keys.items() if counts[key] > 1}


def _find_sensors_of_dropped_places(nodes: Nodes, with_row: Set[str]) -> set[str]:
    """Return the sensors whose place has left the source but stays. A part is not deleted without its whole."""
    return {node.id for node in nodes.values() if "place" in node.peer_ids and node.peer_ids["place"] not in with_row}


def _find_needed(nodes: Nodes) -> set[str]:
    """Return the nodes that have a child or that another node refers to, and their children."""
    needed: set[str | None] = set()
    for node in nodes.values():
        needed.update([node.parent_id, *node.peer_ids.values()])
    needed.discard(None)
    return {node.id for node in nodes.values() if node.id in needed or node.parent_id in needed}
