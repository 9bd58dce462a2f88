"""The output of ``doctor``: one line per check, followed by the next step if there is one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from rich.table import Table
from rich.text import Text

from ledger.cli.output import get_stdout_console
from ledger.core.diagnostics import CheckResult, Verdict
from ledger.core.text import shorten_text
from ledger.review.page import Page

_STYLES = {Verdict.GOOD: "green", Verdict.WARNING: "yellow", Verdict.FAILURE: "bold red", Verdict.SKIPPED: "dim"}
_LABELS = {Verdict.GOOD: "ok", Verdict.WARNING: "warn", Verdict.FAILURE: "FAIL", Verdict.SKIPPED: "–"}
_NAMES = {Verdict.GOOD: "good", Verdict.WARNING: "warning", Verdict.FAILURE: "failed", Verdict.SKIPPED: "skipped"}
_LABEL_WIDTH = 6
_CHECK_WIDTH = 16
_WIDE = 110
"""The terminal width at which the table of kinds also shows the sync's identifiers."""

_ABBREVIATIONS = {"human-friendly id": "hfid"}


class DoctorPage:
    """Prints results as they arrive, grouped by subject."""

    def __init__(self) -> None:
        console = get_stdout_console()
        self._page = Page(console)
        self._width = console.width
        self._subject: str | None = None

    def show(self, result: CheckResult) -> None:
        """Print a result, below a heading if its subject is new."""
        page, diagnosis = self._page, result.diagnosis
        if result.subject != self._subject:
            if self._subject is not None:
                page.add_blank()
            page.add_line(Text(shorten_text(result.subject), style="bold"))
            self._subject = result.subject
        head = Text.assemble(
            (f"{_LABELS[diagnosis.verdict]:<{_LABEL_WIDTH}}", _STYLES[diagnosis.verdict]),
            (f"{result.check:<{_CHECK_WIDTH}}", "" if diagnosis.verdict is not Verdict.SKIPPED else "dim"),
        )
        self._print_row(head, shorten_text(diagnosis.found), "dim" if diagnosis.verdict is Verdict.SKIPPED else "")
        if diagnosis.next_action:
            self._print_row(
                Text(" " * (_LABEL_WIDTH + _CHECK_WIDTH)), f"→ {shorten_text(diagnosis.next_action)}", "cyan"
            )
        table = diagnosis.facts.get("table")
        if isinstance(table, Sequence) and table:
            page.add_block(_build_kinds_table(table, wide=self._width >= _WIDE), 2 + _LABEL_WIDTH)
        page.flush()

    def end(self, counts: Mapping[Verdict, int]) -> None:
        """Print the totals."""
        self._page.add_blank()
        totals = " · ".join(f"{counts.get(verdict, 0)} {name}" for verdict, name in _NAMES.items())
        self._page.finish(Text(totals, style="bold"))

    def _print_row(self, head: Text, text: str, style: str) -> None:
        """Print ``text`` to the right of ``head`` with a hanging indent."""
        grid = Table.grid(padding=0)
        grid.add_column(width=_LABEL_WIDTH + _CHECK_WIDTH)
        grid.add_column(overflow="fold")
        grid.add_row(head, Text(text, style=style))
        self._page.add_indented(grid, 2)


def _build_kinds_table(rows: Sequence[Mapping[str, Any]], *, wide: bool) -> Table:
    """Return a table of the key by which the destination matches each kind (P40, P43)."""
    table = Table(box=None, pad_edge=False, header_style="bold")
    table.add_column("kind", overflow="fold")
    table.add_column("matched by", no_wrap=True)
    table.add_column("key at the destination", overflow="fold")
    if wide:
        table.add_column("identity of the sync", overflow="fold")
    for row in rows:
        style = "red" if row["problem"] else ("yellow" if row["converges_on"] == "constraint" else "")
        key = ", ".join(path.removesuffix("__value").replace("__", ".") for path in row["key"])
        cells = [row["kind"], _ABBREVIATIONS.get(row["converges_on"], row["converges_on"]), key or "–"]
        cells += [", ".join(row["identity"]) or "–"] if wide else []
        table.add_row(*(Text(shorten_text(str(cell)), style=style) for cell in cells))
    return table
