"""Optional links to rows that are skipped. Such a link is left out, and the object that has it is still planned.

``references`` does the same for a link whose peer cannot be found. In both cases the field counts as incomplete: the
links that it has at the destination stay, and so do their claims.
"""

from __future__ import annotations

from dataclasses import replace

from producers.planner.extract.records import ObjectRef
from producers.planner.model import Context, Matches, Row
from producers.planner.problems import Problems


def is_unreachable(matches: Matches, skipped: Row) -> bool:
    """Return whether nothing can link to a skipped row, because only its create or rename would give it its name."""
    node = matches.get_node(skipped)
    return node is None or node.ref != skipped.ref


def explain_unreachable(matches: Matches, name: str, skipped: Row) -> str:
    """Return why the field ``name`` cannot refer to an unreachable row."""
    is_new = matches.get_node(skipped) is None
    missing = "which is left out and not at the destination" if is_new else "whose rename is left out"
    return f"{name} refers to {skipped.label}, {missing}"


def drop_unreachable_peers(context: Context, matches: Matches, problems: Problems) -> Matches | None:
    """Return the matches without the optional links to unreachable rows, or None if there are no such links."""
    unreachable = {
        row.ref: row for row in matches.rows if problems.is_skipped(row.record) and is_unreachable(matches, row)
    }
    if not unreachable:
        return None
    changed: dict[Row, Row] = {}
    for row in matches.rows:
        if not problems.is_skipped(row.record):
            peers = _drop_links(context, matches, row, unreachable, problems)
            if peers != row.peers:
                changed[row] = replace(row, peers=peers)
    if not changed:
        return None
    rows_by_node = {node_id: changed.get(row, row) for node_id, row in matches.rows_by_node.items()}
    return replace(matches, rows=[changed.get(row, row) for row in matches.rows], rows_by_node=rows_by_node)


def _drop_links(
    context: Context, matches: Matches, row: Row, unreachable: dict[ObjectRef, Row], problems: Problems
) -> dict[str, tuple[ObjectRef, ...]]:
    """Return a row's peers without its optional links to ``unreachable`` rows, and record why those are left out."""
    peers = dict(row.peers)
    for name, refs in row.peers.items():
        lost = [unreachable[ref] for ref in refs if ref in unreachable]
        if not lost or not context.can_drop_link(row.kind, name):
            continue
        problems.skip_link(row.record, name, explain_unreachable(matches, name, lost[0]), because=lost[0].record)
        peers[name] = tuple(ref for ref in refs if ref not in unreachable)
        if not peers[name]:
            del peers[name]  # An empty tuple would remove the existing links.
    return peers
