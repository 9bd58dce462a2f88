"""A review as GitHub-flavoured Markdown, for a pull request comment.

Text from the plan appears only in code blocks, where it cannot format, link to or mention anything.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from io import StringIO

from rich.console import Console

from ledger.plan.describe import SecretFields
from ledger.plan.saved import SavedPlan
from ledger.review.context import NO_LEDGER, ReviewContext
from ledger.review.deletes import print_blocked_deletes, print_executed_deletes
from ledger.review.lineage import print_protected
from ledger.review.origin import PlanOrigin, print_filtered_rows, print_warnings
from ledger.review.ownership import print_conflicts, print_released, print_shared
from ledger.review.page import Page
from ledger.review.resources import SUMMARY_LIMIT, ResourceLists
from ledger.review.summary import print_approval, print_header, print_notes, print_problems, print_stale, print_table

MAX_BYTES = 60_000
"""GitHub accepts 65,536 characters. The rest is for the caller's own text."""
_RESERVED_BYTES = 5_000
"""The room that a long section leaves for each later one."""
_MAX_RESOURCES = 5_000
"""More cannot fit, so they are not rendered."""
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
    resources, secrets = saved.resources(kind), SecretFields(None)
    sections: dict[str, str] = {}
    with _capture(sections, "Warnings") as page:
        print_problems(page, saved)
        print_stale(page, ledger.stale)
        print_warnings(page, origin)
        print_protected(page, resources, secrets, limit=SUMMARY_LIMIT)
    with _capture(sections, "Approval") as page:
        print_approval(page, ledger.approval)
    with _capture(sections, "Summary") as page:
        print_header(page, saved, origin)
        print_table(page, resources)
        print_filtered_rows(page, origin, resources, kind)
        print_shared(page, resources)
        print_notes(page, saved, resources, kind)
    with _capture(sections, "Deletes") as page:
        print_executed_deletes(page, resources, secrets, detail=detail, committed=ledger.committed)
        print_blocked_deletes(page, resources, secrets)
        ResourceLists(page, secrets, saved, detail=detail).print_deletes(resources)
        print_released(page, saved, kind)
    with _capture(sections, "Conflicts") as page:
        print_conflicts(page, resources, secrets, limit=_MAX_RESOURCES if detail else SUMMARY_LIMIT)
    for title, action in {"Updates": "update", "Creates": "create", "Skipped": "skip"}.items():
        with _capture(sections, title) as page:
            listed = [item for item in resources if item.action == action and not item.blocker]
            ResourceLists(page, secrets, saved, detail=True).print_groups(listed[:_MAX_RESOURCES])
    text = f"## {saved.summary.line}\n"
    for index, (title, body) in enumerate(sections.items(), start=1):
        text += _format_section(title, body, MAX_BYTES - len(text.encode()) - _RESERVED_BYTES * (len(sections) - index))
    return text


@contextmanager
def _capture(sections: dict[str, str], title: str) -> Iterator[Page]:
    """Yield a page, and store its text under ``title`` unless it is empty."""
    file = StringIO()
    page = Page(Console(file=file, width=200, color_system=None, force_terminal=False))
    yield page
    page.flush()
    if text := file.getvalue().rstrip():
        sections[title] = _SIGN.sub(r"\2\1 ", text)  # Only a sign in the first column is coloured.


def _format_section(title: str, body: str, max_bytes: int) -> str:
    fence = max(["``", *re.findall("`+", body)]) + "`"
    head, tail = f"\n### {title}\n\n{fence}diff\n", f"\n{fence}\n"
    room = max_bytes - len(head + tail + _TRUNCATED)
    if len(data := body.encode()) <= room:
        return head + body + tail
    return head + data[:room].rpartition(b"\n")[0].decode() + tail + _TRUNCATED
