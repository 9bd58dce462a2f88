"""The destination of a dry run: the real Infrahub adapter, connected to an in-process sandbox.

The sandbox has the real destination's schema and observed objects. This module never sees the real address, so it
cannot send anything there.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import httpx
from pydantic import SecretStr

from consumers.simulation.dry_run import Effect, EffectSink, FieldEffect
from ledger.core.binding import DestinationBinding
from ledger.core.schema import DestinationSchema
from ledger.infrahub.connection import InfrahubOpener
from ledger.infrahub.destination import (
    ObservedObject,
    OutcomeUnknownError,
    PeerResolver,
    PlannedWriteDestination,
    ProvenUnwrittenError,
)
from ledger.infrahub.operation_checks import OperationRefusedError
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.format.canonical import canonical_json_bytes, same_bytes
from ledger.plan.format.describe import SENSITIVE
from ledger.plan.format.model import PlannedOperation
from scripts.servers.sandbox.app import create_app
from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.store.removal import collect_cascade
from scripts.servers.sandbox.store.seeding import Seeded, seed
from scripts.servers.sandbox.store.store import DEFAULT_BRANCH, SandboxStore

_SANDBOX_URL = "http://dry-run.invalid"
"""A reserved name that never resolves (RFC 2606)."""


@dataclass(frozen=True, slots=True)
class DryRunSandbox:
    """A seeded sandbox and the destination that writes to it."""

    destination: DryRunDestination
    schema: DestinationSchema
    seeded: Seeded


@asynccontextmanager
async def open_dry_run(
    document: Mapping[str, Any],
    observed: Iterable[ObservedObject],
    *,
    run_id: str,
    on_effect: EffectSink,
) -> AsyncIterator[DryRunSandbox]:
    """Create a sandbox and open it the way the writer opens a destination.

    Args:
        document: The destination's response to ``GET /api/schema``.
        observed: The objects to start with.
        run_id: The id of the simulated run.
        on_effect: Called with the effect of each operation.

    Raises:
        ConfigurationError: The document is not an Infrahub schema.
    """
    token = secrets.token_urlsafe(24)
    sandbox = create_app(document, token=token)
    seeded = seed(sandbox.store, observed)
    settings = InfrahubSettings(url=_SANDBOX_URL, branch=DEFAULT_BRANCH, token=SecretStr(token))
    opener = InfrahubOpener(lambda _: settings, factory=lambda: httpx.ASGITransport(app=sandbox))
    binding = DestinationBinding(url=_SANDBOX_URL, branch=DEFAULT_BRANCH)
    async with opener(binding, run_id=run_id, guard=NullGuard()) as opened:
        writes = opened.writes
        if not isinstance(writes, PlannedWriteDestination):
            raise TypeError("the adapter does not support planned writes")
        destination = DryRunDestination(writes, sandbox.store, opened.schema, seeded.observed, on_effect)
        yield DryRunSandbox(destination, opened.schema, seeded)


class NullGuard:
    """A dispatch guard for unrecorded requests, which have no lease and no in-flight marker."""

    async def ready(self) -> None:
        """Return immediately."""

    def before_send(self, *, write: bool = True) -> None:
        """Allow the request."""


class DryRunDestination(PlannedWriteDestination):
    """A destination that reports the effect of each write on the sandbox."""

    def __init__(
        self,
        surface: PlannedWriteDestination,
        store: SandboxStore,
        schema: DestinationSchema,
        observed: Mapping[str, frozenset[str]],
        on_effect: EffectSink,
    ) -> None:
        """Wrap ``surface``. ``observed`` lists, by kind, the fields whose initial values are known."""
        self._surface = surface
        self._store = store
        self._schema = schema
        self._observed = observed
        self._on_effect = on_effect
        self._peers = surface.new_peer_resolver()
        self._refused: dict[bytes, str] = {}
        self._created: set[str] = set()
        self._stopped = False

    def new_peer_resolver(self) -> PeerResolver:
        """Return the same resolver for every restart of the loop."""
        return self._peers

    async def apply_planned_operation(self, *, operation: PlannedOperation, peers: PeerResolver) -> str:
        """Write to the sandbox, report the effect and return the node id.

        Raises:
            ProvenUnwrittenError, OutcomeUnknownError: The operation is refused.
        """
        branch, last_sequence = self._store.default_branch, self._store.sequence
        before: dict[str, Node] = {}

        def watch(node: Node) -> None:
            if node.id not in before:
                before[node.id] = node.copy()

        branch.watch = watch
        try:
            _check_cascade(branch, operation)
            node_id = await self._surface.apply_planned_operation(operation=operation, peers=peers)
        except ProvenUnwrittenError as refusal:
            recorded_as = "plan.refused" if operation.is_executed_delete else "operation.failed"
            self._on_effect(self._record_refusal(operation, refusal, recorded_as))
            raise
        except OutcomeUnknownError as refusal:
            self._on_effect(self._record_refusal(operation, refusal, "operation.unknown"))
            raise
        finally:
            branch.watch = None
        self._on_effect(self._record_write(operation, branch, node_id, before.get(node_id), last_sequence))
        return node_id

    def report_skip(self, operation: PlannedOperation) -> None:
        """Report a recorded delete, which is never sent."""
        self._on_effect(Effect(operation, "skipped", recorded_as="operation.skipped", after_stop=self._stopped))

    def _record_refusal(
        self, operation: PlannedOperation, refusal: ProvenUnwrittenError | OutcomeUnknownError, recorded_as: str
    ) -> Effect:
        own_key = canonical_json_bytes([operation.kind, operation.identity])
        keys = [own_key, *_get_peer_keys(operation)]
        follows = next((self._refused[key] for key in keys if key in self._refused), None)
        self._refused[own_key] = operation.operation_id
        effect = Effect(
            operation,
            "refused",
            refusal=refusal.findings[0],
            recorded_as=recorded_as,
            follows=follows,
            after_stop=self._stopped,
        )
        self._stopped = True
        return effect

    def _record_write(
        self, operation: PlannedOperation, branch: BranchStore, node_id: str, before: Node | None, last_sequence: int
    ) -> Effect:
        if operation.is_executed_delete:
            return Effect(operation, "deleted", node_id, after_stop=self._stopped)
        node = branch.nodes[node_id]
        if node.sequence > last_sequence:
            self._created.add(node_id)
            fields = self._diff_fields(operation, branch, node, None)
            return Effect(operation, "created", node_id, fields, after_stop=self._stopped)
        fields = () if before is None else self._diff_fields(operation, branch, node, before)
        return Effect(operation, "updated" if fields else "unchanged", node_id, fields, after_stop=self._stopped)

    def _diff_fields(
        self, operation: PlannedOperation, branch: BranchStore, node: Node, before: Node | None
    ) -> tuple[FieldEffect, ...]:
        """Return the fields of the operation whose values changed or were not observed."""
        known = self._observed.get(node.kind.name, frozenset())
        effects = []
        for name in sorted(operation.field_values):
            after = self._read_field(branch, node, name)
            if before is None:
                effects.append(FieldEffect(name, after))
                continue
            previous = self._read_field(branch, before, name)
            if node.id in self._created or name in known:
                if not same_bytes(previous, after):
                    effects.append(FieldEffect(name, after, previous, has_before=True))
            else:
                effects.append(FieldEffect(name, after))
        return tuple(effects)

    def _read_field(self, branch: BranchStore, node: Node, name: str) -> Any:
        """Return an attribute's value, masked if it is secret, or the peers of a relationship."""
        end = node.kind.ends.get(name)
        if end is None:
            return SENSITIVE if node.kind.attributes[name].is_secret else node.read(name)
        peers = [self._describe_peer(branch, peer_id) for peer_id in sorted(node.peer_ids(end.slot))]
        if end.many:
            return peers
        return peers[0] if peers else None

    def _describe_peer(self, branch: BranchStore, node_id: str) -> dict[str, Any]:
        """Return a peer's kind, human-friendly id and id. An id that only the sandbox has is left out."""
        node = branch.nodes[node_id]
        peer = {"kind": node.kind.name, "hfid": branch.get_hfid(node)}
        return peer if node_id in self._created and peer["hfid"] else {**peer, "id": node_id}


def _check_cascade(branch: BranchStore, operation: PlannedOperation) -> None:
    """Refuse a delete that, after the preceding operations, would not remove what was reviewed."""
    if operation.cascade is None or operation.target not in branch.nodes:
        return
    members = collect_cascade(branch, branch.nodes[operation.target])
    if differing := sorted(members.keys() ^ {item.id for item in operation.cascade}):
        raise OperationRefusedError(
            "The delete would not remove the objects that the plan lists.",
            checked=f"delete {operation.operation_id} of {operation.kind}",
            expected="the reviewed cascade",
            found=f"a cascade that differs in {', '.join(differing)}",
            next_action="create a new plan",
        )


def _get_peer_keys(operation: PlannedOperation) -> list[bytes]:
    return [
        canonical_json_bytes([kind, identity])
        for reference in operation.relationships or ()
        for kind, identity in reference.typed_peers
    ]
