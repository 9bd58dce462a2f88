"""Rows whose key has been taken on the default branch since their own branch was created.

Say somebody creates the site ``ams`` on ``main``, by hand or from a document, after ``week1`` was branched off. A sync
to ``week1`` finds no such site and would create it. Infrahub rejects that in the middle of the run, so the row is left
out until the branch is rebased. No source has claimed such an object, so only a search by key can find it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import datetime
from typing import Any

from ledger.core.schema import Kind
from ledger.infrahub.nodes import NodeKey, NodeLookup
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.keys import get_candidate_keys
from producers.planner.match.missing_nodes import block_until_rebased
from producers.planner.model import Context, FindNewerNodes, Matches, Row
from producers.planner.problems import Problems


def block_rows_with_taken_keys(context: Context, matches: Matches, problems: Problems) -> None:
    """Leave out the rows without a node whose key belongs to an object that is newer than the branch."""
    find_newer_nodes = context.sync.find_newer_nodes
    if find_newer_nodes is None:
        return
    searches: list[tuple[Row, NodeKey]] = []
    for row in matches.rows:
        if matches.get_node(row) is None and not problems.is_skipped(row.record):
            searches += [(row, (row.kind, key)) for key in _list_keys(row, context.mapping.schema.kinds[row.kind])]
    if not searches:
        return

    found = find_newer_nodes([key for _, key in searches])
    for (row, _), node_ids in zip(searches, found, strict=True):
        # A node that the branch has too is no obstacle: it has another key here.
        if any(node_id not in context.destination.nodes for node_id in node_ids):
            block_until_rebased(row, problems)


def _list_keys(row: Row, kind: Kind) -> list[dict[str, Any]]:
    """Return the keys by which Infrahub tells objects apart, as far as the row has all their values."""
    values = {name: attribute.default for name, attribute in kind.attributes.items()} | dict(row.record.values)
    values.update({name: peers[0].to_json() for name, peers in row.peers.items() if len(peers) == 1})
    keys = [{path.field: values.get(path.field) for path in paths} for paths in get_candidate_keys(kind)]
    return [key for key in keys if None not in key.values()]


def bind_search(reader: InfrahubReader, default_reader: InfrahubReader | None) -> FindNewerNodes | None:
    """Return a function by which the pipeline, in its thread, searches the default branch in this event loop."""
    if default_reader is None:
        return None
    loop = asyncio.get_running_loop()

    def find_newer_nodes(keys: Sequence[NodeKey]) -> list[list[str]]:
        return asyncio.run_coroutine_threadsafe(_search(reader, default_reader, keys), loop).result()

    return find_newer_nodes


async def _search(reader: InfrahubReader, default_reader: InfrahubReader, keys: Sequence[NodeKey]) -> list[list[str]]:
    schema = await default_reader.schema()
    sizes = await default_reader.counts(sorted({kind for kind, _ in keys if schema.node(kind) is not None}))
    indexes = [index for index, (kind, _) in enumerate(keys) if sizes.get(kind)]  # A first load needs no search.
    found = await NodeLookup(default_reader, schema).find([keys[index] for index in indexes])
    found_by_index = {index: node_ids for index, node_ids in zip(indexes, found, strict=True) if node_ids}

    # An older node that the branch lacks was deleted on it, so its key is free there.
    branched_at = datetime.fromisoformat((await reader.read_branch()).branched_from)
    newer_ids: set[str] = set()
    for kind in sorted({keys[index][0] for index in found_by_index}):
        for node_id, updated_at in (await default_reader.read_timestamps(kind)).items():
            if updated_at is not None and datetime.fromisoformat(updated_at) > branched_at:
                newer_ids.add(node_id)
    return [sorted(newer_ids.intersection(found_by_index.get(index, ()))) for index in range(len(keys))]
