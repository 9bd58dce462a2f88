"""Recognise edits that cannot affect a source's plan, so that its sync can skip planning (ADR 0034).

Suppose that NetBox supplies the descriptions of ports, and a discovery tool supplies their MAC addresses. The NetBox
sync writes a new description to port eth0. The write changes the port's update time in Infrahub. It also changes
NetBox's *claim*, which is the ledger's record of the values that NetBox supplied. Both syncs notice these changes the
next time they run:

* The discovery sync fetches eth0, and finds that the name and MAC address still match its cache. In the ledger, only
  NetBox's claim for the description has changed, and the discovery sync does not use descriptions.
* The NetBox sync fetches eth0, and finds that only the description differs from its cache. That difference is expected,
  because this sync wrote the description and updated the claim itself.

Neither sync needs a new plan. If this module cannot show that an edit is harmless, the sync creates a plan as usual.
"""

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
        """Return whether Infrahub still has the values that the plan read, except for the values that it wrote.

        Args:
            edited: The nodes whose update time has moved.
            cached: The cached state of the nodes that may have changed, by id.
            fetched: The current state of those nodes in Infrahub.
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
        # A default value satisfies a row's null, but the same value does not if somebody has set it explicitly.
        other_origins = set(found.inherited) ^ set(cached.inherited)
        return other_origins <= {*written.values, *written.links, *written.peers}

    # In the ledger

    async def is_run_harmless(self, ledger: Ledger, binding_id: int, run_id: str, *, is_own: bool) -> bool:
        """Return whether an applied run's claims leave the plan unchanged. ``is_own`` marks the plan's own run."""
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
            # The plan already accounts for its own values, with two exceptions. A newly missing value is reported, and
            # that report must not be repeated. Releasing a field in a conflict gives the field a new owner and value.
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
    """Return the ownership data that is not specific to a field, such as who maps it and under which name."""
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
