"""Read another Infrahub instance or branch as a source."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any, ClassVar

from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.core.schema import DestinationSchema, Kind
from ledger.core.text import with_close_match
from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.nodes import FieldSelection, ObservedObject, PeerPointer
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.canonical import canonical_json_text
from producers.config.model import EntryTable
from producers.config.transforms import count_indirect_keys, find_transform_paths
from producers.errors import SourceUnavailableError, SourceUnreadableError
from producers.sources.context import InfrahubSourceSettings, SourceContext, find_entry_paths, resolve_path

_Paths = frozenset[tuple[str, ...]]

_MAX_ATTEMPTS = 5  # To read one object whose peers keep being deleted.


class _DeletedPeerError(Exception):
    """A peer was deleted after the object that points to it was read."""


class InfrahubSource:
    """Rows from Infrahub. An endpoint is a kind, attributes are plain values, and peers are nested rows.

    Create it in the event loop, and call its methods from another thread.
    """

    KNOWN_SETTINGS: ClassVar[frozenset[str]] = InfrahubSourceSettings.list_names()
    VERIFIES_READS: ClassVar[bool] = True

    def __init__(self, *, settings: Mapping[str, Any], base_directory: Path, context: SourceContext) -> None:
        if context.infrahub is None:
            raise ValueError("the infrahub source needs a connector")
        parsed = InfrahubSourceSettings.parse({**settings, "url": settings.get("url") or context.infrahub.default_url})
        self._settings = parsed.resolve_paths(base_directory)
        self._connect = context.infrahub.connect
        self._context = context
        self._loop = asyncio.get_running_loop()
        # The rows of peers by id, for each kind and set of paths that has been read.
        self._peers: dict[tuple[str, _Paths], dict[str, dict[str, Any]]] = {}
        self.location = f"{parsed.url}, branch {parsed.branch}"

    def count(self, endpoint: str) -> int:
        """Return the current number of objects of a kind."""
        return self._wait(self._reader.counts([self._get_kind(endpoint).kind]))[endpoint]

    def rows(self, endpoint: str) -> Iterator[Mapping[str, Any]]:
        """Yield all objects of a kind, with the fields that the mapping reads."""
        kind = self._get_kind(endpoint)
        return self._read(kind, self._choose_paths(kind))

    def read_revision(self, endpoints: Sequence[str]) -> str | None:
        """Return the revision of the endpoints' kinds, and of all kinds that the mapping can reach from them."""
        watch = self._wait(self._reader.start_watch())
        kinds: set[str] = set()
        for kind in map(self._get_kind, endpoints):
            kinds |= _find_reachable_kinds(watch.schema, kind, self._choose_paths(kind))
        self._wait(self._reader.watch_kinds(kinds))
        if watch.revision is None:
            return None
        return canonical_json_text(watch.revision.model_dump(mode="json"))  # Infrahub lists branches in any order.

    def _choose_paths(self, kind: Kind) -> _Paths:
        """Return the paths that the mapping may read. If a plug-in's filter sees the row, that includes every field."""
        every_field: set[tuple[str, ...]] = {(name,) for name in (*kind.attributes, *kind.relationships)}
        paths = self._context.find_paths(kind.kind) or every_field
        schema = self._wait(self._reader.schema())
        for entry in self._context.entries:
            if entry.mapping == kind.kind:
                paths |= find_entry_paths(entry) | _find_indirect_paths(schema, kind, entry)
        return frozenset(paths)

    @cached_property
    def _reader(self) -> InfrahubReader:
        return self._wait(self._connect(self._settings))

    def _read(self, kind: Kind, paths: _Paths) -> Iterator[dict[str, Any]]:
        """Yield the objects of a kind with the given paths, such as ``("name",)`` and ``("site", "name")``."""
        peer_paths = _group_by_field(paths)
        for node in self._iterate(self._reader.read(kind.kind, _select_fields(kind, peer_paths))):
            try:
                yield self._build_row(node, peer_paths)
            except _DeletedPeerError:
                if row := self._read_row(kind, node.id, paths):
                    yield row

    def _read_row(self, kind: Kind, node_id: str, paths: _Paths) -> dict[str, Any] | None:
        """Return one object as it is now, or None if it was deleted."""
        peer_paths = _group_by_field(paths)
        fields = _select_fields(kind, peer_paths)
        for _ in range(_MAX_ATTEMPTS):
            nodes = list(self._iterate(self._reader.read_by_id(kind.kind, fields, [node_id])))
            if not nodes:
                return None
            with suppress(_DeletedPeerError):
                return self._build_row(nodes[0], peer_paths)
        reason = f"{kind.kind} {node_id} links to an object that the server does not return"
        raise self._build_error(reason, "plan again; if the error persists, check the links of that object")

    def _build_row(self, node: ObservedObject, peer_paths: Mapping[str, _Paths]) -> dict[str, Any]:
        row = {"id": node.id, "__typename": node.kind, **node.attributes}
        for name, peer in node.one.items():
            row[name] = None if peer is None else self._expand(peer, peer_paths[name])
        for name, peers in node.many.items():
            row[name] = [self._expand(peer, peer_paths[name]) for peer in peers]
        return row

    def _expand(self, peer: PeerPointer, paths: _Paths) -> dict[str, Any]:
        """Return a peer with the given paths, reading its kind once if they need more than its id and kind."""
        if paths <= {("id",), ("__typename",)}:
            return {"id": peer.id, "__typename": peer.kind}
        key = (peer.kind, paths)
        if key not in self._peers:
            self._peers[key] = {row["id"]: row for row in self._read(self._get_kind(peer.kind), paths)}
        if peer.id not in self._peers[key]:  # The peer is newer than the read of its kind, or has been deleted.
            row = self._read_row(self._get_kind(peer.kind), peer.id, paths)
            if row is None:
                raise _DeletedPeerError
            self._peers[key][peer.id] = row
        return self._peers[key][peer.id]

    def _get_kind(self, name: str) -> Kind:
        schema = self._wait(self._reader.schema())
        kind = schema.node(name)
        if kind is None:
            hint = with_close_match(name, [known for known in schema.kinds if schema.node(known)])
            raise self._build_error(f"it has no node kind {hint}", "set 'mapping' to a kind of the source's schema")
        return kind

    def _iterate(self, objects: AsyncIterator[ObservedObject]) -> Iterator[ObservedObject]:
        while (node := self._wait(anext(objects, None))) is not None:
            yield node

    def _wait[Result](self, awaitable: Awaitable[Result]) -> Result:
        """Run a step of the reader in the event loop, and attribute its errors to the source."""
        coroutine = asyncio.wait_for(awaitable, timeout=None)  # Only a coroutine can be sent to another thread's loop.
        try:
            return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()
        except ApplyLedgerError as exc:
            advice = "check url, branch and token in source.settings, and plan again"
            is_about_route = isinstance(exc, DestinationReadError) and exc.is_about_route
            if is_about_route or isinstance(exc, ConfigurationError):  # Its advice names the setting at fault.
                advice = exc.next_action
            is_outage = isinstance(exc, DestinationReadError) and exc.is_outage
            raise self._build_error(exc.message, advice, is_outage=is_outage) from exc

    def _build_error(self, reason: str, next_action: str, *, is_outage: bool = False) -> SourceUnreadableError:
        error_class = SourceUnavailableError if is_outage else SourceUnreadableError
        return error_class(
            f"Cannot read the source Infrahub at {self.location}: {reason.rstrip('.')}.",
            next_action=next_action,
        )


def _group_by_field(paths: _Paths) -> dict[str, _Paths]:
    """Return the first step of each path, with the paths that continue below it."""
    groups: dict[str, _Paths] = {path[0]: frozenset() for path in paths}
    for path in paths:
        if len(path) > 1:
            groups[path[0]] |= {path[1:]}
    return groups


def _find_indirect_paths(schema: DestinationSchema, kind: Kind, entry: EntryTable) -> set[tuple[str, ...]]:
    """Return the paths that an entry may read implicitly, such as ``tags.name`` in a loop over ``tags``.

    A key may be looked up in any peer that a transform mentions. An unnecessary path only costs time.
    """
    keys = count_indirect_keys(entry)
    paths: set[tuple[str, ...]] = set()
    for transform in entry.transforms:
        for written in find_transform_paths(transform):
            path = resolve_path(entry, written)
            peers = [kind]
            for name in path:
                peers = _list_peer_kinds(schema, peers, name)
            paths.update((*path, *below) for below in _combine_keys(schema, peers, keys))
    return paths


def _combine_keys(schema: DestinationSchema, kinds: Sequence[Kind], keys: Counter[str]) -> Iterator[tuple[str, ...]]:
    """Yield the paths that start at some kinds and consist of the keys, each used at most as often as it is counted."""
    for key in keys:
        if any(key in kind.attributes or key in kind.relationships for kind in kinds):
            yield (key,)
            for below in _combine_keys(schema, _list_peer_kinds(schema, kinds, key), keys - Counter([key])):
                yield (key, *below)


def _list_peer_kinds(schema: DestinationSchema, kinds: Sequence[Kind], field: str) -> list[Kind]:
    """Return the kinds of the peers that a field of some kinds can have. An attribute has none."""
    peers: set[str] = set()
    for kind in kinds:
        if field in kind.relationships:
            peers.update(schema.concrete_kinds(kind.relationships[field].peer))
    return [schema.kinds[peer] for peer in peers]


def _find_reachable_kinds(schema: DestinationSchema, kind: Kind, paths: _Paths) -> set[str]:
    """Return a kind, and the kinds of the peers along the paths."""
    kinds = {kind.kind}
    for name, peer_paths in _group_by_field(paths).items():
        for peer in _list_peer_kinds(schema, [kind], name):
            kinds |= _find_reachable_kinds(schema, peer, peer_paths)
    return kinds


def _select_fields(kind: Kind, names: Collection[str]) -> FieldSelection:
    """Return the fields of a kind that have one of the names. Passwords are never read (G12)."""
    relationships = [field for name, field in kind.relationships.items() if name in names]
    return FieldSelection(
        attributes=[name for name, field in kind.attributes.items() if name in names and not field.is_secret],
        one=[field.name for field in relationships if field.cardinality == "one"],
        many=[field.name for field in relationships if field.cardinality == "many"],
    )
