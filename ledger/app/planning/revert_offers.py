"""Suggest the tickets and the devices by which a part of a run can be undone."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ledger.app.planning.revert import locate_run
from ledger.app.planning.revert_selection import list_statements
from ledger.audit.history.changes import FieldChange, list_changes, resolve_filter
from ledger.audit.history.reasons import parse_reason
from ledger.core.errors import UsageError
from ledger.lifecycle.change_counter import is_device
from ledger.lifecycle.run import Run
from ledger.plan.describe import find_parent_reference, format_name
from ledger.store.ledger import Ledger

_MAX_CHANGES = 2000
"""The offers come from only so many changes, so that their cost does not depend on the run's size."""
_MAX_OFFERS = 24


class TicketOffer(NamedTuple):
    """A message from the source's change log, or the reason for a choice, with the people who have given it."""

    reason: str
    people: Sequence[str]


class ObjectOffer(NamedTuple):
    """A device, or another object that is not a part of one."""

    kind: str
    name: str

    @property
    def term(self) -> str:
        """The value for ``--only``."""
        return f"{self.kind} {self.name}"


@dataclass(frozen=True, slots=True)
class RevertOffers:
    """The tickets and the objects with the most changes in a run. ``is_complete`` says that the run has no others."""

    tickets: Sequence[TicketOffer]
    objects: Sequence[ObjectOffer]
    is_complete: bool


async def list_offers(ledger: Ledger, run: Run) -> RevertOffers | None:
    """Return the offers for a run, or None if it has no parts that could be undone separately.

    Changes that a revert has already undone are not offered.
    """
    [committed] = await ledger.bindings.list_all([run.binding_id])
    try:
        span = (await locate_run(ledger, committed, run.run_id)).get_span(run)
    except UsageError:  # Its branch was deleted without a merge.
        return None
    [selection] = await resolve_filter(ledger, [span.binding], span.to_filter())
    page = await list_changes(ledger, selection, limit=_MAX_CHANGES)
    has_all_changes = len(page) < _MAX_CHANGES
    changes = [change for change in page if span.includes(change)]
    if has_all_changes and len(changes) < 2:
        return None
    changes = await _omit_undone(ledger, run, changes)
    if has_all_changes and not changes:
        return None

    tickets = _list_tickets(changes)
    objects = await _list_objects(ledger, span.binding.id, changes)
    is_complete = has_all_changes and max(len(tickets), len(objects)) <= _MAX_OFFERS
    return RevertOffers(tickets[:_MAX_OFFERS], objects[:_MAX_OFFERS], is_complete)


async def _omit_undone(ledger: Ledger, run: Run, changes: Sequence[FieldChange]) -> list[FieldChange]:
    node_ids = {change.node_id for change in changes if change.node_id is not None}
    undone = set()
    for node_id, fields in (await ledger.runs.read_reverted_fields(run, node_ids)).items():
        undone |= {(node_id, name) for name, is_undone in fields.items() if is_undone}
    return [change for change in changes if (change.node_id, change.field) not in undone]


def _list_tickets(changes: Sequence[FieldChange]) -> list[TicketOffer]:
    counts: Counter[str] = Counter()
    people = defaultdict(set)
    for change in changes:
        for statement in list_statements(change):
            try:
                reason = parse_reason(statement.reason)
            except UsageError:  # No filter can have an empty or a very long message.
                continue
            counts[reason] += 1
            people[reason].add(statement.person)
    return [TicketOffer(reason, sorted(people[reason])) for reason, _ in counts.most_common()]


async def _list_objects(ledger: Ledger, binding_id: int, changes: Sequence[FieldChange]) -> list[ObjectOffer]:
    """Return the changed objects, devices first. A port is represented by the device in its identity."""
    counts: Counter[ObjectOffer] = Counter()
    node_ids = {change.node_id for change in changes if change.node_id is not None}
    for node in await ledger.history.list_nodes([binding_id], node_ids):
        kind, identity = node.kind, node.identity
        parent = None if is_device(kind) else find_parent_reference(identity)
        if parent is not None:
            kind, identity = parent["peer_kind"], parent["identity"]
        counts[ObjectOffer(kind, format_name(identity))] += 1
    return sorted(counts, key=lambda offer: (not is_device(offer.kind), -counts[offer], offer))
