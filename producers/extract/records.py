"""In-memory records of source rows, destination objects and their references."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.core.text import escape_text
from ledger.infrahub.objects import PeerPointer
from ledger.plan.canonical import Identity, canonical_json_text
from ledger.plan.coverage import FieldConflict
from ledger.plan.describe import format_object, format_value
from producers.errors import InvalidRowError
from producers.extract.mapping import EntryMapping
from producers.extract.object_types import is_same_type, parse_type_name, parse_url_type


@dataclass(frozen=True, slots=True)
class LocalId:
    """A reference to a peer by its row id in the source, with the types that its URL and its content type give."""

    text: str
    url_type: str | None = None
    content_type: str | None = None

    @property
    def object_type(self) -> str | None:
        """The peer's type, if the source gives it."""
        return self.content_type or self.url_type

    def accepts(self, record: SourceRecord) -> bool:
        """Return whether a row with this id also has the right type."""
        if self.object_type is None or not self.text.isdecimal():  # A UUID is unique across types.
            return True
        if self.url_type and record.url_type:
            return self.url_type == record.url_type
        row_type = record.url_type or record.entry.endpoint
        if self.content_type is None and parse_type_name(row_type) is None:
            return True  # An ordinary relation, into a file whose name need not be a type.
        return is_same_type(self.object_type, row_type)


@dataclass(frozen=True, slots=True)
class UniqueId:
    """A reference to a peer by its identity parts, joined by ``__``. It is never split (A48)."""

    text: str


PeerToken = LocalId | UniqueId


_ONE_REFERENCE = """{"id": ...} with the id of the peer's row, or the peer's identity as text, its parts joined by __"""


def parse_tokens(value: Any, *, many: bool, field: str) -> tuple[PeerToken, ...] | None:
    """Return the distinct references in a row's value, or None if the value is null.

    Args:
        value: The value in the row.
        many: Whether the relationship has cardinality many.
        field: The relationship's name, for error messages.

    Raises:
        InvalidRowError: The value is not a reference, or does not fit the cardinality.
    """
    if value is None:
        return None
    if many != isinstance(value, list):
        raise _shape_error(field, "a list of references" if many else "one reference", value)
    items = value if isinstance(value, list) else [value]
    return tuple(dict.fromkeys(_parse_token(item, field) for item in items))


def parse_constant_tokens(value: Any, *, many: bool, field: str) -> tuple[PeerToken, ...] | None:
    """Return the references in a ``static`` value, where a number can also name a peer."""
    if isinstance(value, list):
        return parse_tokens([_stringify_number(item) for item in value], many=many, field=field)
    if many and value is not None:
        return parse_tokens([_stringify_number(value)], many=True, field=field)
    return parse_tokens(_stringify_number(value), many=many, field=field)


def _stringify_number(value: Any) -> Any:
    return str(value) if isinstance(value, int | float) and not isinstance(value, bool) else value


def format_local_id(value: Any) -> str | None:
    """Return a row id as a string, or None if the value cannot be an id."""
    return str(value) if isinstance(value, str | int | float) and value != "" else None


def _parse_token(item: Any, field: str) -> PeerToken:
    if isinstance(item, str):
        return UniqueId(item)
    if isinstance(item, Mapping) and (text := format_local_id(item.get("id"))) is not None:
        return LocalId(text, parse_url_type(item), parse_type_name(item.get("object_type")))
    raise _shape_error(field, _ONE_REFERENCE, item)


def _shape_error(field: str, expected: str, value: Any) -> InvalidRowError:
    found = "an object without a usable id" if isinstance(value, Mapping) else f"a value of type {type(value).__name__}"
    return InvalidRowError(
        f"The reference {field!r} cannot be read from {found}.",
        checked=f"the reference {field}",
        expected=expected,
        found=found,
        next_action="correct the mapping of this field",
    )


@dataclass(frozen=True)
class Peer:
    """A peer as a plan records it, by kind and identity (A47).

    ``text`` is the canonical JSON of the identity, used to compare and sort peers (A21).
    """

    kind: str
    identity: Identity
    text: str

    @classmethod
    def from_pair(cls, pair: Mapping[str, Any]) -> Peer:
        """Return the peer that an ``{identity, peer_kind}`` object represents."""
        return cls(pair["peer_kind"], pair["identity"], canonical_json_text(pair["identity"]))

    def to_pair(self) -> dict[str, Any]:
        """Return the ``{identity, peer_kind}`` object that represents the peer inside an identity."""
        return {"identity": self.identity, "peer_kind": self.kind}

    @cached_property
    def shared_pair(self) -> dict[str, Any]:
        """One result of :meth:`to_pair` for the identities of all children. Do not modify it."""
        return self.to_pair()

    @cached_property
    def pair_text(self) -> str:
        """The canonical JSON of :meth:`to_pair`."""
        return f'{{"identity":{self.text},"peer_kind":{canonical_json_text(self.kind)}}}'


@dataclass(slots=True)
class SourceRecord:
    """A source row selected by a mapping entry.

    Attributes:
        url_type: The object type in the row's own URL.
        values: Attributes in normal form. Fields that the row lacks are omitted.
        defaulted: Optional attributes that are null in the row, and have their default in ``values``.
        tokens: Unresolved references. Null references are in ``null_references`` instead.
        original_values: Descriptions of the values that normalisation changed.
        stated_identity: The row's own identity, if ``identity`` differs because another source owns the key.
        peers: Resolved references.
        dependencies: The records of the peers, each with the field that refers to it.
        invalid_fields: Fields that already have an error, and are not also reported as missing.
        conflicts: The values that differ from those of their owners.
        skip_reason: Why a record without errors is skipped.
        origin: Where the object is stated, if not in a row. ``client_id`` is its name there.
    """

    entry: EntryMapping
    row: int
    local_id: str | None
    url_type: str | None = None
    values: dict[str, Any] = field(default_factory=dict)
    defaulted: tuple[str, ...] = ()
    tokens: dict[str, tuple[PeerToken, ...]] = field(default_factory=dict)
    null_references: frozenset[str] = frozenset()
    original_values: dict[str, str] = field(default_factory=dict)
    identity: Identity | None = None
    identity_text: str = ""
    stated_identity: Identity | None = None
    unidentifiable: bool = False
    peers: dict[str, tuple[Peer, ...]] = field(default_factory=dict)
    dependencies: list[tuple[str, SourceRecord]] = field(default_factory=list)
    errors: list[ApplyLedgerError] = field(default_factory=list)
    invalid_fields: frozenset[str] = frozenset()
    conflicts: tuple[FieldConflict, ...] = ()
    skip_reason: str = ""
    origin: str = ""
    client_id: str | None = None
    kind: str = field(init=False)
    peer: Peer | None = field(default=None, repr=False, compare=False)

    def __post_init__(self) -> None:
        self.kind = self.entry.kind

    @property
    def is_comparable(self) -> bool:
        """Whether the record has a complete and valid identity."""
        return self.identity is not None and self.invalid_fields.isdisjoint(self.identity)

    @property
    def is_skipped(self) -> bool:
        """Whether the record is excluded from the plan."""
        return bool(self.errors or self.skip_reason)

    @property
    def reason(self) -> str:
        """The reason why the record is skipped (H19)."""
        return "; ".join(str(finding) for fault in self.errors for finding in fault.findings) or self.skip_reason

    @property
    def label(self) -> str:
        """The record's name in errors: its kind, identity and row."""
        location = self.origin or f"{self.entry.endpoint} row {self.row}"
        if self.local_id is not None:
            location += f", id {escape_text(self.local_id)}"
        name_text = self.kind if self.identity is None else format_object(self.kind, self.identity)
        return f"{name_text}{f' #{self.client_id}' if self.client_id else ''} ({location})"

    @property
    def peer_label(self) -> str:
        """The record's name in the errors of other objects (S80)."""
        return f"{self.label} (plan reference #{self.client_id})" if self.client_id else self.label


@dataclass(slots=True)
class ObservedRecord:
    """A destination object, with values in normal form and peers as pointers.

    If a part of its identity is missing, ``identity`` is None and ``unidentified`` gives the reason. ``inherited``
    names the attributes whose value is a default or comes from a profile.
    """

    kind: str
    id: str
    values: Mapping[str, Any]
    one: Mapping[str, PeerPointer | None]
    many: Mapping[str, tuple[PeerPointer, ...]]
    identity: Identity | None = None
    identity_text: str = ""
    unidentified: str = ""
    inherited: tuple[str, ...] = ()
    peer: Peer | None = field(default=None, repr=False, compare=False)

    def get_pointers(self, name: str) -> tuple[PeerPointer, ...]:
        """Return the peers of a relationship of either cardinality. One that was not read has none."""
        pointer = self.one.get(name)
        return self.many.get(name, ()) if pointer is None else (pointer,)

    def iter_links(self) -> Iterator[tuple[str, PeerPointer]]:
        """Yield every peer with the name of its relationship."""
        for name in (*self.one, *self.many):
            for pointer in self.get_pointers(name):
                yield name, pointer

    @property
    def label(self) -> str:
        """The object's name in errors."""
        name_text = self.kind if self.identity is None else format_object(self.kind, self.identity)
        return f"{name_text} (destination id {self.id})"


def to_peer(record: SourceRecord | ObservedRecord) -> Peer:
    """Return an identified record as a peer. All references share one instance, which ``record.peer`` caches."""
    if record.peer is None or record.peer.identity is not record.identity:
        record.peer = Peer(record.kind, record.identity or {}, record.identity_text)
    return record.peer


def describe_typed_value(value: Any) -> str:
    """Describe a value with its type, to distinguish ``Decimal("1")`` from ``"1"``."""
    return f"{type(value).__name__} {format_value(value if isinstance(value, bool | int | float) else str(value))}"


def encode_identity_peers(peers: Sequence[Peer], *, many: bool) -> tuple[Any, str]:
    """Return the value that represents peers inside an identity, and its canonical JSON."""
    if not many:
        return peers[0].shared_pair, peers[0].pair_text
    return [peer.to_pair() for peer in peers], f"[{','.join([peer.pair_text for peer in peers])}]"


def join_identity_parts(parts: Mapping[str, str]) -> str:
    """Return the canonical JSON of an identity, given the canonical JSON of each part."""
    return f"{{{','.join([f'{canonical_json_text(name)}:{parts[name]}' for name in sorted(parts)])}}}"
