"""An in-memory destination with scripted responses and a journal of requests."""

import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.core.schema import Attribute, DestinationSchema, Kind, parse_key_path
from ledger.infrahub.branches import Branch, BranchClient
from ledger.infrahub.destination import OpenDestination, PeerResolver, PlannedWriteDestination
from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError
from ledger.infrahub.gateway import DispatchGuard
from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.plan.canonical import identity_bytes
from ledger.plan.model import PlannedOperation

Answer = Callable[[PlannedOperation], Awaitable[str]]

TAG = Kind(
    kind="BuiltinTag",
    human_friendly_id=(parse_key_path("name__value", {}),),
    attributes={
        "name": Attribute(name="name", kind="Text", optional=False, unique=True),
        "description": Attribute(name="description", kind="Text"),
    },
)
PORT = Kind(
    kind="LabPortTemplate",
    uniqueness_constraints=((parse_key_path("name__value", {}),),),
    attributes={
        "name": Attribute(name="name", kind="Text", optional=False),
        "description": Attribute(name="description", kind="Text"),
    },
)
SCHEMA = DestinationSchema(kinds={kind.kind: kind for kind in (TAG, PORT)})


def unknown(*, sent: bool = True, found: str = "HTTP 500", **overrides: Any) -> OutcomeUnknownError:
    """Build an error with an unknown outcome."""
    return OutcomeUnknownError(
        f"Simulated failure. Details: {found}.",
        next_action="look",
        sent=sent,
        **overrides,
    )


def refused() -> ProvenUnwrittenError:
    """Build an error that proves that nothing was written."""
    return ProvenUnwrittenError("Simulated failure.", next_action="create it")


class RememberingResolver:
    """Resolves only the peers that this run wrote."""

    def __init__(self) -> None:
        self.known: dict[bytes, str] = {}

    async def resolve(self, *, peer_kind: str, identity: Mapping[str, Any], referring_operation_id: str) -> str:
        return self.known[identity_bytes(peer_kind, identity)]

    def remember(self, kind: str, identity: Mapping[str, Any], node_id: str) -> None:
        self.known[identity_bytes(kind, identity)] = node_id


class _EmptyReader:
    """Finds no object. Tests of freshness and ownership use the sandbox."""

    async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
        return dict.fromkeys(kinds, 0)

    async def find(
        self, kind: str, fields: FieldSelection, filters: Mapping[str, Sequence[Any]]
    ) -> list[ObservedObject]:
        return []

    async def is_default_branch(self) -> bool:
        return True


async def _read_no_creation(_kind: str, _node_id: str) -> None:
    return None


class _OnlyBranch(BranchClient):
    """Shows a binding's branch as the default one, on a server without any other."""

    def __init__(self, binding: DestinationBinding) -> None:
        self.binding = binding

    async def read_deployment_id(self) -> None:
        return None

    async def read_own(self) -> Branch:
        return Branch(id="only", name=self.binding.branch, status="OPEN", base=None, branched_from="", description="")

    async def is_merging(self) -> bool:
        return False


@dataclass
class ScriptedDestination(PlannedWriteDestination):
    """Writes to a dictionary, unless a response is scripted for the operation's next attempt."""

    guard: DispatchGuard | None = None
    schema: DestinationSchema = SCHEMA
    store: dict[bytes, dict[str, Any]] = field(default_factory=dict)
    answers: dict[str, list[Answer | Exception | str]] = field(default_factory=dict)
    received: list[str] = field(default_factory=list)
    opened: int = 0
    resolvers: int = 0
    before_open: Callable[[], object] | None = None
    surface: object | None = None
    request_timeout: float = 0.0
    reads_first: bool = False
    """Whether an attempt starts with a lookup. The scripted response must then call the guard for the write."""

    def new_peer_resolver(self) -> RememberingResolver:
        self.resolvers += 1
        return RememberingResolver()

    async def apply_planned_operation(self, *, operation: PlannedOperation, peers: PeerResolver) -> str:
        if self.guard is not None:
            self.guard.before_send(write=not self.reads_first)
        self.received.append(operation.operation_id)
        script = self.answers.get(operation.operation_id)
        if script:
            response = script.pop(0)
            if isinstance(response, Exception):
                raise response
            if isinstance(response, str):
                return response
            return await response(operation)
        return self.write(operation)

    def write(self, operation: PlannedOperation) -> str:
        """Upsert the operation's object and return its id."""
        key = identity_bytes(operation.kind, operation.identity)
        stored = self.store.setdefault(
            key, {"id": operation.destination_id or str(uuid.uuid5(uuid.NAMESPACE_OID, key.hex()))}
        )
        stored.update(operation.payload or {})
        return str(stored["id"])

    @asynccontextmanager
    async def __call__(
        self, binding: DestinationBinding, *, run_id: str, guard: DispatchGuard
    ) -> AsyncIterator[OpenDestination]:
        """Open the destination, as a :class:`~ledger.infrahub.destination.DestinationOpener` does."""
        if self.before_open is not None:
            self.before_open()
        self.opened += 1
        outer_guard, self.guard = self.guard, guard  # A check opens the destination while its run has it open.
        yield OpenDestination(
            writes=self if self.surface is None else self.surface,
            schema=self.schema,
            request_timeout=self.request_timeout,
            with_lineage=lambda _lineage: self,
            reader=_EmptyReader(),
            derive_id=lambda operation_id: operation_id,
            read_own_creation=_read_no_creation,
            branches=_OnlyBranch(binding),
        )
        self.guard = outer_guard or guard
