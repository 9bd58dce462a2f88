"""Determine how much of a plan has been applied, so that ownership is recorded only for the applied part.

A plan contains *claims*. A claim lists the values that the source supplies for one object, including values that the
plan has yet to write. If the run stops halfway, the source must not own a value that was never written.
:func:`read_progress` compares the plan's operations with their recorded results. :func:`is_due` then selects the claims
to record, and :func:`build_claim` leaves out the values that have not been written yet.

Claims are recorded at the end of each *run attempt*. A run attempt begins when a run starts or resumes, and lasts until
the run stops or completes. In this module, "attempt" always means a run attempt, and never a retry of a single
operation.

For example, a plan creates the site ``ams``, creates the device ``sw1``, and then sets the primary address of ``sw1``:

- The first attempt creates both objects, and then stops. The claim on ``ams`` is recorded in full. The claim on ``sw1``
  is recorded without the address.
- The second attempt sets the address, and completes the run. The claim on ``sw1`` is recorded again, now with the
  address.

If the result of a write is unknown, the writer later checks Infrahub. A write that this check confirms counts as
applied. If the run has already ended by then, the check counts as a separate run attempt.

Claims and operations refer to an object by an id called the *target*. For an existing object, the target is the
object's Infrahub id. For a new object, the target is the id of the operation that creates the object.
"""

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

from ledger.database.connections import Session
from ledger.events.catalog import RUN_END_KINDS, EventKind
from ledger.plan.claims import Claim, ClaimChange, keep_hashes
from ledger.plan.model import NODE_ID, PlannedOperation, is_placeholder
from ledger.projections.page import Transaction
from ledger.projections.plan_lines import iter_operations


class TargetProgress(NamedTuple):
    """The progress of the operations on one object. The defaults describe an object without operations.

    Attributes:
        written_node_id: The node that an applied create or update wrote, in any attempt.
        kind: The kind of that node.
        is_created: One of those operations is a create.
        is_just_written: One of them was applied in the attempt that has just ended.
        has_remaining_write: A create or an update is not applied yet.
        remaining_fields: The fields that those remaining operations will change.
        updates_links: An update sets a relationship, applied or not. That can change the peer's end too.
        has_delete: The plan deletes the object, whether or not that is applied yet.
        is_removed: Its delete has been applied, which ends its whole ownership.
    """

    written_node_id: str | None = None
    kind: str = ""
    is_created: bool = False
    is_just_written: bool = False
    has_remaining_write: bool = False
    remaining_fields: frozenset[str] = frozenset()
    updates_links: bool = False
    has_delete: bool = False
    is_removed: bool = False

    @property
    def is_written(self) -> bool:
        """Whether any attempt has created or updated the object."""
        return self.written_node_id is not None


_NO_OPERATIONS = TargetProgress()


@dataclass(frozen=True)
class RunProgress:
    """A run at the end of an attempt.

    Attributes:
        has_claims: False for a plan from another tool.
        targets: The progress of each object that has an operation, by target.
        just_applied: The node id that each operation of this attempt wrote, by operation id.
        peer_ids: The ``peer_ids`` in the outcomes of those operations, by operation id. Empty if the plan has claims.
        adopted_node_ids: The nodes that a check has found for a create, but that somebody else may have made.
    """

    source: str
    checksum: str
    has_claims: bool
    is_first_attempt: bool
    targets: Mapping[str, TargetProgress]
    just_applied: Mapping[str, str]
    peer_ids: Mapping[str, Mapping[str, list[str]]] = field(default_factory=dict)
    adopted_node_ids: frozenset[str] = frozenset()
    is_revert: bool = False

    def get(self, target: str) -> TargetProgress:
        """Return the progress of any object, even if the plan has no operation on it."""
        return self.targets.get(target, _NO_OPERATIONS)

    def get_node_id(self, target: str) -> str | None:
        """Return the node id of a target, or None if it has not been created."""
        if is_operation_id(target):
            return self.get(target).written_node_id
        return target

    @cached_property
    def created_node_ids(self) -> set[str]:
        """The nodes that the creates of any attempt made."""
        written = set()
        for progress in self.targets.values():
            if progress.written_node_id and progress.is_created:
                written.add(progress.written_node_id)
        return written - self.adopted_node_ids

    @cached_property
    def removed_node_ids(self) -> set[str]:
        """The nodes that the deletes of any attempt removed."""
        return {target for target, item in self.targets.items() if item.is_removed}

    @cached_property
    def just_written_kinds(self) -> dict[str, str]:
        """The kind of each node that this attempt created or updated, by node id."""
        kinds = {}
        for progress in self.targets.values():
            if progress.is_just_written and progress.written_node_id:
                kinds[progress.written_node_id] = progress.kind
        return kinds


def is_operation_id(target: str) -> bool:
    """Return whether a target is an object that the plan creates."""
    return target.startswith("op_")


async def read_progress(tx: Transaction, log_binding_id: int, run_id: str, position: int) -> RunProgress | None:
    """Return the progress of a run at an event, or None if the event ends no attempt or the plan is not stored.

    ``log_binding_id`` has the run's events. It differs from the transaction's binding while a merge is replayed.
    """
    ends = await list_attempt_ends(tx.session, log_binding_id, run_id)
    if position not in ends:
        return None
    artifact = await tx.plans.get_artifact(log_binding_id, run_id)
    if artifact is None:
        return None
    manifest = await tx.read_manifest(artifact.checksum)
    if manifest is None:
        return None

    has_claims = manifest.get("claims") is not None

    previous_end = max((end for end in ends if end < position), default=0)
    applied = {}
    just_applied = {}
    peer_ids = {}
    adopted_node_ids = set()
    for success in await tx.session.fetch_all("fold_read_successes", log_binding_id, run_id, position):
        operation_id, node_id = success["operation_id"], success["node_id"]
        applied[operation_id] = node_id
        if success["position"] > previous_end:
            just_applied[operation_id] = node_id
            if success["peer_ids"] and not has_claims:
                peer_ids[operation_id] = json.loads(success["peer_ids"])
        if success["is_adopted"]:
            adopted_node_ids.add(node_id)

    return RunProgress(
        source=artifact.source,
        checksum=artifact.checksum,
        has_claims=has_claims,
        is_revert=manifest.get("reverts") is not None,
        is_first_attempt=position == ends[0],
        targets=await _read_targets(tx, artifact.checksum, applied, just_applied),
        just_applied=just_applied,
        peer_ids=peer_ids,
        adopted_node_ids=frozenset(adopted_node_ids),
    )


async def list_attempt_ends(session: Session, binding_id: int, run_id: str) -> list[int]:
    """Return the positions at which the attempts of a run ended, in order."""
    ends = []
    is_running = False
    for event in await session.fetch_all("attempt_events", binding_id, run_id):
        if event["kind"] in (EventKind.RUN_STARTED, EventKind.RUN_RESUMED):
            is_running = True
        elif is_running and event["kind"] in RUN_END_KINDS:
            ends.append(event["position"])
            is_running = False
        elif not is_running and event["kind"] == EventKind.WRITE_OBSERVED:
            ends.append(event["position"])
    return ends


async def _read_targets(
    tx: Transaction, checksum: str, applied: Mapping[str, str], just_applied: Collection[str]
) -> dict[str, TargetProgress]:
    """Add up a plan's operations by target. ``applied`` has the node id of each applied one, by operation id."""
    targets: dict[str, TargetProgress] = {}
    async for operations in iter_operations(tx, checksum):
        for operation in operations:
            node_id = applied.get(operation.operation_id)
            if operation.action == "delete":
                for item in operation.cascade or ():  # It starts with the object itself. A recorded delete has none.
                    targets[item.id] = _add_delete(targets.get(item.id, _NO_OPERATIONS), is_applied=node_id is not None)
            else:
                before = targets.get(operation.target, _NO_OPERATIONS)
                is_just_applied = operation.operation_id in just_applied
                targets[operation.target] = _add_write(before, operation, node_id, is_just_applied=is_just_applied)
    return targets


def _add_delete(before: TargetProgress, *, is_applied: bool) -> TargetProgress:
    return before._replace(has_delete=True, is_removed=before.is_removed or is_applied)


def _add_write(
    before: TargetProgress, operation: PlannedOperation, node_id: str | None, *, is_just_applied: bool
) -> TargetProgress:
    """Take account of a create or an update. ``node_id`` is the node that it wrote, or None if it is unapplied."""
    # The fields of the identity only name the object.
    relationships = {reference.field for reference in operation.relationships or ()} - operation.identity.keys()
    updates_links = before.updates_links or (operation.action == "update" and bool(relationships))
    if node_id is None:
        attributes = (operation.payload or {}).keys() - operation.identity.keys()
        remaining_fields = before.remaining_fields | attributes | relationships
        return before._replace(has_remaining_write=True, remaining_fields=remaining_fields, updates_links=updates_links)
    return before._replace(
        written_node_id=node_id,
        kind=operation.kind,
        is_created=before.is_created or operation.action == "create",
        is_just_written=before.is_just_written or is_just_applied,
        updates_links=updates_links,
    )


# What becomes of a claim


class ClaimInForce(NamedTuple):
    """The claim that a source has now, or None if it has none, and the fields that it takes from their owners."""

    claim: Claim | None
    forced: list[str]


def is_due(run: RunProgress, change: ClaimChange) -> bool:
    """Return whether a claim is recorded at the end of this attempt, for its own object or for one of its peers."""
    progress = run.get(change.node)
    if not progress.is_written:
        if progress.has_remaining_write:  # The run has not reached the object.
            return False
        if progress.has_delete:  # It keeps its claims while it exists, although the plan releases it.
            return False
    if _is_due_for_object(run, change.node):
        return True
    if change.claim is None:
        return False
    return any(_is_due_for_peer(run, peer) for peer in change.claim.list_peers())


def _is_due_for_object(run: RunProgress, target: str) -> bool:
    # The first attempt also records the claims on objects that need no write.
    return run.is_first_attempt or run.get(target).is_just_written


def _can_delay_link(run: RunProgress, peer: str) -> bool:
    """Return whether the plan creates a peer, or may write a link to it from the peer's end.

    For example, an interface claims its device, but the plan writes that link in an update of the device's interfaces.
    A link waits only for such a peer, and each write of such a peer makes the claim due again.
    """
    return is_operation_id(peer) or run.get(peer).updates_links


def _is_due_for_peer(run: RunProgress, peer: str) -> bool:
    return _can_delay_link(run, peer) and run.get(peer).is_just_written


def _is_link_waiting(run: RunProgress, target: str, peer: str) -> bool:
    if not peer:  # A plan can have an empty id, which names no object, so that link is never claimed.
        return True
    if not _can_delay_link(run, peer):
        return False
    if not run.get_node_id(peer):  # It is not created yet.
        return True
    if run.get(target).is_written:  # Its own remaining fields then say whether the link waits.
        return False
    other_end = run.get(peer)
    return other_end.updates_links and (other_end.has_remaining_write or other_end.has_delete)


def build_claim(run: RunProgress, change: ClaimChange, previous: Claim) -> ClaimInForce:
    """Return a due claim with node ids. A field that is still waiting stays as it is in the ``previous`` claim."""
    target, planned = change.node, change.claim
    if planned is None:  # The source releases the object.
        return ClaimInForce(None, [])

    waiting = set(run.get(target).remaining_fields)
    links = {}
    for name, peer in planned.links.items():
        links[name] = run.get_node_id(peer)
        if _is_link_waiting(run, target, peer):
            waiting.add(name)

    claim = Claim(
        identity=_resolve_identity(run, target, planned),
        rows=planned.rows,
        issuer=planned.issuer,
        update_only=planned.update_only,
        row_keys=planned.row_keys,
        values=_keep_previous(planned.values, previous.values, waiting),
        links=_keep_previous(links, previous.links, waiting),
        peers=_keep_previous(_resolve_lists(run, planned), previous.peers, waiting),
        unmapped=_keep_previous(planned.unmapped, previous.unmapped, waiting),
    )
    claim = claim.with_unstated((set(planned.unstated) - waiting) | (set(previous.unstated) & waiting))
    if waiting and claim.is_empty:  # All that it claims is waiting.
        return ClaimInForce(keep_hashes(claim.unmapped), [])

    forced = []
    for name in (*change.forced, *change.replaced):
        if name not in waiting and _is_force_due(run, target, planned, name):
            forced.append(name)
    return ClaimInForce(claim, forced)


def _is_force_due(run: RunProgress, target: str, planned: Claim, name: str) -> bool:
    if _is_due_for_object(run, target):
        return True
    # Force only the links that waited. An earlier attempt forced the rest, which others may have taken back since.
    return name in planned.links and _is_due_for_peer(run, planned.links[name])


def _resolve_identity(run: RunProgress, target: str, claim: Claim) -> dict[str, Any] | None:
    if claim.identity and is_placeholder(claim.identity):
        return {NODE_ID: run.get_node_id(target)}  # Later plans name a keyless object by its node id.
    return claim.identity


def resolve_peers(run: RunProgress, claim: Claim) -> Claim:
    """Return a claim whose links and lists have node ids, without the peers that do not exist yet."""
    links = {}
    for name, target in claim.links.items():
        node_id = run.get_node_id(target)
        if node_id:
            links[name] = node_id
    return claim.model_copy(update={"links": links, "peers": _resolve_lists(run, claim)})


def _resolve_lists(run: RunProgress, claim: Claim) -> dict[str, list[str]]:
    """Return the node ids in each relationship of cardinality many, without the peers that do not exist yet."""
    peers = {}
    for name, targets in claim.peers.items():
        node_ids = []
        for target in targets:
            node_id = run.get_node_id(target)
            if node_id:
                node_ids.append(node_id)
        peers[name] = sorted(node_ids)
    return peers


def _keep_previous(planned: dict[str, Any], previous: dict[str, Any], waiting: Collection[str]) -> dict[str, Any]:
    """Return the planned value of each field, or the previous one if the field is waiting."""
    in_force = {}
    for name, value in planned.items():
        if name not in waiting:
            in_force[name] = value
    for name, value in previous.items():
        if name in waiting:
            in_force[name] = value
    return in_force
