"""Name the values and links that people have entered in Infrahub, and that a plan's deletes would take."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from rich.text import Text

from ledger.plan.describe import escape_name, format_field
from ledger.plan.model import RemovedObject
from ledger.plan.records import get_removed_fields
from ledger.plan.saved import Resource
from ledger.review.deletes import format_member, sort_deletes
from ledger.review.printer import Printer

MAX_LISTED_VALUES = 100
"""The most values in one list. It is higher than for other lists, because these values are what the person decides."""


class EnteredValue(NamedTuple):
    """One field of a deleted object. ``value`` is not masked, and is None for a secret that the plan does not store."""

    item: RemovedObject
    field: str
    value: Any

    def describe(self) -> str:
        """Return the object, the field and the masked value on one line."""
        shown = "a secret" if self.value is None else format_field(self.item.kind, self.field, self.value)
        return f"{format_member(self.item)}: {escape_name(self.field)} is {shown}"


def list_entered_values(delete: Resource) -> list[EnteredValue]:
    """Return the entered values of a delete, in the order of its cascade. A list has only the entered peers."""
    if delete.line is None:
        return []
    found = []
    for item in delete.cascade:
        for name, peer_ids in sorted(delete.line.entered.get(item.id, {}).items()):
            peers = {peer_id: kind for peer_id, kind in item.links.get(name, {}).items() if peer_id in peer_ids}
            narrowed = item.model_copy(update={"links": {name: peers} if peers else {}})
            value = get_removed_fields(narrowed).get(name)
            if value is not None or name in item.secrets:  # Otherwise an earlier plan has removed the link.
                found.append(EnteredValue(item, name, value))
    return found


def print_entered_values(printer: Printer, resources: Sequence[Resource], *, detail: bool) -> None:
    """Print the entered values that the plan deletes."""
    deletes_with_entered_values = [resource for resource in resources if resource.line and resource.line.entered]
    values = []
    for delete in sort_deletes(deletes_with_entered_values):
        values += list_entered_values(delete)
    listed = values if detail else values[:MAX_LISTED_VALUES]
    lines = [Text(f"* {value.describe()}") for value in listed]
    if len(values) > len(listed):
        lines.append(Text(f"* … {len(values) - len(listed):,} more; --detail lists all"))
    printer.add_section(f"Values entered in Infrahub that this plan deletes ({len(values):,})", "bold yellow", lines)
