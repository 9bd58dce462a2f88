"""Connect to Infrahub for one run, and write the operations of the plan.

``InfrahubWriteSurface`` validates each operation, looks up the ids of the linked objects and sends one mutation.
:mod:`ledger.infrahub.responses` then decides whether the response confirms the write. A delete may need extra mutations
to remove the records that Infrahub's generators keep about the deleted objects.

Most creates and updates are sent as an upsert, which is safe to repeat. However, a repeated upsert cannot find the
object from the first attempt if the object has no key, or if its only key is a uniqueness constraint. Such an object is
created with ``<Kind>Create``, and apply-ledger chooses its id. This *client id* is derived from the destination, the
run and the operation, so every attempt uses the same id. If an earlier attempt succeeded, the server reports that the
id is in use. This module then reads the object back to confirm that it exists exactly once.

Two attempts that overlap in time would create two objects with the same id. This module therefore never resends a
write. Retries are left to the caller, which first gives Infrahub time to finish the earlier attempt (the settle
period).
"""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from datetime import datetime
from itertools import batched
from typing import Any, Protocol

import structlog

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, Remedy, format_sentence
from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub import mutations
from ledger.infrahub.branches import BranchClient
from ledger.infrahub.errors import (
    DestinationReadError,
    OutcomeUnknownError,
    ProvenUnwrittenError,
    StaleDestinationIdError,
)
from ledger.infrahub.gateway import DispatchGuard, InfrahubGateway, TransportFactory, open_gateway
from ledger.infrahub.mutations import Mutation, Peers
from ledger.infrahub.nodes import READ_BATCH_SIZE, FieldSelection, NodeReader
from ledger.infrahub.number_pools import Attach, NumberPools, UnsafeNumber, list_number_writes
from ledger.infrahub.peers import InfrahubPeerResolver
from ledger.infrahub.reader import InfrahubReader
from ledger.infrahub.responses import REFUSALS, Exchange, ResponseCause, classify, suggest_next_action
from ledger.infrahub.server import SchemaCache, fetch_schema
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.derived import GENERATOR_INSTANCE, OBJECT_FIELD, omit_derived
from ledger.plan.describe import SecretFields, format_object
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.manifest import Lineage
from ledger.plan.model import NODE_ID, PartialUpdate, PlannedOperation, RemovedObject
from ledger.plan.validate import find_unsent_nulls, validate_operation

_log = structlog.get_logger(__name__)


class PeerResolver(Protocol):
    """Maps peer identities to node ids at the destination for the duration of one apply."""

    async def resolve(self, *, peer_kind: str, identity: Mapping[str, Any], referring_operation_id: str) -> str:
        """Return the id of the matching object. Raise if there is no match or more than one."""
        ...

    def remember(self, kind: str, identity: Mapping[str, Any], node_id: str) -> None:
        """Cache the id of an object written by this apply."""
        ...


class PlannedWriteDestination(ABC):
    """A destination that a saved plan can be applied to.

    A destination opts in by subclassing. Admission refuses an object that only has methods with these names (ADR 0003).
    """

    @abstractmethod
    def new_peer_resolver(self) -> PeerResolver:
        """Create a resolver for one apply."""

    @abstractmethod
    async def apply_planned_operation(self, *, operation: PlannedOperation, peers: PeerResolver) -> str:
        """Write one operation and return the node id that the destination confirmed.

        Raises:
            ProvenUnwrittenError: The operation is invalid, a peer is missing or ambiguous, or the recorded id is stale.
                For an invalid operation, ``findings`` holds each problem under its own code.
            OutcomeUnknownError: The write was not confirmed for any other reason.
        """


class InfrahubWriteSurface(PlannedWriteDestination):
    """Writes the operations of one run to an Infrahub branch.

    Args:
        gateway: The client. Each of its requests passes the writer's lease check.
        schema: The schema of the branch, fetched once per apply.
        run_id: The run, used to derive client ids.
        lineage: The source and owner to record, from the plan's manifest.
    """

    def __init__(
        self, gateway: InfrahubGateway, schema: DestinationSchema, *, run_id: str, lineage: Lineage | None = None
    ) -> None:
        self._gateway = gateway
        self._schema = schema
        self._run_id = run_id
        self._lineage = lineage
        self._reader = InfrahubReader(gateway, schema=schema)
        self._pools = NumberPools(gateway, schema)

    def new_peer_resolver(self) -> InfrahubPeerResolver:
        """Create an empty resolver for one apply."""
        return InfrahubPeerResolver(self._gateway, self._schema, self.derive_id)

    async def apply_planned_operation(self, *, operation: PlannedOperation, peers: PeerResolver) -> str:
        """Write one operation. See :meth:`PlannedWriteDestination.apply_planned_operation`."""
        _validate(operation, self._schema)
        kind = self._schema.kinds[operation.kind]
        if operation.cascade is not None:
            # A new object may reuse a deleted object's key. Remembering the deleted object by id evicts that key.
            for item in operation.cascade:
                peers.remember(item.kind, {NODE_ID: item.id}, item.id)
            await self._delete(operation, operation.cascade)
            self._pools.note_write(operation.kind)
            return operation.target

        operation = _omit_unchanged(operation)
        resolved = await _resolve_peers(operation, peers)
        _warn_about_null_peers(operation, kind)
        mutation = self._build_mutation(operation, kind, resolved)
        mutation = await self._keep_pools_in_step(operation, mutation)
        node_id = await self._write(operation, kind, mutation)
        self._pools.note_write(operation.kind)
        peers.remember(operation.kind, operation.identity, node_id)
        return node_id

    def derive_id(self, operation_id: str) -> str:
        """Return the client id of one of the run's creates."""
        binding = self._gateway.settings.binding
        return mutations.derive_client_id(binding, run_id=self._run_id, operation_id=operation_id)

    def _build_mutation(self, operation: PlannedOperation, kind: Kind, resolved: dict[str, Peers]) -> Mutation:
        payload = operation.payload or {}
        if mutations.needs_client_id(operation, kind):
            client_id = self.derive_id(operation.operation_id)
            mutation = mutations.build_create(kind, payload, resolved, client_id=client_id)
        else:
            mutation = mutations.build_upsert(
                kind,
                payload,
                resolved,
                destination_id=operation.destination_id,
                reset_nulls=isinstance(operation, PartialUpdate),
            )
        if self._lineage is None:
            return mutation
        return mutations.add_lineage(mutation, self._lineage, operation, resolved)

    async def _keep_pools_in_step(self, operation: PlannedOperation, mutation: Mutation) -> Mutation:
        """Return the mutation with the pool of each number that it must attach or detach."""
        try:
            verdicts = await self._pools.judge(list_number_writes(self._schema, operation))
        except DestinationReadError as error:
            raise self._build_unsent_error(operation, error) from None
        for write, verdict in verdicts.items():
            if isinstance(verdict, UnsafeNumber):
                message = f"Could not {operation.action} {self._format(operation)}: {verdict.reason}."
                raise ProvenUnwrittenError(message, next_action=verdict.next_action)
            pool_id = verdict.pool_id if isinstance(verdict, Attach) else None
            mutation = mutations.set_pool(mutation, write.attribute, pool_id)
        return mutation

    async def _write(self, operation: PlannedOperation, kind: Kind, mutation: Mutation) -> str:
        """Send a create or an update, and return the confirmed node id."""
        exchange = await self._gateway.write(mutation.query, mutation.variables)
        if operation.action == "update" and mutations.may_replace_large_value(kind, operation.payload or {}):
            await self._gateway.transport.reconnect()  # See gateway.LARGE_REQUEST.

        cause = classify(exchange, mutation.expected)
        if cause is ResponseCause.CONFIRMED:
            return str(exchange.body.data[mutation.expected.field_name]["object"]["id"])
        if cause in (ResponseCause.STALE_ID, ResponseCause.ID_OF_OTHER_KIND):
            raise self._build_stale_id_error(operation, exchange, cause)
        if cause is ResponseCause.CLIENT_ID_IN_USE:
            return await self._confirm_earlier_create(operation, exchange)
        raise self._build_unknown_error(operation, exchange, cause)

    async def _confirm_earlier_create(self, operation: PlannedOperation, exchange: Exchange) -> str:
        """Return the client id if an earlier attempt created exactly one object with it on this branch."""
        client_id = self.derive_id(operation.operation_id)
        query = mutations.build_client_id_query(operation.kind)
        subject = f"the new {operation.kind}"
        try:
            async with self._gateway.fetch(query, {"ids": [client_id]}, subject) as data:
                count = mutations.count_objects_with_id(client_id, data, operation.kind)
        except DestinationReadError as error:
            reason = (
                f"the new object's id is already in use, but the object with that id could not be read. {error.message}"
            )
            raise self._build_unknown_error(operation, exchange, ResponseCause.UNCONFIRMED, reason) from None
        if count == 0:
            raise self._build_unknown_error(operation, exchange, ResponseCause.CLIENT_ID_IN_USE)
        if count > 1:
            raise self._build_unknown_error(
                operation, exchange, ResponseCause.DUPLICATE_ID, f"{count} objects have its id"
            )
        return client_id

    async def _delete(self, operation: PlannedOperation, cascade: Sequence[RemovedObject]) -> None:
        """Send a delete, and confirm that its whole cascade is gone (G6). A repeat is answered with not-found."""
        # Delete the instances first. If the object's delete then fails, its generator creates a new instance. In the
        # opposite order, a leftover instance could not be found again.
        instance_ids = await self._find_generator_instances(operation, cascade)
        nodes = [(GENERATOR_INSTANCE, node_id) for node_id in instance_ids] + [(operation.kind, operation.target)]
        has_written = False
        for kind, node_id in nodes:
            mutation = mutations.build_delete(self._schema.kinds[kind], node_id)
            exchange = await self._gateway.write(mutation.query, mutation.variables)
            cause = classify(exchange, mutation.expected)
            if cause is ResponseCause.ID_OF_OTHER_KIND and not has_written:
                raise self._build_stale_id_error(operation, exchange, cause)
            may_be_gone = cause in (ResponseCause.CONFIRMED, ResponseCause.STALE_ID)
            if not may_be_gone:
                error = self._build_unknown_error(operation, exchange, cause)
                error.sent |= has_written  # G5
                raise error
            has_written = True

        try:
            survivor = await self._find_survivor(cascade)
        except DestinationReadError as error:
            reason = f"the server responded, but the delete could not be verified. {error.message}"
            raise self._build_unknown_error(operation, exchange, ResponseCause.UNCONFIRMED, reason) from None
        if survivor is not None:
            reason = f"{self._format(survivor)} still exists"
            raise self._build_unknown_error(operation, exchange, ResponseCause.UNCONFIRMED, reason)

    async def _find_generator_instances(
        self, operation: PlannedOperation, cascade: Sequence[RemovedObject]
    ) -> list[str]:
        """Ask Infrahub for the instances of the deleted objects. The plan's list may be outdated, or made by hand."""
        if self._schema.node(GENERATOR_INSTANCE) is None:
            return []
        instances = []
        try:
            for batch in batched([item.id for item in omit_derived(cascade)], READ_BATCH_SIZE, strict=False):
                instances += await self._reader.find(GENERATOR_INSTANCE, FieldSelection(), {OBJECT_FIELD: batch})
        except DestinationReadError as error:
            raise self._build_unsent_error(operation, error) from None
        return [instance.id for instance in instances]

    async def _find_survivor(self, cascade: Sequence[RemovedObject]) -> RemovedObject | None:
        for kind in dict.fromkeys(item.kind for item in cascade):
            members = {item.id: item for item in cascade if item.kind == kind}
            survivors = await self._reader.find(kind, FieldSelection(), {"id": list(members)})
            if survivors:
                return members.get(survivors[0].id, cascade[0])
        return None

    def _build_unsent_error(self, operation: PlannedOperation, error: DestinationReadError) -> OutcomeUnknownError:
        """Build the error for a write that was not sent, because a read before it has failed."""
        message = f"The request to {operation.action} {self._format(operation)} was not sent. {error.message}"
        return OutcomeUnknownError(message, next_action=error.next_action, sent=False)

    def _build_stale_id_error(
        self, operation: PlannedOperation, exchange: Exchange, cause: ResponseCause
    ) -> StaleDestinationIdError:
        problem = f"Could not {operation.action} {self._format(operation)} because it no longer exists"
        message = format_sentence(f"{problem}: {self._describe_response(operation, exchange)}")
        return StaleDestinationIdError(message, next_action=suggest_next_action(cause))

    def _build_unknown_error(
        self, operation: PlannedOperation, exchange: Exchange, cause: ResponseCause, reason: str | None = None
    ) -> OutcomeUnknownError:
        """Build the error for an unconfirmed write. ``reason`` must be redacted, and defaults to the response."""
        if not exchange.sent:
            problem = "Could not send"
        elif cause in REFUSALS:
            problem = "Infrahub returned an error for"
        else:
            problem = "Infrahub did not confirm"
        reason = reason or self._describe_response(operation, exchange)
        code = exchange.server_code
        return OutcomeUnknownError(
            format_sentence(f"{problem} the request to {operation.action} {self._format(operation)}: {reason}"),
            next_action=suggest_next_action(cause, exchange.diagnosis),
            remedy=cause.remedy,
            sent=exchange.sent,
            rejected=cause in REFUSALS,
            is_sure_refusal=exchange.is_sure_refusal,
            http_status=exchange.status,
            server_code=code and self._gateway.redact(code),
        )

    def _describe_response(self, operation: PlannedOperation, exchange: Exchange) -> str:
        """Return Infrahub's reason, without the secrets that the operation writes, replaces or deletes."""
        fields = [*operation.identity.items(), *(operation.payload or {}).items()]
        if isinstance(operation, PartialUpdate):
            fields += operation.observed.items()
        for removed in operation.cascade or ():
            fields += removed.values.items()
        return self._gateway.describe(exchange, fields)

    def _format(self, item: PlannedOperation | RemovedObject) -> str:
        return format_object(item.kind, item.identity, secrets=SecretFields(self._schema))


def _omit_unchanged(operation: PlannedOperation) -> PlannedOperation:
    """Remove the unchanged key of a partial update. Sending it would cost queries and undo a manual rename."""
    if not isinstance(operation, PartialUpdate):
        return operation
    unchanged = operation.unchanged_fields
    payload = {name: value for name, value in (operation.payload or {}).items() if name not in unchanged}
    references = [item for item in operation.relationships or () if item.field not in unchanged]
    return operation.model_copy(update={"payload": payload, "relationships": references})


async def _resolve_peers(operation: PlannedOperation, peers: PeerResolver) -> dict[str, Peers]:
    """Resolve each relationship to one id, to None for a clear, or to a list of ids in plan order."""
    resolved: dict[str, Peers] = {}
    for reference in operation.relationships or ():
        try:
            ids = [
                await peers.resolve(peer_kind=kind, identity=identity, referring_operation_id=operation.operation_id)
                for kind, identity in reference.typed_peers
            ]
        except UnserializablePayloadValueError as error:
            raise _build_refusal([error]) from error
        if reference.cardinality == "many":
            resolved[reference.field] = ids
        else:
            resolved[reference.field] = ids[0] if ids else None
    return resolved


def _warn_about_null_peers(operation: PlannedOperation, kind: Kind) -> None:
    if operation.action != "update":
        return
    for name in find_unsent_nulls(operation, kind):
        _log.warning(
            "a null relationship was not sent to Infrahub, so the existing link is kept",
            operation_id=operation.operation_id,
            kind=operation.kind,
            field=name,
        )


def _validate(operation: PlannedOperation, schema: DestinationSchema) -> None:
    """Check an operation against the live schema before anything is sent.

    The checks are the planner's own, so a hand-written or outdated plan is refused for the same reasons.
    """
    _require_target(operation)
    if problems := validate_operation(operation, schema):
        raise _build_refusal(problems)


def _require_target(operation: PlannedOperation) -> None:
    """Refuse a delete that the plan only reports, and an update without a node id."""
    if operation.is_recorded_delete:
        raise ProvenUnwrittenError(
            f"Operation {operation.operation_id} cannot be applied, because it only reports that a {operation.kind} "
            "is missing from the source.",
            next_action="skip the operation, and delete the object by hand if needed",
        )
    if operation.created_by is not None and operation.destination_id is None:
        raise ProvenUnwrittenError(
            f"Update {operation.operation_id} changes a {operation.kind} that operation {operation.created_by} should "
            "have created, but did not.",
            next_action="fix the operation that creates the object first",
        )
    if operation.action == "update" and operation.destination_id is None:
        raise ProvenUnwrittenError(
            f"Update {operation.operation_id} does not have the id of the {operation.kind} to change.",
            next_action="make a fresh plan",
            remedy=Remedy.REPLAN,
        )


def _build_refusal(problems: Sequence[ApplyLedgerError]) -> ProvenUnwrittenError:
    """Report all problems of an operation together (G11), as proof that it wrote nothing."""
    return ProvenUnwrittenError(
        " ".join(problem.message for problem in problems),
        next_action=problems[0].next_action,
        remedy=problems[0].remedy,
        findings=[problem.findings[0] for problem in problems],
    )


# Opening a destination

SettingsLookup = Callable[[DestinationBinding], InfrahubSettings]


@dataclass(frozen=True, slots=True)
class OpenDestination:
    """A destination opened for one run.

    Attributes:
        writes: The write surface. Admission refuses any object that is not a ``PlannedWriteDestination``.
        schema: The schema of the branch at the time of opening.
        request_timeout: The total time limit of one request, in seconds.
        with_lineage: Returns a write surface that also records a source and an owner.
        reader: Reads objects for the checks of freshness and ownership.
        derive_id: Returns the client id of one of the run's creates, given its operation id.
        read_own_creation: See :meth:`InfrahubReader.read_own_creation`.
        branches: The branches of its server.
    """

    writes: PlannedWriteDestination | object
    schema: DestinationSchema
    request_timeout: float
    with_lineage: Callable[[Lineage], PlannedWriteDestination]
    reader: NodeReader
    derive_id: Callable[[str], str]
    read_own_creation: Callable[[str, str], Awaitable[datetime | None]]
    branches: BranchClient


class DestinationOpener(Protocol):
    """Opens a declared destination. Tests of the writer use this to replace Infrahub."""

    def __call__(
        self, binding: DestinationBinding, *, run_id: str, guard: DispatchGuard
    ) -> AbstractAsyncContextManager[OpenDestination]:
        """Connect and fetch the schema. The connection closes when the context exits."""
        ...


@dataclass(frozen=True, slots=True)
class InfrahubOpener:
    """Opens declared destinations for writing.

    Attributes:
        lookup: Returns the settings of a binding, resolving aliases. Raises if the binding is not declared.
        factory: Creates the httpx transport, for tests.
        schema_cache: Avoids fetching an unchanged schema again.
    """

    lookup: SettingsLookup
    factory: TransportFactory | None = None
    schema_cache: SchemaCache | None = None

    @asynccontextmanager
    async def __call__(
        self, binding: DestinationBinding, *, run_id: str, guard: DispatchGuard
    ) -> AsyncIterator[OpenDestination]:
        """Connect and fetch the schema. Every request must pass ``guard``, and ``run_id`` seeds the client ids.

        Raises:
            ConfigurationError: The binding is not declared.
            DestinationReadError: The schema could not be fetched.
        """
        settings = self.lookup(binding)
        async with open_gateway(settings, guard=guard, factory=self.factory) as gateway:
            schema = await fetch_schema(gateway, self.schema_cache)
            writes = InfrahubWriteSurface(gateway, schema, run_id=run_id)
            reader = InfrahubReader(gateway, schema=schema)
            yield OpenDestination(
                writes=writes,
                schema=schema,
                request_timeout=settings.request_timeout,
                with_lineage=lambda lineage: InfrahubWriteSurface(gateway, schema, run_id=run_id, lineage=lineage),
                reader=reader,
                derive_id=writes.derive_id,
                read_own_creation=reader.read_own_creation,
                branches=BranchClient(gateway),
            )
