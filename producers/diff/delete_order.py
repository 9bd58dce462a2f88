"""The choice and the order of deletes: which are blocked, and what each of the others removes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping

from ledger.infrahub.cascades import DeleteGraph

Cascade = list[str]
"""The node ids that one delete removes, starting with its own object."""

_MAX_LISTED_BLOCKERS = 3


def schedule_deletes(
    graph: DeleteGraph, roots: Iterable[str], keep: Callable[[str], str | None]
) -> tuple[list[list[Cascade]], dict[str, str]]:
    """Return the deletes in tiers, dependants first, and the reason for each root that is blocked.

    Args:
        graph: The links as they will be when the deletes start.
        roots: The objects to delete. One that is in the cascade of another shares its fate.
        keep: Returns why an object must stay, as the rest of a sentence about it, or None.
    """
    cascades = {root: graph.get_cascade(root) for root in sorted(roots)}
    blocked: dict[str, str] = {}
    while True:
        reasons = _find_blocked(graph, cascades, keep)
        if not reasons:
            tiers, reasons = _order(graph.copy(), cascades)
            if not reasons:
                return tiers, blocked
        for root, reason in reasons.items():
            for member in cascades.keys() & cascades[root]:
                blocked.setdefault(member, f"it is part of {graph.get_label(root)}, whose delete is blocked")
            blocked[root] = reason
        cascades = {root: members for root, members in cascades.items() if root not in blocked}


def _find_blocked(
    graph: DeleteGraph, cascades: Mapping[str, Cascade], keep: Callable[[str], str | None]
) -> dict[str, str]:
    removed = {member for members in cascades.values() for member in members}
    blocked = {}
    for root, members in cascades.items():
        reasons = [
            f"it {reason}" if member == root else f"it cascades to {graph.get_label(member)}, which {reason}"
            for member in members
            if (reason := graph.refused.get(member) or keep(member))
        ]
        references = (link for link in graph.find_references(members) if link.holder.id not in removed)
        reasons += sorted(map(graph.describe_link, references))
        if reasons:
            omitted = len(reasons[_MAX_LISTED_BLOCKERS:])
            blocked[root] = "; ".join(reasons[:_MAX_LISTED_BLOCKERS]) + (f"; and {omitted:,} more" if omitted else "")
    return blocked


def _order(graph: DeleteGraph, roots: Collection[str]) -> tuple[list[list[Cascade]], dict[str, str]]:
    """Carry out the deletes on the graph. Return their tiers, and the reason for each root that remains."""
    tiers: list[list[Cascade]] = []
    while roots:
        cascades = _pick_disjoint(map(graph.get_cascade, roots))
        tier = [members for members in _find_unreferenced(graph, cascades) if not _is_required(graph, members)]
        if not tier:  # Cascades that require each other may come apart if some members go first.
            parts = map(graph.get_cascade, {member for root in roots for member in graph.get_cascade(root)})
            tier = _pick_disjoint(members for members in parts if not _is_required(graph, members))
        if not tier:
            break
        tiers.append(tier)
        removed = {member for members in tier for member in members}
        graph.remove_links(link for member in removed for link in graph.links[member])
        roots = [root for root in roots if root not in removed]
    links = {root: graph.find_references(graph.get_cascade(root))[0] for root in roots}
    return tiers, {root: f"mandatory references form a cycle: {graph.describe_link(links[root])}" for root in roots}


def _pick_disjoint(cascades: Iterable[Cascade]) -> list[Cascade]:
    """Return cascades that share no object, preferring large ones."""
    picked: list[Cascade] = []
    taken: set[str] = set()
    for members in sorted(cascades, key=lambda members: (-len(members), members)):
        if taken.isdisjoint(members):
            picked.append(members)
            taken.update(members)
    return picked


def _find_unreferenced(graph: DeleteGraph, cascades: list[Cascade]) -> list[Cascade]:
    """Return the cascades that no other one refers to, except in a cycle, such as that of a device and its address."""
    import networkx as nx  # Slow to import, and most plans delete nothing.

    roots = {member: members[0] for members in cascades for member in members}
    references = nx.DiGraph()
    references.add_nodes_from(roots.values())
    for members in cascades:
        holders = roots.keys() & {link.holder.id for link in graph.find_references(members)}
        references.add_edges_from((members[0], roots[holder]) for holder in holders)
    ready = {root for component in nx.attracting_components(references) for root in component}
    return [members for members in cascades if members[0] in ready]


def _is_required(graph: DeleteGraph, members: Cascade) -> bool:
    return any(not graph.get_relationship(link).optional for link in graph.find_references(members))
