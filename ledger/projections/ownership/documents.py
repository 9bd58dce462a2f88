"""The documents of the ownership projection, and access to them during a fold."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Generic, Protocol, TypeVar

from pydantic import BaseModel, Field, ValidationError

from ledger.core.errors import TamperingError
from ledger.events.policy import Precedence
from ledger.ownership import ObjectOwnership
from ledger.plan.canonical import canonical_json_text

M = TypeVar("M", bound=BaseModel)

Changes = Mapping[str, str | None]
"""Document texts by item. None deletes a document."""


class LastWrite(BaseModel):
    """The last confirmed write of a field.

    Attributes:
        value: The value as the plan has it. A peer is ``{"identity": ..., "peer_kind": ...}``.
        peers: For a relationship, the node id of each peer, or None for one that the ledger does not know.
        position: The position of the ``operation.applied`` event.
        repeats: The number of consecutive runs of the source that had to write this same value.
    """

    value: Any
    peers: list[str | None] | None = None
    source: str
    run_id: str
    position: int
    repeats: int = 1


class ObjectWrites(BaseModel):
    """The last write of each field of an object, and the identity under which the object was last written."""

    kind: str
    identity: dict[str, Any]
    fields: dict[str, LastWrite] = Field(default_factory=dict)

    def unlink(self, removed: Collection[str]) -> None:
        """Drop deleted nodes from the written relationships, as the destination did."""
        for write in self.fields.values():
            peers = write.peers or []
            kept = [index for index, peer in enumerate(peers) if peer not in removed]
            if len(kept) < len(peers):
                write.value = [write.value[index] for index in kept] if isinstance(write.value, list) else None
                write.peers = [peers[index] for index in kept]


class KnownIdentity(BaseModel):
    """The nodes that have had an identity or were claimed under it, the most recent last. Deleted ones are apart."""

    nodes: list[str] = Field(default_factory=list)
    deleted: list[str] = Field(default_factory=list)


class KnownNode(BaseModel):
    """Every identity that a node has had or was claimed under, in order of first appearance.

    ``deletes`` has the object key, in hex, of each attempted delete with this node in its cascade.
    """

    kind: str
    identities: list[dict[str, Any]]
    deletes: list[str] = Field(default_factory=list)


class SourceState(BaseModel):
    """The position at which the last applied run of a source started."""

    started_at: int


class _Kind(BaseModel):
    kind: str


@dataclass(frozen=True, slots=True)
class Subject(Generic[M]):
    """One type of document."""

    name: str
    model: type[M]

    def parse(self, item: str, text: str) -> M:
        """Parse a document. Raise ``TamperingError`` if it is malformed."""
        try:
            return self.model.model_validate_json(text)
        except ValidationError:
            raise TamperingError(
                f"The document {self.name}/{item} of the ownership projection is malformed.",
                next_action="find out who changed it, then run `apply-ledger rebuild`",
            ) from None  # The validation error would quote stored values.


# The item is a node id, except for identities (the object key in hex), sources (the name) and the policy (empty).
OBJECTS = Subject("object", ObjectOwnership)
CONFLICTS = Subject("conflict", ObjectOwnership)
"""A copy of each object on which sources disagree, so that listing conflicts does not read the inventory."""
WRITES = Subject("writes", ObjectWrites)
IDENTITIES = Subject("identity", KnownIdentity)
NODES = Subject("node", KnownNode)
SOURCES = Subject("source", SourceState)
POLICY = Subject("policy", Precedence)


class DocumentStore(Protocol):
    """The document texts of one binding."""

    async def fetch(self, subject: str, items: Collection[str]) -> dict[str, str]:
        """Return those of the documents that exist."""
        ...

    def scan(self, subject: str) -> AsyncIterator[tuple[str, str]]:
        """Yield each item of a subject with its document, in any order."""
        ...

    async def save(self, subject: str, changes: Changes) -> None:
        """Add, replace and delete documents."""
        ...


class MemoryStore:
    """Documents in memory, optionally on top of a ``base`` that is only read."""

    def __init__(self, base: DocumentStore | None = None) -> None:
        self._base = base
        self.changes: dict[str, dict[str, str | None]] = {}

    async def fetch(self, subject: str, items: Collection[str]) -> dict[str, str]:
        """Return those of the documents that exist."""
        changes = self.changes.get(subject, {})
        found = await self._base.fetch(subject, [item for item in items if item not in changes]) if self._base else {}
        return found | {item: text for item in items if (text := changes.get(item)) is not None}

    async def scan(self, subject: str) -> AsyncIterator[tuple[str, str]]:
        """Yield each item of a subject with its document."""
        changes = dict(self.changes.get(subject, {}))
        if self._base:
            async for item, stored in self._base.scan(subject):
                if item not in changes:
                    yield item, stored
        for item, text in changes.items():
            if text is not None:
                yield item, text

    async def save(self, subject: str, changes: Changes) -> None:
        """Add, replace and delete documents."""
        self.changes.setdefault(subject, {}).update(changes)


class Documents(Mapping[str, M]):
    """Documents of one subject by item. They are kept as text, so each access returns a new copy."""

    def __init__(self, subject: Subject[M], texts: dict[str, str]) -> None:
        self.subject = subject
        self.texts = texts
        self.changes: dict[str, str | None] = {}

    def __getitem__(self, item: str) -> M:
        return self.subject.parse(item, self.texts[item])

    def __contains__(self, item: object) -> bool:
        return item in self.texts

    def __iter__(self) -> Iterator[str]:
        return iter(self.texts)

    def __len__(self) -> int:
        return len(self.texts)

    def put(self, item: str, document: M | None) -> None:
        """Replace the document of an item that was loaded, or delete it."""
        if document is None:
            if self.texts.pop(item, None) is not None:
                self.changes[item] = None
        elif (text := canonical_json_text(document.model_dump(exclude_defaults=True))) != self.texts.get(item):
            self.texts[item] = self.changes[item] = text


async def load_documents(
    store: DocumentStore, subject: Subject[M], items: Iterable[str] | None = None, kinds: Collection[str] | None = None
) -> Documents[M]:
    """Load the documents of a subject, optionally only those of some ``items`` and with one of some ``kinds``."""
    header = Subject(subject.name, _Kind)

    def is_selected(item: str, text: str) -> bool:
        return kinds is None or header.parse(item, text).kind in kinds

    if items is None:
        texts = {item: text async for item, text in store.scan(subject.name) if is_selected(item, text)}
    else:
        found = await store.fetch(subject.name, set(items))
        texts = {item: text for item, text in found.items() if is_selected(item, text)}
    return Documents(subject, dict(sorted(texts.items())))


async def load_precedence(store: DocumentStore) -> Precedence:
    """Return the precedence that was last recorded."""
    return (await load_documents(store, POLICY, [""])).get("", Precedence())


async def save_documents(store: DocumentStore, *collections: Documents[Any]) -> None:
    """Save the changes that were made to loaded documents."""
    for documents in collections:
        if documents.changes:
            await store.save(documents.subject.name, documents.changes)
