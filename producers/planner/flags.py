"""Define the result of a guard. The guards themselves are listed in ``guards.table``."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from ledger.plan.holds import Hold, Waiver
from producers.planner.extract.records import SourceRecord


class NodeChange(NamedTuple):
    """The release of a node, or any delete that has the node in its cascade."""

    action: Literal["delete", "release"]
    node_id: str


PlannedSubject = SourceRecord | NodeChange
"""What a guard flags while the changes are still being planned. A record stands for the write of its row."""


class Flag[Subject](NamedTuple):
    """One reason why something must wait for a person.

    A guard sets the first three attributes. The other two come from its row in the table.

    Attributes:
        subject: The target of a change or, before the plan is finished, a ``PlannedSubject``.
        is_waivable: False if the guard's option does not answer for this case, such as an edit that somebody has kept.
        waiver: The option that gives the answer in advance.
        position: The number of the guard's row.
    """

    subject: Subject
    hold: Hold
    is_waivable: bool = True
    waiver: Waiver | None = None
    position: int = 0


@dataclass(frozen=True, slots=True)
class RaisedFlags:
    """The flags that were raised before the plan was finished. Their changes are planned as usual.

    A row or a node keeps one flag of each cause, so that no question hides another. They are in the order of the table.
    """

    by_row: Mapping[SourceRecord, Sequence[Flag[PlannedSubject]]] = field(default_factory=dict)
    by_node: Mapping[NodeChange, Sequence[Flag[PlannedSubject]]] = field(default_factory=dict)

    def add(self, flags: Sequence[Flag[PlannedSubject]]) -> RaisedFlags:
        """Return a copy with further flags."""
        if not flags:
            return self
        by_row, by_node = dict(self.by_row), dict(self.by_node)
        for flag in flags:
            subject = flag.subject
            if isinstance(subject, NodeChange):
                by_node[subject] = _join(by_node.get(subject, ()), flag)
            else:
                by_row[subject] = _join(by_row.get(subject, ()), flag)
        return RaisedFlags(by_row, by_node)


def _join(flags: Sequence[Flag[PlannedSubject]], new: Flag[PlannedSubject]) -> Sequence[Flag[PlannedSubject]]:
    """Of two flags with the same cause, keep that of the later guard in the table, or else the older one."""
    joined = [new]
    for flag in flags:
        if flag.hold.cause != new.hold.cause:
            joined.append(flag)
        elif flag.position >= new.position:
            return flags
    return sorted(joined, key=lambda flag: flag.position)
