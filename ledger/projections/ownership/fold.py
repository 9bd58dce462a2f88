"""The rules that turn events and stored plans into ownership.

A run is folded at each of its terminal events, in batches. Each batch is computed in a thread, so that a writer can
renew its lease meanwhile.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Collection, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pydantic import BaseModel, Field

from ledger.events.catalog import OwnershipTransferred, PolicyChanged, StoredEvent
from ledger.events.policy import Precedence
from ledger.ownership.model import ObjectOwnership
from ledger.plan.canonical import canonical_json_bytes, same_bytes
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.coverage import Difference
from ledger.plan.model import NODE_ID, get_node_id, is_placeholder
from ledger.projections.fold import Projection, is_recognised, parse_body
from ledger.projections.ownership.documents import (
    CONFLICTS,
    IDENTITIES,
    NODES,
    OBJECTS,
    POLICY,
    SOURCES,
    WRITES,
    Documents,
    DocumentStore,
    KnownIdentity,
    KnownNode,
    LastWrite,
    ObjectWrites,
    SourceState,
    load_documents,
    load_precedence,
    save_documents,
)
from ledger.projections.ownership.progress import (
    RUN_END_KINDS,
    Log,
    Operation,
    RunProgress,
    iter_batches,
    iter_records,
    read_progress,
)

OWNERSHIP = Projection("ownership", 1, folds=())
"""It has no per-event folds. :func:`fold_event` updates its documents."""

FOLDED_KINDS = RUN_END_KINDS | {"policy.changed", "ownership.transferred"}


async def fold_event(log: Log, binding_id: int, event: StoredEvent, store: DocumentStore) -> None:
    """Update the documents in ``store`` with the next event. Only :data:`FOLDED_KINDS` have an effect.

    Raises:
        TamperingError: Stored data was edited.
    """
    if event.kind not in FOLDED_KINDS or not is_recognised(event):
        return
    body, precedence = parse_body(event), await load_precedence(store)
    if isinstance(body, PolicyChanged):
        policy = Documents(POLICY, {})
        policy.put("", body.precedence)
        await save_documents(store, policy)
    elif isinstance(body, OwnershipTransferred):
        mentioned = (node async for node, text in store.scan(OBJECTS.name) if f'"{body.source}"' in text)
        async for nodes in iter_batches(mentioned):
            async with _edit(store, nodes, ()) as batch:
                await asyncio.to_thread(_transfer, batch, body, precedence)
    elif event.run_id and (run := await read_progress(log, binding_id, event)):
        sources = await load_documents(store, SOURCES, [run.source])
        previous = sources.get(run.source)
        await _RunFold(log, store, run, precedence, previous.started_at if previous else 0).fold()
        if event.kind == "run.applied":
            sources.put(run.source, SourceState(started_at=run.started_at))
            await save_documents(store, sources)


class _Name(NamedTuple):
    """A kind and a canonical identity, with their ``object_key`` in hex."""

    kind: str
    identity: dict[str, Any]
    key: str


@dataclass(frozen=True, slots=True)
class _Batch:
    """The documents that one batch of lines can change."""

    objects: Documents[ObjectOwnership]
    conflicts: Documents[ObjectOwnership]
    identities: Documents[KnownIdentity]
    nodes: Documents[KnownNode]

    def put(self, node: str, owned: ObjectOwnership) -> None:
        self.objects.put(
            node, owned if owned.claims or owned.created_by or owned.orphan_of or owned.former_ids else None
        )
        self.conflicts.put(node, owned if len(owned.claims) > 1 and any(owned.iter_conflicts()) else None)

    def add_identity(self, name: _Name, node: str) -> None:
        known = self.identities.get(name.key) or KnownIdentity()
        if node in known.deleted or known.nodes[-1:] == [node]:
            return
        if node not in known.nodes:
            document = self.nodes.get(node) or KnownNode(kind=name.kind, identities=[])
            document.identities.append(name.identity)
            self.nodes.put(node, document)
        known.nodes = [*(other for other in known.nodes if other != node), node]
        self.identities.put(name.key, known)

    def find_node(self, name: _Name) -> str | None:
        known = self.identities.get(name.key)
        return known.nodes[-1] if known and known.nodes else get_node_id(name.identity)


@asynccontextmanager
async def _edit(store: DocumentStore, nodes: Collection[str], names: Iterable[_Name]) -> AsyncIterator[_Batch]:
    objects = await load_documents(store, OBJECTS, nodes)
    conflicts = await load_documents(store, CONFLICTS, objects)
    identities = await load_documents(store, IDENTITIES, (name.key for name in names))
    known = await load_documents(store, NODES, nodes)
    yield _Batch(objects, conflicts, identities, known)
    await save_documents(store, objects, conflicts, identities, known)


class _Match(BaseModel):
    """The coverage line of an object that the plan updates."""

    kind: str
    identity: dict[str, Any]
    destination_id: str
    differences: dict[str, Difference] = Field(default_factory=dict)

    @property
    def observed_name(self) -> _Name:
        observed = {name: item.observed for name, item in self.differences.items() if name in self.identity}
        return _build_name(self.kind, self.identity | observed)


class _Write:
    """An operation that succeeded, with the names of its object and of its peers."""

    def __init__(self, operation: Operation, node: str, position: int) -> None:
        self.operation, self.node, self.position = operation, node, position
        self.name = _build_name(operation.kind, operation.identity)
        self.references = operation.references
        self.peers = {
            name: [_build_name(peer["peer_kind"], peer["identity"]) for peer in _list_peers(value)]
            for name, value in self.references.items()
        }


@dataclass(slots=True)
class _RunFold:
    """Folds what a run has done since its previous terminal event.

    Attributes:
        previous_start: The position at which the source's previous applied run started.
        changed: The fields that differed when the plan was made, by updated node.
    """

    log: Log
    store: DocumentStore
    run: RunProgress
    precedence: Precedence
    previous_start: int
    changed: dict[str, tuple[str, ...]] = field(default_factory=dict)

    @property
    def is_implicit(self) -> bool:
        return self.run.manifest.claims is None

    async def fold(self) -> None:
        # Writes come last, because their peers are looked up by the identities in the coverage and the claims.
        await self._fold_coverage()
        if not self.is_implicit:
            await self._fold_claims()
        if self.run.successes:
            await self._fold_writes()
        if self.run.deletes:
            await self._fold_deletes()

    async def _fold_deletes(self) -> None:
        """Point each object of an attempted delete to that operation, for its history, and remove those that went."""
        removed: set[str] = set()
        for operation in self.run.deletes:
            key = _build_name(operation.kind, operation.identity).key
            names = {item.id: _build_name(item.kind, item.identity) for item in operation.cascade}
            async with _edit(self.store, names, names.values()) as batch:
                for node, name in names.items():
                    if node not in batch.nodes or not get_node_id(name.identity):
                        batch.add_identity(name, node)
                    known = batch.nodes[node]
                    known.deletes = sorted({*known.deletes, key})
                    batch.nodes.put(node, known)
            if operation.operation_id in self.run.successes:
                removed.update(names)
        await _remove_nodes(self.store, removed)
        await _remove_links(self.store, removed, self.precedence)

    async def _fold_coverage(self) -> None:
        if not self.run.has_updates:
            return
        coverage = self.log.iter_coverage_lines(self.run.checksum)
        lines = (line async for line in coverage if line.startswith(b'{"action":"update"'))
        async for matches in iter_records(lines, _Match):
            self.changed |= {match.destination_id: tuple(match.differences) for match in matches if match.differences}
            names = [match.observed_name for match in matches]
            async with _edit(self.store, [match.destination_id for match in matches], names) as batch:
                await asyncio.to_thread(self._apply_matches, batch, matches, names)

    def _apply_matches(self, batch: _Batch, matches: Sequence[_Match], names: Sequence[_Name]) -> None:
        for match, name in zip(matches, names, strict=True):
            if not self.run.folded_to or name.key not in batch.identities:
                batch.add_identity(name, match.destination_id)

    async def _fold_claims(self) -> None:
        async for changes in iter_records(self.log.iter_claim_lines(self.run.checksum), ClaimChange):
            due = {node: item for item in changes if self.run.is_due(item) and (node := self.run.resolve(item.node))}
            names = {
                node: _build_name(change.kind, change.claim.identity)
                for node, change in due.items()
                if change.claim and change.claim.identity
            }
            async with _edit(self.store, due, names.values()) as batch:
                await asyncio.to_thread(self._apply_claims, batch, due, names)

    def _apply_claims(self, batch: _Batch, due: Mapping[str, ClaimChange], names: Mapping[str, _Name]) -> None:
        for node, change in due.items():
            owned = self._get_object(batch, node, change.kind)
            claim, forced = self.run.restrict(change, owned.claims.get(self.run.source))
            if claim and is_placeholder(claim.identity or {}):  # Later plans name the object by its node id.
                claim = claim.model_copy(update={"identity": {NODE_ID: node}})
            owned.set_claim(self.run.source, claim, self.precedence, forced)
            if change.restore is not None:
                owned.restore(self.run.source, change.restore, is_new=node in self.run.created)
            batch.put(node, owned)
            if node in names:
                batch.add_identity(names[node], node)

    async def _fold_writes(self) -> None:
        async for operations in iter_records(self.log.iter_plan_lines(self.run.checksum), Operation):
            writes = await asyncio.to_thread(self._select_writes, operations)
            nodes = [write.node for write in writes]
            names = [name for write in writes for group in ([write.name], *write.peers.values()) for name in group]
            written = await load_documents(self.store, WRITES, nodes)
            async with _edit(self.store, nodes, names) as batch:
                await asyncio.to_thread(self._apply_writes, batch, written, writes)
            await save_documents(self.store, written)

    def _select_writes(self, operations: Iterable[Operation]) -> list[_Write]:
        return [
            _Write(operation, *success)
            for operation in operations
            if not operation.cascade
            if (success := self.run.successes.get(operation.operation_id)) and success.position > self.run.folded_to
        ]

    def _apply_writes(self, batch: _Batch, written: Documents[ObjectWrites], writes: Iterable[_Write]) -> None:
        for write in writes:
            peers = {name: [batch.find_node(peer) for peer in group] for name, group in write.peers.items()}
            batch.add_identity(write.name, write.node)
            written.put(write.node, self._record_write(written.get(write.node), write, peers))
            if self.is_implicit or write.node not in batch.objects:
                owned = self._get_object(batch, write.node, write.operation.kind)
                if self.is_implicit:
                    self._claim_write(owned, write, peers)
                batch.put(write.node, owned)

    def _record_write(
        self, before: ObjectWrites | None, write: _Write, peers: Mapping[str, list[str | None]]
    ) -> ObjectWrites:
        operation, run = write.operation, self.run
        fields, changed = before.fields if before else {}, self.changed.get(write.node, ())
        is_partial = run.manifest.partial_updates and operation.action == "update"
        for name, value in (operation.payload | write.references).items():
            if is_partial and name in operation.identity and name not in changed:
                continue  # It only names the object, and was not sent.
            fields[name] = LastWrite(
                value=value,
                peers=peers.get(name),
                source=run.source,
                run_id=run.run_id,
                position=write.position,
                repeats=self._count_repeats(fields.get(name), value) if name in changed else 1,
            )
        return ObjectWrites(kind=operation.kind, identity=operation.identity, fields=fields)

    def _count_repeats(self, last: LastWrite | None, value: Any) -> int:
        if last is None or last.source != self.run.source or last.position < self.previous_start:
            return 1
        return last.repeats + (last.run_id != self.run.run_id) if same_bytes(last.value, value) else 1

    def _claim_write(self, owned: ObjectOwnership, write: _Write, peers: Mapping[str, list[str | None]]) -> None:
        """Add what an operation wrote to the claim of its source."""
        source, operation = self.run.source, write.operation
        previous = owned.claims.get(source) or Claim()
        names = operation.payload.keys() | write.references.keys()
        values = {name: value for name, value in previous.values.items() if name not in names}
        links = {name: peer for name, peer in previous.links.items() if name not in names}
        many = {name: nodes for name, nodes in previous.peers.items() if name not in names}
        values |= {name: value for name, value in operation.payload.items() if value is not None}
        for name, reference in write.references.items():
            known = sorted(set(filter(None, peers[name])))
            if known and isinstance(reference, list):
                many[name] = known
            elif known:
                links[name] = known[0]
        claim = Claim(identity=operation.identity, rows=previous.rows, values=values, links=links, peers=many)
        # If the run overwrote another source's value, the destination has the new one, so the run's source owns it.
        overwritten = [
            name
            for name, owner in owned.owners.items()
            if name in names and not same_bytes(owned.claims[owner].get(name), claim.get(name))
        ]
        unwritten = {name: owner for name, owner in owned.owners.items() if name not in names}
        owned.set_claim(source, claim, self.precedence, overwritten)
        owned.owners.update(unwritten)

    def _get_object(self, batch: _Batch, node: str, kind: str) -> ObjectOwnership:
        # A create is an upsert, so one that hits a known node did not create it.
        creator = self.run.source if node in self.run.created else None
        return batch.objects.get(node) or ObjectOwnership(kind=kind, created_by=creator)


async def _remove_nodes(store: DocumentStore, removed: set[str]) -> None:
    """Drop the claims and writes of deleted nodes, and free their identities for new objects."""
    for subject in (OBJECTS, CONFLICTS, WRITES):
        await store.save(subject.name, dict.fromkeys(await store.fetch(subject.name, removed)))
    nodes = (await load_documents(store, NODES, removed)).values()
    keys = [_build_name(node.kind, identity).key for node in nodes for identity in node.identities]
    identities = await load_documents(store, IDENTITIES, keys)
    for key, known in list(identities.items()):
        known.deleted += [node for node in known.nodes if node in removed]
        known.nodes = [node for node in known.nodes if node not in removed]
        identities.put(key, known)
    await save_documents(store, identities)


async def _remove_links(store: DocumentStore, removed: set[str], precedence: Precedence) -> None:
    """Drop the links to deleted nodes. This needs a scan, because a claim that lost a conflict is in no cascade."""
    mentioning = {
        node
        for subject in (OBJECTS, WRITES)
        async for node, text in store.scan(subject.name)
        if not removed.isdisjoint(text.split('"'))
    }
    async with _edit(store, mentioning, ()) as batch:
        for node, owned in list(batch.objects.items()):
            owned.unlink(removed, precedence)
            batch.put(node, owned)
    written = await load_documents(store, WRITES, mentioning)
    for node, writes in list(written.items()):
        writes.unlink(removed)
        written.put(node, writes)
    await save_documents(store, written)


def _transfer(batch: _Batch, body: OwnershipTransferred, precedence: Precedence) -> None:
    for node, owned in list(batch.objects.items()):
        if body.to is None:
            owned.set_claim(body.source, None, precedence)
        else:
            owned.transfer(body.source, body.to)
        batch.put(node, owned)


def _list_peers(reference: Any) -> list[Any]:
    return reference if isinstance(reference, list) else [reference] if reference else []


def _build_name(kind: str, identity: dict[str, Any]) -> _Name:
    return _Name(kind, identity, hashlib.sha256(canonical_json_bytes([kind, identity])).hexdigest())
