"""Incremental reads of a destination (ADR 0034).

Every read lists the ids and update times of all objects, and fetches those whose time differs from the cached one.
Times are listed before objects are fetched, so a concurrent write is at worst fetched twice.
"""

from __future__ import annotations

import asyncio
import gzip
import json
import zlib
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from sys import intern
from typing import Literal

from pydantic import AwareDatetime, BaseModel

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub.errors import DestinationUnavailableError
from ledger.infrahub.objects import FieldSelection, ObservedObject, PeerPointer
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.files import read_regular, write_durably
from producers.planner.extract.mapping import CompiledMapping, compute_schema_hash

CACHE_FILE = "destination-cache.json.gz"
_MAX_AGE = timedelta(days=1)
_BATCH_SIZE = 200
_LINK_BATCH_SIZE = 1000


class FullReadRequiredError(Exception):
    """An incremental read does not suffice, so planning must start again. The message is the reason."""


@dataclass(frozen=True, slots=True)
class CachePolicy:
    """Where a source's cache is, and when to read in full. A ``full_reason`` forces a full read."""

    path: Path
    now: datetime
    full_resync_every: int
    full_reason: str | None = None


class _Cache(BaseModel):
    """The content of the file. ``timestamps`` and ``objects`` are by kind and id. Objects stay JSON to save memory."""

    version: Literal[1] = 1
    keys: dict[str, str | None]
    full_read_at: AwareDatetime
    incremental_reads: int = 0
    selections: dict[str, str] = {}
    timestamps: dict[str, dict[str, str | None]] = {}
    objects: dict[str, dict[str, str]] = {}


class CachingReader:
    """Reads a destination once, between :meth:`open` and :meth:`save`. Without a policy, no cache is used.

    ``mode`` is ``incremental`` if a usable cache was found. ``cursors`` has the latest update time per kind (C6).
    """

    def __init__(self, reader: InfrahubReader, policy: CachePolicy | None = None) -> None:
        self.mode: Literal["full", "incremental"] = "full"
        self.cursors: dict[str, str | None] = {}
        self._reader = reader
        self._policy = policy
        self._old: _Cache | None = None
        self._new: _Cache | None = None
        self._counts: dict[str, int] = {}
        self._reason: str | None = None
        self._total = self._reused = 0
        self._is_default_branch = False

    def describe(self) -> str:
        """Return which kind of read was made, for the review."""
        if self.mode == "incremental":
            return f"incremental ({self._total - self._reused:,} of {self._total:,} objects fetched)"
        return f"full ({self._reason})" if self._reason else "full"

    async def open(self, mapping: CompiledMapping) -> None:
        """Load the cache, unless a full read is due."""
        if self._policy is None or (revision := await self._reader.read_revision()) is None:
            return
        keys = {  # Each is named by what a different value means.
            "the last plan was for another destination": str(self._reader.binding),
            "the branch was rebased or replaced": revision,
            "the schema has changed": mapping.schema.hash,
            "the mapped fields have changed": compute_schema_hash(mapping),
        }
        self._is_default_branch = await self._reader.is_default_branch()
        self._new = _Cache(keys=keys, full_read_at=self._policy.now)
        try:
            self._old = await asyncio.to_thread(_load, self._policy, keys)
        except FullReadRequiredError as exc:
            self._reason = str(exc)
            return
        self.mode = "incremental"
        self._new.full_read_at, self._new.incremental_reads = self._old.full_read_at, self._old.incremental_reads + 1

    async def save(self) -> None:
        """Replace the cache with what was read, or raise ``PlanWriteFailedError``."""
        cache, self._old, self._new = self._new, None, None
        if cache is not None and self._policy is not None:
            data = await asyncio.to_thread(lambda: gzip.compress(cache.model_dump_json().encode(), compresslevel=1))
            await asyncio.to_thread(write_durably, self._policy.path, data)

    async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
        """Return the number of objects of each kind."""
        if unknown := [kind for kind in kinds if kind not in self._counts]:
            self._counts.update(await self._reader.counts(unknown))
        return {kind: self._counts[kind] for kind in kinds}

    async def read(self, kind: str, fields: FieldSelection) -> AsyncIterator[ObservedObject]:
        """Yield all objects of a kind, as :meth:`InfrahubReader.read` does."""
        old, new, schema = self._old, self._new, await self._reader.schema()
        objects, encoded = self._reader.read(kind, fields), None
        ends = _find_reverse_ends(schema, kind, fields) if self._is_default_branch else {}
        # An edit of such an attribute on another branch does not move the object's time on the default one.
        shared = (schema.kinds[kind].attributes[name].is_branch_agnostic for name in fields.attributes)
        is_tracked = schema.kinds[kind].is_branch_agnostic or not any(shared)
        if new is not None and is_tracked and await self._list_timestamps(new, sorted({kind, *ends})):
            new.selections[kind] = repr(fields)
            encoded = new.objects.setdefault(kind, {})
            if old is not None and old.selections.get(kind) == repr(fields):
                stale = await self._find_stale(old, new, kind, ends)
                if not self._is_default_branch:
                    kept = {key: old.objects[kind][key] for key in new.timestamps[kind] if key not in stale}
                    stale |= await self._find_unlinked(schema.kinds[kind], kept)
                if len(stale) <= max(_BATCH_SIZE, self._counts[kind] // 2):  # Beyond that, pages are cheaper.
                    objects = self._merge(kind, fields, new.timestamps[kind], stale, old.objects.pop(kind))
        async for item in objects:
            if encoded is not None:
                encoded[item.id] = _encode(item)
            self._total += 1
            yield item

    async def _list_timestamps(self, cache: _Cache, kinds: Sequence[str]) -> bool:
        """Add the update times of kinds to the cache. Return False if they cannot be listed."""
        try:
            for kind, count in (await self.counts(kinds)).items():
                if kind not in cache.timestamps:
                    cache.timestamps[kind] = await self._reader.read_timestamps(kind) if count else {}
                    self.cursors[kind] = max(filter(None, cache.timestamps[kind].values()), default=None)
        except DestinationUnavailableError:
            raise
        except ApplyLedgerError:  # For example, the account may not view a kind that a full read does not need.
            return False
        return True

    async def _find_stale(self, old: _Cache, new: _Cache, kind: str, ends: Mapping[str, FieldSelection]) -> set[str]:
        """Return the ids of the objects that are new, updated, or linked from a new object."""
        before, current, cached = old.timestamps[kind], new.timestamps[kind], old.objects[kind]
        stale = {key for key, time in current.items() if time is None or time != before.get(key) or key not in cached}
        # On the default branch, creating an object does not move the times of its peers.
        for peer_kind, fields in ends.items():
            created = new.timestamps[peer_kind].keys() - old.timestamps.get(peer_kind, {}).keys()
            async for item in self._fetch(peer_kind, fields, created):
                stale.update(peer.id for peers in (item.one.values(), *item.many.values()) for peer in peers if peer)
        return stale & current.keys()

    async def _find_unlinked(self, kind: Kind, cached: Mapping[str, str]) -> set[str]:
        """Return the ids of the objects that may have lost a peer.

        On a branch, removing a link that was made there leaves no time. A filter finds the loss of an only peer.
        """
        stale: set[str] = set()
        single: dict[str, list[str]] = defaultdict(list)
        for node_id, text in cached.items():
            item = _decode(kind.kind, node_id, text)
            links = {name: (peer,) for name, peer in item.one.items() if peer} | dict(item.many)
            for name, peers in links.items():
                if len(peers) == 1 and kind.relationships[name].kind != "Hierarchy":  # Its filters span levels.
                    single[name].append(node_id)
                elif peers:
                    stale.add(node_id)
        for name, ids in single.items():
            for start in range(0, len(ids), _LINK_BATCH_SIZE):
                filters = {"id": ids[start : start + _LINK_BATCH_SIZE], f"{name}__isnull": []}
                stale.update(item.id for item in await self._reader.find(kind.kind, FieldSelection(), filters))
        return stale

    async def _merge(
        self, kind: str, fields: FieldSelection, ids: Collection[str], stale: set[str], cached: dict[str, str]
    ) -> AsyncIterator[ObservedObject]:
        fetched = {item.id: item async for item in self._fetch(kind, fields, stale)}
        for node_id in ids:
            if node_id not in stale:
                self._reused += 1
                if self._reused % _BATCH_SIZE == 0:
                    await asyncio.sleep(0)  # Let progress and signals through.
                yield _decode(kind, node_id, cached.pop(node_id))
            elif node_id in fetched:  # Otherwise it was just deleted, which the caller's count reveals.
                yield fetched[node_id]

    async def _fetch(self, kind: str, fields: FieldSelection, ids: Collection[str]) -> AsyncIterator[ObservedObject]:
        ordered = sorted(ids)
        for start in range(0, len(ordered), _BATCH_SIZE):
            for item in await self._reader.find(kind, fields, {"id": ordered[start : start + _BATCH_SIZE]}):
                yield item


def _find_reverse_ends(schema: DestinationSchema, kind: str, fields: FieldSelection) -> dict[str, FieldSelection]:
    """Return, by kind, the relationships through which a new object can add itself to one of ``fields``."""
    selected = (schema.kinds[kind].relationships[name] for name in (*fields.one, *fields.many))
    links = [link for link in selected if link.optional or link.cardinality == "many"]  # The others are always full.
    identifiers = {link.identifier for link in links}
    selections = {}
    for peer_kind in {name for link in links for name in schema.concrete_kinds(link.peer)}:
        if ends := [end for end in schema.kinds[peer_kind].relationships.values() if end.identifier in identifiers]:
            selections[peer_kind] = FieldSelection(
                one=[end.name for end in ends if end.cardinality == "one"],
                many=[end.name for end in ends if end.cardinality == "many"],
            )
    return selections


def _load(policy: CachePolicy, keys: Mapping[str, str | None]) -> _Cache:
    """Return the cache, or raise ``FullReadRequiredError``. The checksum of gzip reveals damage."""
    if policy.full_reason:
        raise FullReadRequiredError(policy.full_reason)
    try:
        if (data := read_regular(policy.path)) is None:
            raise FullReadRequiredError("no cache yet")
        cache = _Cache.model_validate_json(gzip.decompress(data))
    except (ApplyLedgerError, OSError, EOFError, ValueError, zlib.error):
        raise FullReadRequiredError("the cache is damaged") from None
    for reason, key in keys.items():
        if cache.keys.get(reason) != key:
            raise FullReadRequiredError(reason)
    if 0 < policy.full_resync_every <= cache.incremental_reads or abs(policy.now - cache.full_read_at) >= _MAX_AGE:
        raise FullReadRequiredError("periodic")
    return cache


def _encode(item: ObservedObject) -> str:
    one = {name: peer and (peer.kind, peer.id) for name, peer in item.one.items()}
    many = {name: [(peer.kind, peer.id) for peer in peers] for name, peers in item.many.items()}
    return json.dumps([item.attributes, one, many, item.inherited])


def _decode(kind: str, node_id: str, text: str) -> ObservedObject:
    attributes, one, many, inherited = json.loads(text)
    return ObservedObject(
        kind,
        node_id,
        attributes={intern(name): value for name, value in attributes.items()},
        one={intern(name): peer and PeerPointer(*peer) for name, peer in one.items()},
        many={intern(name): tuple(PeerPointer(*peer) for peer in peers) for name, peers in many.items()},
        inherited=tuple(inherited),
    )
