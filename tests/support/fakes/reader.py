"""An in-memory destination that can be read, and changed by applying operations."""

import copy
import json
import uuid
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.core.schema import DestinationSchema, Kind, parse_schema
from ledger.infrahub.authors import Authors, EditedField
from ledger.infrahub.metadata import ObjectMetadata, SelectedFields
from ledger.infrahub.nodes import FieldSelection, ObservedObject, PeerPointer, Protection
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import Account
from ledger.plan.model import PlannedOperation
from scripts.paths import ROOT

DATA = ROOT / "examples/data"
_NAMESPACE = uuid.UUID("6f1f3a0e-5a52-4f0e-9d86-3a3c9a3f7b11")


@cache
def real_schema() -> DestinationSchema:
    """Return the schema of the example inventories."""
    return parse_schema(json.loads((DATA / "schema-api.json").read_bytes()))


@dataclass(slots=True)
class StoredObject:
    """A stored object."""

    kind: str
    id: str
    attributes: dict[str, Any] = field(default_factory=dict)
    one: dict[str, PeerPointer | None] = field(default_factory=dict)
    many: dict[str, list[PeerPointer]] = field(default_factory=dict)
    profile: dict[str, Any] = field(default_factory=dict)


class FakeDestination(InfrahubReader):
    """A reader of objects in memory; unset attributes read as their default, or null."""

    def __init__(
        self,
        schema: DestinationSchema | None = None,
        *,
        binding: DestinationBinding | None = None,
        namespaces: Iterable[str] = ("default",),
    ) -> None:
        self._schema: DestinationSchema = schema or real_schema()
        self._binding = binding or DestinationBinding(url="http://infrahub.example:8000", branch="main")
        self._watch = None
        self.objects: dict[str, dict[str, StoredObject]] = {}
        self.accounts: set[str] = set()
        self.groups: set[str] = set()
        self.protections: list[Protection] = []
        self.protection_requests: list[Mapping[str, Sequence[str]]] = []
        self.requested: dict[str, FieldSelection] = {}
        self._by_identity: dict[bytes, StoredObject] = {}
        for name in namespaces:
            self.add("IpamNamespace", name=name)

    @property
    def binding(self) -> DestinationBinding:
        """The address and branch."""
        return self._binding

    async def schema(self) -> DestinationSchema:
        """Return the schema."""
        return self._schema

    async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
        """Return the number of objects of each kind."""
        return {kind: len(self.objects.get(kind, {})) for kind in kinds}

    async def read(self, kind: str, fields: FieldSelection) -> AsyncIterator[ObservedObject]:
        """Yield all objects of a kind, with the requested fields only."""
        self.requested[kind] = fields
        known = self._schema.kinds[kind]
        for item in list(self.objects.get(kind, {}).values()):
            yield self._project(item, fields, known)

    async def read_by_id(self, kind: str, fields: FieldSelection, ids: Iterable[str]) -> AsyncIterator[ObservedObject]:
        """Yield those of some objects that exist."""
        for node_id in sorted(self.objects.get(kind, {}).keys() & set(ids)):
            yield self._project(self.objects[kind][node_id], fields, self._schema.kinds[kind])

    async def find(
        self, kind: str, fields: FieldSelection, filters: Mapping[str, Sequence[Any]]
    ) -> list[ObservedObject]:
        """Fail, because links are stored at one end only."""
        raise NotImplementedError("plan deletes against the sandbox")

    async def is_default_branch(self) -> bool:
        """Return whether the branch is ``main``."""
        return self._binding.branch == "main"

    async def read_timestamps(self, kind: str) -> dict[str, str | None]:
        """Return the ids of a kind, without times."""
        return dict.fromkeys(self.objects.get(kind, {}))

    async def read_revision(self) -> str:
        """Return a new text each time, so that every read is full."""
        return uuid.uuid4().hex

    async def find_account(self, name: str, *, group: bool) -> Account | None:
        """Return a member of ``accounts`` or ``groups``."""
        return Account(id=f"id-{name}", name=name) if name in (self.groups if group else self.accounts) else None

    async def read_metadata(self, selected: Iterable[SelectedFields]) -> dict[str, ObjectMetadata]:
        return {}

    async def read_authors(self, edits: Sequence[EditedField]) -> Authors:
        """Return no author, because the objects have no metadata."""
        return {}

    async def read_protections(
        self, kind: str, fields: Mapping[str, Sequence[str]], *, exclude_owner: str | None
    ) -> list[Protection]:
        """Return the matching items of ``protections``."""
        self.protection_requests.append(fields)
        items = (item for item in self.protections if item.field in fields.get(item.node_id, ()))
        return [item for item in items if item.owner is None or item.owner.id != exclude_owner]

    def _project(self, item: StoredObject, fields: FieldSelection, kind: Kind) -> ObservedObject:
        def value(name: str) -> Any:
            stored = item.attributes.get(name)
            return item.profile.get(name, kind.attributes[name].default) if stored is None else stored

        return ObservedObject(
            kind=item.kind,
            id=item.id,
            attributes={name: value(name) for name in fields.attributes},
            one={name: item.one.get(name) for name in fields.one},
            many={name: tuple(item.many.get(name, ())) for name in fields.many},
            inherited=tuple(
                n
                for n in fields.attributes
                if n in fields.origins and item.attributes.get(n) is None and value(n) is not None
            ),
        )

    def add(self, kind: str, /, **fields: Any) -> StoredObject:
        """Add an object. Pass a stored object, or a list of them, for a relationship."""
        number = sum(len(objects) for objects in self.objects.values())
        item = StoredObject(kind=kind, id=str(uuid.uuid5(_NAMESPACE, f"{kind} {number}")))
        self._set(item, fields)
        self.objects.setdefault(kind, {})[item.id] = item
        return item

    def _set(self, item: StoredObject, fields: Mapping[str, Any]) -> None:
        kind = self._schema.kinds[item.kind]
        for name, value in fields.items():
            if name in kind.attributes:
                item.attributes[name] = copy.deepcopy(value)
            elif kind.relationships[name].cardinality == "one":
                item.one[name] = None if value is None else PeerPointer(value.kind, value.id)
            else:
                item.many[name] = [PeerPointer(peer.kind, peer.id) for peer in value]

    def copy(self) -> FakeDestination:
        """Return an independent copy."""
        other = FakeDestination(self._schema, binding=self._binding, namespaces=())
        other.objects = copy.deepcopy(self.objects)
        return other

    def named(self, kind: str, **attributes: Any) -> StoredObject:
        """Return the only object of a kind with these attribute values."""
        result = [
            item
            for item in self.objects.get(kind, {}).values()
            if all(item.attributes.get(name) == value for name, value in attributes.items())
        ]
        assert len(result) == 1, f"{len(result)} objects of {kind} with {attributes}"
        return result[0]

    def apply(self, operations: Iterable[PlannedOperation]) -> None:
        """Apply creates and updates in order, skipping deletes as the writer does.

        A missing peer raises, so this also checks the order of the plan.
        """
        self._by_identity.clear()
        for operation in operations:
            if operation.action != "delete":
                self._write(operation)

    def _write(self, operation: PlannedOperation) -> None:
        fields: dict[str, Any] = dict(operation.payload or {})
        for reference in operation.relationships or ():
            peers = [self._find_peer(reference.peer_kind, identity) for identity in reference.peers]
            fields[reference.field] = peers if reference.cardinality == "many" else next(iter(peers), None)
        if operation.action == "create":
            item = self.add(operation.kind, **fields)
        elif operation.created_by is not None:
            item = self._find_peer(operation.kind, operation.identity)
            self._set(item, fields)
        else:
            item = self.objects[operation.kind][operation.destination_id or ""]
            self._set(item, fields)
        self._by_identity[self._plan_key(operation.kind, operation.identity)] = item

    def _find_peer(self, kind: str, identity: Mapping[str, Any]) -> StoredObject:
        result = self._by_identity.get(self._plan_key(kind, identity))
        if result is None:
            result = self._search(kind, identity)
        return result

    def _search(self, kind: str, identity: Mapping[str, Any]) -> StoredObject:
        for item in self.objects.get(kind, {}).values():
            if all(self._component(item, name) == self._resolve_value(value) for name, value in identity.items()):
                self._by_identity[self._plan_key(kind, identity)] = item
                return item
        raise LookupError(f"no {kind} {dict(identity)} yet")

    def _component(self, item: StoredObject, name: str) -> Any:
        if name in item.one:
            pointer = item.one[name]
            return None if pointer is None else (pointer.kind, pointer.id)
        return item.attributes.get(name)

    def _resolve_value(self, value: Any) -> Any:
        if isinstance(value, dict) and set(value) == {"identity", "peer_kind"}:
            peer = self._find_peer(value["peer_kind"], value["identity"])
            return (peer.kind, peer.id)
        return value

    @staticmethod
    def _plan_key(kind: str, identity: Mapping[str, Any]) -> bytes:
        return canonical_json_bytes([kind, dict(identity)])
