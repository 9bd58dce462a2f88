"""List the values that a run did not need to write, because it found them already in Infrahub.

For example, somebody corrects the serial number of ``sw1`` from A to B, first in Infrahub and then in the source. The
ledger tracks the field's *baseline*, which is the value that it expects in Infrahub::

     5  operation.applied   The first run writes A.
     6  run.applied         The baseline is A.
    11  run.applied         The baseline is B, although the second run has written nothing.

A new baseline normally means that the run wrote the value, or found the value in Infrahub. The second run wrote
nothing, so it must have found B. The ledger does not know who entered B. One exception is a manual edit that a person
has chosen to keep. The source's value then becomes the baseline without being in Infrahub, so it is not listed.

Links are found in the same way, but the baseline of a link has two more ways to change without a write to its object.
A run can write the link's other end, such as the cable of a port, and a run can delete the peer. Neither is listed.

A list has no baseline if its other end has one. For example, the baseline of a cable's ``ends`` is the ``cable`` of
each port. If a run finds a link at a port, the cable's list is therefore put together from the baselines of its ports.

A run can also find that the whole object was deleted. Its plan says so, and the ownership record remembers it.

These *found values* are not stored separately. They are computed on demand from the history of the ownership records.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import pairwise
from typing import Any

from pydantic import Field

from ledger.audit.history.claims import describe_peer, read_named_nodes
from ledger.audit.history.field_names import FieldNames, read_field_names
from ledger.audit.history.found_lookups import AgreedFields, NodeLookups
from ledger.audit.history.links import ReverseWrite, list_reverse_writes, read_link_ends
from ledger.audit.history.written_state import read_node_names
from ledger.core.models import Position, View
from ledger.ownership.baseline import Baseline
from ledger.ownership.link_ends import LinkEnds
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import canonical_json_text, same_bytes
from ledger.plan.describe import SENSITIVE, mask_value
from ledger.plan.values import is_blank
from ledger.projections.field_writes import is_same_json
from ledger.store.changes import LoggedRun
from ledger.store.history import END_OF_LOG, FieldWrite, Node
from ledger.store.ledger import Ledger
from ledger.store.ownership import EndedRun, OwnershipVersion

_Step = FieldWrite | ReverseWrite | OwnershipVersion
_End = tuple[str, str]
"""One end of a link: a node id, and the present name of a relationship."""


class FoundValue(View):
    """A value that Infrahub already had when its source first stated it. It has no author."""

    field: str = Field(description="The current name of the field.")
    value: Any = Field(
        description="The value found in Infrahub, or null if the field was cleared. It is masked if a current or"
        " former name of the field suggests a secret."
    )
    peer_ids: list[str] | None = Field(
        default=None, description="The node ID of each linked object in `value`. Null for an attribute."
    )
    position: Position = Field(
        description="The log position at the end of the run that found the value. If the run was merged from "
        "another branch, this is the position of the merge event."
    )
    recorded_at: datetime = Field(
        description="The end time of the run that found the value. The value was set at some earlier time."
    )
    source: str
    run_id: str
    log_binding_id: int = Field(
        description="The ID of the destination whose event log records the run that found the value."
    )


class FoundDeletion(View):
    """A run's finding that Infrahub no longer had an object. The ledger does not know who deleted the object."""

    position: Position = Field(
        description="The log position at the end of the run that found the object deleted, or of its request to create "
        "the object again. If the run was merged from another branch, this is the position of the merge event."
    )
    recorded_at: datetime = Field(description="The time of that event. The object was deleted at some earlier time.")
    source: str
    run_id: str
    log_binding_id: int = Field(description="The ID of the destination whose event log records that run.")
    has_returned: bool = Field(
        description="Whether a later run has found the same object again, as after a restore of Infrahub."
    )


@dataclass(frozen=True, slots=True)
class FoundHistory:
    """What runs have found on one object.

    Attributes:
        changes: The values that have replaced another value or a blank, oldest first.
        current: The values that no write has replaced since, by field. They include adopted values, which the object
            had before any source mapped their field, and which are therefore not changes.
        deletions: Each time that the object was found deleted, oldest first.
    """

    changes: list[FoundValue]
    current: dict[str, FoundValue]
    deletions: Sequence[FoundDeletion] = ()

    @property
    def deletion(self) -> FoundDeletion | None:
        """The finding that the object is deleted, unless it has returned since."""
        return next((deletion for deletion in self.deletions if not deletion.has_returned), None)


@dataclass(frozen=True, slots=True)
class _Search:
    """A search of one binding's log, up to the position ``at``. Found fields get the names in ``field_names``."""

    ledger: Ledger
    binding_id: int
    at: int
    field_names: FieldNames
    agreed: AgreedFields


@dataclass(frozen=True, slots=True)
class _FoundLink:
    """A link that an object was found to have gained or lost, such as the link from a port to its cable.

    Attributes:
        peer_id: The node at the other end of the link, such as the cable.
        kind: The kind of the object, such as the port's kind.
        found: The object's found value, which shows the gain or the loss.
        is_change: Whether that value is a change, rather than an adopted value.
    """

    peer_id: str
    kind: str
    found: FoundValue
    is_change: bool


async def read_found_values(
    ledger: Ledger, binding_id: int, node_ids: Collection[str], at: int = END_OF_LOG
) -> dict[str, FoundHistory]:
    """Return what runs have found on each of some nodes up to a position, by node id."""
    field_names = await read_field_names(ledger, binding_id, at)
    histories = await _find_histories(_Search(ledger, binding_id, at, field_names, AgreedFields(ledger)), node_ids)
    return await _name_peers(ledger, binding_id, histories, at)


async def read_current_found_values(
    ledger: Ledger, binding_id: int, node_ids: Collection[str], at: int, field_names: FieldNames, agreed: AgreedFields
) -> dict[str, FoundHistory]:
    """Return what :func:`read_found_values` does, but without the ``changes``, whose names take further queries."""
    histories = await _find_histories(_Search(ledger, binding_id, at, field_names, agreed), node_ids)
    current = {node_id: replace(history, changes=[]) for node_id, history in histories.items()}
    return await _name_peers(ledger, binding_id, current, at)


async def _find_histories(search: _Search, node_ids: Collection[str]) -> dict[str, FoundHistory]:
    """Return the history of each node, with node ids as the values of links."""
    writes = await search.ledger.history.list_own_writes(search.binding_id, node_ids, search.at)
    replays = await _replay_objects(search, node_ids, writes)
    deletions = await _find_deletions(search, replays)
    histories = {node_id: FoundHistory([], {}) for node_id in node_ids}
    for node_id, replay in replays.items():
        histories[node_id] = replace(replay.found, deletions=deletions.get(node_id, ()))

    for node_id, other_end in await _find_at_other_ends(search, replays, node_ids, writes):
        history = histories[node_id]
        history.changes.extend(other_end.changes)
        history.changes.sort(key=lambda found: found.position)
        history.current.update(other_end.current)
    return histories


async def _find_deletions(search: _Search, replays: Mapping[str, _ObjectReplay]) -> dict[str, list[FoundDeletion]]:
    """Return the found deletions of the nodes that have any, oldest first."""
    deletions: dict[str, list[FoundDeletion]] = defaultdict(list)
    for node_id, replay in replays.items():
        for previous, version in pairwise(replay.versions):
            if version.run is not None and version.owned.is_gone and not previous.owned.is_gone:
                deletions[node_id].append(_build_returned_deletion(version, version.run))
    if not deletions:
        return {}

    # The versions do not show every return, because an ownership record ends when it has nothing left to say.
    latest = await search.ledger.ownership.read_at(search.binding_id, search.at, deletions.keys())
    for node_id, owned in latest.items():
        if owned.is_gone:
            deletions[node_id][-1] = deletions[node_id][-1].model_copy(update={"has_returned": False})
    return deletions


def _build_returned_deletion(version: OwnershipVersion, run: EndedRun) -> FoundDeletion:
    return FoundDeletion(
        position=version.position,
        recorded_at=run.ended_at,
        source=run.source,
        run_id=run.run_id,
        log_binding_id=run.log_id,
        has_returned=True,
    )


async def _replay_objects(
    search: _Search, node_ids: Collection[str], writes: Sequence[FieldWrite]
) -> dict[str, _ObjectReplay]:
    """Return the finished replay of each node that has ever had an ownership record, given the nodes' own writes."""
    ledger, binding_id, at = search.ledger, search.binding_id, search.at
    versions = await ledger.ownership.list_versions(binding_id, node_ids, at)
    is_branch = await ledger.ownership.read_base(binding_id, at) is not None

    ends = await read_link_ends(ledger, binding_id, {version.node_id: version.owned.kind for version in versions})
    reverse_writes = await _list_link_changes(ledger, binding_id, ends, versions, at)

    # The sort is stable, so the writes of a merge stay before the version that has the same position.
    steps: list[_Step] = [*writes, *reverse_writes, *versions]
    steps_by_node = defaultdict(list)
    for step in sorted(steps, key=_get_position):
        steps_by_node[step.node_id].append(step)
    first_versions = {version.node_id: version for version in reversed(versions)}

    lookups = NodeLookups(ledger, binding_id)
    for version in versions:
        lookups.expect(version.position, [version.node_id, *_list_peers(version.owned)])
    for node_id, first in first_versions.items():
        lookups.expect(first.position - 1, [node_id])

    replays = {}
    for node_id, first in first_versions.items():
        inherited = await lookups.read_ownership(first.position - 1, [node_id]) if is_branch else {}
        initial = inherited.get(node_id) or ObjectOwnership(kind=first.owned.kind)
        start = OwnershipVersion(node_id, first.position - 1, initial, run=None)
        replays[node_id] = _ObjectReplay(search, lookups, ends, start)
        await replays[node_id].run(steps_by_node[node_id])
    return replays


def _list_peers(owned: ObjectOwnership) -> list[str]:
    """Return every peer that the claims or the baselines of an object can have."""
    peer_ids = owned.baseline_overrides.list_peers()
    for claim in owned.claims.values():
        peer_ids += claim.list_peers()
    return peer_ids


def _get_position(step: _Step) -> int:
    return step.write.position if isinstance(step, ReverseWrite) else step.position


async def _list_link_changes(
    ledger: Ledger, binding_id: int, ends: LinkEnds, versions: Sequence[OwnershipVersion], at: int
) -> list[ReverseWrite]:
    """Return the writes that have changed a relationship with a baseline from its other end."""
    fields: dict[str, set[str]] = defaultdict(set)
    for version in versions:
        for name in _collect_peers(version.baseline):
            fields[version.node_id].add(ends.get_present_name(version.owned.kind, name))
    nodes = await read_named_nodes(ledger, binding_id, fields.keys())
    writes = await list_reverse_writes(ledger, binding_id, ends, list(nodes.values()), fields, until=at)
    return [write for write in writes if write.is_change]


async def _name_peers(
    ledger: Ledger, binding_id: int, histories: Mapping[str, FoundHistory], at: int
) -> dict[str, FoundHistory]:
    """Return the histories with references in place of the node ids in their values.

    A change has the names of its own time, and a current value has the names at the position ``at``.
    """
    ids_by_position: dict[int, set[str]] = defaultdict(set)
    for history in histories.values():
        for found in history.changes:
            ids_by_position[found.position].update(found.peer_ids or ())
        for found in history.current.values():
            ids_by_position[at].update(found.peer_ids or ())
    all_ids = {peer_id for peer_ids in ids_by_position.values() for peer_id in peer_ids}
    if not all_ids:
        return dict(histories)
    nodes = await read_named_nodes(ledger, binding_id, all_ids)
    names_by_position = {}
    for position, peer_ids in ids_by_position.items():
        if peer_ids:
            names_by_position[position] = await read_node_names(ledger, binding_id, peer_ids, position)

    def name(found: FoundValue, position: int) -> FoundValue:
        if not found.peer_ids:
            return found
        names = names_by_position[position]
        peers = [names.find_reference(peer_id) or describe_peer(peer_id, nodes) for peer_id in found.peer_ids]
        value = peers if isinstance(found.value, list) else peers[0]
        return found.model_copy(update={"value": mask_value(found.field, value)})

    named = {}
    for node_id, history in histories.items():
        changes = [name(found, found.position) for found in history.changes]
        current = {field: name(found, at) for field, found in history.current.items()}
        named[node_id] = replace(history, changes=changes, current=current)
    return named


class _ObjectReplay:
    """Replays the writes and baselines of one object. Its dictionaries are keyed by the present field names.

    The value of a found link consists of node ids, as in a baseline.

    Attributes:
        found: What runs have found on the object.
        found_links: The same for its relationships, peer by peer.
        versions: The versions of its ownership, oldest first.
    """

    def __init__(self, search: _Search, lookups: NodeLookups, ends: LinkEnds, start: OwnershipVersion) -> None:
        self._field_names = search.field_names
        self._agreed = search.agreed
        self._lookups = lookups
        self._ends = ends
        self._previous = start
        self._last_writes: dict[str, FieldWrite] = {}  # For a link, to either of its ends.
        self._last_values: dict[str, Any] = {}  # Written or found.
        self._last_peers: dict[str, set[str]] = {}  # Written or found.
        self.found = FoundHistory([], {})
        self.found_links: list[_FoundLink] = []
        self.versions = [start]

    async def run(self, steps: Sequence[_Step]) -> None:
        for step in steps:
            if isinstance(step, FieldWrite):
                self._add_write(step)
            elif isinstance(step, ReverseWrite):
                self._add_reverse_write(step)
            else:
                if step.run is not None:  # A transfer, a choice or a renamed field observes nothing.
                    await self._find_attributes(step, step.run)
                    await self._find_links(step, step.run)
                self._previous = step
                self.versions.append(step)

    def _add_write(self, write: FieldWrite) -> None:
        field = self._field_names.find_present_name(self._previous.owned.kind, write.field, write.position)
        if field is None:
            return
        self._last_writes[field] = write
        if not write.confirmed:
            return
        self.found.current.pop(field, None)
        if write.peer_ids is None:
            self._last_values[field] = write.new
        else:
            self._last_peers[field] = set(filter(None, write.peer_ids))

    def _add_reverse_write(self, reverse: ReverseWrite) -> None:
        field = reverse.field
        self._last_writes[field] = reverse.write
        if not reverse.write.confirmed:
            return
        self.found.current.pop(field, None)
        peers = self._last_peers.setdefault(field, set())
        if not reverse.is_linked:
            peers.discard(reverse.peer.key)
        elif self._ends.is_single(self._previous.owned.kind, field):
            self._last_peers[field] = {reverse.peer.key}
        else:
            peers.add(reverse.peer.key)

    # Attributes

    async def _find_attributes(self, version: OwnershipVersion, run: EndedRun) -> None:
        before = self._previous.baseline.values
        after = version.baseline.values
        for name in sorted(before.keys() | after.keys()):
            value = after.get(name)
            if _is_same_value(value, before.get(name)):
                continue
            field = self._field_names.find_present_name(version.owned.kind, name, version.position)
            if field is None or self._may_be_written(field, version, run):
                continue
            if field in self._last_values and _is_same_value(value, self._last_values[field]):
                continue
            if not await self._was_observed(name, value, version, run):
                continue

            found = _build_found_value(field, mask_value(field, mask_value(name, value)), version, run)
            self._add_found(found, run, is_first_value=field not in self._last_values and name not in before)
            self._last_values[field] = value

    async def _was_observed(self, name: str, value: Any, version: OwnershipVersion, run: EndedRun) -> bool:
        """Return whether a new baseline shows that Infrahub had the value."""
        if is_blank(value):
            return await self._was_agreed(name, version, run)

        is_confirmed = bool(version.owned.list_confirming_sources(name))
        is_stated = is_confirmed and same_bytes(value, version.owned.get_value(name))
        if not is_stated:
            return False
        if self._previous.owned.is_empty:  # No value was expected yet, so there is no edit to keep.
            return True
        # While an edit is kept, the source's value becomes the baseline, although Infrahub has never had it.
        for repair in await self._lookups.list_kept_edits(version.position, [version.node_id]):
            line = repair.change.line
            if line is not None and name in repair.kept_fields and same_bytes(value, line.differences[name].desired):
                return False
        return True

    # Links

    async def _find_links(self, version: OwnershipVersion, run: EndedRun) -> None:
        baseline = version.baseline
        previous_baseline = self._previous.baseline
        before, after = _collect_peers(previous_baseline), _collect_peers(baseline)
        for name in sorted(before.keys() | after.keys()):
            old_peers, peers = before.get(name, set()), after.get(name, set())
            if peers == old_peers:
                continue
            field = self._field_names.find_present_name(version.owned.kind, name, version.position)
            if field is None or self._may_be_written(field, version, run):
                continue

            is_list = name in baseline.peers or name in previous_baseline.peers
            last_peers = self._last_peers.get(field, old_peers)
            added, removed = peers - last_peers, last_peers - peers
            if is_list:  # The write of a list also repeats the peers that people have added, which have no baseline.
                added, removed = added - old_peers, removed & old_peers
            is_found = bool(added) and await self._were_linked(name, added, version)
            if removed and not added:
                is_found = await self._was_agreed(name, version, run)
            if not is_found:
                await self._drop_deleted_peers(field, old_peers - peers)
                continue

            found = _replace_peers(_build_found_value(field, [] if is_list else None, version, run), peers)
            if mask_value(field, mask_value(name, found.value)) == SENSITIVE:
                found = found.model_copy(update={"value": SENSITIVE, "peer_ids": None})
            is_change = self._add_found(found, run, is_first_value=field not in self._last_peers and name not in before)
            if found.peer_ids is not None:
                for peer_id in sorted(added | removed):
                    self.found_links.append(_FoundLink(peer_id, version.owned.kind, found, is_change))
            self._last_peers[field] = set(peers)

    async def _were_linked(self, name: str, peer_ids: Set[str], version: OwnershipVersion) -> bool:
        """Return whether the new peers in a baseline show that Infrahub had the links."""
        node_id, kind = version.node_id, version.owned.kind
        if not peer_ids <= _collect_peers(version.owned.combine_claims()).get(name, set()):
            return False

        # A list can name a peer whose own end belongs to another source, and which is therefore linked elsewhere.
        reverse_names = self._ends.list_reverse_names(kind, name)
        if reverse_names and not self._ends.is_single(kind, name):
            peers = await self._lookups.read_ownership(version.position, peer_ids)
            for peer in peers.values():
                links = peer.get_baseline().links
                if any(links[reverse_name] != node_id for reverse_name in reverse_names & links.keys()):
                    return False
        if self._previous.owned.is_empty:  # No link was expected yet, so there is no edit to keep.
            return True

        # While an edit of either end is kept, the source's link becomes the baseline without being in Infrahub.
        for repair in await self._lookups.list_kept_edits(version.position, [node_id, *peer_ids]):
            names, wanted = ({name}, peer_ids) if repair.target == node_id else (reverse_names, {node_id})
            kept_peers = repair.change.line.peer_ids if repair.change.line else {}
            for kept_name in names.intersection(repair.kept_fields):
                if not wanted <= set(kept_peers.get(kept_name, ())):
                    return False
        return True

    async def _drop_deleted_peers(self, field: str, lost_ids: Set[str]) -> None:
        """Remove deleted peers from a found link. The ledger records that as a write only for a link that it wrote."""
        found = self.found.current.get(field)
        if found is None or lost_ids.isdisjoint(found.peer_ids or ()):
            return
        remaining = set(found.peer_ids or ()) - await self._lookups.select_deleted(lost_ids, END_OF_LOG)
        self._last_peers[field] = remaining
        if remaining or field in self._last_writes:  # Without this value, the older write would seem to be current.
            self.found.current[field] = _replace_peers(found, remaining)
        else:
            del self.found.current[field]

    # Both

    def _may_be_written(self, field: str, version: OwnershipVersion, run: EndedRun) -> bool:
        """Return whether a write accounts for a new baseline, or may do so."""
        write = self._last_writes.get(field)
        if write is None:
            return False
        is_from_same_merge = write.position == version.position
        return write.run_id == run.run_id or is_from_same_merge or not write.confirmed

    async def _was_agreed(self, name: str, version: OwnershipVersion, run: EndedRun) -> bool:
        """Return whether the plan saw that a value was gone. A baseline can also vanish with a claim or a peer."""
        return await self._agreed.includes(LoggedRun(run.log_id, run.run_id), version.node_id, name)

    def _add_found(self, found: FoundValue, run: EndedRun, *, is_first_value: bool) -> bool:
        """Record a found value, and return whether it is a change rather than an adopted value."""
        is_adopted = is_first_value and (run.is_mapping_changed or not self._had_row(run.source))
        if not is_adopted:
            self.found.changes.append(found)
        self.found.current[found.field] = found
        return not is_adopted

    def _had_row(self, source: str) -> bool:
        claim = self._previous.owned.claims.get(source)
        return claim is not None and claim.has_row


# The other end of a found link


async def _find_at_other_ends(
    search: _Search, replays: Mapping[str, _ObjectReplay], node_ids: Collection[str], own_writes: Sequence[FieldWrite]
) -> list[tuple[str, FoundHistory]]:
    """Return what runs have found in each list that has its baseline on its peers, with the id of the list's node.

    As with a written link, this covers a list that a run has written, or that describes its object. It does not cover
    a list that merely has the objects which refer to a node, such as the devices of a site.
    """
    ledger, binding_id, at = search.ledger, search.binding_id, search.at
    nodes = await read_named_nodes(ledger, binding_id, set(node_ids))
    ends = await read_link_ends(ledger, binding_id, {node.key: node.kind for node in nodes.values()})
    writes = _group_link_writes(ends, nodes, own_writes)
    written_links = set(writes)
    binding_ids = [binding_id]
    base = await ledger.ownership.read_base(binding_id, at)
    if base is not None and base.binding_id is not None:
        binding_ids.append(base.binding_id)
        base_writes = await ledger.history.list_own_writes(base.binding_id, nodes.keys(), base.position or END_OF_LOG)
        written_links.update(_group_link_writes(ends, nodes, base_writes))

    fields = _select_lists_without_baseline(ends, nodes, written_links, replays)
    if not fields:
        return []

    peer_ids = await ledger.links.read_linking_nodes(binding_ids, fields.keys(), _list_peer_kinds(ends, nodes, fields))
    all_peer_ids: set[str] = set().union(*peer_ids.values())
    other_peer_ids = all_peer_ids - replays.keys()
    peer_writes = await ledger.history.list_own_writes(binding_id, other_peer_ids, at)
    peer_replays = await _replay_objects(search, other_peer_ids, peer_writes)
    peer_replays |= {peer_id: replay for peer_id, replay in replays.items() if peer_id in all_peer_ids}
    found_links = _group_by_other_end(ends, nodes, fields, peer_replays.values())

    affected = {node_id: nodes[node_id] for node_id, _ in found_links}
    reverse_writes: dict[_End, list[ReverseWrite]] = defaultdict(list)
    for reverse in await list_reverse_writes(ledger, binding_id, ends, list(affected.values()), fields, until=at):
        reverse_writes[reverse.node_id, reverse.field].append(reverse)

    lookups = NodeLookups(ledger, binding_id)
    for (node_id, field), links in found_links.items():
        for position in {link.found.position for link in links}:
            lookups.expect(position, peer_ids[node_id])
        lookups.expect(at, [reverse.peer.key for reverse in reverse_writes[node_id, field]])

    histories = []
    for end, links in found_links.items():
        node_id, field = end
        peer_list = _PeerList(lookups, binding_id, ends, nodes[node_id], field, peer_ids[node_id])
        history = await peer_list.build_history(links, writes.get(end, []), reverse_writes[end], at)
        if end not in written_links:  # ``blame`` does not show such a list for a written link either.
            history.current.clear()
        histories.append((node_id, history))
    return histories


def _group_link_writes(
    ends: LinkEnds, nodes: Mapping[str, Node], own_writes: Iterable[FieldWrite]
) -> dict[_End, list[FieldWrite]]:
    writes = defaultdict(list)
    for write in own_writes:
        node = nodes.get(str(write.node_id))
        if node is not None and write.peer_ids is not None:
            writes[node.key, ends.get_present_name(node.kind, write.field)].append(write)
    return dict(writes)


def _select_lists_without_baseline(
    ends: LinkEnds, nodes: Mapping[str, Node], written_links: Set[_End], replays: Mapping[str, _ObjectReplay]
) -> dict[str, set[str]]:
    """Return the written or describing lists that have another end and no baseline of their own, by node id."""
    candidates = set(written_links)
    for node in nodes.values():
        candidates.update((node.key, name) for name in ends.list_own_links(node.kind))
    for node_id, replay in replays.items():
        for version in replay.versions:
            for name in version.baseline.peers:
                candidates.discard((node_id, ends.get_present_name(version.owned.kind, name)))

    fields = defaultdict(set)
    for node_id, name in candidates:
        kind = nodes[node_id].kind
        if not ends.is_single(kind, name) and ends.get_reverse_fields(kind, name):
            fields[node_id].add(name)
    return dict(fields)


def _list_peer_kinds(ends: LinkEnds, nodes: Mapping[str, Node], fields: Mapping[str, Set[str]]) -> set[str]:
    peer_kinds: set[str] = set()
    for node_id, names in fields.items():
        for name in names:
            peer_kinds.update(ends.get_reverse_fields(nodes[node_id].kind, name))
    return peer_kinds


def _group_by_other_end(
    ends: LinkEnds, nodes: Mapping[str, Node], fields: Mapping[str, Set[str]], replays: Iterable[_ObjectReplay]
) -> dict[_End, list[_FoundLink]]:
    """Return the found links whose other end is among ``fields``, which are given by node id."""
    found_links = defaultdict(list)
    for replay in replays:
        for link in replay.found_links:
            if link.peer_id not in fields:
                continue
            field = ends.get_reverse_fields(link.kind, link.found.field).get(nodes[link.peer_id].kind)
            if field is not None and field in fields[link.peer_id]:
                found_links[link.peer_id, field].append(link)
    return found_links


@dataclass(frozen=True, slots=True)
class _PeerList:
    """A list of ``node`` that has its baseline on its peers. ``candidates`` are the nodes that it may ever have had."""

    lookups: NodeLookups
    binding_id: int
    ends: LinkEnds
    node: Node
    field: str
    candidates: Set[str]

    async def build_history(
        self, links: Sequence[_FoundLink], writes: Sequence[FieldWrite], reverse_writes: Sequence[ReverseWrite], at: int
    ) -> FoundHistory:
        """Return the found values of the list, given the links found at its peers and the writes to either end."""
        history = FoundHistory([], {})
        # A run that has written the whole list accounts for all of its links.
        writing_runs = {write.run_id for write in writes}
        links = [link for link in links if link.found.run_id not in writing_runs]
        links = [link for link in links if not self._was_deleted_before(link.found.position)]
        if not links:
            return history

        # One run can find several links of the list. They share a position, and make one change.
        change_by_position = {link.found.position: link.found for link in links if link.is_change}
        for position in sorted(change_by_position):
            history.changes.append(self._build_value(change_by_position[position], await self._read_peers(position)))

        latest = max((link.found for link in links), key=lambda found: found.position)
        if any(write.confirmed and write.position > latest.position for write in writes):
            return history

        # The found value stays current after a later change to one of its links. Otherwise the list's last write, which
        # is older, would seem to be current.
        peers = await self._read_current_peers(latest.position, reverse_writes, at)
        history.current[self.field] = self._build_value(latest, peers)
        return history

    async def _read_current_peers(self, found_at: int, reverse_writes: Sequence[ReverseWrite], at: int) -> set[str]:
        """Return the peers at the position ``found_at``, with the later writes and deletes up to ``at`` applied."""
        peers = await self._read_peers(found_at)
        for reverse in reverse_writes:
            if not reverse.write.confirmed or reverse.write.position <= found_at:
                continue
            if reverse.is_linked:
                peers.add(reverse.peer.key)
            else:
                peers.discard(reverse.peer.key)
        return peers - await self.lookups.select_deleted(peers, at)

    def _was_deleted_before(self, position: int) -> bool:
        if self.node.binding_id != self.binding_id or self.node.deleted_position is None:
            return False  # A node that a branch has inherited has the positions of another log.
        return self.node.deleted_position <= position

    async def _read_peers(self, position: int) -> set[str]:
        peers = set()
        candidates = await self.lookups.read_ownership(position, self.candidates)
        for peer_id, owned in candidates.items():
            for name, linked_ids in _collect_peers(owned.get_baseline()).items():
                is_other_end = self.ends.get_reverse_fields(owned.kind, name).get(self.node.kind) == self.field
                if is_other_end and self.node.key in linked_ids:
                    peers.add(peer_id)
        return peers

    def _build_value(self, found_at_peer: FoundValue, peers: Set[str]) -> FoundValue:
        found = found_at_peer.model_copy(update={"field": self.field, "value": []})
        if mask_value(self.field, found.value) == SENSITIVE:
            return found.model_copy(update={"value": SENSITIVE, "peer_ids": None})
        return _replace_peers(found, peers)


def _build_found_value(field: str, value: Any, version: OwnershipVersion, run: EndedRun) -> FoundValue:
    return FoundValue(
        field=field,
        value=value,
        position=version.position,
        recorded_at=run.ended_at,
        source=run.source,
        run_id=run.run_id,
        log_binding_id=run.log_id,
    )


def _replace_peers(found: FoundValue, peers: Set[str]) -> FoundValue:
    peer_ids = sorted(peers)
    value = peer_ids if isinstance(found.value, list) else min(peer_ids, default=None)
    return found.model_copy(update={"value": value, "peer_ids": peer_ids})


def _collect_peers(baseline: Baseline) -> dict[str, set[str]]:
    """Return the node ids in each relationship, whatever its cardinality."""
    peers = {name: set(peer_ids) for name, peer_ids in baseline.peers.items()}
    for name, peer_id in baseline.links.items():
        peers[name] = set() if peer_id is None else {peer_id}
    return peers


def _is_same_value(left: Any, right: Any) -> bool:
    if same_bytes(left, right) or (is_blank(left) and is_blank(right)):
        return True
    if left is None or right is None or isinstance(left, str):  # Only numbers have several spellings.
        return False
    return is_same_json(canonical_json_text(left), canonical_json_text(right))
