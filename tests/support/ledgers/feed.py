"""The change feed of a ledger, without Kafka."""

from ledger.app.context import Context
from ledger.app.lookup import select_binding
from ledger.audit.history.feed import OperationMessage, iter_feed


async def read_operations(context: Context) -> list[OperationMessage]:
    """Return the messages about the operations on the default branch."""
    ledger = await context.get_ledger()
    row = await select_binding(ledger, None, "main")
    events = [event async for event in ledger.events.iter_all(row.id)]
    messages = []
    async for entries in iter_feed(ledger, row, events):
        messages += [message for _, message in entries if isinstance(message, OperationMessage)]
    return messages
