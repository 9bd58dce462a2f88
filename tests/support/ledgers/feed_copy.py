"""A copy of a destination, built from the change feed by the example consumer."""

import json
from typing import Any

import jsonschema_rs

from consumers.relay import _encode_entries
from examples.change_feed import Copy
from ledger.audit.history.feed import iter_feed
from ledger.database.log import BindingRow
from ledger.kafka.messages import OPERATION_TYPE
from ledger.store.ledger import Ledger
from scripts.docs.message_schemas import CHANGE_PAGE


async def read_operations(ledger: Ledger, binding: BindingRow) -> list[dict[str, Any]]:
    """Return the operations that a relay would publish. Every message must fit the published schema."""
    validator = jsonschema_rs.validator_for(json.loads(CHANGE_PAGE.read_text()))
    events = [event async for event in ledger.events.iter_all(binding.id)]
    operations = []
    async for entries in iter_feed(ledger, binding, events):
        for message in _encode_entries(entries):
            headers = {name: value.decode() for name, value in message.headers}
            body = json.loads(message.value or b"")
            validator.validate({"key": json.loads(message.key or b""), "headers": headers, "body": body})
            if headers["ce_type"] == OPERATION_TYPE:
                operations.append(body)
    return operations


async def build_copy(ledger: Ledger, binding: BindingRow) -> Copy:
    copy = Copy(binding.url, binding.branch)
    for operation in await read_operations(ledger, binding):
        copy.apply(operation)
    return copy
