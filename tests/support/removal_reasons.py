"""Check the planner's verdicts on the objects that have left a source.

As a plug-in, this module fails every test in whose process the planner leaves such an object without a reason.

The random histories also check that each reason is true. A history runs a pass inside :func:`record_verdicts`, states
what it knows about that pass as :class:`PassFacts`, and gives both to :func:`iter_false_verdicts`. Suppose that sw1 has
left the sheet, and that the review of a waiting request lists its delete. The verdict ``APPROVAL`` is then possible.
``KEPT`` is false because nobody has kept sw1, and ``SKIPPED_ROW`` is false because no row is faulty.

The facts come from the history's rows and decisions, from the reviews and from Infrahub, never from the planner. If you
teach a history a new kind of edit, add its consequences to its facts. A pass that makes no plan has no verdicts.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import contextmanager
from dataclasses import dataclass
from typing import NamedTuple
from unittest import mock

import pytest

from ledger.lifecycle.run import Run
from producers.planner import pipeline
from producers.planner.model import ComputedPlan, PlanningContext
from producers.planner.reasons import Reason
from producers.planner.report.removals import Removal, TriagedChanges


class Verdicts(NamedTuple):
    """The verdicts of one plan of a source, by node id."""

    source: str
    removals: dict[str, Removal]


@dataclass(frozen=True, kw_only=True)
class PassFacts:
    """What a history knows about one pass from its rows, its decisions, the reviews and Infrahub's contents.

    Nothing here may come from the planner. Each set has node ids. A node is in neither ``left`` nor ``with_row`` if the
    history cannot tell whether a row describes it. Such a node needs no verdict, but any verdict must be possible.

    Attributes:
        existing: The nodes that were in Infrahub before the pass.
        left: The existing nodes that this source has synced, and that certainly have no row any longer.
        with_row: The nodes that certainly have a good row.
        deleted: The nodes that the pass has deleted.
        waiting: The nodes whose deletes a waiting request, a queued run or a Proposed Change lists after the pass.
        prunes: Whether the pass prunes.
        kept: The nodes that a person may have kept.
        rejected: The nodes whose deletes the review of a rejected request lists.
        referenced: The nodes that a row may still refer to, with their parts.
        in_doubt: The nodes that a faulty row may describe.
        unknown: The nodes whose rows lack a value that a filter needs.
        repeated: The nodes of the kinds in which a row id repeats.
        renamed: The nodes that may be part of a rename which nobody has confirmed.
        ambiguous: The nodes whose key another node has too.
        shared: The nodes that another source has had a row for.
        adopted: The nodes that apply-ledger did not create.
        in_grace: The nodes whose deletes may have to wait for a grace period.
        needed: The nodes whose deletes may be blocked by an object that stays.
        undelivered: The nodes whose deletes wait in a Proposed Change, or may have been lost with a failed write.
        has_older_request: Whether an earlier request or a Proposed Change is open. Further deletes may wait for it.
        has_rejected_replacement: Whether a replacement is rejected. That also rejects the old node's delete.
        has_failed_write: Whether Infrahub has refused a write of this source.
    """

    existing: Set[str]
    left: Set[str]
    with_row: Set[str]
    deleted: Set[str]
    waiting: Set[str]
    prunes: bool
    kept: Set[str] = frozenset()
    rejected: Set[str] = frozenset()
    referenced: Set[str] = frozenset()
    in_doubt: Set[str] = frozenset()
    unknown: Set[str] = frozenset()
    repeated: Set[str] = frozenset()
    renamed: Set[str] = frozenset()
    ambiguous: Set[str] = frozenset()
    shared: Set[str] = frozenset()
    adopted: Set[str] = frozenset()
    in_grace: Set[str] = frozenset()
    needed: Set[str] = frozenset()
    undelivered: Set[str] = frozenset()
    has_older_request: bool = False
    has_rejected_replacement: bool = False
    has_failed_write: bool = False


class Condition(NamedTuple):
    """The nodes for which a reason can be true, and a clause that says why it is false for any other node."""

    node_ids: Set[str]
    objection: str


class FalseVerdict(NamedTuple):
    """A node, and a clause that says what is wrong with its verdict, such as "has left, but has no verdict"."""

    node_id: str
    detail: str


def is_rejected_replacement(run: Run) -> bool:
    """Return whether a person has rejected the run's request to replace an object that may only have been renamed."""
    return run.approval is not None and run.approval.state == "rejected" and "similar_key" in run.approval.causes


def build_conditions(facts: PassFacts) -> Mapping[Reason, Condition]:
    """Return when each reason is possible. A new member of ``Reason`` needs an entry here."""
    nothing: Set[str] = frozenset()
    failing = facts.existing if facts.has_failed_write else facts.in_doubt
    undecided = facts.existing - facts.deleted if facts.has_older_request else facts.waiting
    refused = facts.renamed if facts.has_rejected_replacement else nothing
    if facts.rejected:  # A delete is also skipped if it needs a rejected one.
        refused = facts.existing
    return {
        Reason.SKIPPED_ROW: Condition(facts.in_doubt, "no faulty row can describe it"),
        Reason.UNREADABLE_ROW: Condition(facts.in_doubt, "no faulty row can describe it"),
        Reason.REPEATED_ROW: Condition(facts.repeated, "no row id of its kind repeats"),
        Reason.MISSING_LIST: Condition(nothing, "no history makes rows from a list"),
        Reason.UNKNOWN_VALUE: Condition(facts.unknown, "no filter lacks a value of its row"),
        Reason.SCHEMA_EXTENSION: Condition(nothing, "no history extends the schema"),
        Reason.RENAME_QUESTION: Condition(facts.renamed, "it is part of no rename"),
        Reason.UNMAPPED_KIND: Condition(nothing, "no history removes a kind from its mapping"),
        Reason.REFERENCED: Condition(facts.referenced, "no row refers to it"),
        Reason.NO_OWN_KEY: Condition(facts.ambiguous, "no other node has its key"),
        Reason.OTHER_SOURCE: Condition(facts.shared, "no other source has had it"),
        Reason.NOT_PRUNING: Condition(nothing if facts.prunes else facts.existing, "the pass prunes"),
        Reason.ADOPTED: Condition(facts.adopted, "apply-ledger created it"),
        Reason.GRACE_PERIOD: Condition(facts.in_grace, "it has no grace period to wait for"),
        Reason.BLOCKED: Condition(facts.needed, "no object that stays needs it"),
        Reason.KEPT: Condition(facts.kept, "nobody has kept it"),
        Reason.KEPT_AFTER_RETURN: Condition(facts.kept, "nobody has kept it"),
        Reason.REJECTED: Condition(refused, "nobody has rejected a delete"),
        Reason.FAILING: Condition(failing, "no row is faulty, and no write has failed"),
        Reason.UNSELECTED: Condition(nothing, "no history uses --only"),
        Reason.APPROVAL: Condition(undecided, "no waiting request lists it"),
        Reason.DELETED: Condition(facts.deleted | facts.undelivered, "it is still in Infrahub"),
        Reason.UNEXPLAINED: Condition(nothing, "every verdict needs a reason"),
    }


def iter_false_verdicts(facts: PassFacts, plans: Sequence[Verdicts]) -> Iterator[FalseVerdict]:
    """Yield each verdict that is missing, surplus or impossible.

    ``plans`` are those of one pass, in order. A pass that takes the shortcut has none. If a pass plans twice, the
    second plan has no verdicts on the nodes that the first plan has deleted.
    """
    conditions = build_conditions(facts)
    already_deleted: set[str] = set()
    for plan in plans:
        for node_id in sorted(facts.left - already_deleted - plan.removals.keys()):
            yield FalseVerdict(node_id, "has left, but has no verdict")
        for node_id, removal in plan.removals.items():
            verdict = f"has the verdict {removal.reason.name} ({removal.why.clause})"
            condition = conditions[removal.reason]
            if node_id in facts.with_row:
                yield FalseVerdict(node_id, f"{verdict}, but it has a good row")
            elif node_id not in condition.node_ids:
                yield FalseVerdict(node_id, f"{verdict}, but {condition.objection}")
            if removal.reason is Reason.DELETED:
                already_deleted.add(node_id)
    if plans:
        for node_id in sorted(facts.deleted - already_deleted):
            yield FalseVerdict(node_id, "was deleted without the verdict DELETED")


def list_reasons(plans: Sequence[Verdicts]) -> list[str]:
    """Return a text such as "verdict kept" for each verdict, with which a history counts its situations."""
    return [f"verdict {removal.reason.name.lower()}" for plan in plans for removal in plan.removals.values()]


@contextmanager
def record_verdicts() -> Iterator[list[Verdicts]]:
    """Yield a list that receives the verdicts of each plan which this process makes inside the block."""
    recorded: list[Verdicts] = []
    decide_removals = pipeline.decide_removals  # type: ignore[attr-defined]

    def decide_and_record(context: PlanningContext, computed: ComputedPlan, triaged: TriagedChanges) -> list[Removal]:
        removals = decide_removals(context, computed, triaged)
        by_node = {removal.node_id: removal for removal in removals}
        assert len(by_node) == len(removals), "A node has two verdicts."
        recorded.append(Verdicts(context.source, by_node))
        return removals

    with mock.patch.object(pipeline, "decide_removals", decide_and_record):
        yield recorded


@pytest.fixture(autouse=True)
def verdicts() -> Iterator[list[Verdicts]]:
    """Return the verdicts of the test's plans, and fail the test afterwards if any of them is ``UNEXPLAINED``."""
    with record_verdicts() as recorded:
        yield recorded
    for source, removals in recorded:
        unexplained = [node_id for node_id, removal in removals.items() if removal.reason is Reason.UNEXPLAINED]
        if unexplained:
            pytest.fail(f"A plan of {source} has no reason for the nodes {unexplained}.", pytrace=False)
