"""What a run changed, by node id, according to its stored plan and its outcomes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from ledger.deletes.graph import Link
from ledger.destination import PeerPointer
from ledger.plan.format.canonical import Identity
from ledger.plan.format.model import PlanManifest, RemovedObject
from ledger.store.ledger import Ledger


@dataclass(frozen=True, slots=True)
class StoredRun:
    """A run that has ended.

    Attributes:
        outcomes: The node of each applied operation by operation id, or None if the outcome is unknown.
        derive_id: Returns the node id that the writer gives to a create without a key, by operation id.
    """

    ledger: Ledger
    binding_id: int
    manifest: PlanManifest
    outcomes: Mapping[str, str | None]
    derive_id: Callable[[str], str]


@dataclass(slots=True)
class RunChanges:
    """The effects of a run. An object that an earlier revert created again has its current id.

    Attributes:
        written: The values that the run sent, by node and attribute. A step adds a second one.
        previous: The values that they replaced. None stands for a default too.
        added, dropped: Links, each by the end that the plan has.
        names: The identity of each object in the plan.
        notes: What cannot be restored, by node.
    """

    created: set[PeerPointer] = field(default_factory=set)
    removed: dict[PeerPointer, RemovedObject] = field(default_factory=dict)
    written: dict[PeerPointer, dict[str, list[Any]]] = field(default_factory=lambda: defaultdict(dict))
    previous: dict[tuple[PeerPointer, str], Any] = field(default_factory=dict)
    added: set[Link] = field(default_factory=set)
    dropped: set[Link] = field(default_factory=set)
    names: dict[PeerPointer, Identity] = field(default_factory=dict)
    notes: dict[PeerPointer, list[str]] = field(default_factory=lambda: defaultdict(list))
