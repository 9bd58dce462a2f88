"""Objects as they are read from Infrahub."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from ledger.plan.manifest import Account


@dataclass(frozen=True, slots=True, order=True)
class PeerPointer:
    """The concrete kind and node id of a related object."""

    kind: str
    id: str


@dataclass(frozen=True, slots=True)
class ObservedObject:
    """An object read from the destination, with the requested fields only and without normalization.

    ``one`` and ``many`` hold the relationships of each cardinality. ``inherited`` names the attributes in
    ``FieldSelection.origins`` whose value is not null and is a default or comes from a profile. ``updated_at`` is set
    only by the query for timestamps.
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
    """Reads selected objects. ``InfrahubReader`` implements this, and the writer wraps it in retries."""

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
