"""Object mutations, with their checks in the order in which Infrahub runs them.

Each mutation is atomic: its whole input is validated before the branch changes.
"""

import uuid
from collections import Counter
from collections.abc import Mapping
from typing import Any, Protocol

from ledger.core.attribute_kinds import ValueType
from scripts.servers.sandbox.model.address_space import (
    fill_namespace,
    find_delete_target,
    find_update_target,
    get_namespace_id,
    in_address_space,
    reconcile,
    require_address,
)
from scripts.servers.sandbox.model.branch import BranchStore, build_unique_key
from scripts.servers.sandbox.model.errors import InvalidFieldsError, ResolverError, build_uniqueness_error
from scripts.servers.sandbox.model.lookup import (
    build_rebase_needed_error,
    find_by_default_filter,
    get_by_id,
)
from scripts.servers.sandbox.model.model import KindModel, RelationshipEnd, SchemaModel
from scripts.servers.sandbox.model.overlap import ReadSnapshot
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.model.uniqueness import HfidConflictError, check_uniqueness
from scripts.servers.sandbox.model.values import InvalidValueError
from scripts.servers.sandbox.store.drafts import (
    Draft,
    differs,
    draft_attribute,
    fail_on_shadowed_get,
    fail_on_shadowed_methods,
)
from scripts.servers.sandbox.store.peers import (
    InvalidPeersError,
    check_count,
    check_other_side,
    resolve_peers,
)
from scripts.servers.sandbox.store.pools import PooledWrite
from scripts.servers.sandbox.store.removal import delete_node
from scripts.servers.sandbox.store.templates import fill_from_template


class ObjectStore(Protocol):
    """What a mutation needs of the store beyond its own branch."""

    model: SchemaModel
    branches: dict[str, BranchStore]
    used_ids: set[str]

    @property
    def default_branch(self) -> BranchStore:
        """The ``main`` branch."""

    def now(self) -> str:
        """Return the current time in Infrahub's format."""

    def new_id(self) -> str:
        """Return an unused id."""

    def next_sequence(self) -> int:
        """Return the next creation sequence number."""


class BranchWriter:
    """Runs mutations on a branch. With a ``snapshot``, they act on stale data, as in a race.

    A mutation that raises ``ResolverError``, ``InvalidFieldsError`` or ``PlainServerError`` has changed nothing.
    """

    def __init__(self, store: ObjectStore, branch: BranchStore, snapshot: ReadSnapshot | None = None) -> None:
        self._store = store
        self._branch = branch
        self._snapshot = snapshot or ReadSnapshot()

    def create(self, kind_name: str, data: Mapping[str, Any]) -> Node:
        """Run ``<Kind>Create``, using the client's id if there is one."""
        kind = self._store.model.kinds[kind_name]
        fail_on_shadowed_get(kind)
        if in_address_space(kind):
            require_address(kind, data)
            data = fill_namespace(self._branch, data)
        return self._create(kind, data, upserting=False)

    def upsert(self, kind_name: str, data: Mapping[str, Any]) -> Node:
        """Run ``<Kind>Upsert``.

        The target is found by id or default filter. Otherwise a create is attempted, which becomes an update if
        an object already has the same human-friendly id.
        """
        kind = self._store.model.kinds[kind_name]
        fail_on_shadowed_get(kind)
        if in_address_space(kind):
            data = fill_namespace(self._branch, data)
        if "id" in data:
            return self.update(get_by_id(self._branch, kind, data["id"]), data)
        node = find_by_default_filter(self._branch, kind, data)
        if node is not None:
            return self.update(node, data)
        if in_address_space(kind):
            require_address(kind, data)
        try:
            return self._create(kind, data, upserting=True)
        except HfidConflictError as conflict:
            return self.update(self._get_conflicting_node(kind, conflict), data, check_uniqueness=False)

    def _get_conflicting_node(self, kind: KindModel, conflict: HfidConflictError) -> Node:
        """Return the object with the conflicting hfid. Fail if it has another kind or is on another branch."""
        try:
            return get_by_id(self._branch, kind, conflict.node_id)
        except ResolverError:
            if self._branch is self._store.default_branch:
                raise
            raise build_rebase_needed_error(kind, conflict.node_id) from conflict

    def update_mutation(self, kind_name: str, data: Mapping[str, Any]) -> Node:
        """Run ``<Kind>Update`` on the object with the given id."""
        kind = self._store.model.kinds[kind_name]
        if not in_address_space(kind):
            if data.get("id") is None:
                raise ResolverError("either id or hfid must be provided.", http_status=400)
            return self.update(get_by_id(self._branch, kind, data["id"]), data)
        node = find_update_target(self._branch, kind, data)
        result = self.update(node, fill_namespace(self._branch, data, current=get_namespace_id(node)))
        reconcile(self._branch, node, self._store.now())
        return result

    def delete(self, kind_name: str, data: Mapping[str, Any]) -> None:
        """Run ``<Kind>Delete``, cascading to the object's components."""
        node = find_delete_target(self._branch, self._store.model.kinds[kind_name], data)
        for removed in delete_node(self._branch, node, self._store.now()):
            self._share(removed)

    def update(self, node: Node, data: Mapping[str, Any], *, check_uniqueness: bool = True) -> Node:
        """Change the fields in ``data``, and return the object as the mutation's response shows it."""
        fail_on_shadowed_methods(node.kind, data)
        pooled = PooledWrite(self._store.branches, self._branch, node.kind, data, node)
        draft = self._build_draft(node.kind, pooled.data, current=node)
        for name, peer_ids in draft.peers.items():
            end = node.kind.ends[name]
            check_other_side(self._branch, end, node.peer_ids(end.slot), peer_ids)
        if check_uniqueness:
            self._check_update_uniqueness(node, draft)
        self._commit(node, draft)
        self._share(node)
        pooled.commit(node.id)
        return _build_update_result(node, data, draft)

    def _share(self, node: Node) -> None:
        """Repeat the create, attribute change or delete of a branch-agnostic object on all other branches."""
        for branch in self._store.branches.values() if node.kind.is_agnostic else ():
            if branch is self._branch:
                continue
            if node.id not in branch.nodes:
                other = node.copy()
                other.peers, other.unique_keys = {}, ()
                branch.add(other)
            elif node.id in self._branch.nodes:
                branch.set_values(branch.nodes[node.id], node.values)
                branch.reindex(branch.nodes[node.id])
            else:
                branch.remove(branch.nodes[node.id])

    def _create(self, kind: KindModel, data: Mapping[str, Any], *, upserting: bool) -> Node:
        node_id = self._choose_id(kind, data.get("id"))
        data = fill_from_template(self._branch, kind, data)
        # The sandbox does not simulate profiles and the pools of templates, so assume that they supply what they can.
        given = {*data, *self._store.model.schema.find_suppliable_fields(kind.name, set(filter(data.get, data)))}
        missing = [(name, f"{name} is mandatory for {kind.name}") for name in kind.mandatory if name not in given]
        if missing:
            raise InvalidFieldsError(kind.name, missing)
        pooled = PooledWrite(self._store.branches, self._branch, kind, data, None)
        draft = self._build_draft(kind, pooled.data, current=None)
        self._fill_defaults(kind, draft, node_id)
        timestamp = self._store.now()
        node = Node(node_id, kind, self._store.next_sequence(), timestamp)
        node.values = draft.values
        node.defaults = {name for name, is_default in draft.defaults.items() if is_default}
        node.sources = {name: data[name]["source"] for name in kind.attributes if (data.get(name) or {}).get("source")}
        node.changed_at = dict.fromkeys(kind.attributes, timestamp)
        node.peers = {kind.ends[name].slot: dict.fromkeys(ids, timestamp) for name, ids in draft.peers.items()}
        node.extra_edges = {
            kind.ends[name].slot: _count_repeats(ids) for name, ids in draft.peers.items() if _count_repeats(ids)
        }
        self._check_create_uniqueness(node, upserting=upserting)
        for name, peer_ids in draft.peers.items():
            check_other_side(self._branch, kind.ends[name], (), peer_ids)
        existing = self._branch.nodes.get(node_id)
        if existing is not None:
            if any(build_unique_key(node, group) == build_unique_key(existing, group) for group in kind.groups):
                # Infrahub locks unique values, so this create would have waited and then seen the id in use.
                raise InvalidFieldsError(kind.name, [("id", f"{node_id} is already in use")])
            self._branch.add_duplicate(node)
            return _copy_as_written(node)
        self._store.used_ids.add(node_id)
        self._branch.add(node)
        self._share(node)
        pooled.commit(node_id)
        if in_address_space(kind):
            reconcile(self._branch, node, timestamp)
        return _copy_as_written(node)

    def _choose_id(self, kind: KindModel, requested_id: str | None) -> str:
        if not requested_id:
            return self._store.new_id()
        try:
            uuid.UUID(requested_id)
        except ValueError:
            raise InvalidFieldsError(kind.name, [("id", f"{requested_id} is not a valid UUID")]) from None
        if requested_id in self._store.used_ids and not self._was_free(kind, requested_id):
            raise InvalidFieldsError(kind.name, [("id", f"{requested_id} is already in use")])
        return requested_id

    def _was_free(self, kind: KindModel, requested_id: str) -> bool:
        """Return whether the id was unused in the snapshot and has since been taken by the same kind."""
        return requested_id in self._snapshot.free and requested_id in self._branch.by_kind[kind.name]

    def _build_draft(self, kind: KindModel, data: Mapping[str, Any], *, current: Node | None) -> Draft:
        """Validate the attributes and then the relationships of an input."""
        draft = Draft()
        fields = {name: raw for name, raw in data.items() if name != "id"}
        attributes = {name: raw for name, raw in fields.items() if name not in kind.ends}
        reasons, failures = list[tuple[str, str]](), list[ResolverError]()
        for name, raw in attributes.items():
            try:
                draft_attribute(draft, kind, name, raw, current=current)
            except InvalidValueError as exc:
                reasons.append((exc.format_field(name), str(exc)))
            except ResolverError as exc:
                failures.append(exc)  # Infrahub raises these only after validation.
        if reasons:
            # A create reports all invalid fields, an update only the first by name.
            raise InvalidFieldsError(kind.name, reasons if current is None else [min(reasons)])
        if failures:
            raise failures[0]
        for name in [name for name in fields if name in kind.ends]:
            try:
                self._draft_peers(draft, kind.ends[name], fields[name], current=current)
            except InvalidPeersError as exc:
                reasons.append((name, str(exc)))
        if reasons:
            raise InvalidFieldsError(kind.name, reasons)
        return draft

    def _draft_peers(self, draft: Draft, end: RelationshipEnd, raw: Any, *, current: Node | None) -> None:
        peer_ids = resolve_peers(self._branch, end, raw)
        # Infrahub accepts an explicitly empty mandatory relationship, but only in a create.
        if current is not None or raw:
            check_count(end, len(set(peer_ids)))
        if current is not None and end.slot != end.reverse_slot:
            # A reference to the object itself is accepted, but reads back as empty.
            peer_ids = [peer_id for peer_id in peer_ids if peer_id != current.id]
        draft.peers[end.name] = peer_ids

    def _fill_defaults(self, kind: KindModel, draft: Draft, node_id: str) -> None:
        for attribute in kind.attributes.values():
            if attribute.read_only and any(attribute.name in group.fields for group in kind.groups):
                number = uuid.UUID(node_id).int % 2**53  # A placeholder, because nulls would conflict with each other.
                draft.values[attribute.name] = number if attribute.traits.type is ValueType.NUMBER else str(number)
            elif attribute.name not in draft.values:
                draft.values[attribute.name] = attribute.default
                draft.defaults[attribute.name] = True

    def _commit(self, node: Node, draft: Draft) -> None:
        timestamp = self._store.now()
        changed = {name: value for name, value in draft.values.items() if differs(node.values.get(name), value)}
        flags = {name for name, is_default in draft.defaults.items() if is_default != (name in node.defaults)}
        for name in {*changed, *flags}:
            node.changed_at[name] = timestamp
            (node.defaults.add if draft.defaults[name] else node.defaults.discard)(name)
        if changed:
            self._branch.set_values(node, changed)
        peers_changed = False
        for name, peer_ids in draft.peers.items():
            end = node.kind.ends[name]
            existing = node.peer_ids(end.slot)
            seen = self._snapshot.get_peers(node, end.slot)
            if set(existing if seen is None else seen) != set(peer_ids):
                self._branch.set_peers(node, end, peer_ids, timestamp, seen=seen)
                peers_changed = True
        if changed or flags or peers_changed:
            node.updated_at = timestamp
            self._branch.reindex(node)

    def _check_create_uniqueness(self, node: Node, *, upserting: bool) -> None:
        try:
            check_uniqueness(self._branch, self._store.default_branch, node, written=None)
        except HfidConflictError as conflict:
            if upserting:
                raise
            raise build_uniqueness_error(node.kind.name, conflict.fields) from conflict

    def _check_update_uniqueness(self, node: Node, draft: Draft) -> None:
        trial = Node(node.id, node.kind, 0, "")
        trial.values = {**node.values, **draft.values}
        peers = {node.kind.ends[name].slot: dict.fromkeys(ids, "") for name, ids in draft.peers.items()}
        trial.peers = {**node.peers, **peers}
        try:
            named = (*draft.values, *draft.peers)
            check_uniqueness(self._branch, self._store.default_branch, trial, written=named)
        except HfidConflictError as conflict:
            raise build_uniqueness_error(node.kind.name, conflict.fields) from conflict


def _count_repeats(peer_ids: list[str]) -> dict[str, int]:
    """Return the number of extra occurrences of each repeated peer id."""
    return {peer_id: times - 1 for peer_id, times in Counter(peer_ids).items() if times > 1}


def _copy_as_written(node: Node) -> Node:
    result = node.copy()
    result.as_written = True
    return result


def _build_update_result(node: Node, data: Mapping[str, Any], draft: Draft) -> Node:
    """Return the object as an update shows it: without timestamps, or single peers that were not sent."""
    result = _copy_as_written(node)
    result.values.update(draft.values)
    result.updated_at = result.created_at = None
    result.changed_at = dict.fromkeys(result.changed_at)
    for end in node.kind.ends.values():
        if not end.many and end.name not in data:
            result.peers.pop(end.slot, None)
    return result
