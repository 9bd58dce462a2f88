"""Compare the Infrahub server at a destination's address with the server that is recorded in the ledger (ADR 0047).

The comparison helps to detect a server that has moved, been replaced or been restored from a backup.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from consumers.writer.server import require_single_log
from ledger.app.context import Context
from ledger.app.destinations import read_destination
from ledger.app.settings import DestinationSettings
from ledger.core.errors import ApplyLedgerError
from ledger.database.log import UNREGISTERED_ID, BindingRow
from ledger.plan.manifest import ServerRecord
from ledger.store.ledger import Ledger
from producers.planner.request import LedgerState, PastWrites


async def check_new_address(context: Context, destination: DestinationSettings) -> None:
    """Raise ``ConfigurationError`` if a new destination's server already has a log under a different address.

    If this process cannot perform the check, the writer performs it before admitting a run.
    """
    url = destination.binding.url
    try:
        ledger = await context.get_ledger()
        if destination.separate or await ledger.servers.is_url_in_use(url):
            return
        async with read_destination(context.settings, destination) as reader:
            deployment_id = await reader.branches.read_deployment_id()
    except ApplyLedgerError:
        return
    await require_single_log(ledger.servers, url, deployment_id)


async def add_server(
    state: LedgerState,
    ledger: Ledger,
    names: Sequence[str],
    deployment_id: str | None,
    *,
    row: BindingRow | None,
    base: BindingRow | None,
    is_default_branch: bool,
) -> LedgerState:
    """Add the current server to a source's state, with the past writes that can reveal a restore from backup.

    ``names`` has the source's name, followed by its former names.
    ``row`` is the destination's binding, and ``base`` is the default branch's binding. Each is None if unregistered.
    """
    binding_id, position = (row.id, row.head_position) if row else (UNREGISTERED_ID, 0)
    recorded = await ledger.servers.read_history(binding_id, base.id if base else None)
    history = recorded.with_server(deployment_id)
    change = await ledger.servers.find_unrepaired_change(binding_id, names, history)
    server = ServerRecord(deployment_id=history.deployment_id, changes=len(history.changes))
    state = replace(state, server=server, destination_change=change.reason if change else None)
    if history.is_unaccepted:  # Open proposals are on the other server, so this plan neither awaits nor closes them.
        state = replace(state, decisions=state.decisions.without_proposals())
    if not is_default_branch:  # A branch legitimately has old update times, and nodes that were deleted after the fork.
        return state

    deleted = await ledger.servers.list_deleted_nodes(binding_id, position)
    changed_at = (history.changes[-1].position or position) if history.changes else 0
    directly = {node_id for node_id, item in deleted.items() if item.position > changed_at and not item.is_merged}
    past_writes = PastWrites(
        deleted=deleted.keys(),
        deleted_directly=directly,
        read_last_ownership=partial(ledger.servers.read_last_ownership, binding_id),
        list_replaced_values=partial(ledger.servers.list_replaced_values, binding_id, names[0], until=position),
    )
    return replace(state, past_writes=past_writes)
