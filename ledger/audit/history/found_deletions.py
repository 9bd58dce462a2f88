"""List the objects that runs have found deleted in Infrahub in a period, and say which objects are still missing.

An index has every version of an ownership record that marks its object as deleted. Not each of them is a finding,
because the mark stays when a later run changes the record. :mod:`ledger.audit.history.found_values` tells them apart.
If a request has asked about a deletion earlier, that request is the finding instead (see ``requested_deletions``).
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Sequence
from itertools import batched

from ledger.audit.history.changes import load_runs
from ledger.audit.history.claims import read_named_nodes
from ledger.audit.history.found_values import FoundDeletion
from ledger.audit.history.notes import Note
from ledger.audit.history.requested_deletions import (
    RequestsByNode,
    find_requested_deletions,
    read_deletions,
    read_requests,
)
from ledger.lifecycle.run import Run
from ledger.store.changes import ChangeKey, LoggedRun, Selection
from ledger.store.history import END_OF_LOG, Node
from ledger.store.ledger import Ledger
from ledger.store.notes import GoneVersion

VERSIONS_PER_QUERY = 200


async def iter_found_deletions(
    ledger: Ledger, selection: Selection, after: ChangeKey | None, *, newest_first: bool
) -> AsyncIterator[Note]:
    """Yield the selected findings of applied runs that follow a key. A person or a reason selects them by their run."""
    last = _find_last_shown(after, newest_first=newest_first)
    requests = None
    while versions := await ledger.notes.list_gone_versions(
        selection, last, VERSIONS_PER_QUERY, newest_first=newest_first
    ):
        if requests is None:  # Most pages have no finding, and need not read the requests.
            requests = await read_requests(ledger, selection.binding.id, selection.node_keys)
        for note in await _describe_versions(ledger, selection, versions, requests):
            yield note
        if len(versions) < VERSIONS_PER_QUERY:
            return
        last = versions[-1]


async def iter_requested_deletions(
    ledger: Ledger, selection: Selection, after: ChangeKey | None, *, newest_first: bool
) -> AsyncIterator[Note]:
    """Yield the selected findings of requests, like :func:`iter_found_deletions`."""
    binding_id = selection.binding.id
    last = _find_last_shown(after, newest_first=newest_first)
    candidates = []
    for request in await ledger.notes.list_recreation_requests(
        binding_id, selection.node_keys, first=selection.after + 1, last=selection.until
    ):
        candidate = GoneVersion(request.position, request.node_id)
        follows_last = candidate < last if newest_first else candidate > last
        if follows_last:
            candidates.append(candidate)
    if not candidates:
        return

    requests = await read_requests(ledger, binding_id, selection.node_keys)
    for batch in batched(sorted(candidates, reverse=newest_first), VERSIONS_PER_QUERY, strict=False):
        for note in await _describe_versions(ledger, selection, batch, requests):
            yield note


def _find_last_shown(after: ChangeKey | None, *, newest_first: bool) -> GoneVersion:
    if after is None:
        return GoneVersion(END_OF_LOG if newest_first else 0, "")
    # The findings of a merge are newer than its writes. After a write, either all of them were shown or none was.
    is_finding = after.branch_position == END_OF_LOG
    return GoneVersion(after.position, after.node_key if is_finding else "")


async def _describe_versions(
    ledger: Ledger, selection: Selection, versions: Sequence[GoneVersion], requests: RequestsByNode
) -> list[Note]:
    binding_id = selection.binding.id
    node_ids = {version.node_id for version in versions}
    deletions = {}
    for node_id, of_node in (await read_deletions(ledger, binding_id, node_ids, requests)).items():
        for found in of_node:
            deletions[GoneVersion(found.position, node_id)] = found
    runs = await load_runs(ledger, {LoggedRun(found.log_binding_id, found.run_id) for found in deletions.values()})
    nodes = await read_named_nodes(ledger, binding_id, node_ids)

    notes = []
    for version in versions:
        deletion = deletions.get(version)
        node = nodes.get(version.node_id)
        if deletion is None or node is None or not selection.includes_position(version.position):
            continue
        run = runs[LoggedRun(deletion.log_binding_id, deletion.run_id)]
        if selection.includes_run(run) and selection.includes_object(node.key, node.kind, version.position):
            notes.append(_build_note(selection, node, deletion, run))
    return notes


def _build_note(selection: Selection, node: Node, deletion: FoundDeletion, run: Run) -> Note:
    return Note(
        time=deletion.recorded_at,
        action="found_deleted",
        kind=node.kind,
        name=node.name,
        has_returned=deletion.has_returned,
        principal=run.committer,
        triggered_by=run.triggered_by,
        reason=run.reason,
        source=deletion.source,
        run_id=deletion.run_id,
        node_id=node.node_id,
        node_key=node.key,
        url=selection.binding.url,
        branch=selection.binding.branch,
        position=deletion.position,
        log_binding_id=deletion.log_binding_id,
    )


async def select_found_deleted(ledger: Ledger, nodes: Iterable[Node]) -> set[tuple[int, str]]:
    """Return the binding and the key of each of some nodes that was found deleted, and has not returned."""
    keys_by_binding = defaultdict(set)
    for node in nodes:
        keys_by_binding[node.binding_id].add(node.key)
    deleted = set()
    for binding_id, keys in keys_by_binding.items():
        for key, owned in (await ledger.ownership.read_at(binding_id, END_OF_LOG, keys)).items():
            if owned.is_gone:
                deleted.add((binding_id, key))
        for key in await find_requested_deletions(ledger, binding_id, keys):
            deleted.add((binding_id, key))
    return deleted
