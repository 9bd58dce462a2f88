"""A forgery as plain values, and its conversion to the records of a plan.

The screen discards most forgeries, so the product's records, which validate themselves, are built only on demand.
"""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property
from typing import Any

from ledger.events.commit import Policy
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.coverage import CoverageLine
from ledger.plan.manifest import PlanHeader
from ledger.plan.model import PlannedOperation, RelationshipReference, RemovedObject, merge_steps
from ledger.plan.write import encode_plan
from tests.simulations.forgeries.network import INTERFACE, LINKS
from tests.support.plans.committed import CONFIG_VERSION

Identity = dict[str, Any]

PLACEHOLDER: Identity = {"id": "#0"}
"""The identity of a new object without a key. The writer derives that object's id from the run."""

Peer = dict[str, Any]
"""A ``peer_kind`` and an ``identity``, as in a plan."""


@dataclass(eq=False)
class Write:
    """One operation. ``values`` includes the fields of the identity, and writes are sent in the order of ``rank``."""

    identity: Identity
    values: dict[str, Any]
    rank: int = 0


@dataclass(eq=False)
class Entry:
    """What a plan does to one object, and what it says about that object.

    Attributes:
        writes: The main operation, followed by its steps.
        node_id: The target of an update or a delete.
        observed: The old values of the fields that an update admits to change.
        peer_ids: The ids of the old peers, by field.
        new_peer_ids: The identity and the id of each new peer, by field.
        cascade: The objects that a delete admits to remove, as the fields of a ``RemovedObject``.
        forced: The fields that its claim takes from other sources, or None if it has no claim.
        part_of: The changes with which it claims to go.
    """

    action: Any
    kind: str
    writes: list[Write]
    node_id: str | None = None
    observed: dict[str, Any] = field(default_factory=dict)
    peer_ids: dict[str, list[str]] = field(default_factory=dict)
    new_peer_ids: dict[str, list[tuple[Identity, str | None]]] = field(default_factory=dict)
    cascade: list[dict[str, Any]] = field(default_factory=list)
    forced: list[str] | None = None
    part_of: list[str] = field(default_factory=list)


@dataclass(frozen=True, eq=False)
class Forgery:
    """A plan, and the options of its commit. Its properties raise ``ValueError`` if a record is malformed."""

    entries: list[Entry]
    header: dict[str, Any]
    policy: dict[str, Any]
    has_coverage: bool = True
    has_claims: bool = False

    @property
    def source(self) -> str:
        return self.header["source"]

    @property
    def has_partial_updates(self) -> bool:
        """Whether an update sends only those fields of its identity that have an old value."""
        return self.has_coverage and self.header["partial_updates"]

    def list_writes(self) -> list[tuple[Entry, Write]]:
        """Return the writes in the order in which they are sent."""
        writes = [(entry, write) for entry in self.entries for write in entry.writes]
        return sorted(writes, key=lambda pair: pair[1].rank)

    @property
    def operations(self) -> list[PlannedOperation]:
        return list(self._operations.values())

    @cached_property
    def coverage(self) -> list[CoverageLine]:
        lines = []
        for index, entry in enumerate(self.entries):
            lines.append(_build_line(entry, [self._operations[write] for write in entry.writes], index))
        return lines

    def build_policy(self) -> Policy:
        return Policy(**self.policy)

    def encode(self, run_id: str) -> dict[str, bytes]:
        """Return the files of the plan, with a valid checksum."""
        header = PlanHeader(
            config_version=CONFIG_VERSION, source_snapshot=[], delete_operations_computed=True, **self.header
        )
        return encode_plan(
            run_id,
            header,
            self.operations,
            created_at=datetime.now(UTC),
            coverage=self.coverage if self.has_coverage else None,
            claims=self._list_claims() if self.has_claims else None,
        )

    @cached_property
    def _operations(self) -> dict[Write, PlannedOperation]:
        operations: dict[Write, PlannedOperation] = {}
        tier, last_rank, last_id = 0, 0, ""
        for entry, write in self.list_writes():
            step = entry.writes.index(write) or None
            operation_id = _get_operation_id(entry, step)
            if write.rank > last_rank or operation_id < last_id:  # A tier is sent in the order of its ids.
                tier += 1
            last_rank, last_id = write.rank, operation_id
            operations[write] = _build_operation(entry, step, operation_id, tier)
        return operations

    def _list_claims(self) -> list[ClaimChange]:
        claims = {}
        for entry in self.entries:
            if entry.forced is None:
                continue
            main = self._operations[entry.writes[0]]
            values = {name: value for name, value in (main.payload or {}).items() if value is not None}
            claim = Claim(identity=main.identity, values=values)
            forced = sorted(values.keys() & entry.forced)
            claims[main.target] = ClaimChange(kind=main.kind, node=main.target, claim=claim, forced=forced)
        return list(claims.values())


def list_peers(value: Peer | list[Peer] | None) -> list[Peer]:
    """Return the peers in a link's value, whatever its cardinality."""
    return [value] if isinstance(value, dict) else value or []


def _get_operation_id(entry: Entry, step: int | None) -> Any:
    action = "update" if step else entry.action
    return canonical_operation_id(action, entry.kind, entry.writes[step or 0].identity, step)


def _build_operation(entry: Entry, step: int | None, operation_id: Any, tier: int) -> PlannedOperation:
    write, links = entry.writes[step or 0], LINKS[entry.kind]
    fields: dict[str, Any] = {"action": "update" if step else entry.action, "destination_id": entry.node_id}
    if entry.action == "delete":
        fields["cascade"] = [RemovedObject(**removed) for removed in entry.cascade]
    else:
        written_links = sorted(write.values.keys() & links.keys())
        references = [_build_reference(entry.kind, name, write.values[name]) for name in written_links]
        fields["relationships"] = references or None
        fields["payload"] = {name: value for name, value in write.values.items() if name not in links}
    if step and entry.action == "create":
        fields["created_by"] = _get_operation_id(entry, None)
    return PlannedOperation(
        operation_id=operation_id, kind=entry.kind, identity=write.identity, tier=tier, step=step, **fields
    )


def _build_reference(kind: str, name: str, value: Any) -> RelationshipReference:
    link, peers = LINKS[kind][name], list_peers(value)
    kinds = [peer["peer_kind"] for peer in peers]
    is_mixed = len(set(kinds)) > 1
    return RelationshipReference(
        field=name,
        peer_kind=INTERFACE if is_mixed else next(iter(kinds), link.peer),
        cardinality="one" if link.is_single else "many",
        peers=[peer["identity"] for peer in peers],
        peer_kinds=kinds if is_mixed else None,
    )


def _build_line(entry: Entry, operations: list[PlannedOperation], index: int) -> CoverageLine:
    main, *steps = operations
    final = merge_steps(main, steps)
    desired = final.field_values
    new_peer_ids = {}
    for reference in final.relationships or ():
        if (stated := entry.new_peer_ids.get(reference.field)) is not None:
            new_peer_ids[reference.field] = [_find_stated_id(stated, peer) for peer in reference.peers]
    line = {
        "action": "remove" if entry.action == "delete" else entry.action,
        "entry": {"index": index, "name": "rows"},
        "providers": {"source": "jsonl", "destination": "infrahub"},
        "differences": {name: {"observed": old, "desired": desired.get(name)} for name, old in entry.observed.items()},
        "peer_ids": entry.peer_ids,
        "new_peer_ids": new_peer_ids,
        "part_of": entry.part_of,
    }
    shared = {name: getattr(main, name) for name in ("kind", "identity", "tier", "operation_id", "destination_id")}
    return CoverageLine.model_validate(line | shared)


def _find_stated_id(stated: list[tuple[Identity, str | None]], peer: Identity) -> str | None:
    return next((node_id for identity, node_id in stated if identity == peer), None)
