"""Writing of planned operations to Infrahub (P17 to P28).

Each operation is validated, its peers are resolved, and one mutation is sent. The classification table then decides
what the response proves.

Creates and updates use the same convergent upsert, except for objects with no key or only a uniqueness constraint,
which an upsert cannot match. Those are created with ``<Kind>Create`` and a client id derived from the destination, run
and operation. If an earlier attempt succeeded, the server reports the id as in use, and reading it back confirms that
the object exists exactly once. Overlapping attempts would create two nodes with the same id, so this module never
resends a write, and the writer waits for the settle period before it retries.
"""

from __future__ import annotations

import json
from collections.abc import Sequence

import structlog

from ledger.core.binding import DestinationBinding
from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub.classification import Verdict, classify
from ledger.infrahub.destination import FieldSelection, PeerResolver, PlannedWriteDestination
from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.exchange import FailedExchange
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.lineage import add_lineage
from ledger.infrahub.mutations import (
    Mutation,
    Peers,
    build_client_id_query,
    build_create,
    build_delete,
    build_upsert,
    count_objects_with_id,
    derive_client_id,
    may_replace_large_value,
)
from ledger.infrahub.observation import Diagnosis, observe
from ledger.infrahub.operation_checks import combine_errors, require_writable_kind, validate_operation
from ledger.infrahub.peers import InfrahubPeerResolver
from ledger.infrahub.reader import InfrahubReader
from ledger.infrahub.write_errors import FailedWrite
from ledger.plan.format.errors import UnserializablePayloadValueError
from ledger.plan.format.model import NODE_ID, Lineage, PartialUpdate, PlannedOperation, RemovedObject, is_placeholder

_log = structlog.get_logger(__name__)


class InfrahubWriteSurface(PlannedWriteDestination):
    """Writes the operations of one run to an Infrahub branch.

    Args:
        gateway: The client. Each of its requests passes the dispatch guard.
        schema: The schema of the branch, fetched once per apply.
        binding: The destination, used to derive client ids.
        run_id: The run, used to derive client ids.
        lineage: The source and owner to record, from the plan's manifest.
    """

    def __init__(
        self,
        gateway: InfrahubGateway,
        schema: DestinationSchema,
        *,
        binding: DestinationBinding,
        run_id: str,
        lineage: Lineage | None = None,
    ) -> None:
        self._gateway = gateway
        self._schema = schema
        self._binding = binding
        self._run_id = run_id
        self._lineage = lineage

    def new_peer_resolver(self) -> InfrahubPeerResolver:
        """Create an empty resolver for one apply (P69)."""
        return InfrahubPeerResolver(self._gateway, self._schema, self._derive_id)

    def _derive_id(self, operation_id: str) -> str:
        return derive_client_id(self._binding, run_id=self._run_id, operation_id=operation_id)

    async def apply_planned_operation(self, *, operation: PlannedOperation, peers: PeerResolver) -> str:
        """Write one operation and return the node id that the destination confirmed.

        Raises:
            ProvenUnwrittenError: The operation is invalid, a peer is missing or ambiguous, or the recorded id is stale.
            OutcomeUnknownError: The write was not confirmed for any other reason.
        """
        kind = require_writable_kind(operation, self._schema)
        validate_operation(operation, kind, self._schema)
        if operation.cascade is not None:
            for item in operation.cascade:
                peers.remember(item.kind, {NODE_ID: item.id}, item.id)  # Drops its key, which a new object may take.
            return await self._delete(operation, kind, operation.cascade)
        operation = _omit_unchanged(operation)
        resolved = await self._resolve_peers(operation, peers)
        self._warn_about_null_peers(operation, kind)
        mutation = self._build_mutation(operation, kind, resolved)
        if self._lineage is not None:
            mutation = add_lineage(mutation, self._lineage, operation, resolved)
        node_id = await self._dispatch(operation, kind, mutation)
        peers.remember(operation.kind, operation.identity, node_id)
        return node_id

    async def _resolve_peers(self, operation: PlannedOperation, peers: PeerResolver) -> dict[str, Peers]:
        """Resolve each relationship to one id, to None for a clear, or to a list of ids in plan order (P20)."""
        resolved: dict[str, Peers] = {}
        for reference in operation.relationships or ():
            try:
                ids = [
                    await peers.resolve(
                        peer_kind=peer_kind,
                        identity=identity,
                        referring_operation_id=operation.operation_id,
                    )
                    for peer_kind, identity in reference.typed_peers
                ]
            except UnserializablePayloadValueError as exc:
                raise combine_errors([exc], operation_id=operation.operation_id) from exc
            resolved[reference.field] = next(iter(ids), None) if reference.cardinality == "one" else ids
        return resolved

    def _warn_about_null_peers(self, operation: PlannedOperation, kind: Kind) -> None:
        """Warn that a null relationship in an update is omitted and does not clear the peer (P90)."""
        if operation.action != "update":
            return
        for name, value in (operation.payload or {}).items():
            if value is None and name in kind.relationships:
                _log.warning(
                    "null relationship omitted, the existing peer is kept",
                    operation_id=operation.operation_id,
                    kind=operation.kind,
                    field=name,
                )

    def _build_mutation(self, operation: PlannedOperation, kind: Kind, resolved: dict[str, Peers]) -> Mutation:
        payload = operation.payload or {}
        if operation.action == "create" and (kind.keyed_by_constraint_alone or is_placeholder(operation.identity)):
            return build_create(kind, payload, resolved, client_id=self._derive_id(operation.operation_id))
        return build_upsert(
            kind,
            payload,
            resolved,
            destination_id=operation.destination_id,
            reset_nulls=isinstance(operation, PartialUpdate),
        )

    async def _dispatch(self, operation: PlannedOperation, kind: Kind, mutation: Mutation) -> str:
        """Send the mutation and return the confirmed node id."""
        result = await self._gateway.write(mutation.query, mutation.variables)
        if operation.action == "update" and may_replace_large_value(kind, operation.payload or {}):
            await self._gateway.reset_connections()
        row = classify(observe(result.exchange, result.body, mutation.expected))
        if row.verdict is Verdict.APPLIED:
            return str(result.body.data[mutation.expected.field]["object"]["id"])
        failure = FailedWrite(self._gateway, self._schema, operation, row, result)
        if row.verdict is Verdict.UNWRITTEN:
            raise failure.build_stale_id_error()
        if row.verdict is Verdict.READ_BACK and mutation.expected.node_id is not None:
            return await self._read_back(kind, mutation.expected.node_id, failure)
        raise failure.build_error()

    async def _delete(self, operation: PlannedOperation, kind: Kind, cascade: Sequence[RemovedObject]) -> str:
        """Send a delete, and confirm that its whole cascade is gone (G6). A repeat is answered with not-found."""
        mutation = build_delete(kind, operation.target)
        result = await self._gateway.write(mutation.query, mutation.variables)
        observation = observe(result.exchange, result.body, mutation.expected)
        failure = FailedWrite(self._gateway, self._schema, operation, classify(observation), result)
        if observation.diagnosis is Diagnosis.STALE_ID_OTHER_KIND:
            raise failure.build_stale_id_error()
        if failure.row.verdict is Verdict.UNKNOWN:
            raise failure.build_error()
        reader = InfrahubReader(self._gateway, schema=self._schema)
        for name in dict.fromkeys(item.kind for item in cascade):
            members = {item.id: item for item in cascade if item.kind == name}
            try:
                survivors = await reader.find(name, FieldSelection(), {"id": list(members)})
            except DestinationReadError as exc:
                raise failure.build_read_back_error(exc.found) from None
            if survivors:
                raise failure.build_survivor_error(members.get(survivors[0].id, cascade[0]))
        return operation.target

    async def _read_back(self, kind: Kind, client_id: str, failure: FailedWrite) -> str:
        """Confirm that an earlier attempt created exactly one object with ``client_id`` on this branch."""
        try:
            data = await self._gateway.read(build_client_id_query(kind.kind), {"ids": [client_id]})
        except FailedExchange as exc:
            raise failure.build_read_back_error(self._gateway.describe(exc.exchange)) from None
        count = count_objects_with_id(client_id, data, kind.kind)
        if count is None:
            raise failure.build_read_back_error(self._gateway.redact(json.dumps(data)))
        if count > 1:
            raise failure.build_duplicate_error(count)
        if count == 0:
            raise failure.build_error()
        return client_id


def _omit_unchanged(operation: PlannedOperation) -> PlannedOperation:
    """Remove the unchanged key of a partial update. Sending it would cost queries and undo a manual rename."""
    if not isinstance(operation, PartialUpdate):
        return operation
    unchanged = operation.unchanged_fields
    payload = {name: value for name, value in (operation.payload or {}).items() if name not in unchanged}
    references = [item for item in operation.relationships or () if item.field not in unchanged]
    return operation.model_copy(update={"payload": payload, "relationships": references})
