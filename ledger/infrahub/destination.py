"""The interface between the service and a destination. Nothing here is specific to Infrahub.

``PlannedWriteDestination`` has exactly two members (P5). It is an abstract base class, so a destination must opt in by
subclassing it. Admission rejects an object that only has methods with the same names (P13, P14, ADR 0002).
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any, ClassVar, Protocol

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.core.schema import DestinationSchema
from ledger.plan.format.model import Account, Lineage, PlannedOperation


class PeerResolver(Protocol):
    """Maps peer identities to node ids at the destination for the duration of one apply (P67 to P84)."""

    async def resolve(self, *, peer_kind: str, identity: Mapping[str, Any], referring_operation_id: str) -> str:
        """Return the id of the matching object. Raise if there is no match or more than one (P79 to P83)."""
        ...

    def remember(self, kind: str, identity: Mapping[str, Any], node_id: str) -> None:
        """Cache the id of an object written by this apply (P71)."""
        ...


class PlannedWriteDestination(ABC):
    """A destination that a saved plan can be applied to."""

    @abstractmethod
    def new_peer_resolver(self) -> PeerResolver:
        """Create a resolver for one apply."""

    @abstractmethod
    async def apply_planned_operation(self, *, operation: PlannedOperation, peers: PeerResolver) -> str:
        """Write one operation and return the node id from the destination's response.

        Raises:
            ProvenUnwrittenError: The operation failed and provably wrote nothing (P132, P133).
            OutcomeUnknownError: The operation failed in any other way.
        """


class ProvenUnwrittenError(ApplyLedgerError):
    """An operation failed without writing anything.

    The ledger records it with ``wrote: false``.
    """

    exit_code: ClassVar[ExitCode] = ExitCode.STOPPED_UNWRITTEN


class OutcomeUnknownError(ApplyLedgerError):
    """An operation failed and may have been written.

    The ledger records it with ``wrote: null``.

    Attributes:
        sent: False if the request provably never left. The outcome is still unknown, but needs no settle period (G5).
        final: True if the operation must not be retried automatically, so that a new plan is needed.
        http_status: The status of the response, if there was one.
        server_code: The error code in the response, if there was one.
    """

    exit_code: ClassVar[ExitCode] = ExitCode.STOPPED_MAYBE_WRITTEN

    def __init__(
        self,
        message: str,
        *,
        checked: str,
        expected: str,
        found: str,
        next_action: str,
        sent: bool,
        http_status: int | None = None,
        server_code: str | None = None,
        final: bool = False,
    ) -> None:
        super().__init__(message, checked=checked, expected=expected, found=found, next_action=next_action)
        self.sent = sent
        self.final = final
        self.http_status = http_status
        self.server_code = server_code


class DestinationUnavailableError(ApplyLedgerError):
    """The destination is temporarily unavailable.

    This is not a reason to reject a plan: the run waits and tries again.
    """

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


@dataclass(frozen=True, slots=True, order=True)
class PeerPointer:
    """The concrete kind and node id of a related object."""

    kind: str
    id: str


@dataclass(frozen=True, slots=True)
class ObservedObject:
    """An object read from the destination, with the requested fields only and without normalization.

    ``one`` and ``many`` hold the relationships of each cardinality. ``inherited`` names those of the requested
    ``origins`` whose value is not null and is a default or comes from a profile. Only a listing sets ``updated_at``.
    """

    kind: str
    id: str
    attributes: Mapping[str, Any]
    one: Mapping[str, PeerPointer | None]
    many: Mapping[str, tuple[PeerPointer, ...]]
    inherited: tuple[str, ...] = ()
    updated_at: str | None = None


@dataclass(frozen=True, slots=True)
class FieldSelection:
    """The attributes and the relationships (of cardinality ``one`` and ``many``) to read.

    For the attributes in ``origins``, the reader also finds out whether the value is the object's own.
    """

    attributes: Sequence[str] = ()
    one: Sequence[str] = ()
    many: Sequence[str] = ()
    origins: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Protection:
    """A protected value. ``peer_id`` names the link in a peer list. ``owner`` is None if it is unset or hidden."""

    node_id: str
    field: str
    peer_id: str | None
    owner: Account | None


class NodeReader(Protocol):
    """Reads selected objects of a destination."""

    async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
        """Return the current number of objects of each kind."""
        ...

    async def find(
        self, kind: str, fields: FieldSelection, filters: Mapping[str, Sequence[Any]]
    ) -> list[ObservedObject]:
        """Return the objects that have one of the listed values in each filtered field.

        The values for ``id`` and for a relationship are node ids. A password takes no values, and matches if it is set.
        ``<relationship>__isnull`` takes none either, and matches if there is no peer.

        Raises:
            DestinationUnavailableError: A later attempt may succeed. All other errors are permanent.
        """
        ...

    async def is_default_branch(self) -> bool:
        """Return whether the branch is the destination's default one."""
        ...


class DestinationReader(NodeReader, Protocol):
    """Reads a destination completely, page by page."""

    @property
    def binding(self) -> DestinationBinding:
        """The address and branch being read."""
        ...

    async def schema(self) -> DestinationSchema:
        """Return the schema of the branch, fetching it on first use."""
        ...

    def read(self, kind: str, fields: FieldSelection) -> AsyncIterator[ObservedObject]:
        """Yield all objects of a kind.

        Raises:
            IncompleteExtractionError: The pages overlapped or missed objects (FF01).
        """
        ...

    async def read_timestamps(self, kind: str) -> dict[str, str | None]:
        """Return the update time of every object of a kind by id, with the order and the errors of :meth:`read`."""
        ...

    async def read_revision(self) -> str | None:
        """Return a text that changes when the branch is rebased or replaced. None rules out incremental reads."""
        ...

    async def find_account(self, name: str, *, group: bool) -> Account | None:
        """Return the account, or the account group, with this name."""
        ...

    async def read_protections(
        self, kind: str, fields: Mapping[str, Sequence[str]], *, exclude_owner: str | None
    ) -> list[Protection]:
        """Return the protected values among ``fields`` (names by node id), except those of the owner with this id.

        Raises:
            IncompleteExtractionError: A peer list does not match its count (FF01).
        """
        ...


class DispatchGuard(Protocol):
    """Blocks a request if the lease is lost (G2)."""

    def before_send(self, *, write: bool = True) -> None:
        """Raise if the request must not be sent now.

        Pass ``write=False`` only for a request that cannot change the destination.
        """
        ...


@dataclass(frozen=True, slots=True)
class OpenDestination:
    """A destination opened for one run.

    Attributes:
        writes: The write surface.
        schema: The schema of the branch at the time of opening.
        request_timeout: The total time limit of one request, in seconds.
        with_lineage: Returns a write surface that also records a source and an owner, if the destination stores them.
        reader: Reads objects for the freshness check, if the destination can.
    """

    writes: PlannedWriteDestination | object
    schema: DestinationSchema
    request_timeout: float
    with_lineage: Callable[[Lineage], PlannedWriteDestination] | None = None
    reader: NodeReader | None = None


class DestinationOpener(Protocol):
    """Opens a declared destination. ``run_id`` seeds the client-generated ids of constraint-only kinds."""

    def __call__(
        self, binding: DestinationBinding, *, run_id: str, guard: DispatchGuard
    ) -> AbstractAsyncContextManager[OpenDestination]:
        """Connect and fetch the schema. The connection closes when the context exits.

        Raises:
            DestinationUnavailableError: A later attempt may succeed. All other errors are permanent.
        """
        ...


class IncompleteExtractionError(ApplyLedgerError):
    """The source or the destination could not be read completely.

    A plan is never made from partial data (FF01, C37).
    """

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED
