"""Group the changes of a request by the tickets that the source's change log gives them.

Suppose that a script shuts 30 ports without a ticket, and that two incidents shut one port each::

    INC-113     by ben       1 port
    INC-114     by ana       1 port
    No ticket   by script    30 ports

A ticket is the whole message of an edit. Edits without one are grouped by their author. Each change is in exactly one
group, because a write is never divided. If ben and the script have both edited one port, that port is therefore in a
group of its own that names both, and selecting ben's ticket does not select the script's edit.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from ledger.plan.coverage import SourceEdit, select_source_edits
from ledger.plan.ids import TargetId
from ledger.plan.saved import Resource
from ledger.review.changes import split_numbers


class _Attribution(NamedTuple):
    """What the changes of one group have in common."""

    tickets: tuple[str, ...]
    authors_without_ticket: tuple[str, ...]
    has_unknown_author: bool


@dataclass(eq=False, slots=True)
class TicketGroup:
    """The changes that have the same tickets, in review order."""

    origin: _Attribution
    authors: set[str] = field(default_factory=set)
    members: list[Resource] = field(default_factory=list)
    targets: list[TargetId] = field(default_factory=list)

    @property
    def key(self) -> str | None:
        """The value by which a form selects the group. Its prefix tells it from the key of a parent's group."""
        return f"ticket:{min(self.targets)}" if self.targets else None

    @property
    def name(self) -> str:
        """The tickets, as in ``INC-113``, ``No ticket`` or ``INC-113, and edits without a ticket``."""
        if not self.origin.tickets:
            return "No ticket"
        tickets = "; ".join(self.origin.tickets)
        if self.origin.authors_without_ticket or self.origin.has_unknown_author:
            return f"{tickets}, and edits without a ticket"
        return tickets

    @property
    def byline(self) -> str:
        """The authors, as in ``by ana, ben``."""
        authors = sorted(self.authors)
        if self.origin.has_unknown_author:
            authors.append("an unknown author")
        return f"by {', '.join(authors)}"


def group_by_ticket(resources: Sequence[Resource]) -> list[TicketGroup]:
    """Return the groups of the resources that need a decision. Those with a ticket come first."""
    changes = {resource.target: resource for resource in resources if resource.target is not None}
    groups: dict[_Attribution, TicketGroup] = {}
    for resource in changes.values():
        edits_by_field = _list_edits_by_field(_find_edited(resource, changes))
        origin = _build_origin(edits_by_field)
        if origin not in groups:
            groups[origin] = TicketGroup(origin)
        groups[origin].members.append(resource)
        groups[origin].authors.update(edit.user for edits in edits_by_field for edit in edits)
    for group in groups.values():
        group.targets = _list_targets(group.members)
    return sorted(groups.values(), key=_get_order)


def _find_edited(resource: Resource, changes: Mapping[TargetId, Resource]) -> Resource:
    """Return the resource, or the object that it is deleted with. NetBox logs the ticket only for that object."""
    if resource.line is None or any(edit.message for edit in resource.line.source_edits):
        return resource
    wholes = [changes[target] for target in resource.line.part_of if target in changes]
    return wholes[0] if wholes else resource


def _list_edits_by_field(resource: Resource) -> list[list[SourceEdit]]:
    edits = resource.line.source_edits if resource.line else []
    if resource.change is None or not resource.change.observed:
        return [edits]
    return [select_source_edits(edits, name) for name in resource.change.observed]


def _build_origin(edits_by_field: Sequence[Sequence[SourceEdit]]) -> _Attribution:
    tickets, authors_without_ticket = set(), set()
    for edits in edits_by_field:
        for edit in edits:
            if ticket := edit.message.strip():
                tickets.add(ticket)
            else:
                authors_without_ticket.add(edit.user)
    return _Attribution(tuple(sorted(tickets)), tuple(sorted(authors_without_ticket)), not all(edits_by_field))


def _list_targets(members: Sequence[Resource]) -> list[TargetId]:
    """Return the changes that a decision names. To name a deleted cable would be to keep both of its switches."""
    all_targets = {member.target for member in members}
    targets = []
    for member in members:
        is_part = member.line is not None and not all_targets.isdisjoint(member.line.part_of)
        if member.target is not None and not is_part:
            targets.append(member.target)
    return targets


def _get_order(group: TicketGroup) -> tuple[bool, list[str | int], str]:
    return not group.origin.tickets, split_numbers(group.name.casefold()), group.byline
