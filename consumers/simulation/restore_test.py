"""Restore test: replay a binding's applied operations onto an empty destination and compare the result.

Nothing is recorded. The target assigns its own node ids, so updates are redirected to the restored objects. An object
that existed before the ledger first wrote to it cannot be restored; it is reported and left out of the comparison.
"""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, cast

from consumers.simulation.destination import NullGuard
from consumers.simulation.observed import select_fields
from ledger.audit.history.outcomes import get_written_fields, iter_outcomes
from ledger.audit.history.spill import ObjectSpill
from ledger.audit.history.state import iter_states
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub.connection import InfrahubOpener, open_reader
from ledger.infrahub.destination import (
    DestinationReader,
    ObservedObject,
    PeerResolver,
    PlannedWriteDestination,
    ProvenUnwrittenError,
)
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.format.canonical import canonical_json_bytes, object_key
from ledger.plan.format.model import DECODED, PlannedOperation, get_node_id, is_placeholder
from ledger.plan.validation.normal_form import normal_form
from ledger.store.ledger import Ledger
from ledger.store.queries.records import BindingRow

MAX_LISTED = 100
"""Number of failures, and of differences, that a result lists. The rest are only counted."""

_EXPECTED, _ACTUAL = 0, 1
_USE_EMPTY_TARGET = "use an empty branch, or start a sandbox with `apply-ledger sandbox`"


class RestoreTargetInUseError(ApplyLedgerError):
    """The target of a restore test is not empty, or the ledger writes to it."""

    exit_code = ExitCode.REFUSED


class NothingToRebuildError(ApplyLedgerError):
    """No operation was applied up to the position of the restore test."""


@dataclass(frozen=True, slots=True)
class RestoreFailure:
    """An applied operation that could not be replayed."""

    position: int
    run_id: str
    kind: str
    identity: Mapping[str, Any]
    why: str


@dataclass(slots=True)
class RestoreResult:
    """The result of a restore test. The field names are the keys of its JSON form.

    Attributes:
        record: The binding whose events were replayed.
        position: The position up to which they were replayed.
        onto: The target binding.
        asserted: The number of replayed operations.
        not_rebuilt_total: The number of operations that could not be replayed.
        equal: The number of objects that match the ledger.
        different: The number of objects that do not.
        passed_over: The number of objects that were not restored, and so not compared.
        not_rebuilt: The first failures.
        differences: The ``kind``, ``identity`` and differing ``fields`` of the first mismatches.
    """

    record: str
    position: int
    onto: str
    asserted: int = 0
    not_rebuilt_total: int = 0
    equal: int = 0
    different: int = 0
    passed_over: int = 0
    not_rebuilt: list[RestoreFailure] = field(default_factory=list)
    differences: list[dict[str, Any]] = field(default_factory=list)

    def add_failure(self, failure: RestoreFailure) -> None:
        """Count an operation that could not be replayed, and list it if there is room."""
        self.not_rebuilt_total += 1
        if len(self.not_rebuilt) < MAX_LISTED:
            self.not_rebuilt.append(failure)

    @property
    def passed(self) -> bool:
        """Whether every operation was replayed and every object matches."""
        return not self.different and not self.not_rebuilt_total


async def run_restore_test(
    ledger: Ledger, row: BindingRow, target: InfrahubSettings, *, until: int, progress: Callable[[int], None]
) -> RestoreResult:
    """Replay the operations applied up to position ``until`` onto ``target``, then compare.

    Raises:
        RestoreTargetInUseError: The target has events in this ledger, or objects of the kinds to restore.
        NothingToRebuildError: No operation was applied.
        OutcomeUnknownError: A response was lost, so the target's content is unknown.
    """
    await _require_unrecorded(ledger, target)
    kinds = Counter[str | None]()
    async for state in iter_states(ledger, row, until=until, include_deleted=True):
        if state.is_asserted or state.is_created:
            kinds[state.kind] += state.is_asserted
    if not kinds:
        raise NothingToRebuildError(
            f"Nothing was applied to {row.binding} up to position {until:,}.",
            checked=f"the events of {row.binding}",
            expected="an applied operation",
            found="none",
            next_action="pass a later position or time to --at",
        )
    result = RestoreResult(str(row.binding), until, str(target.binding))
    opener = InfrahubOpener(lambda _: target)
    async with (
        open_reader(target) as reader,
        opener(target.binding, run_id="restore-test", guard=NullGuard()) as opened,
    ):
        await _require_empty(reader, sorted(kind for kind in kinds if kind and opened.schema.node(kind)))
        restorer = _Restorer(cast(PlannedWriteDestination, opened.writes))
        with ObjectSpill() as spill:
            comparison = _Comparison(restorer, opened.schema, spill, result)
            async for outcome, line in iter_outcomes(ledger, row, until=until):
                if outcome.kind != "operation.applied":
                    continue
                operation = PlannedOperation.model_validate_json(line, context=DECODED)
                # Resolve the peers now, because this operation or a later one may change their keys.
                values = await comparison.resolve_values(operation)
                if problem := await restorer.replay(operation, outcome.node_id):
                    run_id = outcome.run_id or ""
                    result.add_failure(
                        RestoreFailure(outcome.position, run_id, operation.kind, operation.identity, problem)
                    )
                else:
                    result.asserted += 1
                    if not operation.is_executed_delete:
                        comparison.expect(operation, restorer.ids_by_original_id[outcome.node_id], values)
                progress(result.asserted + result.not_rebuilt_total)
            await comparison.compare(reader)
    failed = {restorer.ids_by_key.get(key) for key in restorer.failed_keys}
    result.passed_over = kinds.total() - sum(node not in failed for node in restorer.ids_by_original_id.values())
    return result


async def _require_unrecorded(ledger: Ledger, target: InfrahubSettings) -> None:
    if any(row.binding.same_as(target.binding) and row.head_position for row in await ledger.list_bindings()):
        raise RestoreTargetInUseError(
            f"Cannot restore onto {target.binding}, because this ledger writes to it.",
            checked="the target of the restore test",
            expected="a destination without events",
            found="a destination of this ledger",
            next_action=_USE_EMPTY_TARGET,
        )


async def _require_empty(reader: DestinationReader, kinds: list[str]) -> None:
    counts = await reader.counts(kinds)
    if existing := ", ".join(f"{count:,} {kind}" for kind, count in counts.items() if count):
        raise RestoreTargetInUseError(
            f"Cannot restore onto {reader.binding}, because it already has objects ({existing}).",
            checked="the target of the restore test",
            expected="no objects of the kinds to restore",
            found=existing,
            next_action=_USE_EMPTY_TARGET,
        )


@dataclass(frozen=True, slots=True)
class _RestoredPeers:
    """A resolver that translates the peers that a plan names by node id, because the target assigns new ids."""

    peers: PeerResolver
    ids_by_original_id: Mapping[str, str]

    def remember(self, kind: str, identity: Mapping[str, Any], node_id: str) -> None:
        self.peers.remember(kind, identity, node_id)

    async def resolve(self, *, peer_kind: str, identity: Mapping[str, Any], referring_operation_id: str) -> str:
        return self.ids_by_original_id.get(get_node_id(identity) or "") or await self.peers.resolve(
            peer_kind=peer_kind, identity=identity, referring_operation_id=referring_operation_id
        )


class _Restorer:
    """Writes operations to the target and tracks the node ids that it assigns."""

    def __init__(self, destination: PlannedWriteDestination) -> None:
        self.ids_by_key: dict[bytes, str] = {}
        self.failed_keys: set[bytes] = set()
        self.deleted_ids: set[str] = set()
        self.ids_by_original_id: dict[str, str] = {}
        self.peers = _RestoredPeers(destination.new_peer_resolver(), self.ids_by_original_id)
        self._destination = destination

    async def replay(self, operation: PlannedOperation, original_id: str) -> str | None:
        """Write one operation. Return the reason if that is not possible."""
        if operation.is_executed_delete:
            await self._delete(operation)
            return None
        key = object_key(operation.kind, operation.identity)
        is_repeat = self.ids_by_key.get(key) in self.deleted_ids or is_placeholder(operation.identity)
        if operation.action == "create" and is_repeat:
            # A client id is derived from the operation id, and the server accepts none twice.
            operation = operation.model_copy(update={"operation_id": f"{operation.operation_id} of {original_id}"})
        if operation.action == "update":
            node_id = self.ids_by_original_id.get(original_id) or self.ids_by_key.get(key)
            if node_id is None or node_id in self.deleted_ids:
                self.failed_keys.add(key)
                return "the object was created outside this ledger"
            operation = operation.model_copy(update={"destination_id": node_id})
        try:
            node_id = await self._destination.apply_planned_operation(operation=operation, peers=self.peers)
        except ProvenUnwrittenError as exc:
            self.failed_keys.add(key)
            return f"{exc.code}: {exc.found}"
        self.ids_by_key[key] = self.ids_by_original_id[original_id] = node_id
        return None

    async def _delete(self, operation: PlannedOperation) -> None:
        """Delete the restored objects of a cascade one by one, because the target may lack the links between them."""
        for item in operation.cascade or ():
            if node_id := self.ids_by_original_id.pop(item.id, None):
                cascade = [item.model_copy(update={"id": node_id})]
                single = operation.model_copy(update={"kind": item.kind, "destination_id": node_id, "cascade": cascade})
                await self._destination.apply_planned_operation(operation=single, peers=self.peers)
                self.deleted_ids.add(node_id)


@dataclass(slots=True)
class _Comparison:
    """Compares recorded and restored objects in bounded memory, and adds the totals to ``result``."""

    restorer: _Restorer
    schema: DestinationSchema
    spill: ObjectSpill
    result: RestoreResult
    _fields: dict[str, set[str]] = field(default_factory=dict)

    async def resolve_values(self, operation: PlannedOperation) -> dict[str, Any]:
        """Return the values that the target should have after an operation."""
        kind = self.schema.node(operation.kind)
        if kind is None:
            return {}
        fields = get_written_fields(operation.record(), kind.relationships)
        return {name: await self._normalise_expected(kind, name, value) for name, value in fields.items()}

    def expect(self, operation: PlannedOperation, node_id: str, values: dict[str, Any]) -> None:
        """Add the values of a replayed operation. They replace earlier values of the same node and fields."""
        self._fields.setdefault(operation.kind, set()).update(values)
        record = {"id": node_id, "kind": operation.kind, "identity": operation.identity, "values": values}
        self._store(_EXPECTED, node_id, record)

    async def compare(self, reader: DestinationReader) -> None:
        """Read the target and compare. A missing or unexpected object counts as a difference."""
        for kind, fields in sorted(self._fields.items()):
            async for item in reader.read(kind, select_fields(self.schema.kinds[kind], fields)):
                record = {"kind": item.kind, "identity": {"id": item.id}, "values": self._normalise_actual(item)}
                self._store(_ACTUAL, item.id, record)
        for _, records in self.spill.iter_objects():
            sides: dict[int, dict[str, Any]] = {_EXPECTED: {}, _ACTUAL: {}}
            for side, data in records:
                newer = json.loads(data)
                sides[side] = newer | {"values": sides[side].get("values", {}) | newer["values"]}
            expected, deleted = sides[_EXPECTED], self.restorer.deleted_ids
            if expected.get("id") in deleted:
                continue  # The delete was read back.
            for name, value in expected.get("values", {}).items():
                if name in self.schema.kinds[expected["kind"]].relationships:
                    expected["values"][name] = [peer for peer in value if peer not in deleted]
            if not expected or object_key(expected["kind"], expected["identity"]) not in self.restorer.failed_keys:
                self._compare_object(expected, sides[_ACTUAL])

    def _store(self, side: int, node_id: str, record: dict[str, Any]) -> None:
        key = hashlib.sha256(canonical_json_bytes([record["kind"], node_id])).digest()
        self.spill.put(key, side, canonical_json_bytes(record))

    def _compare_object(self, expected: Mapping[str, Any], actual: Mapping[str, Any]) -> None:
        if expected and actual:
            fields = {
                name: {"asserted": value, "found": actual["values"].get(name)}
                for name, value in expected["values"].items()
                if value != actual["values"].get(name)
            }
        else:
            fields = {"": {"asserted": bool(expected), "found": bool(actual)}}
        if not fields:
            self.result.equal += 1
            return
        self.result.different += 1
        if len(self.result.differences) < MAX_LISTED:
            record = expected or actual
            self.result.differences.append({"kind": record["kind"], "identity": record["identity"], "fields": fields})

    async def _normalise_expected(self, kind: Kind, name: str, value: Any) -> Any:
        """Return an attribute in normal form, or a relationship as the sorted ids of its peers on the target."""
        if name in kind.relationships:
            references = value if isinstance(value, list) else [value]
            return sorted(
                [await self._resolve_peer(peer["peer_kind"], peer["identity"]) for peer in references if peer]
            )
        attribute = kind.attributes.get(name)
        return value if attribute is None else normal_form(attribute, value, kind=kind.kind)

    async def _resolve_peer(self, peer_kind: str, identity: Mapping[str, Any]) -> str:
        """Return a peer's id on the target."""
        try:
            return await self.restorer.peers.resolve(
                peer_kind=peer_kind, identity=identity, referring_operation_id="the restore test"
            )
        except ProvenUnwrittenError:
            return "missing peer"

    def _normalise_actual(self, item: ObservedObject) -> dict[str, Any]:
        attributes = self.schema.kinds[item.kind].attributes
        values: dict[str, Any] = {
            name: normal_form(attributes[name], value, kind=item.kind) for name, value in item.attributes.items()
        }
        values |= {name: [] if peer is None else [peer.id] for name, peer in item.one.items()}
        values |= {name: sorted(peer.id for peer in peers) for name, peers in item.many.items()}
        return values
