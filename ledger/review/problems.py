"""The terminal form of a problem. Reviews, refusals and the status of a sync all use it."""

from __future__ import annotations

from collections.abc import Sequence

from rich.text import Text

from ledger.core.errors import format_sentence
from ledger.plan.problems import Problem
from ledger.review.printer import Printer


def format_problem(problem: Problem) -> list[Text]:
    """Return the message, then the objects that are affected, then the advice. Callers indent all but the first."""
    lines = [Text(problem.message, style="bold")]
    if problem.extent:
        lines.append(Text(problem.extent))
    lines.append(Text(format_sentence(problem.next_action)))
    return lines


def print_problems(printer: Printer, problems: Sequence[Problem]) -> None:
    """Print the problems as a section of a review, if there are any."""
    if not problems:
        return
    printer.add_line(Text(f"Problems ({len(problems):,}): not applied until something changes", style="bold yellow"))
    for problem in problems:
        message, *details = format_problem(problem)
        printer.add_line(Text.assemble(("! ", "yellow"), message), 2)
        for line in details:
            printer.add_line(line, 4)
    printer.add_blank()
