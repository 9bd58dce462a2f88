"""Compare an object in Infrahub with the plan, to find out whether an unconfirmed write took effect.

Suppose that an update changes an MTU from 1500 to 9000, and the response is lost. If the MTU is now 9000, the effect is
*seen*. If the MTU is 1500, the effect is *not seen*. If the MTU is 1400, somebody has edited it before or after the
write, and the effect is *unclear*.

Values are read and compared in the same way as in ``admission.freshness``. The recorded explanation never quotes a
value, because every database role can read the explanation.
"""

from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from consumers.writer.admission.freshness.observations import Observations
from consumers.writer.admission.freshness.own_writes import OwnWrites
from consumers.writer.admission.freshness.writes import list_create_keys, omit_peers
from consumers.writer.history import RunHistory
from consumers.writer.peer_ids import collect_peer_ids
from consumers.writer.settings import WriterTimeouts
from ledger.database.log import UncheckedWrite
from ledger.events.bodies.operations import Effect, WriteObserved
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.mutations import needs_client_id
from ledger.infrahub.nodes import ObservedObject, get_pointers, is_readable
from ledger.infrahub.responses import ResponseCause
from ledger.plan.canonical import Identity
from ledger.plan.derived import omit_derived
from ledger.plan.model import group_steps
from ledger.plan.read import PlanArtifact
from ledger.plan.validate import find_unsent_nulls


class WriteComparison:
    """Compares one planned write with the destination. The destination must have been opened for the write's run."""

    def __init__(
        self,
        write: UncheckedWrite,
        artifact: PlanArtifact,
        history: RunHistory,
        destination: OpenDestination,
        timeouts: WriterTimeouts,
    ) -> None:
        self._write = write
        self._artifact = artifact
        self._history = history
        self._destination = destination
        self._timeouts = timeouts
        self._schema = destination.schema
        self._operation = artifact.operations[write.ordinal]
        self._observations = Observations(artifact)
        self._lookup = self._observations.create_lookup(destination.reader, destination.schema, history)

    async def observe(self) -> WriteObserved:
        """Read the object, and return whether it shows the write's effect. Errors from the reader propagate."""
        if any(self._schema.node(kind) is None for kind in self._operation.affected_kinds):
            return self._report("unclear", "the kind is no longer in the schema")
        match self._operation.action:
            case "create":
                return await self._observe_create()
            case "update":
                return await self._observe_update()
            case "delete":
                return await self._observe_delete()

    # Deletes

    async def _observe_delete(self) -> WriteObserved:
        cascade = omit_derived(self._operation.cascade or ())
        survivors = await self._lookup.read((item.kind, item.id, ()) for item in cascade)
        if not survivors:
            return self._report("seen", "the object is gone", node_id=self._operation.target)
        if len(survivors) == len(cascade):
            return self._report("not_seen", "the object still exists")
        return self._report("unclear", "only some of the objects to delete are gone")

    # Creates

    async def _observe_create(self) -> WriteObserved:
        operation = self._operation
        has_client_id = needs_client_id(operation, self._schema.kinds[operation.kind])
        node_ids = [self._destination.derive_id(operation.operation_id)] if has_client_id else await self._find_by_key()
        if len(node_ids) > 1:
            return self._report("unclear", "several objects have the key")

        # A template can fill the fields that a create leaves empty.
        planned = {name: value for name, value in operation.field_values.items() if value not in (None, [])}
        node = await self._read_node(node_ids[0], planned) if node_ids else None
        if node is None:
            return self._report("not_seen", "the object does not exist")

        is_ours = has_client_id or await self._was_created_by_attempt(node)
        if not await self._find_differences(node, planned):
            return self._report_match(node, planned, adopted=not is_ours, existed=is_ours is False)
        if self._write.rejected and not is_ours:
            return self._report("not_seen", "another object has the key")
        return self._report("unclear", "the object exists, but with other values")

    async def _find_by_key(self) -> list[str]:
        kind = self._schema.kinds[self._operation.kind]
        matches = await self._lookup.find([(kind.kind, key) for key in list_create_keys(self._operation, kind)])
        return next((node_ids for node_ids in matches if node_ids), [])

    async def _was_created_by_attempt(self, node: ObservedObject) -> bool | None:
        """Return whether the writer's account created a node while a request for the operation could be running.

        Return None if the token may not find out.
        """
        try:
            created_at = await self._destination.read_own_creation(node.kind, node.id)
        except DestinationReadError as error:
            if error.cause is not ResponseCause.PERMISSION_DENIED:
                raise
            return None  # The token may not view accounts.
        if created_at is None:
            return False
        margin = timedelta(seconds=self._timeouts.margin)  # Infrahub and the ledger have different clocks.
        settled_at = self._write.recorded_at + timedelta(seconds=self._timeouts.settle_seconds)
        return self._write.sent_after - margin <= created_at <= settled_at + margin

    # Updates

    async def _observe_update(self) -> WriteObserved:
        operation = self._operation
        planned = self._get_sent_values()
        node = await self._read_node(self._history.node_ids.get(operation.target, operation.target), planned)
        if node is None:
            return self._report("unclear", "the object no longer exists")

        missing = await self._find_differences(node, planned)
        if not missing:
            return self._report_match(node, planned)
        if self._artifact.coverage is None and operation.created_by is None:  # Another tool has made the plan.
            has_no_planned_value = missing >= planned.keys() - operation.identity.keys()
            if self._write.rejected and has_no_planned_value:
                return self._report("not_seen", "the object has none of the planned values")
            return self._report(
                "unclear", "the object lacks some planned values, and the plan does not record the old values"
            )
        if await self._has_earlier_values(node, planned):
            return self._report("not_seen", "the object has its earlier values")
        return self._report("unclear", "the object does not fully match either the planned values or the old values")

    def _get_sent_values(self) -> dict[str, Any]:
        operation = self._operation
        unsent = set(find_unsent_nulls(operation, self._schema.kinds[operation.kind]))
        if self._artifact.manifest.partial_updates:
            unsent |= operation.identity.keys() - self._observations.get_changed_fields(operation.destination_id)
        return {name: value for name, value in operation.field_values.items() if name not in unsent}

    async def _has_earlier_values(self, node: ObservedObject, planned: Mapping[str, Any]) -> bool:
        """Return whether the fields are as the plan observed them, or as the run's earlier operations left them."""
        operation = self._operation
        earlier = {}
        for name, value in planned.items():
            earlier[name] = self._observations.get_comparable_value(operation.destination_id, name, value)
        for applied in self._artifact.operations[: self._write.ordinal]:
            if applied.target == operation.target:
                earlier |= {name: value for name, value in applied.field_values.items() if name in planned}

        node = omit_peers(node, self._observations.removed)  # The observed values lack these too.
        changed = await self._find_differences(node, earlier)
        return all(self._was_changed_from_other_end(node, name, earlier[name]) for name in changed)

    def _was_changed_from_other_end(self, node: ObservedObject, name: str, earlier: Any) -> bool:
        relationship = self._schema.kinds[node.kind].relationships.get(name)
        if relationship is None:
            return False
        own_writes = OwnWrites(self._schema, self._observations, group_steps(self._artifact.operations))
        try:
            own_writes.catch_up(self._artifact.operations, self._history)
        except KeyError:  # The schema has lost a kind or a relationship that the run wrote.
            return False
        moved = self._lookup.get_peer_ids(earlier) ^ {peer.id for peer in get_pointers(node, name)}
        return all(own_writes.wrote_link(peer_id, relationship.identifier) for peer_id in moved)

    # Reading and reporting

    async def _read_node(self, node_id: str, fields: Mapping[str, Any]) -> ObservedObject | None:
        nodes = await self._lookup.read([(self._operation.kind, node_id, fields)])
        return nodes.get(node_id)

    async def _find_differences(self, node: ObservedObject, values: Mapping[str, Any]) -> set[str]:
        """Return the readable fields that do not have these values."""
        kind = self._schema.kinds[node.kind]
        await self._lookup.resolve(value for name, value in values.items() if name in kind.relationships)
        readable = [name for name in values if is_readable(kind, name)]
        return {name for name in readable if not self._lookup.matches(node, name, values[name])}

    def _report_match(
        self, node: ObservedObject, planned: Mapping[str, Any], *, adopted: bool = False, existed: bool = False
    ) -> WriteObserved:
        """Report a node whose readable fields have their planned values."""
        kind = self._schema.kinds[node.kind]
        if not all(is_readable(kind, name) for name in planned):
            return self._report("unclear", "a field is a password, or is no longer in the schema")
        reason = "the object has the planned values"
        if adopted:
            reason += ", but somebody else may have created it"
        omitted_fields = list(find_unsent_nulls(self._operation, kind))
        peer_ids = collect_peer_ids(self._operation, self._find_compared_peer)
        return self._report(
            "seen",
            reason,
            node_id=node.id,
            adopted=adopted,
            existed=existed,
            omitted_fields=omitted_fields,
            peer_ids=peer_ids,
        )

    def _find_compared_peer(self, kind: str, identity: Identity) -> str | None:
        [node_id] = self._lookup.get_peer_ids({"identity": identity, "peer_kind": kind})
        return node_id

    def _report(self, effect: Effect, reason: str, **details: Any) -> WriteObserved:
        return WriteObserved(outcome_position=self._write.position, effect=effect, reason=reason, **details)
