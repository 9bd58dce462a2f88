"""Deciding whether an edit of an existing object leaves a source's last plan as it is (ADR 0034).

Suppose that NetBox maps the description of ports, and a discovery tool their MAC address. NetBox's pass writes a new
description to eth0. That moves the update time of eth0, and changes NetBox's claim on it. The next passes find both:

* The discovery tool fetches eth0, and finds the name and the MAC address that it has cached. The claims differ only in
  the description, which it does not read.
* NetBox fetches eth0, and finds what it has cached, apart from the description, which is the one that it has written.
  The claims differ only by its own run.

So neither has to plan. These rules do not work out what an edit would change in a plan. They only recognise the edits
that change nothing, and everything else is left to the planner.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Any

from ledger.core.schema import DestinationSchema
from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.ownership.baseline import Baseline
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import Claim, FoundValues
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.values import normal_form, same_value
from ledger.store.ledger import Ledger
from producers.planner.result import Footprint

_FIELDS_OF_A_CLAIM = {"values", "links", "peers", "unstated"}


@dataclass(frozen=True, slots=True)
class EditRules:
    """The rules for the edits since one plan.

    Attributes:
        has_unresolved_rows: Whether the plan has problems, or rows without an object.
    """

    schema: DestinationSchema
    footprint: Footprint
    has_unresolved_rows: bool

    # In Infrahub

    def are_objects_as_expected(
        self, edited: Set[str], cached: Mapping[str, ObservedObject], fetched: Mapping[str, ObservedObject]
    ) -> bool:
        """Return whether Infrahub has what the plan has read, apart from exactly what it has written.

        Args:
            edited: The nodes whose update time has moved.
            cached: What the plan has read of the nodes that may have changed, by id.
            fetched: What Infrahub has for those now.
        """
        if not edited.isdisjoint(self.footprint.open_nodes):
            return False
        if not self.footprint.updates.keys() <= fetched.keys():  # A write has left no trace.
            return False
        try:
            return all(self._is_as_expected(cached[node_id], found) for node_id, found in fetched.items())
        except UnserializablePayloadValueError:  # Planning reports it.
            return False

    def _is_as_expected(self, cached: ObservedObject, found: ObservedObject) -> bool:
        written = self.footprint.updates.get(found.id, FoundValues())
        attributes = self.schema.kinds[found.kind].attributes
        for name, raw in found.attributes.items():
            attribute = attributes[name]
            value = normal_form(attribute, raw, kind=found.kind)
            if name in written.values:
                is_expected = same_value(attribute, value, written.values[name])
            else:
                is_expected = same_bytes(value, normal_form(attribute, cached.attributes[name], kind=found.kind))
            if not is_expected:
                return False

        if _get_links(found) != _get_links(cached) | written.links | written.peers:
            return False
        # A default satisfies a row's null. The same value does not once somebody has set it.
        other_origins = set(found.inherited) ^ set(cached.inherited)
        return other_origins <= {*written.values, *written.links, *written.peers}

    # In the ledger

    async def is_run_harmless(self, ledger: Ledger, binding_id: int, run_id: str, *, is_own: bool) -> bool:
        """Return whether the claims of an applied run leave the plan as it is. ``is_own`` if it is the plan's run."""
        ownership = await ledger.ownership.read_for_run(binding_id, run_id)
        relinked: set[str] = set()
        for node_id in ownership.changed:
            before, after = ownership.before.get(node_id), ownership.after.get(node_id)
            if before is None or after is None or node_id in self.footprint.open_nodes:
                return False
            if not self._is_claim_harmless(before, after, is_own=is_own):
                return False
            for _, _, peer_id in _list_claimed_links(before) ^ _list_claimed_links(after):
                relinked.add(peer_id)
        if not relinked:
            return True
        if is_own and self.has_unresolved_rows:  # A source learns the former names of the objects that it links to.
            return False

        # A link decides whether an object that no source maps is reported, and whether it can be deleted.
        peers = (await ledger.ownership.read(binding_id, relinked)).objects
        for peer_id in relinked:
            if peer_id in self.footprint.open_nodes or peer_id not in peers or not peers[peer_id].claimants:
                return False
        return True

    def _is_claim_harmless(self, before: ObjectOwnership, after: ObjectOwnership, *, is_own: bool) -> bool:
        if not same_bytes(_describe_object(before), _describe_object(after)):
            return False
        if is_own:
            # The plan has foreseen its own values. But it announces a gap, which must not be said twice. And if it
            # lets go of a field in a conflict, that field gets another owner and another value.
            return before.collect_unstated() == after.collect_unstated() and not any(before.iter_conflicts())
        names = self._list_read_fields(before.kind)
        return same_bytes(_describe_fields(before, names), _describe_fields(after, names))

    def _list_read_fields(self, kind: str) -> list[str]:
        """Return the fields of a kind that the plan has read. A link also counts if it was read from its other end."""
        read_links = set()
        for read_kind, fields in self.footprint.fields.items():
            for name in (*fields.one, *fields.many):
                read_links.add(self.schema.kinds[read_kind].relationships[name].identifier)

        names = list(self.footprint.fields.get(kind, FieldSelection()).attributes)
        if kind in self.schema.kinds:  # Otherwise only the default branch has it.
            for link in self.schema.kinds[kind].relationships.values():
                if link.identifier in read_links:
                    names.append(link.name)
        return names


def _get_links(item: ObservedObject) -> dict[str, Any]:
    """Return the id or None of each single peer, and the sorted ids of each list of peers."""
    links: dict[str, Any] = {}
    for name, peer in item.one.items():
        links[name] = None if peer is None else peer.id
    for name, peers in item.many.items():
        links[name] = sorted(peer.id for peer in peers)
    return links


def _describe_object(owned: ObjectOwnership) -> dict[str, Any]:
    """Return what concerns an object as a whole, such as who maps it and under which name."""
    described = owned.model_dump(exclude={"claims", "owners", "released", "baseline_overrides"})
    described["claims"] = {name: claim.model_dump(exclude=_FIELDS_OF_A_CLAIM) for name, claim in owned.claims.items()}
    return described


def _describe_fields(owned: ObjectOwnership, names: Sequence[str]) -> list[Any]:
    """Return the owners of some fields, and what is claimed, released and kept as a baseline in them."""
    described: list[Any] = [owned.owners.get(name) for name in names]
    for role, record in _list_records(owned).items():
        values = {**record.values, **record.links, **record.peers}
        for name in names:
            if name in values:
                described.append([role, name, values[name]])
    return described


def _list_claimed_links(owned: ObjectOwnership) -> set[tuple[str, str, str]]:
    """Return the role, the field and the peer of every link that the ledger has on an object."""
    links = set()
    for role, record in _list_records(owned).items():
        for name, peer_id in record.links.items():
            if peer_id is not None:
                links.add((role, name, peer_id))
        for name, peer_ids in record.peers.items():
            links.update((role, name, peer_id) for peer_id in peer_ids)
    return links


def _list_records(owned: ObjectOwnership) -> dict[str, Claim | Baseline]:
    """Return everything that has values for the fields of an object, by its role."""
    records: dict[str, Claim | Baseline] = {"baseline": owned.baseline_overrides}
    for source in sorted(owned.claims):
        records[f"claimed by {source}"] = owned.claims[source]
        records[f"stated by {source}"] = owned.claims[source].stated
    for source in sorted(owned.released):
        records[f"released by {source}"] = owned.released[source]
    return records
