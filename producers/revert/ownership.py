"""Ownership before a run, after it and now, and the claims that undo the run's part of the difference."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any, NamedTuple, Self

from ledger.infrahub.nodes import PeerPointer
from ledger.ownership import ObjectOwnership, Ownership
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import Claim, ClaimChange, Restoration, merge_claims
from ledger.store.ledger import Ledger
from ledger.store.ownership import RunOwnership

GetName = Callable[[str], str | None]
"""Given a node id, returns the node's name in the claims of the new plan, or None if it will not exist."""


class _Versions(NamedTuple):
    """The ownership of one object at three times."""

    before: ObjectOwnership
    after: ObjectOwnership
    now: ObjectOwnership


class OwnershipHistory:
    """The ownership around a run of ``source``, for only the objects that its revert concerns.

    Attributes:
        now: The present ownership of the nodes that were passed to :meth:`fetch`, and of those that earlier reverts
            have created again.
    """

    def __init__(self, ledger: Ledger, binding_id: int, source: str, run: RunOwnership, restored: Ownership) -> None:
        self.source = source
        self.now = restored
        self._ledger = ledger
        self._binding_id = binding_id
        self._run = run
        self._new_ids = {old_id: node_id for node_id, owned in restored.objects.items() for old_id in owned.former_ids}

    @classmethod
    async def load(cls, ledger: Ledger, binding_id: int, source: str, run: RunOwnership) -> Self:
        """Read the present ownership. ``run`` must include the nodes that the run wrote."""
        await ledger.wait_for_ownership(binding_id)
        restored = await ledger.read_ownership(binding_id, await ledger.list_restored_node_ids(binding_id))
        return cls(ledger, binding_id, source, run, restored)

    async def fetch(self, node_ids: Collection[str]) -> None:
        """Add the present ownership of some nodes to ``now``."""
        found = await self._ledger.read_ownership(self._binding_id, node_ids)
        # Keep the first position, so that the plan never claims to be newer than a part of what it has read.
        self.now = replace(self.now, objects={**self.now.objects, **found.objects})

    async def fetch_users(self, node_ids: Collection[str]) -> None:
        """Add the present ownership of the nodes whose claims link to some nodes."""
        await self.fetch(await self._ledger.list_linking_node_ids(self._binding_id, node_ids))

    def get(self, node: PeerPointer) -> ObjectOwnership:
        """Return the present ownership of a node that has been fetched."""
        return self.now.objects.get(node.id) or ObjectOwnership(kind=node.kind)

    def get_current_id(self, node_id: str) -> str:
        """Return the id of a node, or that of the node with which a revert has replaced it."""
        return self._new_ids.get(node_id, node_id)

    def was_known(self, node_id: str) -> bool:
        """Return whether the ledger knew, before the run, a node that the run wrote."""
        return node_id in self._run.before

    def list_changed(self) -> set[PeerPointer]:
        """Return the nodes whose ownership the run changed."""
        changed = set()
        for node_id in self._run.changed:
            owned = self._run.after.get(node_id) or self._run.before[node_id]
            changed.add(PeerPointer(owned.kind, self.get_current_id(node_id)))
        return changed

    def find_holder(self, node: PeerPointer, name: str, value: Any) -> str | None:
        """Return the source whose claim keeps a revert from writing a value or a peer's id, if there is one."""
        owned = self.get(node)
        if owned.decide_write(self.source, name, value, self.now.precedence).may_write:
            return None
        if value is not None and self._list_previous_owners(node).get(name) == self.source:
            return None  # The run gave the field away, and the revert takes it back.
        others = [source for source, claim in owned.claims.items() if source != self.source and name in claim.fields]
        owner = owned.owners[name]
        return owner if owner in others else others[0]

    def build_change(self, node: PeerPointer, get_name: GetName) -> ClaimChange | None:
        """Return the change of claim that undoes the run's, or None if nothing would differ."""
        name = get_name(node.id)
        if name is None:
            return None
        before, after, now = self._get_versions(node)
        owners = self._list_previous_owners(node)
        restore = Restoration(owners=owners, orphan_of=before.orphan_of)
        restored_claim = self._translate_claim(before, get_name)
        if name != node.id:
            # The plan creates the object again. It gets its old claim and its origin back.
            origin = {"created_by": before.created_by, "former_ids": [*before.former_ids, node.id]}
            restore = restore.model_copy(update=origin)
        else:
            claim_after, claim_now = self._translate_claim(after, get_name), self._translate_claim(now, get_name)
            restored_claim = merge_claims(base=claim_after, preferred=claim_now, other=restored_claim)
            if not owners and same_bytes(dict(restored_claim), dict(now.claims.get(self.source, Claim()))):
                return None

        claim = restored_claim if any(dict(restored_claim).values()) else None  # An empty claim is no claim.
        # The fields that the source takes back from their present owner.
        forced = sorted(field for field in restored_claim.fields if owners.get(field) == self.source)
        contested = now.find_contested(self.source, claim) | {field: now.get_owned_value(field) for field in forced}
        return ClaimChange(kind=node.kind, node=name, claim=claim, forced=forced, contested=contested, restore=restore)

    def _get_versions(self, node: PeerPointer) -> _Versions:
        now = self.get(node)
        # The run knew an object that a revert has created again under an earlier id.
        node_ids = [node.id, *reversed(now.former_ids)]

        def find(objects: Mapping[str, ObjectOwnership]) -> ObjectOwnership:
            for node_id in node_ids:
                if node_id in objects:
                    return objects[node_id]
            return ObjectOwnership(kind=node.kind)

        return _Versions(find(self._run.before), find(self._run.after), now)

    def _list_previous_owners(self, node: PeerPointer) -> dict[str, str]:
        """Return the previous owner of each field that the run took or gave away, and that is still as it left it."""
        before, after, now = self._get_versions(node)
        previous_owners = {}
        for name, previous in before.owners.items():
            holder = after.owners.get(name)
            if holder is None or holder == previous or holder != now.owners.get(name):
                continue
            if not same_bytes(after.claims[holder].get(name), now.claims[holder].get(name)):
                continue
            # A source can always give a field back, but it cannot take one from a source that outranks it.
            is_outranked = self.now.precedence.outranks(holder, previous, node.kind, name)
            can_take_back = previous == self.source and not is_outranked
            if holder == self.source or can_take_back:
                previous_owners[name] = previous
        return previous_owners

    def _translate_claim(self, owned: ObjectOwnership, get_name: GetName) -> Claim:
        """Return the source's claim with its peers named as in the new plan, without those that will not exist."""
        claim = owned.claims.get(self.source, Claim())
        links = {}
        for field, peer_id in claim.links.items():
            if name := get_name(self.get_current_id(peer_id)):
                links[field] = name
        peers = {}
        for field, peer_ids in claim.peers.items():
            names = [get_name(self.get_current_id(peer_id)) for peer_id in peer_ids]
            peers[field] = sorted(name for name in names if name)
        return claim.model_copy(update={"links": links, "peers": peers})
