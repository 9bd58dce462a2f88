"""Decide what it means when a source stops supplying a value (ADR 0081).

Suppose that a spreadsheet has supplied the serial of sw1, and that the next export does not contain the serial. There
are three possible meanings:

==================================================================  ===================================
Situation                                                           Meaning
==================================================================  ===================================
The cell is blank.                                                  The source *clears* the value.
The cell is missing, or has a marker such as N/A.                   The value is unknown (*unstated*).
An ``update_only`` row is missing.                                  The value is unstated.
The nested list that would contain the row is missing.              The value is unstated.
An ordinary row is missing, and the delete of sw1 must wait.        The value is unstated.
An ordinary row is missing, and sw1 is not going to be deleted.     The source *releases* ownership.
The field was removed from the mapping.                             The source releases ownership.
==================================================================  ===================================

A *claim* is the ledger's record of the values that a source has given an object. An unstated value stays in the claim,
and is marked as unstated. A cleared or released value is removed from the claim. If the value remains in Infrahub, the
ledger remembers it as a value that this source has released.

Suppose that the spreadsheet's cell becomes blank while NetBox supplies the same serial. The serial remains in Infrahub,
and the plan *retracts* it: the ledger no longer attributes the serial to the spreadsheet. Without the retraction, the
old blank cell would clear the serial as soon as NetBox stopped supplying it.
"""

from collections.abc import Iterable, Mapping, Sequence, Set
from functools import cached_property

from ledger.core.text import format_count
from ledger.infrahub.nodes import PeerPointer
from ledger.lifecycle.scopes import Scope
from ledger.ownership.releases import select_matching_baseline, subtract_values
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.changes import Change, PlanContent
from ledger.plan.claims import Claim, ClaimChange, hash_value, keep_hashes
from ledger.plan.describe import format_object
from ledger.plan.model import collect_removed
from ledger.plan.report import MAX_EXAMPLES
from producers.planner.extract.records import NodeRecord, ObjectRef
from producers.planner.model import End, PlanningContext
from producers.planner.ownership.resolution import Resolution
from producers.planner.problems import Problems


class UnstatedValueFinder:
    """Classifies the values that a source no longer states. It changes nothing.

    Args:
        untouched: The nodes whose claims are carried over, because their rows are skipped or in a missing list.
        undeleted: The dropped nodes whose delete is blocked, or waits for a grace period.
    """

    def __init__(
        self,
        context: PlanningContext,
        resolution: Resolution,
        problems: Problems,
        *,
        untouched: Set[str],
        undeleted: Set[str],
    ) -> None:
        self._context = context
        self._claims = context.claims
        self._nodes = context.destination.nodes
        self._claimed = resolution.claimed
        self._problems = problems
        self._unlisted = resolution.matches.unlisted
        self._untouched = untouched
        # If no other source claims a node, releasing it has the same effect, and needs less storage.
        self._undeleted = undeleted & context.claims.shared

    def keep_unstated(self, node_id: str, claim: Claim | None, stated: Claim | None) -> Claim | None:
        """Return the new claim on a node, extended by the source's earlier values that are now unstated.

        ``stated`` is the part of ``claim`` that comes from the planned rows.
        """
        node = self._nodes.get(node_id)
        previous = self._get_previous_claim(node_id, claim)
        if node is None or previous is None or not self._context.is_sync:  # A document releases what it omits.
            return claim
        missing = set(previous.all_fields).difference(stated.all_fields if stated else ())
        omitted = [name for name in missing if self._is_unstated(node, name, previous)]
        if not omitted:
            return claim

        if claim is None:  # The remaining claim must not block the object's delete.
            claim = Claim(update_only=True if previous.identity else previous.update_only)
        if not claim.has_row:  # A row that returns finds its object again, unless it has found another by now.
            row_keys = [key for key in previous.row_keys if (node.kind, key) not in self._planned_row_keys]
            claim = claim.model_copy(update={"row_keys": row_keys})
        claim = claim.add_unstated(previous.select(omitted))
        return claim.with_unstated([*claim.unstated, *omitted])

    def remember_unmapped(self, node_id: str, claim: Claim | None) -> Claim | None:
        """Return the new claim on a node, with hashes of the source's last values in the fields that it has released.

        Otherwise a value that lost a conflict could return as a new value, and win while the owner's value is unstated.
        """
        state = self._claims.get(node_id)
        previous = self._get_previous_claim(node_id, claim)
        if state is None or previous is None:
            return claim
        is_deleted = node_id not in self._nodes and state.kind in self._context.mapping.kinds
        if is_deleted:
            return claim
        # The ledger remembers a dropped ordinary row as a whole, so its values need no hashes.
        was_ordinary = previous.identity is not None or node_id in self._claims.dropped
        is_dropped = was_ordinary and (claim is None or not claim.has_row)
        if is_dropped and claim is None:
            return None

        claimed = claim.fields if claim else []
        hashes = dict(previous.unmapped)
        for name in sorted(set(previous.fields).difference(claimed)):
            if not is_dropped and not self._is_mapped_on_peer(node_id, previous, name):
                hashes[name] = hash_value(previous.get(name))

        unmapped = {}
        for name, value_hash in hashes.items():
            is_mentioned = name in claimed or self._has_cell(node_id, name)  # Even a blank is a newer statement.
            if not is_mentioned:
                unmapped[name] = value_hash
        if claim is not None:
            return claim if unmapped == claim.unmapped else claim.model_copy(update={"unmapped": unmapped})
        if state.kind not in self._claimable_kinds:
            return None
        return keep_hashes(unmapped)

    @cached_property
    def _claimable_kinds(self) -> set[str]:
        """The kinds in the source's scope. For any other, the writer accepts only a complete release."""
        context = self._context
        scope = Scope(context.source, context.ledger.scopes, context.schema)
        return set(context.schema.kinds).difference(scope.forbidden)

    def _is_mapped_on_peer(self, node_id: str, previous: Claim, name: str) -> bool:
        node, peer = self._nodes.get(node_id), self._nodes.get(previous.links.get(name, ""))
        if node is None or peer is None:
            return False
        reverse = self._claims.find_reverse_name(node, name, PeerPointer(peer.kind, peer.id))
        return reverse is not None and self._context.mapping.has_field(peer.kind, reverse)

    def _get_previous_claim(self, node_id: str, claim: Claim | None) -> Claim | None:
        has_ordinary_row = claim is not None and claim.identity is not None
        previous = self._claims.get_own_claim(node_id)
        if previous is None and has_ordinary_row:  # A dropped row may have returned with gaps.
            return self._claims.get_last_claim(node_id)
        return previous

    @cached_property
    def _planned_row_keys(self) -> set[tuple[str, str]]:
        keys = set()
        for item in self._claimed.values():
            if not self._problems.is_skipped(item.record):
                keys.update({(item.row.kind, key.text) for key in item.record.row_keys})
        return keys

    def _is_unstated(self, node: NodeRecord, name: str, previous: Claim) -> bool:
        """Return whether a field of the previous claim, which no planned row states, counts as unstated."""
        if name in previous.values:
            return self._lacks_cell(node.id, name)
        peers = [peer for _, peer in self._list_links(previous.select([name]))]
        if not peers or any(self._has_link_cell(node, name, peer) for peer in peers):
            return False
        if self._lacks_cell(node.id, name):
            return True
        # A single link may have come from the row of its peer.
        reverse = self._claims.find_reverse_name(node, name, peers[0])
        return name in previous.links and reverse is not None and self._lacks_cell(peers[0].id, reverse)

    def _lacks_cell(self, node_id: str, name: str) -> bool:
        """Return whether the source still maps a field of a node, but has no data for the field."""
        mapped = self._context.mapping.kinds.get(self._nodes[node_id].kind)
        if mapped is None or not any(name in entry.claimed_fields for entry in mapped.entries):
            return False
        if node_id in self._unlisted:
            return True
        if node_id in self._untouched:  # A problem leaves the claim as it is.
            return False
        item = self._claimed.get(node_id)
        if item is None:
            return mapped.update_only or node_id in self._undeleted

        record = item.record
        if not mapped.update_only and name not in record.entry.claimed_fields:  # The row has moved to another entry.
            return False
        is_in_row = name in record.values or name in record.references or name in record.null_references
        return not is_in_row or name in record.first_values or name in self._problems.get_incomplete_fields(record)

    def find_retracted(self, node_id: str, claim: Claim | None) -> Claim | None:
        """Return the values that the source has supplied and now clears, but that must stay for another source.

        ``claim`` is the source's new claim on the node. The result is None if there are no such values.
        """
        node, state = self._nodes.get(node_id), self._claims.get(node_id)
        if node is None or state is None or not self._claims.has_other_sources:
            return None
        supplied = state.get_supplied(self._context.source)
        dropped = subtract_values(supplied, claim or Claim())

        retracted = Claim()
        for name, value in dropped.values.items():
            if self._claims.is_claimed_by_others(node.id, name) and self._has_cell(node.id, name):
                retracted.values[name] = value
        for name, peer in self._list_links(dropped):
            if not self._claims.has_other_link(node, name, peer) or not self._has_link_cell(node, name, peer):
                continue
            if name in dropped.links:
                retracted.links[name] = peer.id
            else:
                retracted.peers.setdefault(name, []).append(peer.id)
        return None if retracted.is_empty else retracted

    def list_unstated_fields(
        self, changes: Sequence[ClaimChange], changed_fields: Set[End], deleted_ids: Set[str]
    ) -> dict[str, list[str]]:
        """Return the fields whose values the source stops stating, and that the plan leaves as they are, by node id.

        An object that is dropped, deleted or in a missing list is left out, with the links to it. The pass reports it
        already. ``changed_fields`` has the fields that the plan changes, including the peers' ends of links.
        """
        released = {change.node for change in changes if self._claims.is_release(change)}
        dropped_objects = {*released, *deleted_ids, *self._unlisted}
        unstated = {}
        for change in changes:
            node, previous = self._nodes.get(change.node), self._claims.get_own_claim(change.node)
            if node is None or previous is None or node.id in dropped_objects:
                continue
            dropped = subtract_values(previous.stated, (change.claim or Claim()).stated)
            standing = select_matching_baseline(dropped, self._claims.get_baseline(node.id))
            names = set()
            for name in standing.values:
                if not self._has_cell(node.id, name):
                    names.add(name)
            for name, peer in self._list_links(standing):
                if peer.id not in dropped_objects and not self._has_link_cell(node, name, peer):
                    names.add(name)
            staying = [name for name in sorted(names) if (node.id, name) not in changed_fields]
            if staying:
                unstated[node.id] = staying
        return unstated

    def find_protected_fields(self, node: NodeRecord, state: ObjectOwnership) -> set[str]:
        """Return the fields in which ``on_drift`` protects the manual removal of an unstated value.

        Their baselines must stay. Otherwise a row that returns would find no edit, and write the value again.
        """
        names = set()
        for source, unstated in state.collect_unstated().items():
            is_own = source == self._context.source
            for name in unstated.values:
                is_denied = is_own and self._has_cell(node.id, name)
                if not is_denied and self._protects_edits(source, node.kind, name):
                    names.add(name)
            for name, peer in self._list_links(unstated):
                is_denied = is_own and self._has_link_cell(node, name, peer)
                if is_denied or peer in node.many.get(name, ()):
                    continue
                reverse = self._claims.find_reverse_name(node, name, peer)
                is_protected_on_peer = reverse is not None and self._protects_edits(source, peer.kind, reverse)
                if is_protected_on_peer or self._protects_edits(source, node.kind, name):
                    names.add(name)
        return {name for name in names if not state.list_confirming_sources(name)}  # A stated field follows its owner.

    def _protects_edits(self, source: str, kind: str, name: str) -> bool:
        policies = self._claims.drift_policies.get(source, {})
        return policies.get(f"{kind}.{name}", "overwrite") != "overwrite"

    def _list_links(self, claim: Claim) -> list[tuple[str, PeerPointer]]:
        """Return the relationship and the peer of each link and list member whose peer still exists."""
        pairs = list(claim.links.items())
        for name, peer_ids in claim.peers.items():
            pairs += [(name, peer_id) for peer_id in peer_ids]
        links = []
        for name, peer_id in pairs:
            if peer_id in self._nodes:
                links.append((name, PeerPointer(self._nodes[peer_id].kind, peer_id)))
        return links

    def _has_cell(self, node_id: str, name: str) -> bool:
        """Return whether the source has a usable row for a node with a value for a field. A blank counts as a value."""
        item = self._claimed.get(node_id)
        if item is None or self._problems.is_skipped(item.record):
            return False
        if name in item.record.entry.create_only_fields or name in self._problems.get_incomplete_fields(item.record):
            return False
        return name in item.values or name in item.peers

    def _has_link_cell(self, node: NodeRecord, name: str, peer: PeerPointer) -> bool:
        """Return whether the row at either end of a link has a value for its end."""
        if self._has_cell(node.id, name):
            return True
        reverse = self._claims.find_reverse_name(node, name, peer)
        return reverse is not None and self._has_cell(peer.id, reverse)


def mark_waiting_deletes_unstated(context: PlanningContext, wanted: PlanContent, safe: PlanContent) -> list[Change]:
    """Return a change that marks the values as unstated, for each object whose delete is not in the safe plan.

    The source keeps its claim on such an object until the object is deleted. Only competing sources need to know that
    the row is missing, so kinds that no other source claims are left out.
    """
    settled = {*safe.targets, *collect_removed(safe.deletes)}
    removed = collect_removed(wanted.deletes)
    changes = []
    for change in wanted.changes:
        is_dropped = change.target in removed or change.starts_grace_period
        if not is_dropped or change.target in settled or change.kind not in context.claims.shared_kinds:
            continue
        previous = context.claims.get_own_claim(change.target)
        if previous is not None and previous.stated.all_fields:
            claim = previous.with_unstated(previous.all_fields)
            record = ClaimChange(kind=change.kind, node=change.target, claim=claim)
            changes.append(Change(change.target, change.kind, claim=record))
    return changes


def warn_about_unstated_values(
    context: PlanningContext, unstated: Mapping[str, Sequence[str]], changes: Iterable[Change]
) -> list[str]:
    """Return a warning that counts the values which some changes stop stating, and names their first objects.

    ``unstated`` has the fields by node id.
    """
    objects: list[tuple[ObjectRef, Sequence[str]]] = []
    for change in changes:
        ref = context.destination.get_ref(change.target)
        if ref is not None and change.claim is not None and change.target in unstated:
            objects.append((ref, unstated[change.target]))
    if not objects:
        return []

    objects.sort(key=lambda item: (item[0].parents_first_key, item[0]))  # Devices are better examples than ports.
    values = format_count(sum(len(names) for _, names in objects), "value")
    sentences = [f"Source '{context.source}' has stopped supplying {values}."]
    for ref, names in objects[:MAX_EXAMPLES]:
        sentences.append(f"{format_object(ref.kind, ref.identity)} keeps its current {' and '.join(names)}.")
    if len(objects) > MAX_EXAMPLES:
        sentences.append(f"This message leaves out {format_count(len(objects) - MAX_EXAMPLES, 'more object')}.")
    sentences.append("If a value is obsolete, clear it in Infrahub.")
    return [" ".join(sentences)]
