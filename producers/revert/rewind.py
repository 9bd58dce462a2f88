"""Compute the ownership that a run would have left without the changes that a partial revert undoes.

Suppose that a run has changed the status and the description of eth0, and that only the status is undone. The revert
must then restore the claim, the owner and the baseline of the status from before the run. Those of the description must
stay as the run has left them.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass, field

from ledger.infrahub.cascades import Link
from ledger.infrahub.nodes import PeerPointer
from ledger.ownership.baseline import Baseline
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.claims import Claim


@dataclass(slots=True)
class _Fields:
    """Some fields of one object. In a list of peers, only the links in ``peers`` count, as a field and a peer's id."""

    names: set[str] = field(default_factory=set)
    peers: set[tuple[str, str]] = field(default_factory=set)


class UndoneChanges:
    """The objects and fields that a partial revert undoes.

    Args:
        whole: The objects that the revert deletes or creates again.
        get_current_id: Translates a recorded node id.
    """

    def __init__(self, whole: Set[PeerPointer], get_current_id: Callable[[str], str]) -> None:
        self._whole_ids = {node.id for node in whole}
        self._get_current_id = get_current_id
        self._undone: dict[str, _Fields] = defaultdict(_Fields)  # By node id.
        self._missing: dict[str, _Fields] = defaultdict(_Fields)

    def add_attributes(self, node: PeerPointer, names: Set[str]) -> None:
        """Record that some attributes of an object are undone."""
        self._undone[node.id].names.update(names)

    def add_link(self, end: Link) -> None:
        """Record that the addition or the removal of a link is undone."""
        _add_link(self._undone[end.holder.id], end)

    def add_missing_link(self, end: Link) -> None:
        """Record that an object returns without one of its former links."""
        _add_link(self._missing[end.holder.id], end)

    def includes(self, node_id: str) -> bool:
        """Return whether anything about an object is undone."""
        return node_id in self._whole_ids or node_id in self._undone

    def rewind(self, node: PeerPointer, before: ObjectOwnership, after: ObjectOwnership) -> ObjectOwnership:
        """Return the ownership to which an object goes back, given its ownership before and after the whole run."""
        if node.id in self._missing:
            return self._copy_fields(self._missing[node.id], origin=ObjectOwnership(kind=node.kind), target=before)
        if node.id in self._whole_ids:
            return before
        if node.id in self._undone:
            return self._copy_fields(self._undone[node.id], origin=before, target=after)
        return after

    def _copy_fields(self, fields: _Fields, *, origin: ObjectOwnership, target: ObjectOwnership) -> ObjectOwnership:
        """Return ``target``, with the claims, owners and baselines that ``origin`` has for some fields."""
        claims = self._copy_claims(fields, origin.claims, target.claims)
        released = self._copy_claims(fields, origin.released, target.released)
        owners = {}
        for name, owner in _copy_keys(fields.names, origin.owners, target.owners).items():
            if name in claims.get(owner, Claim()).fields:
                owners[name] = owner
        result = target.model_copy(update={"claims": claims, "released": released, "owners": owners})

        origin_baseline, target_baseline = origin.get_baseline(), target.get_baseline()
        baseline = Baseline(
            values=_copy_keys(fields.names, origin_baseline.values, target_baseline.values),
            links=_copy_keys(fields.names, origin_baseline.links, target_baseline.links),
            peers=self._copy_peers(fields, origin_baseline.peers, target_baseline.peers),
        )
        result.set_baseline(baseline)
        return result

    def _copy_claims(
        self, fields: _Fields, origins: Mapping[str, Claim], targets: Mapping[str, Claim]
    ) -> dict[str, Claim]:
        claims = {}
        for source in sorted({*origins, *targets}):
            origin = origins.get(source, Claim())
            target = targets.get(source, Claim(update_only=origin.update_only))
            claim = self._copy_claim(fields, origin, target)
            if not claim.is_empty or claim.unmapped:
                claims[source] = claim
        return claims

    def _copy_claim(self, fields: _Fields, origin: Claim, target: Claim) -> Claim:
        identity = target.identity
        if origin.identity and target.identity and origin.identity.keys() == target.identity.keys():
            identity = _copy_keys(fields.names, origin.identity, target.identity)
        peers = self._copy_peers(fields, origin.peers, target.peers)
        claim = target.model_copy(
            update={
                "identity": identity,
                "values": _copy_keys(fields.names, origin.values, target.values),
                "links": _copy_keys(fields.names, origin.links, target.links),
                "peers": {name: peer_ids for name, peer_ids in peers.items() if peer_ids},
                "unmapped": _copy_keys(fields.names, origin.unmapped, target.unmapped),
            }
        )
        unstated = fields.names.intersection(origin.unstated) | set(target.unstated).difference(fields.names)
        return claim.with_unstated(unstated)

    def _copy_peers(
        self, fields: _Fields, origin: Mapping[str, list[str]], target: Mapping[str, list[str]]
    ) -> dict[str, list[str]]:
        def is_copied(name: str, recorded_id: str) -> bool:
            return (name, self._get_current_id(recorded_id)) in fields.peers

        peers = {}
        for name in sorted({*origin, *target}):
            copied = [peer_id for peer_id in origin.get(name, ()) if is_copied(name, peer_id)]
            kept = [peer_id for peer_id in target.get(name, ()) if not is_copied(name, peer_id)]
            peers[name] = sorted([*copied, *kept])
        return peers


def _add_link(fields: _Fields, end: Link) -> None:
    fields.names.add(end.field)
    fields.peers.add((end.field, end.peer.id))


def _copy_keys[Value](names: Set[str], origin: Mapping[str, Value], target: Mapping[str, Value]) -> dict[str, Value]:
    """Return ``target``, with some keys as they are in ``origin``. A key that ``origin`` lacks is removed."""
    kept = {name: value for name, value in target.items() if name not in names}
    copied = {name: value for name, value in origin.items() if name in names}
    return kept | copied
