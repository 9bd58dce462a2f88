"""Functions that render a plan as text for a reviewer.

There are three layouts, which are built from the same sections:

- ``render_changes`` prints a short review at a terminal.
- ``render_review`` prints a complete review at a terminal.
- ``render_markdown`` returns Markdown, for example for a pull request.

Each action has a symbol as well as a colour, such as a green ``+`` for a new object. Text from the plan is always
escaped, and is never treated as markup. In Markdown, such text appears only in code blocks, so it cannot add
formatting, links or @mentions.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from io import StringIO

from rich.console import Console
from rich.text import Text

from ledger.plan.saved import SavedPlan
from ledger.review.claims import add_forced_claims
from ledger.review.context import NO_LEDGER, PlanOrigin, ReviewContext
from ledger.review.entered_values import print_entered_values
from ledger.review.grace import print_grace
from ledger.review.printer import Printer
from ledger.review.resources import (
    print_blocked_deletes,
    print_branch_agnostic,
    print_change_groups,
    print_changes,
    print_conflicts,
    print_deletes,
    print_executed_deletes,
    print_holds,
    print_objects_without_row,
    print_protected,
    print_recorded_deletes,
    print_skipped,
    print_undone_edits,
    print_writes,
)
from ledger.review.summary import (
    describe_totals,
    print_delete_causes,
    print_filtered_rows,
    print_header,
    print_notes,
    print_problems,
    print_released,
    print_selected,
    print_shared,
    print_stale,
    print_table,
    print_unmatched_rows,
    print_verification_failures,
    print_waivers,
    print_warnings,
    print_withdrawals,
)


def render_changes(
    saved: SavedPlan,
    console: Console,
    *,
    detail: bool = False,
    ledger: ReviewContext = NO_LEDGER,
    origin: PlanOrigin | None = None,
) -> None:
    """Print what a plan changes, what needs attention, and one line of totals. It leaves out how the plan works.

    With ``detail``, no list is shortened, and deleted objects show their values.
    """
    printer = Printer(console)
    resources = saved.resources(unchanged=False)
    problems = origin.problems if origin else ()
    # Open conflicts and blocked deletes are problems too. The section on problems already covers them.
    lists_each_object = detail or not problems
    print_writes(printer, resources, detail=detail)
    print_deletes(printer, resources, detail=detail)
    print_delete_causes(printer, origin)
    print_objects_without_row(printer, resources, detail=detail)
    print_grace(printer, saved, resources, detail=detail)
    print_released(printer, saved, kind=None)
    print_filtered_rows(printer, origin, resources, kind=None)
    print_unmatched_rows(printer, origin.unmatched_rows if origin else (), detail=detail)

    print_verification_failures(printer, saved)
    print_stale(printer, ledger.stale)
    print_branch_agnostic(printer, resources, detail=detail)
    with_forced = add_forced_claims(resources, saved.claims, None)
    print_conflicts(printer, with_forced, detail=detail, with_open=lists_each_object)
    print_protected(printer, resources)
    print_undone_edits(printer, resources, detail=detail)
    print_entered_values(printer, resources, detail=detail)
    if lists_each_object:
        print_blocked_deletes(printer, resources, detail=detail)
    print_skipped(printer, resources, detail=detail)
    print_problems(printer, problems)
    print_selected(printer, origin.selected if origin else ())
    print_holds(printer, saved, resources, ledger, detail=detail)
    print_withdrawals(printer, saved)
    printer.finish(Text(describe_totals(saved), style="bold"))


def render_review(  # noqa: PLR0913 - Each option of `show` is a keyword argument.
    saved: SavedPlan,
    console: Console,
    *,
    detail: bool = False,
    verbose: bool = False,
    unchanged: bool = False,
    kind: str | None = None,
    ledger: ReviewContext = NO_LEDGER,
    origin: PlanOrigin | None = None,
) -> None:
    """Print a plan. The last line always has the five action counts of the whole plan.

    Args:
        saved: The plan.
        console: The console to print to.
        detail: List every resource that differs, with its fields.
        verbose: Also show how the plan was made and how it will be executed, such as its tiers. Anything that could
            change a reviewer's decision must be printed without this option.
        unchanged: Also list the resources that do not differ. Otherwise they are only counted.
        kind: Show only resources of this kind.
        ledger: Information about the plan from the ledger.
        origin: The inputs of the plan, if they should be shown.
    """
    printer = Printer(console)
    resources = saved.resources(kind, unchanged=unchanged or kind is not None)
    print_header(printer, saved, origin, ledger, verbose=verbose)
    print_verification_failures(printer, saved)
    print_stale(printer, ledger.stale)
    print_waivers(printer, [*saved.manifest.waivers, *ledger.waivers])
    print_holds(printer, saved, resources, ledger, detail=detail)
    print_warnings(printer, origin)
    print_branch_agnostic(printer, resources, detail=detail)
    print_table(printer, saved, kind, with_tiers=verbose)
    print_change_groups(printer, resources)
    print_filtered_rows(printer, origin, resources, kind)
    if verbose:
        print_shared(printer, resources)
    print_conflicts(printer, add_forced_claims(resources, saved.claims, kind), detail=detail)
    print_protected(printer, resources)
    print_undone_edits(printer, resources, detail=detail)
    print_entered_values(printer, resources, detail=detail)
    problems = origin.problems if origin else ()
    changes = [item for item in resources if unchanged or item.action != "none"]
    if problems and not detail:  # The section on problems already covers the affected objects.
        changes = [item for item in changes if not item.has_problem]
    print_changes(printer, changes, detail=detail, with_tiers=verbose)
    print_recorded_deletes(printer, saved, resources, detail=detail)
    print_blocked_deletes(printer, resources, detail=detail)
    print_executed_deletes(printer, resources, kind, detail=detail, with_values=True)
    print_delete_causes(printer, origin)
    print_grace(printer, saved, resources, detail=detail)
    print_released(printer, saved, kind)
    print_unmatched_rows(printer, origin.unmatched_rows if origin else (), detail=detail)
    print_problems(printer, problems)
    print_selected(printer, origin.selected if origin else ())
    print_notes(printer, saved, resources, kind, verbose=verbose)
    printer.finish(Text(saved.summary.line, style="bold"))


# Markdown


MAX_BYTES = 60_000
"""GitHub accepts 65,536 characters. The rest is for the caller's own text."""
_RESERVED_BYTES = 5_000
"""The room that a long section leaves for each later one."""
_MAX_RESOURCES = 5_000
"""The maximum number of resources to render in a section. More would not fit into ``MAX_BYTES``."""
_SIGN = re.compile(r"(?m)^( {1,8})([-+!]) ")
"""A sign after its indent. Lines of a text value are indented further, and may start with a dash of their own."""
_TRUNCATED = "\n**This list is incomplete.** Run `apply-ledger show RUN --detail` to see all of it.\n"


def render_markdown(
    saved: SavedPlan,
    *,
    detail: bool = False,
    kind: str | None = None,
    ledger: ReviewContext = NO_LEDGER,
    origin: PlanOrigin | None = None,
) -> str:
    """Return a review of at most :data:`MAX_BYTES` in UTF-8. ``detail`` adds the values of deleted objects."""
    resources = saved.resources(kind, unchanged=kind is not None)
    sections: dict[str, str] = {}
    with _capture(sections, "Warnings") as printer:
        print_verification_failures(printer, saved)
        print_stale(printer, ledger.stale)
        print_waivers(printer, [*saved.manifest.waivers, *ledger.waivers])
        print_warnings(printer, origin)
        print_branch_agnostic(printer, resources, detail=detail)
        print_protected(printer, resources)
        print_undone_edits(printer, resources, detail=detail)
        print_entered_values(printer, resources, detail=detail)
    with _capture(sections, "Problems") as printer:
        print_problems(printer, origin.problems if origin else ())
    with _capture(sections, "Approval") as printer:
        print_holds(printer, saved, resources, ledger, detail=detail)
    with _capture(sections, "Summary") as printer:
        print_table(printer, saved, kind, with_tiers=True)
        print_change_groups(printer, resources)
        print_header(printer, saved, origin, ledger, verbose=True)
        print_filtered_rows(printer, origin, resources, kind)
        print_unmatched_rows(printer, origin.unmatched_rows if origin else (), detail=detail)
        print_shared(printer, resources)
        print_selected(printer, origin.selected if origin else ())
        print_notes(printer, saved, resources, kind, verbose=True)
    with _capture(sections, "Deletes") as printer:
        print_executed_deletes(printer, resources, kind, detail=detail, with_values=False)
        print_delete_causes(printer, origin)
        print_blocked_deletes(printer, resources, detail=True)
        print_recorded_deletes(printer, saved, resources, detail=detail)
        print_grace(printer, saved, resources, detail=detail)
        print_released(printer, saved, kind)
    with _capture(sections, "Conflicts") as printer:
        print_conflicts(printer, add_forced_claims(resources, saved.claims, kind), detail=detail)
    for title, action in {"Updates": "update", "Creates": "create", "Not applied": "skip"}.items():
        with _capture(sections, title) as printer:
            listed = [item for item in resources if item.action == action and not item.is_skipped_delete]
            print_changes(printer, listed[:_MAX_RESOURCES], detail=True, with_tiers=True)
    text = f"## {saved.summary.line}\n"
    for index, (title, body) in enumerate(sections.items(), start=1):
        reserved = _RESERVED_BYTES * (len(sections) - index)
        text += _format_section(title, body, max_bytes=MAX_BYTES - len(text.encode()) - reserved)
    return text


@contextmanager
def _capture(sections: dict[str, str], title: str) -> Iterator[Printer]:
    """Yield a printer, and store its text under ``title`` unless it is empty."""
    file = StringIO()
    printer = Printer(Console(file=file, width=200, color_system=None, force_terminal=False))
    yield printer
    printer.flush()
    if text := file.getvalue().rstrip():
        sections[title] = _SIGN.sub(r"\2\1 ", text)  # Only a sign in the first column is coloured.


def _format_section(title: str, body: str, max_bytes: int) -> str:
    # The fence must be longer than any run of backticks in the body, or the body could close it.
    fence = max(["``", *re.findall("`+", body)], key=len) + "`"
    head, tail = f"\n### {title}\n\n{fence}diff\n", f"\n{fence}\n"
    room = max_bytes - len(head + tail + _TRUNCATED)
    data = body.encode()
    if len(data) <= room:
        return head + body + tail
    whole_lines, _, _ = data[:room].rpartition(b"\n")
    return head + whole_lines.decode() + tail + _TRUNCATED
