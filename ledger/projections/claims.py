"""The table ``ownership``: the claims on each node and the owners of its fields, with all earlier versions.

Ownership changes when a run ends, when claims are transferred, and when a field is renamed. ``ledger.ownership`` has
the rules for one object, and ``progress`` says how much of a plan is in force. Batches are computed in a thread, so
that a writer can renew its lease meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any, NamedTuple

from pydantic import ValidationError

from ledger.core.errors import TamperingError
from ledger.events.catalog import OwnershipTransferred, PolicyChanged, Precedence, SchemaRecorded
from ledger.field_history import FieldHistory
from ledger.ownership import ObjectOwnership
from ledger.plan.canonical import canonical_json_text
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.model import PlannedOperation
from ledger.projections.branches import Base, BaseBehindError, MergeReplay, read_base
from ledger.projections.names import Name, NodeIndex, list_peer_names
from ledger.projections.page import Transaction, iter_claim_changes, iter_operations, split_batches
from ledger.projections.progress import RUN_END_KINDS, RunProgress, read_progress
from ledger.store.database import Session

OWNERSHIP_KINDS = RUN_END_KINDS | {"ownership.transferred", "schema.recorded", "branch.opened", "branch.closed"}
"""The events that can change claims and owners."""
_NO_BASE = Base(None, None)


class StoredOwnership(Mapping[str, ObjectOwnership]):
    """Rows of the table, sorted by node id.

    They are kept as text and parsed on each access, because the objects would take more memory than the inventory.

    Attributes:
        inherited: On a branch, the nodes whose rows are those of the default branch.
    """

    def __init__(self, rows: Sequence[Any], base_rows: Sequence[Any] = ()) -> None:
        self.inherited = {row["node_id"] for row in base_rows} - {row["node_id"] for row in rows}
        visible = [row for row in rows if not row["is_empty"]]
        visible += [row for row in base_rows if row["node_id"] in self.inherited]
        self._documents: dict[str, str] = dict(sorted((row["node_id"], row["document"]) for row in visible))

    def __getitem__(self, node_id: str) -> ObjectOwnership:
        try:
            return ObjectOwnership.model_validate_json(self._documents[node_id])
        except ValidationError:
            raise TamperingError(
                f"The row of node {node_id} in ledger.ownership is malformed.",
                next_action="find out who changed it, then run `apply-ledger rebuild`",
            ) from None  # The validation error would quote stored values.

    def __contains__(self, node_id: object) -> bool:
        return node_id in self._documents

    def __iter__(self) -> Iterator[str]:
        return iter(self._documents)

    def __len__(self) -> int:
        return len(self._documents)


async def read_nodes(
    session: Session, binding_id: int, node_ids: Collection[str], position: int | None, base: Base | None
) -> StoredOwnership:
    """Return the ownership of some nodes after the event at a position, or else at present."""
    wanted = list(set(node_ids))
    rows = await session.fetch_all("ownership_of_nodes", binding_id, wanted, position)
    if base is None:
        return StoredOwnership(rows)
    return StoredOwnership(rows, await session.fetch_all("ownership_of_nodes", base.binding_id, wanted, base.position))


async def read_precedence(session: Session, binding_id: int, position: int | None = None) -> Precedence:
    """Return the precedence that was in force at a position, or else the last recorded one."""
    row = await session.fetch_one("policy_at", binding_id, position)
    return Precedence() if row is None else PolicyChanged.model_validate_json(row["body"]).precedence


async def read_field_history(session: Session, binding_id: int, position: int | None = None) -> FieldHistory:
    """Return what the log has recorded about the schema, up to a position or else up to its end."""
    rows = await session.fetch_all("schema_records", binding_id, position)
    base = await read_base(session, binding_id, position)
    base_rows = await session.fetch_all("schema_records", *base) if base else []
    history = FieldHistory()
    for row in (*base_rows, *rows):
        history.add(SchemaRecorded.model_validate_json(row["body"]), is_from_branch=row["is_from_branch"])
    return history


async def fold_renames(tx: Transaction, record: SchemaRecorded, position: int) -> None:
    """Give the claims and owners of a kind's renamed fields their new names, unless this is a branch."""
    if not record.renamed or await read_base(tx.session, tx.binding_id, position):
        return
    history = await read_field_history(tx.session, tx.binding_id, position)
    rows = await tx.session.fetch_all("fold_nodes_of_kinds", tx.binding_id, history.list_kind_names(record.kind_id))
    for node_ids in split_batches(row["node_id"] for row in rows):
        batch = await _Batch.load(tx, position, None, node_ids)
        for owned in batch.objects.values():
            owned.rename_fields(record.renamed)
        await batch.save()


async def fold_transfer(tx: Transaction, transfer: OwnershipTransferred, position: int) -> None:
    """Pass the claims of a source to another one, or release them."""
    precedence = await read_precedence(tx.session, tx.binding_id, position)
    issuers = {row["issuer"] for row in await tx.session.fetch_all("fold_issuers", tx.binding_id, transfer.to)}
    base = await _require_base(tx, position)
    rows = await tx.session.fetch_all("fold_nodes_of_source", tx.binding_id, transfer.source, *(base or _NO_BASE))
    for node_ids in split_batches(row["node_id"] for row in rows):
        batch = await _Batch.load(tx, position, base, node_ids)
        for owned in batch.objects.values():
            if transfer.to is None:
                owned.set_claim(transfer.source, None, precedence)
            else:
                owned.transfer(transfer.source, transfer.to, issuers=issuers)
        await batch.save()


async def fold_run_end(tx: Transaction, run_id: str, position: int, merge: MergeReplay | None) -> None:
    """Put in force what a run has achieved in the attempt that ends at a position of its log."""
    run = await read_progress(tx, merge.binding_id if merge else tx.binding_id, run_id, position)
    if run is None:
        return
    if merge is not None:
        base = await read_base(tx.session, merge.binding_id, position)
        merge.base_position = base.position if base else 0
        position = merge.position
    precedence = await read_precedence(tx.session, tx.binding_id, position)
    await _RunEnd(tx, position, run, precedence, await _require_base(tx, position), merge).fold()


async def _require_base(tx: Transaction, position: int) -> Base | None:
    """Return what a branch builds on. Raise ``BaseBehindError`` if the tables do not include that yet."""
    base = await read_base(tx.session, tx.binding_id, position)
    if base is not None and base.binding_id and base.position:
        projected = await tx.session.fetch_value("projected_position", base.binding_id) or 0
        if projected < base.position:
            raise BaseBehindError(base.binding_id, base.position)
    return base


@dataclass
class _RunEnd:
    """The end of one attempt of a run. It has a ``_base`` on a branch, and a ``_merge`` when that is replayed."""

    _tx: Transaction
    _position: int
    _run: RunProgress
    _precedence: Precedence
    _base: Base | None
    _merge: MergeReplay | None

    async def fold(self) -> None:
        if self._run.has_claims:
            claimed = await self._fold_claims()
            await self._fold_unclaimed_writes(self._run.new_writes.keys() - claimed)
        elif self._run.new_writes:
            async for operations in iter_operations(self._tx, self._run.checksum):
                await self._fold_implicit_claims(operations)
        if self._run.removed:
            await self._fold_deletes()

    async def _load(self, node_ids: Collection[str], names: Iterable[Name] = ()) -> _Batch:
        return await _Batch.load(self._tx, self._position, self._base, node_ids, names)

    def _get_or_add_object(self, batch: _Batch, node_id: str, kind: str) -> ObjectOwnership:
        if node_id not in batch.objects:
            if self._merge is not None and batch.index.is_deleted(node_id):
                return ObjectOwnership(kind=kind)  # It was deleted after the fork, so changes to it are not saved.
            # A create is an upsert, so it counts as the creation only if the object has no ownership yet.
            creator = self._run.source if node_id in self._run.created else None
            batch.objects[node_id] = ObjectOwnership(kind=kind, created_by=creator)
        return batch.objects[node_id]

    # Plans with claims

    async def _fold_claims(self) -> set[str]:
        """Apply the claims that are due, and return their nodes."""
        claimed: set[str] = set()
        history = await read_field_history(self._tx.session, self._tx.binding_id, self._position)
        async for changes in iter_claim_changes(self._tx, self._run.checksum):
            due: dict[str, ClaimChange] = {}  # By node id.
            names: dict[str, Name] = {}  # By node id.
            for change in changes:
                node_id = self._run.get_node_id(change.node)
                if node_id is None or not self._run.is_due(change):
                    continue
                due[node_id] = _replace_former_names(change, history)
                if change.claim and change.claim.identity:
                    names[node_id] = Name.build(change.kind, change.claim.identity)

            batch = await self._load(due, names.values())
            if self._merge is not None:
                await self._merge_claims(self._merge, batch, due)
            else:
                await asyncio.to_thread(self._apply_claims, batch, due)
            for node_id, name in names.items():
                if batch.index.find_last_holder(name) != node_id:
                    batch.index.add_lookup_name(node_id, name, self._position)
            await batch.save()
            claimed.update(due)
        return claimed

    def _apply_claims(self, batch: _Batch, due: Mapping[str, ClaimChange]) -> None:
        for node_id, change in due.items():
            owned = self._get_or_add_object(batch, node_id, change.kind)
            claim, forced = self._run.build_claim(change, previous=owned.claims.get(self._run.source, Claim()))
            self._set_claim(node_id, owned, change, claim, forced)

    async def _merge_claims(self, merge: MergeReplay, batch: _Batch, due: Mapping[str, ClaimChange]) -> None:
        """Apply only what each claim changed on the branch, because the default branch may have changed the rest."""
        tx, source = self._tx, self._run.source
        inherited = await read_nodes(tx.session, tx.binding_id, due, merge.base_position, None)
        for node_id, change in due.items():
            owned = self._get_or_add_object(batch, node_id, change.kind)
            before = merge.get_claim(node_id, source, inherited)
            after, forced = self._run.build_claim(change, previous=before or Claim())
            claim = merge.change_claim(node_id, source, before=before, after=after, on_default=owned.claims.get(source))
            self._set_claim(node_id, owned, change, claim, forced)

    def _set_claim(
        self, node_id: str, owned: ObjectOwnership, change: ClaimChange, claim: Claim | None, forced: list[str]
    ) -> None:
        owned.set_claim(self._run.source, claim, self._precedence, forced)
        if change.restore is not None:
            owned.restore(self._run.source, change.restore, is_new=node_id in self._run.created)

    async def _fold_unclaimed_writes(self, written: Collection[str]) -> None:
        """Settle the creator and the name of the nodes that were written without a change to their claim."""
        for node_ids in split_batches(sorted(written)):
            batch = await self._load(node_ids)
            for node_id in node_ids:
                self._get_or_add_object(batch, node_id, self._run.new_writes[node_id])
            await batch.save()

    # Plans from other tools

    async def _fold_implicit_claims(self, operations: Sequence[PlannedOperation]) -> None:
        """Let the source claim what these operations wrote in this attempt."""
        writes: list[tuple[str, PlannedOperation]] = []
        peers: list[Name] = []
        for operation in operations:
            success = self._run.successes.get(operation.operation_id)
            if success and success.position > self._run.previous_end and operation.action != "delete":
                writes.append((success.node_id, operation))
                peers += chain.from_iterable(list_peer_names(operation).values())

        batch = await self._load({node_id for node_id, _ in writes}, peers)
        await asyncio.to_thread(self._apply_writes, batch, writes)
        await batch.save()

    def _apply_writes(self, batch: _Batch, writes: Iterable[tuple[str, PlannedOperation]]) -> None:
        for node_id, operation in writes:
            owned = self._get_or_add_object(batch, node_id, operation.kind)
            written = _build_implicit_claim(operation, batch.index)
            owned.claim_write(self._run.source, written, operation.field_values.keys(), self._precedence)

    # Deletes

    async def _fold_deletes(self) -> None:
        """End the ownership of the deleted nodes, and drop every claim on a link to them."""
        tx, removed = self._tx, self._run.removed
        for node_ids in split_batches(sorted(removed)):
            batch = await self._load(node_ids)
            batch.objects = {node_id: ObjectOwnership(kind=owned.kind) for node_id, owned in batch.objects.items()}
            await batch.save()
        # Search the claims instead of the cascades: a link that lost a conflict is claimed, but was never written.
        rows = await tx.session.fetch_all(
            "fold_nodes_linking_to", tx.binding_id, list(removed), *(self._base or _NO_BASE)
        )
        for node_ids in split_batches(row["node_id"] for row in rows):
            batch = await self._load(node_ids)
            for owned in batch.objects.values():
                owned.unlink(removed, self._precedence)
            await batch.save()


def _replace_former_names(change: ClaimChange, history: FieldHistory) -> ClaimChange:
    """Return a claim with the present names of its fields. A plan that has waited can be older than a rename."""
    former_names = history.get_former_names(change.kind)
    if change.claim is None or not former_names:
        return change
    claimed = [*change.claim.fields, *change.claim.peers]
    # A field that was removed has no new name.
    renames = {name: new_name for name, new_name in former_names.items() if new_name and name in claimed}
    forced = [renames.get(name, name) for name in change.forced]
    return change.model_copy(update={"claim": change.claim.rename_fields(renames), "forced": forced})


def _build_implicit_claim(operation: PlannedOperation, index: NodeIndex) -> Claim:
    """Return what an operation asserts. Nulls assert nothing, and peers that the ledger does not know are left out."""
    values = {name: value for name, value in (operation.payload or {}).items() if value is not None}
    links, peers = {}, {}
    peer_names = list_peer_names(operation)
    for reference in operation.relationships or ():
        found = {index.find_last_holder(name) for name in peer_names[reference.field]}
        node_ids = sorted(node_id for node_id in found if node_id)
        if node_ids and reference.cardinality == "one":
            links[reference.field] = node_ids[0]
        elif node_ids:
            peers[reference.field] = node_ids
    return Claim(identity=operation.identity, values=values, links=links, peers=peers)


class _Row(NamedTuple):
    """A new row of the table. Columns of type ``json`` are text."""

    binding_id: int
    node_id: str
    from_position: int
    kind: str
    claims: str
    owners: str
    created_by: str | None
    orphan_of: str | None
    dropped_rows: str
    former_identities: str
    former_ids: list[str]
    peer_ids: list[str]
    has_conflict: bool
    is_empty: bool


class _Batch:
    """The ownership of some nodes while the event at ``position`` changes it.

    Attributes:
        objects: The ownership by node id. Change it in place or add to it, and then call :meth:`save`.
        index: The names of these nodes.
    """

    def __init__(
        self, tx: Transaction, position: int, base: Base | None, stored: StoredOwnership, index: NodeIndex
    ) -> None:
        self.objects = dict(stored)
        self.index = index
        self._tx = tx
        self._position = position
        self._is_branch = base is not None
        self._stored_rows = {node_id: self._build_row(node_id, owned) for node_id, owned in self.objects.items()}

    @classmethod
    async def load(
        cls, tx: Transaction, position: int, base: Base | None, node_ids: Collection[str], names: Iterable[Name] = ()
    ) -> _Batch:
        """Read the present ownership of some nodes. ``names`` are those that will be looked up in ``index``."""
        stored = await read_nodes(tx.session, tx.binding_id, node_ids, None, base)
        index = await NodeIndex.load(tx, node_ids, names)
        return await asyncio.to_thread(_Batch, tx, position, base, stored, index)

    async def save(self) -> None:
        """Write a new version of each object that has changed."""
        tx = self._tx
        changed = await asyncio.to_thread(self._find_changes)
        # A branch keeps an empty row, which hides the inherited one and is not among the stored rows.
        replaced = [node_id for node_id in changed if self._is_branch or node_id in self._stored_rows]
        if replaced:
            await tx.session.fetch_all("fold_end_ownership", tx.binding_id, replaced, self._position)
        await tx.insert("ownership", [row for row in changed.values() if self._is_branch or not row.is_empty])

        await asyncio.to_thread(self._choose_names)
        await self.index.save()

    def _find_changes(self) -> dict[str, _Row]:
        rows = {node_id: self._build_row(node_id, owned) for node_id, owned in self.objects.items()}
        return {node_id: row for node_id, row in rows.items() if row != self._stored_rows.get(node_id)}

    def _choose_names(self) -> None:
        """Show each node under the identity of the source that owns its key, and not of the one that wrote last."""
        for node_id, owned in self.objects.items():
            identities = owned.list_identities()
            if not identities:
                continue
            name = Name.build(owned.kind, identities[-1])  # The last is from the source that owns most of the key.
            if not self.index.has_name(node_id, name):
                self.index.set_display_name(node_id, name, self._position)

    def _build_row(self, node_id: str, owned: ObjectOwnership) -> _Row:
        peer_ids = {peer for claim in owned.claims.values() for peer in claim.list_peers()}
        return _Row(
            binding_id=self._tx.binding_id,
            node_id=node_id,
            from_position=self._position,
            kind=owned.kind,
            claims=_encode_claims(owned.claims),
            owners=canonical_json_text(owned.owners),
            created_by=owned.created_by,
            orphan_of=owned.orphan_of,
            dropped_rows=_encode_claims(owned.dropped_rows),
            former_identities=canonical_json_text(owned.former_identities),
            former_ids=list(owned.former_ids),
            peer_ids=sorted(peer_ids),
            has_conflict=any(owned.iter_conflicts()),
            is_empty=owned.is_empty,
        )


def _encode_claims(claims: Mapping[str, Claim]) -> str:
    return canonical_json_text({source: claim.model_dump(exclude_defaults=True) for source, claim in claims.items()})
