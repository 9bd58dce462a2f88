"""Look up the Infrahub node ids of the linked objects (peers) that a plan refers to.

A new resolver is created each time a plan is applied. The resolver caches the ids of the objects that were written or
found. Failed lookups are never cached. Key values are normalized before a lookup, so that ``10.0.0.1`` finds
``10.0.0.1/32``.

Infrahub ignores a filter whose value is null, so such a filter would match every object. The resolver therefore never
sends a null filter. It also checks that each returned object has the requested values.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.core.errors import Remedy, format_sentence
from ledger.core.schema import Attribute, DestinationSchema, KeyPath, Kind
from ledger.infrahub.errors import OutcomeUnknownError, PeerAmbiguousError, PeerNotFoundError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.queries import get_edges, get_id, get_variable_type
from ledger.infrahub.responses import Exchange, FailedExchange, classify, suggest_next_action
from ledger.plan.canonical import Identity, canonical_json_bytes, canonical_operation_id, same_bytes
from ledger.plan.describe import SecretFields, format_object, is_reference, quote_name
from ledger.plan.keys import is_unique_by, is_usable
from ledger.plan.model import get_node_id, is_placeholder
from ledger.plan.values import check_type, normalise_peer_identity


class InfrahubPeerResolver:
    """Maps a kind and identity to a node id during one apply.

    Args:
        gateway: The client.
        schema: The schema of the branch.
        derive_id: Returns the client id of the create with a given operation id.
    """

    def __init__(self, gateway: InfrahubGateway, schema: DestinationSchema, derive_id: Callable[[str], str]) -> None:
        self._gateway = gateway
        self._schema = schema
        self._derive_id = derive_id
        self._cache = _PeerCache()

    def remember(self, kind: str, identity: Mapping[str, Any], node_id: str) -> None:
        """Cache the id of an object written by this apply. The write may have changed its key."""
        self._cache.replace(kind, normalise_peer_identity(self._schema, kind, identity), node_id)

    async def resolve(self, *, peer_kind: str, identity: Mapping[str, Any], referring_operation_id: str) -> str:
        """Return the id of the only object with this kind and identity.

        For a generic, exactly one object among all its node kinds must match.

        Raises:
            PeerNotFoundError: No object matches, or the identity is incomplete.
            PeerAmbiguousError: More than one object matches.
            OutcomeUnknownError: The lookup request failed. The write was not sent.
        """
        if node_id := get_node_id(identity):
            return node_id
        if is_placeholder(identity):  # This run creates the peer, under an id that follows from the operation.
            create_id = canonical_operation_id("create", peer_kind, dict(identity))
            return self._cache.get(peer_kind, dict(identity)) or self._derive_id(create_id)

        normalized = normalise_peer_identity(self._schema, peer_kind, identity)
        peer = _Peer(peer_kind, normalized, referring_operation_id, self._schema)
        ids: list[str] = []
        for kind in self._list_candidate_kinds(peer):
            ids += await self._find_ids(kind, peer)
        if not ids:
            raise peer.build_missing_error("no such object exists in Infrahub")
        if len(ids) > 1:
            raise PeerAmbiguousError(
                f"Change {peer.operation_id} refers to {peer.label}, which matches at least {len(ids)} objects: "
                f"{self._gateway.redact(', '.join(ids))}.",
                next_action="delete or rename all but one of them, or include all identifying fields in the reference",
            )
        return ids[0]

    def _list_candidate_kinds(self, peer: _Peer) -> list[str]:
        """Return the node kinds to search. For a generic, skip those whose key the identity does not cover."""
        kinds = self._schema.concrete_kinds(peer.kind)
        if not kinds:
            raise peer.build_missing_error(
                f"Infrahub's schema has no kind {quote_name(peer.kind)}",
                next_action="load the schema that this plan was made for",
            )
        is_node_kind = kinds == (peer.kind,)
        if is_node_kind:
            return [peer.kind]
        candidates = [kind for kind in kinds if _covers_key(self._schema.kinds[kind], peer.identity)]
        if not candidates:
            raise peer.build_invalid_error(f"the reference lacks the fields that are needed to identify a {peer.kind}")
        return candidates

    async def _find_ids(self, kind: str, peer: _Peer) -> list[str]:
        identity = peer.identity
        if kind != peer.kind:  # An identity given for a generic must be normalized again for the node kind.
            identity = normalise_peer_identity(self._schema, kind, identity)
        if cached := self._cache.get(kind, identity):
            return [cached]
        ids = await self._look_up(kind, peer)
        if len(ids) == 1:
            self._cache.add(kind, identity, ids[0])
        return ids

    async def _look_up(self, kind: str, peer: _Peer) -> list[str]:
        filters = await self._build_filters(self._schema.kinds[kind], peer)
        variables = {f"v{number}": item.variable for number, item in enumerate(filters)}
        try:
            data = await self._gateway.read(_build_lookup_query(kind, filters), variables)
        except FailedExchange as failure:
            raise self._build_lookup_error(peer, failure.exchange) from None
        try:
            nodes = [edge["node"] for edge in get_edges(data[kind])]
            ids = [get_id(node) for node in nodes]
        except KeyError, TypeError, ValueError:
            raise peer.build_missing_error("Infrahub responded without a list of objects") from None
        for node in nodes:
            if not all(item.matches(node) for item in filters):
                reason = f"Infrahub returned a {kind} that does not have the requested values"
                raise peer.build_missing_error(reason)
        return list(dict.fromkeys(ids))

    async def _build_filters(self, kind: Kind, peer: _Peer) -> list[_Filter]:
        """Return a filter for each key field, then for each remaining field of the identity.

        If the key is less specific than the identity, the key alone could match the wrong object.
        """
        paths = _select_key_paths(kind, peer.identity)
        key_fields = {path.field for path in paths}
        filters = [await self._build_key_filter(kind, path, peer) for path in paths]
        filters += [await self._build_filter(kind, name, peer) for name in peer.identity if name not in key_fields]
        if not filters:
            raise peer.build_invalid_error("the identity is empty")
        # Several parts of a key can lead to the same related object.
        return list({item.argument: item for item in filters}.values())

    async def _build_key_filter(self, kind: Kind, path: KeyPath, peer: _Peer) -> _Filter:
        """Return the filter for one part of a key, such as ``site__name__value``.

        If the name is the site's whole identity, the filter compares it. Otherwise the site is looked up first.
        """
        if path.relationship is not None and path.attribute is not None:
            related_identity = peer.require_reference(path.relationship)["identity"]
            related_kind = self._schema.kinds.get(kind.relationships[path.relationship].peer)
            attribute = related_kind.attributes.get(path.attribute) if related_kind else None
            if attribute is not None and set(related_identity) == {attribute.name}:
                value = related_identity[attribute.name]
                peer.check_key_value(attribute, f"{path.relationship}.{attribute.name}", value)
                return _Filter(path.relationship, attribute, value)
        return await self._build_filter(kind, path.field, peer)

    async def _build_filter(self, kind: Kind, name: str, peer: _Peer) -> _Filter:
        if name in kind.relationships:
            related = peer.require_reference(name)
            related_id = await self.resolve(
                peer_kind=related["peer_kind"], identity=related["identity"], referring_operation_id=peer.operation_id
            )
            return _Filter(name, None, related_id)
        attribute = kind.attributes.get(name)
        if attribute is None or attribute.is_secret:
            raise peer.build_invalid_error(f"{kind.kind} has no searchable field {name!r}")
        value = peer.identity.get(name)
        peer.check_key_value(attribute, name, value)
        return _Filter(None, attribute, value)

    def _build_lookup_error(self, peer: _Peer, exchange: Exchange) -> OutcomeUnknownError:
        cause = classify(exchange)
        reason = self._gateway.describe(exchange)
        code = exchange.server_code
        return OutcomeUnknownError(
            format_sentence(f"Could not look up {peer.label}, so the write was not sent: {reason}"),
            next_action=suggest_next_action(cause, exchange.diagnosis),
            remedy=cause.remedy,
            sent=False,
            http_status=exchange.status,
            server_code=code and self._gateway.redact(code),
        )


@dataclass(frozen=True, slots=True)
class _Filter:
    """A condition of a lookup, on an attribute, a related object's attribute or a related object's id.

    Attributes:
        relationship: The relationship to follow, or None for an attribute of the object itself.
        attribute: The attribute to compare, or None to compare the related object's id.
        value: The value to compare with. It is never None.
    """

    relationship: str | None
    attribute: Attribute | None
    value: Any

    @property
    def argument(self) -> str:
        """The name of the GraphQL argument, such as ``site__name__value``."""
        prefix = "" if self.relationship is None else f"{self.relationship}__"
        return f"{prefix}ids" if self.attribute is None else f"{prefix}{self.attribute.name}__value"

    @property
    def variable(self) -> Any:
        return [self.value] if self.attribute is None else self.value

    @property
    def variable_type(self) -> str:
        return "[ID!]!" if self.attribute is None else get_variable_type(self.attribute)

    @property
    def selection(self) -> str:
        """The fields that :meth:`matches` needs."""
        field = "id" if self.attribute is None else f"{self.attribute.name} {{ value }}"
        return field if self.relationship is None else f"{self.relationship} {{ node {{ {field} }} }}"

    def matches(self, node: Mapping[str, Any]) -> bool:
        """Return whether a returned object has the value. Types matter: ``1`` is not ``true``."""
        try:
            holder = node if self.relationship is None else node[self.relationship]["node"]
            actual = holder["id"] if self.attribute is None else holder[self.attribute.name]["value"]
        except KeyError, TypeError:
            return False
        return same_bytes(actual, self.value)


def _build_lookup_query(kind: str, filters: Sequence[_Filter]) -> str:
    variables = ", ".join(f"$v{number}: {item.variable_type}" for number, item in enumerate(filters))
    arguments = ", ".join(f"{item.argument}: $v{number}" for number, item in enumerate(filters))
    selections = " ".join(item.selection for item in filters)
    # Two results are enough to detect an ambiguous peer.
    return f"query Peer({variables}) {{ {kind}({arguments}, limit: 2) {{ edges {{ node {{ id {selections} }} }} }} }}"


@dataclass(frozen=True, slots=True)
class _Peer:
    """A peer being resolved, with its normalized identity. Builds the errors that name it."""

    kind: str
    identity: Identity
    operation_id: str
    schema: DestinationSchema

    @property
    def label(self) -> str:
        """The kind and identity for messages, without secret values."""
        return format_object(self.kind, self.identity, secrets=SecretFields(self.schema))

    def check_key_value(self, attribute: Attribute, name: str, value: Any) -> None:
        """Raise unless ``value`` is a usable key of the right type. ``0`` and ``false`` are usable."""
        if not is_usable(value) or isinstance(value, list | dict):
            raise self.build_invalid_error(f"the reference has no usable value for {name}")
        fault = check_type(attribute, value)
        if fault is not None:
            raise self.build_invalid_error(f"{name} must be {fault.expected}, not {fault.found}")

    def require_reference(self, name: str) -> Mapping[str, Any]:
        """Return the nested ``{peer_kind, identity}`` of a relationship."""
        reference = self.identity.get(name)
        if not is_reference(reference):
            raise self.build_invalid_error(f"{name} is missing or is not a reference")
        return reference

    def build_missing_error(
        self,
        reason: str,
        next_action: str = "create the referenced object in Infrahub, then resume the run",
    ) -> PeerNotFoundError:
        return PeerNotFoundError(self._explain(reason), next_action=next_action)

    def build_invalid_error(self, reason: str) -> PeerNotFoundError:
        next_action = (
            "make a fresh plan in which the reference has every identifying field of the related object, "
            "each with the right type"
        )
        return PeerNotFoundError(self._explain(reason), next_action=next_action, remedy=Remedy.REPLAN)

    def _explain(self, reason: str) -> str:
        return f"Change {self.operation_id} refers to {self.label}, but {reason}."


class _PeerCache:
    """Node ids by kind and normalized identity.

    A child's identity contains its parent's identity. The child's entry is therefore dropped when the parent's identity
    changes or passes to another node.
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
        """Give a node this identity. Forget the node's earlier identities, and any other node with this identity."""
        key = canonical_json_bytes([kind, identity])
        if self._ids.get(key) == node_id:
            return
        former_keys = [item for item in self._keys_by_node.pop(node_id, ()) if self._ids.get(item) == node_id]
        for changed_key in (key, *former_keys):
            self._forget(changed_key)
        self.add(kind, identity, node_id)

    def _forget(self, key: bytes) -> None:
        self._ids.pop(key, None)
        for descendant in self._descendants.pop(key, ()):
            self._ids.pop(descendant, None)


def _iter_ancestor_keys(identity: Identity) -> Iterator[bytes]:
    for value in identity.values():
        if is_reference(value):
            yield canonical_json_bytes([value["peer_kind"], value["identity"]])
            yield from _iter_ancestor_keys(value["identity"])


def _select_key_paths(kind: Kind, identity: Mapping[str, Any]) -> list[KeyPath]:
    """Return the parts of the human-friendly id that a lookup needs: all, unless the identity covers another key."""
    if is_unique_by(kind, identity):
        return [path for path in kind.human_friendly_id if path.field in identity]
    return list(kind.human_friendly_id)


def _covers_key(kind: Kind, identity: Mapping[str, Any]) -> bool:
    fields = kind.attributes.keys() | kind.relationships.keys()
    key_fields = {path.field for path in _select_key_paths(kind, identity)}
    return key_fields <= identity.keys() <= fields
