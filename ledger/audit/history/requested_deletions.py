"""Date a found deletion by the first request that asked to create the object again.

Suppose that somebody deletes sw1 in Infrahub, while the source still has its row::

    20  approval.requested   A sync asks whether to create sw1 again.
    23  approval.requested   A later sync replaces that request, because the row has changed.
    25  plan.rejected        Ada keeps the deletion.
    28  run.applied          The next sync marks the ownership record of sw1 as deleted.

An ownership record changes only when a run is applied, which can be weeks after the sync has noticed the deletion.
Events 20, 23 and 28 are about the same deletion, so the history shows it once, at event 20.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from operator import attrgetter

from ledger.audit.history.found_values import FoundDeletion, read_found_values
from ledger.store.history import END_OF_LOG
from ledger.store.ledger import Ledger
from ledger.store.notes import RecreationRequest

RequestsByNode = Mapping[str, Sequence[RecreationRequest]]


async def read_requests(
    ledger: Ledger, binding_id: int, node_ids: Collection[str] | None, at: int = END_OF_LOG
) -> RequestsByNode:
    """Return the requests to recreate some nodes, or any node, up to a position. The oldest request is first."""
    by_node = defaultdict(list)
    for request in await ledger.notes.list_recreation_requests(binding_id, node_ids, first=0, last=at):
        by_node[request.node_id].append(request)
    return dict(by_node)


async def read_deletions(
    ledger: Ledger, binding_id: int, node_ids: Collection[str], requests: RequestsByNode, at: int = END_OF_LOG
) -> dict[str, list[FoundDeletion]]:
    """Return each time that some nodes were found deleted, oldest first. ``requests`` is from :func:`read_requests`."""
    deletions = {}
    for node_id, history in (await read_found_values(ledger, binding_id, node_ids, at)).items():
        deletions[node_id] = _combine(binding_id, requests.get(node_id, ()), history.deletions)
    return deletions


async def find_requested_deletions(
    ledger: Ledger, binding_id: int, node_ids: Collection[str], at: int = END_OF_LOG
) -> dict[str, FoundDeletion]:
    """Return the deletion of each node that is missing at a position, among those that a request has asked about."""
    requests = await read_requests(ledger, binding_id, node_ids, at)
    if not requests:
        return {}
    missing = {}
    for node_id, deletions in (await read_deletions(ledger, binding_id, requests.keys(), requests, at)).items():
        if not deletions[-1].has_returned:
            missing[node_id] = deletions[-1]
    return missing


async def find_waiting_request(ledger: Ledger, binding_id: int, node_id: str) -> str | None:
    """Return the run that waits for a decision about whether to create a deleted node again."""
    requests = await read_requests(ledger, binding_id, [node_id])
    for request in reversed(requests.get(node_id, ())):
        approval = None if request.is_withdrawn else await ledger.approvals.get(binding_id, request.run_id)
        if approval is not None and approval.state == "waiting":
            return request.run_id
    return None


def _combine(
    binding_id: int, requests: Sequence[RecreationRequest], recorded: Sequence[FoundDeletion]
) -> list[FoundDeletion]:
    """Return the deletions of one node, given its requests and the deletions in its ownership record."""
    deletions = []
    unconfirmed: list[RecreationRequest] = []
    findings: list[RecreationRequest | FoundDeletion] = [*requests, *recorded]
    for finding in sorted(findings, key=attrgetter("position")):
        if isinstance(finding, RecreationRequest):
            unconfirmed.append(finding)
        elif unconfirmed:
            deletions.append(_build_deletion(binding_id, unconfirmed[0], has_returned=finding.has_returned))
            unconfirmed = []
        else:
            deletions.append(finding)
    if unconfirmed:
        # A sync that ends a request either asks again or records the deletion, unless it finds the object again.
        deletions.append(_build_deletion(binding_id, unconfirmed[0], has_returned=unconfirmed[-1].is_withdrawn))
    return deletions


def _build_deletion(binding_id: int, request: RecreationRequest, *, has_returned: bool) -> FoundDeletion:
    return FoundDeletion(
        position=request.position,
        recorded_at=request.recorded_at,
        source=request.source,
        run_id=request.run_id,
        log_binding_id=binding_id,
        has_returned=has_returned,
    )
