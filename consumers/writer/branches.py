"""The lives of branches: ``branch.opened`` before the first run, and the end of the branch and of its proposal.

Infrahub does not tell us when these end, so planners and writers ask before they rely on the ledger. The end is
recorded in the default branch's log, under its lease. Whoever notices it takes that lease for a moment, or waits for
the process that holds it. A writer that only closes lives records no policy, so its settings do not matter.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from consumers.writer.history import RunHistory
from consumers.writer.lease import LeaseGuard, read_clock
from consumers.writer.session import BranchClaimer, WriterSession
from ledger.approvals import describe_as_request
from ledger.core.errors import RefusalError, Remedy, UnavailableError
from ledger.events.catalog import (
    WRITER_ACTOR,
    BranchClosed,
    BranchOpened,
    PlanDecided,
    PlanSuperseded,
    ProposalEnded,
)
from ledger.infrahub.branches import Branch, BranchClient, Merge
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.plan.canonical import same_bytes
from ledger.proposals import BRANCH_PREFIX, Proposal
from ledger.store.branches import BranchLife
from ledger.store.errors import LeaseHeldError
from ledger.store.ledger import Ledger
from ledger.store.runs import RunFilter

_BRANCH_ENDED = "the branch was merged or deleted"
_UNKNOWN_ACTOR = "somebody in Infrahub"
_POLL_SECONDS = 1.0
_MAX_WAIT_SECONDS = 900.0
_MAX_SOLE_WRITES = 1000
"""How many nodes and values of a deleted branch are looked for on the default branch."""


@dataclass(frozen=True, slots=True)
class BranchEnding:
    """A life that is over or about to be. ``branch`` is None if Infrahub no longer has it."""

    life: BranchLife
    branch: Branch | None

    @property
    def is_merging(self) -> bool:
        """Whether the merge is still in progress. The default branch then has only a part of the changes."""
        return self.branch is not None and self.branch.status == "MERGING"


@dataclass(frozen=True, slots=True)
class ProposalEnding:
    """The unrecorded end of a proposal. ``actor`` is the account that changed it last, as far as Infrahub tells."""

    proposal: Proposal
    is_merged: bool
    actor: str


async def has_unrecorded_endings(ledger: Ledger, branches: BranchClient) -> bool:
    """Return whether :func:`record_endings` has work. Without an open branch in the ledger, this sends no request."""
    return bool(await _find_proposal_endings(ledger, branches) or await _find_branch_endings(ledger, branches))


async def _find_proposal_endings(ledger: Ledger, branches: BranchClient) -> list[ProposalEnding]:
    """Return the proposals of a server that are open only in the ledger. Without an open one, this sends no request.

    Infrahub cancels the Proposed Change of a branch that is merged without it. So the result holds only if the ends of
    all branches turn out to be recorded *after* this call.
    """
    proposals = await ledger.list_open_proposals(branches.binding.url)
    if not proposals:
        return []
    changes = {
        change.id: change for change in await branches.list_proposed_changes([item.branch for item in proposals])
    }
    endings = []
    for proposal in proposals:
        change = changes.get(str(proposal.id))
        was_branch_merged = await ledger.was_branch_merged(proposal)
        if change is None:  # It was deleted.
            endings.append(ProposalEnding(proposal, bool(was_branch_merged), _UNKNOWN_ACTOR))
        elif change.has_ended or was_branch_merged is not None:
            is_merged = change.state == "merged" or bool(was_branch_merged)
            closed_by = change.updated_by if change.state == "closed" else None
            endings.append(ProposalEnding(proposal, is_merged, closed_by or _UNKNOWN_ACTOR))
    return endings


async def _find_branch_endings(ledger: Ledger, branches: BranchClient) -> list[BranchEnding]:
    """Return the ends that a server's default branch has not recorded. Without an open life, this sends no request."""
    lives = await ledger.list_open_lives(branches.binding.url)
    if not lives:
        return []
    present = {branch.id: branch for branch in await branches.list_branches([life.branch_id for life in lives])}
    endings = [BranchEnding(life, present.get(life.branch_id)) for life in lives]
    return [ending for ending in endings if ending.branch is None or ending.branch.has_ended or ending.is_merging]


async def record_endings(
    ledger: Ledger,
    branches: BranchClient,
    claim: BranchClaimer | None,
    *,
    ignored_id: str | None = None,
    on_wait: Callable[[str], None] | None = None,
) -> None:
    """Return once every merge and deletion of a server's branches, and the end of every proposal, is recorded.

    Args:
        ledger: The ledger.
        branches: A client for any branch of the server.
        claim: Takes the lease of one of its branches. Without it, this waits for a worker to do the recording.
        ignored_id: The id of the branch that the caller is writing to. Proposals do not concern such a caller.
        on_wait: Receives the name of the branch when this first has to wait.

    Raises:
        UnavailableError: A merge did not finish, or a lease was not released, in time.
    """
    deadline = read_clock() + _MAX_WAIT_SECONDS
    while True:
        # The order matters: a proposal's ending is known only if no branch has an unrecorded one afterwards.
        proposals = await _find_proposal_endings(ledger, branches) if ignored_id is None else []
        endings = [item for item in await _find_branch_endings(ledger, branches) if item.life.branch_id != ignored_id]
        if not endings and not proposals:
            return
        first = endings[0].life if endings else proposals[0].proposal
        if claim is not None and not any(ending.is_merging for ending in endings):
            # Each round records the branches or one proposal, and then asks again. A held lease means waiting below.
            with suppress(LeaseHeldError):
                async with claim(first.base) as session:
                    if endings:
                        await _close_lives(session, branches, endings)
                    else:
                        await _record_proposal_ending(session, proposals[0])
                continue
        if read_clock() > deadline:
            raise UnavailableError(
                f"The end of branch '{first.branch}' is not recorded yet.",
                next_action="try again when Infrahub has finished merging and `apply-ledger runs` shows no open run",
            )
        if on_wait is not None:
            on_wait(first.branch)
            on_wait = None
        await asyncio.sleep(_POLL_SECONDS)


# Starting a run


def require_writable(branch: Branch) -> None:
    """Raise ``RefusalError`` if a branch has been merged or is being deleted."""
    if branch.has_ended:
        verb = "has been merged" if branch.status == "MERGED" else "is being deleted"
        raise RefusalError(
            f"Branch '{branch.name}' {verb}, and is read-only.",
            checked="the status of the branch",
            expected="OPEN",
            found=branch.status,
            next_action=f"plan again for a new branch, or for '{branch.base}'",
            remedy=Remedy.REPLAN,
        )


async def prepare_branch(session: WriterSession, branches: BranchClient, history: RunHistory) -> int | None:
    """Bring the ledger up to date with the server's branches before a run is admitted, and open a life if needed.

    Returns:
        The id of the default branch's binding, or None if that is the session's own.

    Raises:
        RefusalError: The branch has ended, or the run began on an earlier branch of the same name.
    """
    ledger, binding = session.ledger, session.binding
    branch = await branches.read_own()
    if branch.base is None:
        await record_endings(ledger, branches, session.claim_branch)
        return None

    require_writable(branch)
    lives = await ledger.list_open_lives(binding.url)
    life = next((life for life in lives if life.branch_id == branch.id), None)
    _require_same_life(history, branch, life)
    # This also closes an earlier life of the same name, so that a binding never has two that are open.
    await record_endings(ledger, branches, session.claim_branch, ignored_id=branch.id)
    base_id = await ledger.register_binding(binding.with_branch(branch.base))
    if life is None:
        body = BranchOpened(branch_id=branch.id, base=branch.base, branched_from=branch.branched_from)
        await session.keeper.record("branch.opened", body, key=branch.id)
    return base_id


def _require_same_life(history: RunHistory, branch: Branch, life: BranchLife | None) -> None:
    """Refuse a run that started, or asked for approval, before its branch was deleted and created again."""
    positions = [step.position for step in history.run.timeline if step.kind in ("run.started", "approval.requested")]
    if positions and (life is None or positions[0] < life.opened_position):
        raise RefusalError(
            f"Run {history.run_id} belongs to an earlier branch named '{branch.name}', which was deleted.",
            checked="the id of the branch",
            expected="that of the branch on which the run began",
            found=branch.id,
            next_action="create a new plan",
            remedy=Remedy.REPLAN,
        )


# Recording an end


async def record_deletion(session: WriterSession, branches: BranchClient, branch: Branch) -> None:
    """Close the life of a branch that the default branch's writer has just deleted. ``branch`` is as it was before."""
    lives = await session.ledger.list_open_lives(session.binding.url)
    endings = [BranchEnding(life, branch) for life in lives if life.branch_id == branch.id]
    await _close_lives(session, branches, endings)


async def _close_lives(session: WriterSession, branches: BranchClient, endings: Sequence[BranchEnding]) -> None:
    """Append ``branch.closed`` for each life, in the order of the merges. ``session`` is the default branch's."""
    binding = session.binding
    for ending in endings:
        await _stop_abandoned_run(session, ending.life)
        await _reject_waiting_plans(session, ending.life)

    # List the lives again: their heads may have moved, and the previous holder of the lease may have closed them.
    ended = {ending.life.branch_id: ending.branch for ending in endings}
    closings = []
    for life in await session.ledger.list_open_lives(binding.url):
        if life.branch_id in ended:
            closings.append(await _build_closing(session, branches, life, ended[life.branch_id]))

    # Infrahub forgets the oldest merges first, so those without a time come first.
    for body in sorted(closings, key=lambda closing: closing.merged_at or ""):
        if body.merged:  # This comes first, because nothing looks at a closed life again after a crash.
            await _record_late_merge(session, body.branch)
        await session.keeper.record("branch.closed", body, key=body.branch_id)
    await session.update_projections()


async def _record_proposal_ending(session: WriterSession, ending: ProposalEnding) -> None:
    """Record a merge, our own withdrawal, or a person's closing as a rejection. ``session`` is the default branch's."""
    log = await session.open_log(ending.proposal.run_id)
    run = log.history.run
    if run.proposal is None or not run.proposal.is_open:
        return  # The previous holder of the lease was first.

    if ending.is_merged:
        log.add_event("proposal.ended", ProposalEnded(state="merged"))
    elif run.proposal.withdrawal is not None:
        successor = run.proposal.withdrawal.withdrawn_by
        log.add_event("proposal.ended", ProposalEnded(state="withdrawn"))
        log.add_event("plan.superseded", PlanSuperseded(plan_checksum=run.plan_checksum, superseded_by=successor))
    else:
        reason = f"closed {run.proposal.url}"
        decision = PlanDecided(plan_checksum=run.plan_checksum, actor=ending.actor, token_id=None, reason=reason)
        plan = await session.ledger.read_plan(session.binding_id, run.run_id)
        request = await asyncio.to_thread(describe_as_request, plan, run.source, run.policy)
        log.add_event("proposal.ended", ProposalEnded(state="rejected", request=request))
        log.add_event("plan.rejected", decision)
    await log.flush()
    await session.update_projections()


async def _record_late_merge(session: WriterSession, branch: str) -> None:
    """Record a proposal as merged if a person has merged its branch after it was closed."""
    for proposal in await session.ledger.list_proposals(session.binding_id):
        if proposal.branch == branch and proposal.state in ("rejected", "withdrawn"):
            log = await session.open_log(proposal.run_id)
            approval = log.history.run.approval
            rejected = approval.request if approval and approval.rejection else None
            log.add_event("proposal.ended", ProposalEnded(state="merged", request=rejected))
            await log.flush()


async def _stop_abandoned_run(session: WriterSession, life: BranchLife) -> None:
    """End the run that a writer has left open on a branch, because only a run that has ended changes ownership.

    Raises:
        LeaseHeldError: That writer is alive. Its next write fails, which ends the run.
    """
    ledger = session.ledger
    run_ids = [command.run_id for command in await ledger.list_open_commands(life.binding_id)]
    runs = await ledger.list_runs(RunFilter(life.binding_id, run_ids=run_ids), limit=None) if run_ids else []
    if not any(run.running for run in runs):
        return
    async with session.claim_branch(life.branch) as branch_session:  # The claim records an operation in flight.
        for command in await ledger.list_open_commands(life.binding_id):
            log = await branch_session.open_log(command.run_id)
            if log.history.run.running:
                log.add_stop(WRITER_ACTOR, _BRANCH_ENDED)
            if log.history.started:
                await log.finish([command.inbox_id])


async def _reject_waiting_plans(session: WriterSession, life: BranchLife) -> None:
    """End the requests that no approval could apply any more. A rejection binds only this life."""
    waiting = [item for item in await session.ledger.list_pending_approvals(life.binding_id) if item.state == "waiting"]
    if not waiting:
        return
    async with session.claim_branch(life.branch) as branch_session:
        for approval in waiting:
            checksum = approval.request.plan_checksum
            decision = PlanDecided(plan_checksum=checksum, actor=WRITER_ACTOR, token_id=None, reason=_BRANCH_ENDED)
            log = await branch_session.open_log(approval.run_id)
            log.add_event("plan.rejected", decision)
            await log.flush()
        await branch_session.update_projections()


# Whether a branch was merged


async def _build_closing(
    session: WriterSession, branches: BranchClient, life: BranchLife, branch: Branch | None
) -> BranchClosed:
    merge = await branches.find_merge(life.branch, life.branched_from)
    if branch is not None and branch.status == "MERGED":
        is_merged = True
        merge = merge or await branches.read_merge(branch)
    else:
        merge = merge or await _find_merged_proposal(branches, life)
        is_merged = merge is not None or await _has_reached_default_branch(session, life)
    return BranchClosed(
        branch=life.branch,
        branch_id=life.branch_id,
        opened_position=life.opened_position,
        head_position=life.head_position,
        head_hash=life.head_hash.hex(),
        merged=is_merged,
        merged_at=merge.at if merge else None,
        merged_by=merge.by if merge else None,
        proposal_id=merge.proposal_id if merge else None,
    )


async def _find_merged_proposal(branches: BranchClient, life: BranchLife) -> Merge | None:
    """Return the merge that one of our Proposed Changes shows. It outlasts its branch and Infrahub's events."""
    if not life.branch.startswith(BRANCH_PREFIX):  # Any other name may have belonged to an earlier branch.
        return None
    for change in await branches.list_proposed_changes([life.branch]):
        if change.state == "merged":
            return Merge(None, change.updated_by, change.id)
    return None


async def _has_reached_default_branch(session: WriterSession, life: BranchLife) -> bool:
    """Return whether the default branch has a node, a value or a link that only this life wrote."""
    await session.ledger.update_projections(life.binding_id)
    values_by_field: dict[tuple[str, str | None], dict[str, Any]] = defaultdict(dict)
    for write in await session.ledger.list_sole_writes(life, _MAX_SOLE_WRITES):
        values_by_field[write.kind, write.field][write.node_id] = write.value

    async with session.opener(session.binding, run_id="", guard=LeaseGuard(session.keeper)) as destination:
        for (kind, field), values in values_by_field.items():
            if await _has_any_value(destination, kind, field, values):
                return True
    return False


async def _has_any_value(
    destination: OpenDestination, kind_name: str, field: str | None, values: Mapping[str, Any]
) -> bool:
    """Return whether a node has its value from ``values`` or, without a ``field``, whether one of the nodes exists.

    A branch-agnostic write does not count, because it reaches the default branch without a merge.
    """
    reader, kind = destination.reader, destination.schema.node(kind_name)
    if reader is None or kind is None or kind.is_branch_agnostic:
        return False
    if field is None:
        return bool(await reader.find(kind_name, FieldSelection(), {"id": list(values)}))
    relationship = kind.relationships.get(field)
    if relationship is not None:
        if relationship.is_branch_agnostic:
            return False
        selection = FieldSelection(one=[field]) if relationship.cardinality == "one" else FieldSelection(many=[field])
        nodes = await reader.find(kind_name, selection, {"id": list(values)})
        return any(_has_peers(node, field, values[node.id]) for node in nodes)
    attribute = kind.attributes.get(field)
    if attribute is None or attribute.is_branch_agnostic or attribute.is_secret:
        return False
    nodes = await reader.find(kind_name, FieldSelection(attributes=[field]), {"id": list(values)})
    return any(same_bytes(node.attributes[field], values[node.id]) for node in nodes)


def _has_peers(node: ObservedObject, field: str, peer_ids: Any) -> bool:
    if not isinstance(peer_ids, list):  # The branch wrote an attribute of that name, under another schema.
        return False
    peers = node.many[field] if field in node.many else [node.one[field]]
    return {peer.id for peer in peers if peer is not None} == set(peer_ids)
