"""The view permissions that a query needs. Counts and ids need none."""

from collections.abc import Iterable

from graphql import SelectionSetNode

from scripts.servers.sandbox.graphql.documents import OperationPlan
from scripts.servers.sandbox.graphql.selection import Selector
from scripts.servers.sandbox.model.model import KindModel, SchemaModel

_NO_TYPES = frozenset[str]()
_PUBLIC_FIELDS = frozenset({"id", "__typename"})
"""Fields that can be read without the view permission."""


def list_viewed_kinds(plan: OperationPlan, model: SchemaModel) -> list[str]:
    """Return the kinds of which the query selects more than ids, in document order."""
    viewed: dict[str, None] = {}
    for root in plan.roots:
        kind = model.kinds.get(root.selected.name)
        if kind is not None:
            _collect(kind, root.selected.selections, plan.selector, model, viewed)
    return list(viewed)


def _collect(
    kind: KindModel,
    selections: Iterable[SelectionSetNode],
    selector: Selector,
    model: SchemaModel,
    viewed: dict[str, None],
) -> None:
    """Add the kinds viewed through a page or an edge to ``viewed``."""
    for item in selector.collect(selections, _NO_TYPES):
        if item.name == "edges":
            _collect(kind, item.selections, selector, model, viewed)
        if item.name != "node":
            continue
        for field in selector.collect(item.selections, frozenset((kind.name, *kind.interfaces))):
            if field.name in _PUBLIC_FIELDS:
                continue
            viewed[kind.name] = None
            end = kind.ends.get(field.name)
            peer = model.kinds.get(end.peer) if end is not None else None
            if peer is not None:
                _collect(peer, field.selections, selector, model, viewed)
