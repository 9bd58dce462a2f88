"""Read and write the table ``ownership``, which records the values that each source supplies and who owns each field.

Each row is one version of an object's ownership, and is valid for a range of events in the log. A change ends the
current version and adds a new version. The ownership at any earlier point in the log can therefore still be read. The
module ``claims`` decides what changes, and this module stores the result.
"""

import asyncio
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple, Self

from pydantic import ValidationError

from ledger.core.errors import TamperingError
from ledger.database.connections import Record, Session
from ledger.events.bodies.destination import SchemaRecorded
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.ownership.field_history import FieldHistory
from ledger.ownership.rules import EncodedObjects, ObjectOwnership
from ledger.ownership.unconfirmed import collect_unconfirmed
from ledger.plan.canonical import canonical_json_text
from ledger.plan.claims import Claim
from ledger.projections.branches import Base
from ledger.projections.names import Name, NodeIndex
from ledger.projections.page import Transaction


class StoredOwnership(EncodedObjects):
    """Rows of the table, sorted by node id.

    They are kept as text and parsed on each access, because the objects would take more memory than the inventory.

    Attributes:
        inherited: On a branch, the nodes whose rows come from the default branch.
    """

    def __init__(self, rows: Sequence[Record], base_rows: Sequence[Record] = ()) -> None:
        self.inherited = {row["node_id"] for row in base_rows} - {row["node_id"] for row in rows}
        visible = [row for row in rows if not row["is_empty"]]
        visible += [row for row in base_rows if row["node_id"] in self.inherited]
        self.documents = dict(sorted((row["node_id"], row["document"]) for row in visible))

    @classmethod
    def from_documents(cls, documents: dict[str, str]) -> Self:
        """Return the rows that another process has read."""
        stored = cls(())
        stored.documents = documents
        return stored

    def __getitem__(self, node_id: str) -> ObjectOwnership:
        return parse_ownership(node_id, self.documents[node_id])

    def __contains__(self, node_id: object) -> bool:
        return node_id in self.documents

    def __iter__(self) -> Iterator[str]:
        return iter(self.documents)

    def __len__(self) -> int:
        return len(self.documents)


def parse_ownership(node_id: str, document: str) -> ObjectOwnership:
    """Decode a row of the table from JSON. Raise ``TamperingError`` if it is malformed."""
    try:
        return ObjectOwnership.model_validate_json(document)
    except ValidationError:
        raise TamperingError(
            f"The row of node {node_id} in ledger.ownership is malformed.",
            next_action="find out who changed it, then run `apply-ledger rebuild`",
        ) from None  # The validation error would quote stored values.


async def read_nodes(
    session: Session, binding_id: int, node_ids: Collection[str], position: int | None, base: Base | None
) -> StoredOwnership:
    """Return the ownership of some nodes after the event at a position, or else at present."""
    wanted = list(set(node_ids))
    rows = await session.fetch_all("ownership_of_nodes", binding_id, wanted, position)
    if base is None:
        return StoredOwnership(rows)
    return StoredOwnership(rows, await session.fetch_all("ownership_of_nodes", base.binding_id, wanted, base.position))


async def read_last_ownership(session: Session, binding_id: int, node_ids: Collection[str]) -> StoredOwnership:
    """Return the last ownership of some nodes, even if a delete has ended it."""
    return StoredOwnership(await session.fetch_all("last_ownership_of_nodes", binding_id, list(node_ids)))


async def read_precedence(session: Session, binding_id: int, position: int | None = None) -> Precedence:
    """Return the precedence that was in force at a position, or else the last recorded one."""
    row = await session.fetch_optional("policy_at", binding_id, position)
    return parse_precedence(None if row is None else row["body"])


def parse_precedence(policy: str | None) -> Precedence:
    """Return the precedence in the body of a ``policy.changed``, or the default if there is no such event."""
    return Precedence() if policy is None else PolicyChanged.model_validate_json(policy).precedence


async def read_field_history(session: Session, binding_id: int, position: int | None = None) -> FieldHistory:
    """Return what the log has recorded about the schema, up to a position or else up to its end."""
    rows = await session.fetch_all("schema_records_and_base", binding_id, position)
    base_id = rows[0]["base_id"]
    if base_id is not None:
        base_position = None if position is None else rows[0]["base_position"]
        rows = await session.fetch_all("schema_records", base_id, base_position) + rows
    history = FieldHistory()
    for row in rows:
        if row["body"] is not None:
            history.add(SchemaRecorded.model_validate_json(row["body"]), is_from_branch=row["is_from_branch"])
    return history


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
    baseline_overrides: str
    released: str
    unconfirmed: str
    choices: str
    resolved: str


class OwnershipBatch:
    """The ownership of some nodes while the event at ``position`` changes it.

    Attributes:
        objects: The ownership by node id. Change it in place or add to it, and then call :meth:`save`.
        index: The names of these nodes.
    """

    def __init__(
        self, tx: Transaction, position: int, stored: StoredOwnership, index: NodeIndex, *, is_branch: bool
    ) -> None:
        self.objects = dict(stored)
        self.index = index
        self._tx = tx
        self._position = position
        self._is_branch = is_branch
        self._stored_rows = {node_id: self._build_row(node_id, owned) for node_id, owned in self.objects.items()}

    @classmethod
    async def load(
        cls, tx: Transaction, position: int, base: Base | None, node_ids: Collection[str], names: Iterable[Name] = ()
    ) -> OwnershipBatch:
        """Read the present ownership of some nodes. ``names`` are those that will be looked up in ``index``."""
        stored = await read_nodes(tx.session, tx.binding_id, node_ids, None, base)
        index = await NodeIndex.load(tx, node_ids, names)
        return await asyncio.to_thread(OwnershipBatch, tx, position, stored, index, is_branch=base is not None)

    def clear(self) -> None:
        """End the ownership of all nodes of the batch."""
        self.objects = {node_id: ObjectOwnership(kind=owned.kind) for node_id, owned in self.objects.items()}

    async def save(self) -> None:
        """Write a new version of each object that has changed, and update the names under which they are shown."""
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
        """Show each node under the identity of the source that owns its key, even if another source wrote last."""
        for node_id, owned in self.objects.items():
            identity = owned.choose_identity()
            if identity is None:
                continue
            name = Name.build(owned.kind, identity)
            if not self.index.is_shown_as(node_id, name):
                self.index.set_display_name(node_id, name, self._position)

    def _build_row(self, node_id: str, owned: ObjectOwnership) -> _Row:
        peer_ids = {peer for claim in owned.claims.values() for peer in claim.list_peers()}
        peer_ids.update(owned.baseline_overrides.list_peers())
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
            baseline_overrides=canonical_json_text(owned.baseline_overrides.model_dump(exclude_defaults=True)),
            released=_encode_claims(owned.released),
            unconfirmed=_encode_unconfirmed(owned),
            choices=canonical_json_text({field: choice.model_dump() for field, choice in owned.choices.items()}),
            resolved=_encode_resolved(owned),
        )


def _encode_claims(claims: Mapping[str, Claim]) -> str:
    return canonical_json_text({source: claim.model_dump(exclude_defaults=True) for source, claim in claims.items()})


def _encode_resolved(owned: ObjectOwnership) -> str:
    verdicts: dict[str, dict[str, str]] = {}
    if owned.choices:
        for conflict in owned.iter_conflicts():
            if conflict.choice is not None:
                verdicts.setdefault(conflict.field, {})[conflict.source] = conflict.choice
    return canonical_json_text(verdicts)


def _encode_unconfirmed(owned: ObjectOwnership) -> str:
    sources_by_field: dict[str, list[str]] = {}
    for source, unconfirmed in collect_unconfirmed(owned).items():
        for field in unconfirmed.all_fields:
            sources_by_field.setdefault(field, []).append(source)
    return canonical_json_text(sources_by_field)
