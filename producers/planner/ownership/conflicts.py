"""Find conflicts with other sources, and remove the values that this source may not write.

A *conflict* arises when another source owns a field, and this source has a different value for it. This source wins if
it has precedence, if a person has chosen its value, or if ``--force-conflicts`` applies. Otherwise the conflict is
*lost*. The plan then skips that value, but still writes the rest of the object.

A link has two ends, such as a device's ``site`` and the site's ``devices``. An end that can point to only one object is
a *single end*, and only single ends have owners. A link is skipped if it loses a conflict on either end. For example, a
site's row that lists device sw1 conflicts with another source that puts sw1 in a different site. A many-to-many link,
such as a tag, has no single end and never conflicts.

A null or blank value never causes a conflict. However, a blank cannot clear a value that another source supplies. Nor
can a blank clear a value that only other sources have supplied in the past.

Precedence lets a source move a device only if its mapping can also take the device out of its old site. A source that
maps only the list of devices of the new site cannot, so it must map the ``site`` of each device instead.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import replace
from typing import Any, NamedTuple

from ledger.ownership.rules import decide_conflict
from ledger.plan.coverage import ConflictPeer, FieldConflict
from ledger.plan.values import is_blank
from producers.planner.extract.records import ObjectRef
from producers.planner.model import DesiredObject, End, Matches, ObjectId, PlanningContext, Row
from producers.planner.problems import Problems

LinkKey = tuple[ObjectId, str, ObjectId]
"""A link as a row gives it: the row's object, the relationship and the peer."""


class ConflictOutcome(NamedTuple):
    """The result of all conflicts.

    Attributes:
        objects: The objects with their conflicts, and without the values that have lost.
        forced: The fields that ``--force-conflicts`` or a person's choice takes over, by node.
        lost_links: The owned ends on which each link has lost.
    """

    objects: Mapping[ObjectId, DesiredObject]
    forced: Mapping[ObjectId, Set[str]]
    lost_links: Mapping[LinkKey, Set[End]]


class _Conflict(NamedTuple):
    """A conflict that one field of a row causes.

    Attributes:
        row_field: The field of the row, such as a site's ``devices``.
        peer: The peer in that field, or None if it is an attribute.
        end: The object and the field that another source owns, such as the ``site`` of that device.
        details: Both values, the owner and the result. The values of a link are node ids.
        has_owner: False if the other source supplies the link only from its other end.
    """

    row_field: str
    peer: ObjectRef | None
    end: End
    details: FieldConflict
    has_owner: bool = True


def decide_conflicts(
    context: PlanningContext, matches: Matches, objects: Mapping[ObjectId, DesiredObject], problems: Problems
) -> ConflictOutcome:
    """Decide which values of the objects are written. A new object is skipped if it loses a required link."""
    if not context.claims.has_other_sources:
        return ConflictOutcome(objects, forced={}, lost_links={})
    decided = {}
    forced: dict[ObjectId, set[str]] = defaultdict(set)
    lost_links: dict[LinkKey, set[End]] = defaultdict(set)
    for item in objects.values():
        conflicts = _find_conflicts(context, matches, item)
        for conflict in conflicts:
            if conflict.details.is_forced:
                owned_id, owned_field = conflict.end
                forced[owned_id].add(owned_field)
            if conflict.details.is_lost and conflict.peer is not None:
                lost_ends = lost_links[item.id, conflict.row_field, matches.get_id(conflict.peer)]
                if conflict.has_owner:  # A claim on a free end would own a value that the destination lacks.
                    lost_ends.add(conflict.end)
        item = _attach_conflicts(context, matches, item, conflicts)
        item = _skip_nulls_over_other_sources(context, item)
        decided[item.id] = _skip_lost_values(item, conflicts, problems)
    return ConflictOutcome(decided, dict(forced), dict(lost_links))


def would_lose(context: PlanningContext, matches: Matches, row: Row, node_id: str, name: str) -> bool:
    """Return whether a row would lose a conflict over an attribute or a single link of its node."""
    if name in row.record.values:
        conflicts = _find_value_conflicts(context, (node_id, name), row.record.values[name])
    else:
        conflicts = _find_link_conflicts(context, matches, row.kind, (node_id, name), row.peers[name][0])
    return any(conflict.details.is_lost for conflict in conflicts)


def list_writable(item: DesiredObject, names: Iterable[str]) -> list[str]:
    """Return the given fields of an object, without the ``create_only`` fields if the object already exists."""
    never_written = item.record.entry.create_only_fields if item.node else ()
    return [name for name in names if name not in never_written]


# Finding conflicts


def _find_conflicts(context: PlanningContext, matches: Matches, item: DesiredObject) -> list[_Conflict]:
    conflicts = []
    disputable = context.claims.list_disputable_fields(item.id)
    for name in list_writable(item, item.values):
        if name in disputable:
            conflicts += _find_value_conflicts(context, (item.id, name), item.values[name])
    for name in list_writable(item, item.peers):  # Even if the object is not shared, a peer may be.
        for peer in item.peers[name]:
            conflicts += _find_link_conflicts(context, matches, item.row.kind, (item.id, name), peer)
    return conflicts


def _find_value_conflicts(context: PlanningContext, end: End, value: Any) -> list[_Conflict]:
    _, name = end
    details = _compare_with_owner(context, end, value)
    return [] if details is None else [_Conflict(name, None, end, details)]


def _find_link_conflicts(
    context: PlanningContext, matches: Matches, kind: str, row_end: End, peer: ObjectRef
) -> list[_Conflict]:
    """Return the conflicts on the ends of a link. If the link loses on one end, a win on the other end is ignored."""
    object_id, name = row_end
    pointer = matches.get_pointer(peer)
    node_ids = object_id, pointer.id
    claims = context.claims
    is_shared = not claims.shared.isdisjoint(node_ids) or not claims.unstated_by_others.isdisjoint(node_ids)
    if not is_shared and not _is_new_single_link(context, kind, row_end, pointer.id):
        return []
    conflicts = []
    for end, points_to in context.find_single_ends(kind, row_end, pointer).items():
        if details := _compare_with_owner(context, end, points_to):
            conflicts.append(_Conflict(name, peer, end, details))
        elif details := _compare_with_supplier(context, end, points_to):
            conflicts.append(_Conflict(name, peer, end, details, has_owner=False))
    lost = [conflict for conflict in conflicts if conflict.details.is_lost]
    if not lost:
        return conflicts
    # A chosen end cannot be written while the other end loses. Treating it as lost keeps it in the claim, so that the
    # choice does not expire.
    for conflict in conflicts:
        if conflict.details.status == "chosen":
            lost.append(conflict._replace(details=conflict.details.model_copy(update={"status": "overruled"})))
    return lost


def _is_new_single_link(context: PlanningContext, kind: str, row_end: End, peer_id: ObjectId) -> bool:
    """Return whether a row gives a single end another peer. That can displace the link of a third, shared object."""
    object_id, name = row_end
    if context.schema.kinds[kind].relationships[name].cardinality != "one":
        return False
    node = context.destination.nodes.get(object_id)
    present = None if node is None else node.one.get(name)
    return present is None or present.id != peer_id


def _compare_with_supplier(context: PlanningContext, end: End, peer_id: ObjectId) -> FieldConflict | None:
    """Return the conflict on a single end that nobody owns, if another source supplies the link that it has now."""
    object_id, name = end
    node = context.destination.nodes.get(object_id)
    present = None if node is None else node.one.get(name)
    if node is None or present is None or present.id == peer_id:
        return None
    supplied = context.claims.find_supplier_of_unowned_end(object_id, name)
    if supplied is None:
        return None
    status = decide_conflict(context.claims.precedence, node.kind, name, owner=supplied.owner, source=context.source)
    is_forced = status == "open" and context.options.force_conflicts
    return FieldConflict(
        field=name,
        value=peer_id,
        owner=supplied.owner,
        owner_value=supplied.value,
        status="forced" if is_forced else status,
    )


def _compare_with_owner(context: PlanningContext, end: End, value: Any) -> FieldConflict | None:
    object_id, name = end
    if name not in context.claims.list_disputable_fields(object_id):
        return None
    state = context.claims.get(object_id)
    if state is None:
        return None
    force = context.options.force_conflicts
    status = state.decide_write(context.source, name, value, context.claims.precedence, force=force).conflict
    if status is None:
        return None
    owned_value = state.get_owned_value(name)
    return FieldConflict(field=name, value=value, owner=owned_value.owner, owner_value=owned_value.value, status=status)


# Reporting them


def _attach_conflicts(
    context: PlanningContext, matches: Matches, item: DesiredObject, conflicts: Sequence[_Conflict]
) -> DesiredObject:
    """Return an object with its conflicts as a reviewer sees them, with identities instead of node ids."""
    if not conflicts:
        return item
    reported = []
    for conflict in conflicts:
        if conflict.peer is None:
            reported.append(conflict.details)
            continue
        owned_id, owned_field = conflict.end
        update = {"owner_value": context.claims.describe_node(conflict.details.owner_value)}
        if owned_id == item.id:
            update["value"] = conflict.peer.to_json()
        else:  # The conflict is on the peer's end.
            peer_row = matches.get_row(owned_id)
            if peer_row is not None and peer_row.peers.get(owned_field):
                continue  # That row reports it.
            forced_id = owned_id if conflict.details.is_forced else None  # A review finds the claim by it.
            update["peer"] = ConflictPeer(**conflict.peer.to_json(), destination_id=forced_id)
            update["value"] = item.row.ref.to_json()
        reported.append(conflict.details.model_copy(update=update))
    return replace(item, conflicts=(*item.conflicts, *reported))


# Skipping what the source may not write


def _skip_nulls_over_other_sources(context: PlanningContext, item: DesiredObject) -> DesiredObject:
    """Return an object without the nulls that would clear a value or a single peer of another source."""
    claims, node = context.claims, item.node
    if node is None:
        return item
    for name in list_writable(item, item.values):
        if not is_blank(item.values[name]):
            continue
        if claims.is_claimed_by_others(node.id, name) or claims.has_protected_value(node, name):
            item = _leave_unchanged(item, name)
    for name in list_writable(item, item.peers):
        if item.peers[name] or item.kind.relationships[name].cardinality == "many":
            continue
        is_claimed = claims.is_claimed_by_others(node.id, name) or claims.get_other_peers(node.id, name)
        peer = node.one.get(name)
        is_supplied = peer is not None and claims.has_other_link(node, name, peer)  # The field need not have an owner.
        is_protected = peer is not None and claims.has_protected_link(node, name, peer)
        if is_claimed or is_supplied or is_protected:
            item = _leave_unchanged(item, name)
    return item


def _skip_lost_values(item: DesiredObject, conflicts: Sequence[_Conflict], problems: Problems) -> DesiredObject:
    """Return an object without the values that lost. Skip its row if a lost value is required to create the object."""
    lost_by_field: dict[str, list[_Conflict]] = defaultdict(list)
    for conflict in conflicts:
        if conflict.details.is_lost:
            lost_by_field[conflict.row_field].append(conflict)
    for name, lost in lost_by_field.items():
        if name in item.peers and item.kind.relationships[name].cardinality == "many":
            lost_peers = {conflict.peer for conflict in lost}
            item = item.with_field(name, tuple(peer for peer in item.peers[name] if peer not in lost_peers))
        elif item.node is None and _is_needed_for_create(item, name):
            reason = f"it cannot be created without {name}, and another source links that {name} to a different object"
            problems.skip(item.record, reason, disposition=lost[0].details.disposition)
        else:
            item = _leave_unchanged(item, name)
    return item


def _is_needed_for_create(item: DesiredObject, name: str) -> bool:
    # Nobody owns a field of a new object, so it can lose only a link, on the end of its peer.
    return name in item.row.ref.identity or not item.kind.relationships[name].optional


def _leave_unchanged(item: DesiredObject, name: str) -> DesiredObject:
    """Return an object whose write does not change a field."""
    if name in item.row.ref.identity:
        # A write must carry its identifiers. ``kept_keys`` has already put the node's value into the object's name.
        return item.with_identifier(name)
    return item.without(name)
