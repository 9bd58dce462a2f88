"""Resolution of the peers in a plan to Infrahub node ids (P67 to P84).

A resolver lasts for one apply. It caches the objects that the apply wrote and successful lookups, but never a miss
(P73). Identities are normalized first, so that ``10.0.0.1`` finds ``10.0.0.1/32``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from ledger.core.schema import Attribute, DestinationSchema, KeyPath, Kind
from ledger.infrahub.classification import classify
from ledger.infrahub.errors import PeerAmbiguousError, PeerLookupFailedError, PeerNotFoundError, format_failure
from ledger.infrahub.exchange import FailedExchange
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.observation import observe
from ledger.infrahub.peer_query import Component, Hits, build_lookup_query, build_lookup_variables, read_hits
from ledger.infrahub.responses import parse_body
from ledger.plan.format.canonical import Identity, canonical_json_bytes, canonical_operation_id
from ledger.plan.format.describe import SecretFields, format_object, is_reference, quote_name
from ledger.plan.format.model import get_node_id, is_placeholder
from ledger.plan.validation.attribute_values import check_type
from ledger.plan.validation.keying import is_unique_by, is_usable
from ledger.plan.validation.normal_form import normalise_peer_identity

Condition = tuple[Component, Any]

_COMPLETE_KEY = "make a fresh plan in which the reference contains every field of the peer's key"
_FIX_TYPES = "make a fresh plan in which the reference uses the value types of the destination's schema"
_CREATE_PEER = "create the peer at the destination or in an earlier operation of the plan, then resume the run"


class InfrahubPeerResolver:
    """Maps a kind and identity to a node id during one apply. ``derive_id`` gives the client id of a create."""

    def __init__(self, gateway: InfrahubGateway, schema: DestinationSchema, derive_id: Callable[[str], str]) -> None:
        self._derive_id = derive_id
        self._gateway = gateway
        self._schema = schema
        self._cache = _PeerCache()

    def remember(self, kind: str, identity: Mapping[str, Any], node_id: str) -> None:
        """Cache the id of an object written by this apply (P71). The write may have changed its key."""
        self._cache.replace(kind, normalise_peer_identity(self._schema, kind, identity), node_id)

    async def resolve(self, *, peer_kind: str, identity: Mapping[str, Any], referring_operation_id: str) -> str:
        """Return the id of the only object with this kind and identity.

        For a generic, exactly one object among all its node kinds must match.

        Raises:
            PeerNotFoundError: No object matches, or the identity is incomplete.
            PeerAmbiguousError: More than one object matches.
            PeerLookupFailedError: The lookup request failed. The write was not sent.
        """
        if node_id := get_node_id(identity):
            return node_id
        if is_placeholder(identity):
            create = canonical_operation_id("create", peer_kind, dict(identity))
            return self._cache.get(peer_kind, dict(identity)) or self._derive_id(create)
        normalized = normalise_peer_identity(self._schema, peer_kind, identity)
        peer = _Peer(peer_kind, normalized, referring_operation_id, self._schema)
        ids: list[str] = []
        for kind in self._list_candidate_kinds(peer_kind, peer):
            ids += await self._find_ids(kind, peer)
        if len(ids) > 1:
            raise peer.build_ambiguous_error(len(ids), self._gateway.redact(", ".join(ids)))
        if not ids:
            raise peer.build_not_found_error("no such object exists at the destination", _CREATE_PEER)
        return ids[0]

    def _list_candidate_kinds(self, peer_kind: str, peer: _Peer) -> list[str]:
        """Return the node kinds to search. For a generic, skip those whose key the identity does not cover."""
        kinds = self._schema.concrete_kinds(peer_kind)
        if not kinds:
            raise peer.build_not_found_error(
                f"the destination's schema has no kind {quote_name(peer_kind)}",
                "load the schema that this plan was made for",
            )
        if kinds == (peer_kind,):
            return [peer_kind]
        candidates = [kind for kind in kinds if _covers_key(self._schema.kinds[kind], peer.identity)]
        if not candidates:
            raise peer.build_not_found_error(
                f"the identity does not cover the key of any kind of {peer_kind}", _COMPLETE_KEY
            )
        return candidates

    async def _find_ids(self, kind: str, peer: _Peer) -> list[str]:
        is_normalized = kind == peer.kind  # An identity given for a generic must be normalized again for the node kind.
        identity = peer.identity if is_normalized else normalise_peer_identity(self._schema, kind, peer.identity)
        if cached := self._cache.get(kind, identity):
            return [cached]
        hits = await self._query(kind, peer)
        if hits.has_mismatch:
            raise peer.build_not_found_error(
                f"the destination returned a {kind} that does not have the requested values", _CREATE_PEER
            )
        if len(hits.ids) == 1:
            self._cache.add(kind, identity, hits.ids[0])
        return list(hits.ids)

    async def _query(self, kind: str, peer: _Peer) -> Hits:
        conditions = await self._build_conditions(self._schema.kinds[kind], peer)
        query = build_lookup_query(kind, tuple(component for component, _ in conditions))
        try:
            data = await self._gateway.read(query, build_lookup_variables(conditions))
        except FailedExchange as exc:
            raise self._build_lookup_error(peer, exc) from None
        hits = read_hits(data, kind, conditions)
        if hits is None:
            raise peer.build_not_found_error("the destination responded without a list of objects", _CREATE_PEER)
        return hits

    async def _build_conditions(self, kind: Kind, peer: _Peer) -> list[Condition]:
        """Return a condition for each key field, then for each remaining field of the identity.

        If the key is less specific than the identity, the key alone could match the wrong object (P84).
        """
        conditions: dict[Component, Any] = {}
        covered: set[str] = set()
        for path in _select_key_paths(kind, peer.identity):
            component, value = await self._build_key_condition(kind, path, peer)
            conditions[component] = value
            covered.add(path.field)
        for name in peer.identity:
            if name not in covered:
                component, value = await self._build_identity_condition(kind, name, peer)
                conditions[component] = value
        if not conditions:
            raise peer.build_not_found_error("the identity is empty", _COMPLETE_KEY)
        return list(conditions.items())

    async def _build_key_condition(self, kind: Kind, path: KeyPath, peer: _Peer) -> Condition:
        if path.relationship is None:
            return self._build_attribute_condition(kind, path.field, peer)
        nested = peer.require_reference(path.relationship)
        peer_kind = self._schema.kinds.get(kind.relationships[path.relationship].peer)
        attribute = (
            peer_kind.attributes.get(path.attribute) if peer_kind is not None and path.attribute is not None else None
        )
        if attribute is not None and set(nested["identity"]) == {attribute.name}:
            value = peer.require_key_value(
                attribute, f"{path.relationship}.{attribute.name}", nested["identity"][attribute.name]
            )
            return Component.for_attribute(attribute, across=path.relationship), value
        return await self._build_peer_condition(path.relationship, nested, peer)

    async def _build_identity_condition(self, kind: Kind, name: str, peer: _Peer) -> Condition:
        if name in kind.attributes:
            return self._build_attribute_condition(kind, name, peer)
        relationship = kind.relationships.get(name)
        if relationship is None:
            raise peer.build_not_found_error(f"{kind.kind} has no field {name!r}", _COMPLETE_KEY)
        return await self._build_peer_condition(name, peer.require_reference(name), peer)

    def _build_attribute_condition(self, kind: Kind, name: str, peer: _Peer) -> Condition:
        attribute = kind.attributes.get(name)
        if attribute is None or attribute.is_secret:
            raise peer.build_not_found_error(f"{kind.kind} has no searchable attribute {name!r}", _COMPLETE_KEY)
        return Component.for_attribute(attribute), peer.require_key_value(attribute, name, peer.identity.get(name))

    async def _build_peer_condition(self, relationship: str, nested: Mapping[str, Any], peer: _Peer) -> Condition:
        node_id = await self.resolve(
            peer_kind=nested["peer_kind"], identity=nested["identity"], referring_operation_id=peer.operation_id
        )
        return Component.for_peer_id(relationship), node_id

    def _build_lookup_error(self, peer: _Peer, exc: FailedExchange) -> PeerLookupFailedError:
        exchange = exc.exchange
        body = parse_body(exchange)
        row = classify(observe(exchange, body, None))
        reason = self._gateway.describe(exchange, body)
        return PeerLookupFailedError(
            format_failure(f"Could not look up {peer.label}, so the write was not sent", reason),
            checked=f"the lookup of peer {peer.label} for {peer.operation_id}",
            expected="a successful response",
            found=reason,
            next_action=row.next_action,
            sent=False,
            http_status=exchange.status,
            server_code=self._gateway.get_server_code(body),
            final=row.is_final,
        )


class _PeerCache:
    """Node ids by kind and normalized identity.

    The identity of a child contains that of its parent, so its entry is dropped when that identity changes hands.
    """

    def __init__(self) -> None:
        self._ids: dict[bytes, str] = {}
        self._keys_by_node: dict[str, list[bytes]] = {}
        self._descendants: dict[bytes, list[bytes]] = {}

    def get(self, kind: str, identity: Identity) -> str | None:
        return self._ids.get(canonical_json_bytes([kind, identity]))

    def add(self, kind: str, identity: Identity, node_id: str) -> None:
        key = canonical_json_bytes([kind, identity])
        self._ids[key] = node_id
        self._keys_by_node.setdefault(node_id, []).append(key)
        for ancestor in _iter_ancestor_keys(identity):
            self._descendants.setdefault(ancestor, []).append(key)

    def replace(self, kind: str, identity: Identity, node_id: str) -> None:
        """Give a node this identity, forgetting its earlier ones and the identity's earlier holder."""
        key = canonical_json_bytes([kind, identity])
        if self._ids.get(key) == node_id:
            return
        earlier = [item for item in self._keys_by_node.pop(node_id, ()) if self._ids.get(item) == node_id]
        for changed in (key, *earlier):
            for stale in (changed, *self._descendants.pop(changed, ())):
                self._ids.pop(stale, None)
        self.add(kind, identity, node_id)


def _iter_ancestor_keys(identity: Identity) -> Iterator[bytes]:
    for value in identity.values():
        if is_reference(value):
            yield canonical_json_bytes([value["peer_kind"], value["identity"]])
            yield from _iter_ancestor_keys(value["identity"])


class _Peer:
    """A peer being resolved, with its normalized identity. Builds the errors that name it (P82)."""

    def __init__(self, kind: str, identity: Identity, operation_id: str, schema: DestinationSchema) -> None:
        self.kind = kind
        self.identity = identity
        self.operation_id = operation_id
        self._schema = schema

    @property
    def label(self) -> str:
        """The kind and identity for messages, without secret values."""
        return format_object(self.kind, self.identity, secrets=SecretFields(self._schema))

    def require_key_value(self, attribute: Attribute, name: str, value: Any) -> Any:
        """Return ``value`` if it is a usable key of the right type (FF16). ``0`` and ``false`` are usable (P47)."""
        if not is_usable(value) or isinstance(value, (list, dict)):
            raise self.build_not_found_error(f"the reference has no usable value for {name}", _COMPLETE_KEY)
        fault = check_type(attribute, value)
        if fault is not None:
            raise self.build_not_found_error(f"{name} must be {fault.expected}, not {fault.found}", _FIX_TYPES)
        return value

    def require_reference(self, name: str) -> Mapping[str, Any]:
        """Return the nested ``{peer_kind, identity}`` of a relationship."""
        nested = self.identity.get(name)
        if not is_reference(nested):
            raise self.build_not_found_error(f"{name} is missing or is not a reference", _COMPLETE_KEY)
        return nested

    def build_not_found_error(self, reason: str, next_action: str) -> PeerNotFoundError:
        return PeerNotFoundError(
            f"Operation {self.operation_id} refers to {self.label}, but {reason}.",
            checked=f"peer {self.label} of {self.operation_id}",
            expected="exactly one object",
            found=reason,
            next_action=next_action,
        )

    def build_ambiguous_error(self, count: int, ids: str) -> PeerAmbiguousError:
        return PeerAmbiguousError(
            f"Operation {self.operation_id} refers to {self.label}, which matches at least {count} objects.",
            checked=f"peer {self.label} of {self.operation_id}",
            expected="exactly one object",
            found=f"at least {count}: {ids}",
            next_action="delete or rename all but one of them, or refer to the peer by its full key",
        )


def _select_key_paths(kind: Kind, identity: Mapping[str, Any]) -> list[KeyPath]:
    """Return the parts of the human-friendly id that a lookup needs: all, unless the identity covers another key."""
    return [path for path in kind.human_friendly_id if path.field in identity or not is_unique_by(kind, identity)]


def _covers_key(kind: Kind, identity: Mapping[str, Any]) -> bool:
    fields = kind.attributes.keys() | kind.relationships.keys()
    return identity.keys() <= fields and {path.field for path in _select_key_paths(kind, identity)} <= identity.keys()
