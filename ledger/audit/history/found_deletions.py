"""List the objects that runs have found deleted in Infrahub in a period, and say which objects are still missing.

An index has every version of an ownership record that marks its object as deleted. Not each of them is a finding,
because the mark stays when a later run changes the record. :mod:`ledger.audit.history.found_values` tells them apart.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Sequence

from ledger.audit.history.changes import load_runs
from ledger.audit.history.claims import read_named_nodes
from ledger.audit.history.found_values import FoundDeletion, read_found_values
from ledger.audit.history.notes import Note
from ledger.lifecycle.run import Run
from ledger.store.changes import ChangeKey, LoggedRun, Selection
from ledger.store.history import END_OF_LOG, Node
from ledger.store.ledger import Ledger
from ledger.store.notes import GoneVersion

VERSIONS_PER_QUERY = 200


async def iter_found_deletions(
    ledger: Ledger, selection: Selection, after: ChangeKey | None, *, newest_first: bool
) -> AsyncIterator[Note]:
    """Yield the selected found deletions that follow a key. A person or a reason selects them by the finding run."""
    last = _find_last_shown(after, newest_first=newest_first)
    while versions := await ledger.notes.list_gone_versions(
        selection, last, VERSIONS_PER_QUERY, newest_first=newest_first
    ):
        for note in await _describe_versions(ledger, selection, versions):
            yield note
        if len(versions) < VERSIONS_PER_QUERY:
            return
        last = versions[-1]


def _find_last_shown(after: ChangeKey | None, *, newest_first: bool) -> GoneVersion:
    if after is None:
        return GoneVersion(END_OF_LOG if newest_first else 0, "")
    # The findings of a merge are newer than its writes. After a write, either all of them were shown or none was.
    is_finding = after.branch_position == END_OF_LOG
    return GoneVersion(after.position, after.node_key if is_finding else "")


async def _describe_versions(ledger: Ledger, selection: Selection, versions: Sequence[GoneVersion]) -> list[Note]:
    binding_id = selection.binding.id
    node_ids = {version.node_id for version in versions}
    deletions = {}
    for node_id, history in (await read_found_values(ledger, binding_id, node_ids)).items():
        for found in history.deletions:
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
    return deleted
