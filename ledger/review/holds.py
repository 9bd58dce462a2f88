"""Functions that group a plan's changes by the reason why they need approval.

Such a reason is called a *hold*. For example, a plan may have one hold because it deletes most devices, and another
hold because it overwrites a manual edit. A review lists the affected changes under each hold.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ledger.core.text import join_reasons, split_sentences
from ledger.plan.holds import Hold, HoldCause, label_cause, select_holds
from ledger.plan.saved import Resource


class HeldChanges(NamedTuple):
    """The holds that people see under one label, and their changes.

    Attributes:
        label: Such as "source changed".
        holds: The holds that have this label.
        changes: The held changes. Empty if the plan does not identify them, as when the writer added the hold.
    """

    label: str
    holds: list[Hold]
    changes: list[Resource]

    @property
    def reason(self) -> str:
        """A clause that completes "They wait, because ...". Advice that several holds share follows the last one."""
        clauses: dict[str, None] = {}  # An ordered set.
        for hold in self.holds:
            *sentences, last_clause = split_sentences(hold.reason)
            for clause in [*(sentence.removesuffix(".") for sentence in sentences), last_clause]:
                clauses.pop(clause, None)
                clauses[clause] = None
        return join_reasons(clauses)


def group_by_cause(holds: Sequence[Hold], changes: Iterable[Resource]) -> list[HeldChanges]:
    """Group ``changes`` by hold label, keeping their order. A change with several holds is in several groups."""
    # A change records only its cause, so a label depends on all holds of that cause, and not on one hold alone.
    labels: dict[tuple[HoldCause, bool], str] = {}
    for cause, keeps_object in dict.fromkeys(map(_get_cause, holds)):
        labels[cause, keeps_object] = label_cause(cause, holds, keeps_object=keeps_object)

    groups = {}
    for label in dict.fromkeys(labels.values()):
        labelled = [hold for hold in holds if labels[_get_cause(hold)] == label]
        groups[label] = HeldChanges(label, labelled, [])
    for change in changes:
        for cause, keeps_object in list_causes(change):
            if own_holds := select_holds(holds, cause, keeps_object=keeps_object):
                groups[labels[_get_cause(own_holds[0])]].changes.append(change)
    return list(groups.values())


def _get_cause(hold: Hold) -> tuple[HoldCause, bool]:
    return hold.cause, hold.field is not None


def list_causes(resource: Resource) -> list[tuple[HoldCause, bool]]:
    """Return each cause that holds a change, and whether its object stays. Together they make a hold's label."""
    loss = resource.change.loss if resource.change else None
    if loss is not None:
        return [(loss.cause, bool(loss.fields))]
    if resource.line is None or resource.line.hold is None:
        return []
    causes = dict.fromkeys([resource.line.hold, *resource.line.hidden_holds])
    return [(cause, resource.action == "update") for cause in causes]
