"""The section of a review that explains the objects which ``--only`` has named."""

from __future__ import annotations

from collections.abc import Sequence

from rich.text import Text

from ledger.plan.describe import escape_name
from ledger.plan.selected import SelectedObject
from ledger.review.printer import Printer


def print_selected(printer: Printer, objects: Sequence[SelectedObject]) -> None:
    """Print the outcome of each named object, with the reason."""
    if not objects:
        return
    printer.add_line(Text("Named objects", style="bold"))
    for item in objects:
        node = f", node {escape_name(item.node_id)}" if item.node_id else ""
        printer.add_line(Text(item.label + node), 2)
        printer.add_line(Text.assemble((item.outcome.replace("_", " "), "bold"), f": {item.reason}"), 4)
    printer.add_blank()
