"""Ownership before and after a run, and the claims that restore it."""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from typing import Any

from ledger.infrahub.objects import PeerPointer
from ledger.ownership import ObjectOwnership, Ownership
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import Claim, ClaimChange, Restoration
from ledger.projections.ownership.documents import OBJECTS, Documents, MemoryStore, load_documents
from ledger.projections.ownership.fold import fold_event
from ledger.projections.ownership.progress import RUN_END_KINDS, Log


class OwnershipHistory:
    """The ownership ``before`` a run of ``source``, ``after`` it and ``now``."""

    def __init__(self, source: str, now: Ownership) -> None:
        self.source = source
        self.now = now
        self.before = self.after = Documents(OBJECTS, {})
        self._new_ids = {old: node_id for node_id, state in now.objects.items() for old in state.former_ids}

    async def load(self, log: Log, binding_id: int, run_id: str) -> None:
        """Fold the log up to the end of a run, because the projection has only the present."""
        kinds = RUN_END_KINDS | {"run.started", "run.resumed"}
        steps = [event async for event in log.iter_events(binding_id, run_id=run_id) if event.kind in kinds]
        ends = [end.position for start, end in pairwise(steps) if start.kind not in RUN_END_KINDS]
        store = MemoryStore()
        async for event in log.iter_events(binding_id, until=ends[-1]):
            if event.position == ends[0]:
                self.before = await load_documents(store, OBJECTS)
            await fold_event(log, binding_id, event, store)
        self.after = await load_documents(store, OBJECTS)

    def get_current_id(self, node_id: str) -> str:
        """Return the id of a node, or that of the node with which a revert has replaced it."""
        return self._new_ids.get(node_id, node_id)

    def get(self, node: PeerPointer) -> ObjectOwnership:
        """Return the present ownership of a node."""
        return self.now.objects.get(node.id) or ObjectOwnership(kind=node.kind)

    def list_changed(self) -> set[PeerPointer]:
        """Return the nodes whose ownership the run changed."""
        ids = {node_id for node_id, _ in self.before.texts.items() ^ self.after.texts.items()}
        return {PeerPointer((self.after.get(key) or self.before[key]).kind, self.get_current_id(key)) for key in ids}

    def find_holder(self, node: PeerPointer, name: str, value: Any) -> str | None:
        """Return the source whose claim keeps a revert from writing a value or a peer's id, if there is one."""
        state = self.get(node)
        if state.decide_write(self.source, name, value, self.now.precedence).may_write:
            return None
        if value is not None and self._list_owners(node).get(name) == self.source:
            return None
        others = [source for source, claim in state.claims.items() if source != self.source and name in claim.fields]
        return state.owners[name] if state.owners[name] in others else others[0]

    def build_change(self, node: PeerPointer, get_name: Callable[[str], str | None]) -> ClaimChange | None:
        """Return the change that undoes the run's, or None if nothing would differ.

        ``get_name`` returns the name of a node in the plan's claims, or None if it will not exist.
        """
        name, (before, after, now) = get_name(node.id), self._get_states(node)
        old, new, current = (self._dump_claim(state, get_name) for state in (before, after, now))
        merged = {part: _merge(old[part], new[part], current[part]) for part in ("rows", "values", "links")}
        merged["peers"] = _merge_peers(old["peers"], new["peers"], current["peers"])
        is_undone = current["identity"] == new["identity"] and (old["identity"] or not merged["values"])
        merged["identity"] = (old if is_undone else current)["identity"]
        restore = Restoration(owners=self._list_owners(node), orphan_of=before.orphan_of)
        if name != node.id:
            origin = {"created_by": before.created_by, "former_ids": [*before.former_ids, node.id]}
            merged, restore = old, restore.model_copy(update=origin)
        if name is None or (
            name == node.id and same_bytes(merged, dict(now.claims.get(self.source, Claim()))) and not restore.owners
        ):
            return None
        claim = Claim(**merged) if any(merged.values()) else None
        forced = sorted(field for field in (claim or Claim()).fields if restore.owners.get(field) == self.source)
        contested = now.find_contested(self.source, claim) | {field: now.get_owned_value(field) for field in forced}
        return ClaimChange(kind=node.kind, node=name, claim=claim, forced=forced, contested=contested, restore=restore)

    def _get_states(self, node: PeerPointer) -> list[ObjectOwnership]:
        now, empty = self.get(node), ObjectOwnership(kind=node.kind)
        ids = [node.id, *reversed(now.former_ids)]
        return [*(next(filter(None, map(side.get, ids)), empty) for side in (self.before, self.after)), now]

    def _list_owners(self, node: PeerPointer) -> dict[str, str]:
        """Return the previous owner of each field that the run took or gave away, and that is still as it left it."""
        before, after, now = self._get_states(node)
        return {
            name: owner
            for name, owner in before.owners.items()
            if (holder := after.owners.get(name)) and holder != owner and holder == now.owners.get(name)
            if same_bytes(after.claims[holder].get(name), now.claims[holder].get(name))
            if holder == self.source
            or (owner == self.source and not self.now.precedence.outranks(holder, owner, node.kind, name))
        }

    def _dump_claim(self, state: ObjectOwnership, get_name: Callable[[str], str | None]) -> dict[str, Any]:
        claim = state.claims.get(self.source, Claim())
        links = {key: name for key, peer in claim.links.items() if (name := get_name(self.get_current_id(peer)))}
        peers = {
            key: sorted(filter(None, map(get_name, map(self.get_current_id, ids)))) for key, ids in claim.peers.items()
        }
        return claim.model_dump() | {"links": links, "peers": peers}


def _merge(before: dict[str, Any], after: dict[str, Any], now: dict[str, Any]) -> dict[str, Any]:
    """Return ``now``, with the earlier value of each key that is still as the run left it."""
    merged = {key: (before if same_bytes(now.get(key), after.get(key)) else now).get(key) for key in before | now}
    return {key: value for key, value in merged.items() if value is not None}


def _merge_peers(*claims: dict[str, list[str]]) -> dict[str, list[str]]:
    """Merge peer lists as :func:`_merge` does, peer by peer."""
    before, after, now = ({(name, peer) for name, ids in peers.items() for peer in ids} for peers in claims)
    merged: dict[str, list[str]] = {}
    for name, peer in sorted(now - (after - before) | (before - after)):
        merged.setdefault(name, []).append(peer)
    return merged
