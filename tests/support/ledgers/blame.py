"""Find an object of a recorded ledger by its name, and read its blame."""

from ledger.audit.history.lookup import find_nodes
from ledger.audit.history.object_history import Blame, get_blame
from ledger.plan.selectors import parse_selector
from ledger.store.history import Node
from ledger.store.ledger import Ledger


async def find(ledger: Ledger, name: str) -> Node:
    await ledger.projections.catch_up()
    [row] = await ledger.bindings.list_all()
    [node] = await find_nodes(ledger, [row.id], parse_selector([name]))
    return node


async def read_blame(ledger: Ledger, name: str, at: int | None = None) -> Blame:
    return await get_blame(ledger, await find(ledger, name), at=at)
