"""Define the types that represent a parsed document, and the report that collects its errors and warnings."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from ledger.core.errors import Finding
from ledger.core.schema import Kind, find_default_key
from producers.errors import PlanningError, PlanRefusedError

Action = Literal["create", "update", "upsert", "reconcile", "destroy"]


class InvalidDocumentError(PlanningError):
    """A part of a document is malformed or does not fit the destination."""


class DocumentRefusedError(PlanRefusedError):
    """A document has errors."""

    @classmethod
    def from_findings(cls, findings: Sequence[Finding]) -> DocumentRefusedError:
        """Return the error that reports these errors of a document."""
        return cls(
            "The document has errors, so no plan was made.",
            findings=findings,
            next_action="correct them and plan again",
        )


class Location(NamedTuple):
    """A file and a line in it, counted from 1."""

    file: str
    line: int

    def __str__(self) -> str:
        return f"{self.file}:{self.line}"


class ParseError(ValueError):
    """A problem and its next step. ``Report`` adds the location."""

    def __init__(self, problem: str, advice: str) -> None:
        super().__init__(problem)
        self.problem = problem
        self.advice = advice


class Report:
    """The errors and warnings of a document."""

    def __init__(self) -> None:
        self.warnings: dict[str, str] = {}  # The text with its location, by message.
        self._errors: dict[Finding, Location] = {}

    @property
    def findings(self) -> list[Finding]:
        """The errors in order of file and line."""
        return sorted(self._errors, key=self._errors.__getitem__)

    def add(self, location: Location | str, problem: str, advice: str, client_id: str | None = None) -> None:
        """Record an error at a line, or in a file as a whole."""
        place = f"{location} (#{client_id})" if client_id else str(location)
        error = InvalidDocumentError(f"{place}: {problem}.", next_action=advice)
        self._errors[error.findings[0]] = Location(location, 0) if isinstance(location, str) else location

    def warn(self, location: Location, message: str) -> None:
        """Record a warning with the location of its first occurrence."""
        self.warnings.setdefault(message, f"{location}: {message}")

    @contextmanager
    def catch(self, location: Location, client_id: str | None = None) -> Iterator[None]:
        """Record a ``ParseError`` of the block, and continue after it."""
        try:
            yield
        except ParseError as exc:
            self.add(location, exc.problem, exc.advice, client_id)
        except RecursionError:
            self.add(location, "A value is nested too deeply", "flatten it", client_id)


@dataclass(frozen=True, slots=True)
class ClientId:
    """A reference to an entry of the document. ``name`` has no leading ``#``."""

    name: str

    def __str__(self) -> str:
        return f"#{self.name}"


@dataclass(frozen=True, slots=True)
class ServerId:
    """A reference by the id that the destination assigned."""

    id: str

    def __str__(self) -> str:
        return self.id


@dataclass(frozen=True, slots=True)
class FriendlyId:
    """A reference by human-friendly id, with its parts as written. ``kind`` narrows a generic peer to one kind."""

    parts: tuple[str, ...]
    kind: str | None = None

    def __str__(self) -> str:
        return repr(self.parts[0] if len(self.parts) == 1 else list(self.parts))


Reference = ClientId | ServerId | FriendlyId


@dataclass(slots=True)
class Entry:
    """One object of an operation, with the operation's scope filled in.

    Attributes:
        client_id: A name that is unique in the document, or None in an update.
        kind: A node kind. Only an update whose target is not a client id may have a generic.
        values: Valid attribute values in normal form. A null is None, even if the attribute has a default.
        peers: Relationships of either cardinality. An empty tuple means no peer.

    Read-only fields are included, because they may be matched on. They must not be written.
    """

    location: Location
    client_id: str | None
    kind: str
    values: dict[str, Any]
    peers: dict[str, tuple[Reference, ...]]

    @property
    def label(self) -> str:
        """The entry as messages name it, such as ``DcimDevice #sw1 (site.yml:12)``."""
        name = f"{self.kind} #{self.client_id}" if self.client_id else self.kind
        return f"{name} ({self.location})"


@dataclass(frozen=True, slots=True)
class Selector:
    """A scope or the filter of a destroy: the objects of ``kinds`` that equal all ``values`` and ``peers``.

    ``kinds`` are the node kinds that ``@type`` allows and that have all of the fields. No value is null, and no tuple
    is empty. The peers of a relationship are compared as a set.
    """

    kinds: tuple[str, ...]
    values: Mapping[str, Any] = field(default_factory=dict)
    peers: Mapping[str, tuple[Reference, ...]] = field(default_factory=dict)


@dataclass(slots=True)
class DocumentOperation:
    """One operation of a document.

    A client id in ``selector``, ``target`` or a match key must be defined by an earlier operation. Other client ids may
    refer to any entry of the document. A destroy cannot use client ids, because destroys run first.

    Attributes:
        number: The position in the document, counted from 1.
        kind: The ``object``: a node kind or a generic.
        selector: The scope or filter. Without one, it selects every object of ``kind``.
        match_on: The ``matchOn``, if there is one. Every entry has these fields. ``*`` matches by value.
        target: The ``id`` of an update, or the ``id`` in the filter of a destroy.
        entries: One for an update, and none for a destroy.
    """

    location: Location
    number: int
    action: Action
    kind: str
    selector: Selector
    match_on: tuple[str, ...] | Literal["*"] | None = None
    target: Reference | None = None
    entries: list[Entry] = field(default_factory=list)

    def locate(self, entry: Entry | None = None) -> str:
        """Return the place of the operation or of one of its entries, such as ``site.yml:12, operation 3``."""
        return f"{(entry or self).location}, operation {self.number}"

    def get_match_key(self, kind: Kind) -> tuple[str, ...]:
        """Return the fields on which entries of a kind are matched, or nothing if they are matched by value.

        Without ``matchOn``, an entry may omit a field that is optional or has a default.
        """
        if self.match_on is None:
            return find_default_key(kind)
        return () if isinstance(self.match_on, str) else self.match_on  # The only string is "*".


@dataclass(slots=True)
class Document:
    """The operations of all files in order. ``digest`` is the hexadecimal SHA-256 of the files' contents."""

    operations: list[DocumentOperation]
    digest: str = ""
    warnings: list[str] = field(default_factory=list)
