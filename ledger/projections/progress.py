"""How far a run has come, and which of its plan's claims are therefore in force.

A claim says what a source asserts once its plan is applied. If a run stops halfway, the source must not own a value
that it never wrote. So a claim waits for the operations on its object, field by field, and takes effect in parts over
the *attempts* of the run: from its start or a resumption to the next event that ends it.

Claims and operations name an object by its *target*: its node id, or the id of the operation that creates it.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ledger.events.catalog import TERMINAL_KINDS, UNAPPROVED_KINDS
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.model import NODE_ID, PlannedOperation, is_placeholder
from ledger.projections.page import Transaction, iter_operations
from ledger.store.database import Session

RUN_END_KINDS = TERMINAL_KINDS - UNAPPROVED_KINDS
"""The events that can end an attempt. ``plan.refused`` also occurs outside of one."""


def is_operation_id(target: str) -> bool:
    """Return whether a target is an object that the plan creates."""
    return target.startswith("op_")


class Success(NamedTuple):
    """The node that an operation wrote, and the position of its outcome."""

    node_id: str
    position: int


@dataclass(slots=True)
class RunProgress:
    """A run at the end of an attempt.

    Attributes:
        has_claims: False for a plan from another tool.
        previous_end: The position at which the previous attempt ended, or 0 if this is the first.
        successes: The operations that any attempt applied, by id.
        created: The nodes that its creates wrote.
        removed: The nodes that its deletes removed.
        new_writes: The kind of each node that this attempt wrote.
    """

    source: str
    checksum: str
    has_claims: bool
    previous_end: int
    successes: dict[str, Success]
    created: set[str] = field(default_factory=set)
    removed: set[str] = field(default_factory=set)
    new_writes: dict[str, str] = field(default_factory=dict)

    _last_success: dict[str, int] = field(default_factory=dict)
    """The position of the last applied operation on each target."""
    _pending_fields: dict[str, set[str]] = field(default_factory=dict)
    """The fields that the remaining operations change, by target. A target with an empty set is pending too."""
    _relinked: set[str] = field(default_factory=set)
    """The targets on which an update sets a relationship, which may change the other end too."""

    def add_operation(self, operation: PlannedOperation) -> None:
        """Take account of the plan's next operation."""
        success = self.successes.get(operation.operation_id)
        if operation.action == "delete":
            self._add_delete(operation, is_applied=success is not None)
            return

        relationships = {reference.field for reference in operation.relationships or ()} - operation.identity.keys()
        if relationships and operation.action == "update":
            self._relinked.add(operation.target)
        if success is None:
            attributes = (operation.payload or {}).keys() - operation.identity.keys()
            self._pending_fields.setdefault(operation.target, set()).update(attributes, relationships)
            return

        self._last_success[operation.target] = success.position
        if operation.action == "create":
            self.created.add(success.node_id)
        if success.position > self.previous_end:
            self.new_writes[success.node_id] = operation.kind

    def _add_delete(self, operation: PlannedOperation, *, is_applied: bool) -> None:
        for item in operation.cascade or ():
            # The plan releases these objects, but they keep their claims for as long as they exist.
            self._pending_fields.setdefault(item.id, set())
            if is_applied:
                self.removed.add(item.id)

    def get_node_id(self, target: str) -> str | None:
        """Return the node id of a target, or None if it has not been created."""
        if target in self.successes:
            return self.successes[target].node_id
        return None if is_operation_id(target) else target

    def is_due(self, change: ClaimChange) -> bool:
        """Return whether a claim, or a further part of it, takes effect at the end of this attempt."""
        target = change.node
        if target in self._pending_fields and target not in self._last_success:
            return False  # It has operations, and none of them has been applied.
        if self._is_first_attempt or self._was_just_written(target):
            return True
        # An earlier attempt has put this claim in force, and another source may have taken its fields since. It is
        # repeated only to add a link that had to wait for its peer.
        peers = change.claim.list_peers() if change.claim else []
        awaited = [peer for peer in peers if peer in self._relinked or peer in self.successes]
        return any(self._was_just_written(peer) for peer in awaited)

    def build_claim(self, change: ClaimChange, previous: Claim) -> tuple[Claim | None, list[str]]:
        """Return the part of a due claim that is in force, with node ids, and the fields that it takes by force.

        A field that still waits for an operation stays as it is in the source's ``previous`` claim.
        """
        target, planned = change.node, change.claim
        if planned is None:
            return None, []  # The source releases the object.

        links = self._resolve_links(target, planned)
        waiting_links = planned.links.keys() - links.keys()
        waiting = self._pending_fields.get(target, set()) | waiting_links
        claim = Claim(
            identity=self._resolve_identity(target, planned),
            rows=planned.rows,
            issuer=planned.issuer,
            values=_keep_previous(planned.values, previous.values, waiting),
            links=_keep_previous(links, previous.links, waiting),
            peers=_keep_previous(self._resolve_peers(planned), previous.peers, waiting),
        )
        if waiting and claim == Claim():
            return None, []  # No part of it is in force yet.

        forced = [name for name in change.forced if name not in waiting]
        if not self._is_first_attempt and not self._was_just_written(target):
            # Only the links that have waited until now are new. The other fields were forced once already.
            forced = [name for name in forced if self._was_just_written(planned.links.get(name, ""))]
        return claim, forced

    @property
    def _is_first_attempt(self) -> bool:
        return self.previous_end == 0

    def _was_just_written(self, target: str) -> bool:
        """Return whether this attempt applied an operation on a target."""
        return self._last_success.get(target, 0) > self.previous_end

    def _resolve_identity(self, target: str, claim: Claim) -> dict[str, Any] | None:
        if claim.identity and is_placeholder(claim.identity):
            return {NODE_ID: self.get_node_id(target)}  # Later plans name a keyless object by its node id.
        return claim.identity

    def _resolve_links(self, target: str, claim: Claim) -> dict[str, str]:
        """Return the links that are in force, with node ids.

        A link waits until its peer exists. If the run has not written the target, the link may be written from the
        other end, so it also waits for the remaining updates of a peer that gets new relationships.
        """
        links = {}
        for name, peer in claim.links.items():
            node_id = self.get_node_id(peer)
            peer_will_link = peer in self._pending_fields and peer in self._relinked
            waits_for_peer = peer_will_link and target not in self._last_success
            if node_id and not waits_for_peer:
                links[name] = node_id
        return links

    def _resolve_peers(self, claim: Claim) -> dict[str, list[str]]:
        peers = {}
        for name, targets in claim.peers.items():
            node_ids = [self.get_node_id(target) for target in targets]
            peers[name] = sorted(node_id for node_id in node_ids if node_id)
        return peers


def _keep_previous(planned: dict[str, Any], previous: dict[str, Any], waiting: Collection[str]) -> dict[str, Any]:
    in_force = {name: value for name, value in planned.items() if name not in waiting}
    kept = {name: value for name, value in previous.items() if name in waiting}
    return in_force | kept


async def list_attempt_ends(session: Session, binding_id: int, run_id: str) -> list[int]:
    """Return the positions at which the attempts of a run ended."""
    ends, is_running = [], False
    for event in await session.fetch_all("attempt_events", binding_id, run_id):
        if event["kind"] in ("run.started", "run.resumed"):
            is_running = True
        elif is_running and event["kind"] in RUN_END_KINDS:
            ends.append(event["position"])
            is_running = False
    return ends


async def read_progress(tx: Transaction, binding_id: int, run_id: str, position: int) -> RunProgress | None:
    """Return the progress of a run at an event, or None if that ends no attempt or the plan is not stored."""
    ends = await list_attempt_ends(tx.session, binding_id, run_id)
    if position not in ends:
        return None
    artifact = await tx.get_artifact(binding_id, run_id)
    body = await tx.get_plan_body(artifact.checksum) if artifact else None
    if artifact is None or body is None:
        return None

    rows = await tx.session.fetch_all("fold_read_successes", binding_id, run_id, position)
    progress = RunProgress(
        source=artifact.source,
        checksum=artifact.checksum,
        has_claims=json.loads(body).get("claims") is not None,
        previous_end=max((end for end in ends if end < position), default=0),
        successes={row["operation_id"]: Success(row["node_id"], row["position"]) for row in rows},
    )
    async for operations in iter_operations(tx, artifact.checksum):
        for operation in operations:
            progress.add_operation(operation)
    return progress
