"""The resource lists of a terminal review."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from typing import Any

from rich.text import Text

from ledger.core.text import shorten_text
from ledger.plan.coverage import COVERAGE_ACTIONS, CoverageAction
from ledger.plan.describe import (
    MAX_PARTS,
    SecretFields,
    format_field,
    format_identity,
    format_name,
    format_object,
    format_value,
)
from ledger.plan.saved import Resource, SavedPlan
from ledger.review.changes import format_change, get_field_changes, get_other_sent_fields, get_previous_key, get_steps
from ledger.review.lineage import describe_protection, get_protected_fields
from ledger.review.ownership import describe_delete
from ledger.review.page import Page
from ledger.review.summary import SIGNS, STYLES

_EXCERPT_STYLES = {"+": "green", "-": "red", "@": "cyan"}
_MAX_REASON_LENGTH = 400
SUMMARY_LIMIT = 20
"""The number of resources listed per tier, kind and action without ``--detail``."""


class ResourceLists:
    """A printer for the resources of a plan."""

    def __init__(self, page: Page, secrets: SecretFields, saved: SavedPlan, *, detail: bool) -> None:
        self._page = page
        self._secrets = secrets
        self._saved = saved
        self._detail = detail

    def print_groups(self, resources: Iterable[Resource]) -> None:
        """Print all resources except deletes, by tier and kind. Unchanged ones appear only with ``detail``."""
        hidden = ("remove",) if self._detail else ("remove", "none")
        listed = [resource for resource in resources if resource.action not in hidden and not resource.blocker]
        ordered = sorted(listed, key=lambda r: (r.tier, r.kind, COVERAGE_ACTIONS.index(r.action), self._sort_key(r)))
        for (tier, kind), members in groupby(ordered, key=lambda r: (r.tier, r.kind)):
            group = list(members)
            origin = _find_common_origin(group) if self._detail else None
            heading = Text(f"tier {tier} · {format_name(kind)}", style="bold")
            if origin:
                heading.append(f"  {origin}", style="not bold dim")
            self._page.add_line(heading)
            for action, items in groupby(group, key=lambda r: r.action):
                self._print_resources(list(items), action, origins=origin is None)
            self._page.add_blank()

    def print_deletes(self, resources: Iterable[Resource]) -> None:
        """Print the recorded deletes, grouped by the source that last mapped each object."""
        deletes = [resource for resource in resources if resource.action == "remove" and not resource.cascade]
        if not deletes:
            return
        title = f"Deletes ({len(deletes):,}): recorded, not executed. These objects stay at the destination."
        self._page.add_line(Text(title, style="bold red"))
        ordered = sorted(deletes, key=lambda r: (describe_delete(r, self._saved), r.kind, self._sort_key(r)))
        for heading, group in groupby(ordered, key=lambda r: describe_delete(r, self._saved)):
            self._list_deletes(heading, list(group))
        self._page.add_blank()

    def _list_deletes(self, heading: str, deletes: Sequence[Resource]) -> None:
        self._page.add_line(Text(heading, style="bold"), 2)
        visible = deletes if self._detail else deletes[:SUMMARY_LIMIT]
        for resource in visible:
            name = format_object(resource.kind, resource.identity, secrets=self._secrets)
            text = Text(f"- {name}", style=STYLES["remove"])
            if resource.destination_id is not None:
                text.append(f"  id {format_name(resource.destination_id)}", style="dim")
            self._page.add_line(text, 4)
            if self._detail:
                self._print_fields(resource, origin=True)
        if len(deletes) > len(visible):
            rest = Text(f"- … {len(deletes) - len(visible):,} more; --detail lists all", style=STYLES["remove"])
            self._page.add_line(rest, 4)

    def _print_resources(self, resources: Sequence[Resource], action: CoverageAction, *, origins: bool) -> None:
        visible = resources if self._detail else resources[:SUMMARY_LIMIT]
        for resource in visible:
            self._print_resource(resource)
            if self._detail:
                self._print_fields(resource, origin=origins)
        hidden = len(resources) - len(visible)
        if hidden:
            text = f"{SIGNS[action]} … {hidden:,} more to {action}; --detail lists all"
            self._page.add_line(Text(text, style=STYLES[action]), 2)

    def _print_resource(self, resource: Resource) -> None:
        line = Text()
        line.append(f"{SIGNS[resource.action]} ", style=STYLES[resource.action])
        line.append(self._format_identity(resource), style=STYLES[resource.action])
        if resource.destination_id is not None:
            line.append(f"  id {format_name(resource.destination_id)}", style="dim")
        elif resource.action == "update":
            line.append("  id not recorded", style="dim")
        if not self._detail and resource.line is not None and resource.line.differences:
            line.append(f"  {shorten_text(', '.join(sorted(resource.line.differences)))}")
        if previous := get_previous_key(resource):
            line.append(f"  was {format_identity(resource.kind, previous, secrets=self._secrets)}", style="italic")
        if resource.steps:
            line.append(f"  in {len(resource.steps) + 1} writes", style="italic")
        reason = resource.line.reason if resource.line is not None else None
        if reason:
            line.append(f"  {shorten_text(reason, _MAX_REASON_LENGTH)}", style="italic")
        if resource.line is not None and resource.line.shared_with:
            line.append(f"  shared with {shorten_text(', '.join(resource.line.shared_with))}", style="dim")
        self._page.add_line(line, 2)

    def _print_fields(self, resource: Resource, *, origin: bool) -> None:
        for change in get_field_changes(resource):
            formatted = format_change(resource, change, self._secrets)
            text = Text.assemble((format_name(change.field), "bold"), f": {formatted.line}")
            if (owners := get_protected_fields(resource).get(change.field)) is not None:
                text.append(f"  {describe_protection(owners)}", style="yellow")
            self._page.add_line(text, 6)
            for excerpt in formatted.excerpt:
                self._page.add_line(Text(excerpt, style=_EXCERPT_STYLES.get(excerpt[:1], "")), 8)
        for index, (operation, values) in enumerate(get_steps(resource)):
            fields = format_identity(resource.kind, values, secrets=self._secrets)
            step = f"{'then' if index else 'first'}, in tier {operation.tier}: {operation.action} {fields}"
            self._page.add_line(Text(step.rstrip(), style="dim"), 6)
        unchanged = get_other_sent_fields(resource)
        if unchanged:
            kind, secrets = resource.kind, self._secrets
            parts = (f"{format_name(n)}={format_field(kind, n, v, secrets=secrets)}" for n, v in unchanged.items())
            self._page.add_line(Text(f"also sent: {shorten_text(', '.join(parts))}", style="dim"), 6)
        if origin and resource.line is not None:
            self._page.add_line(Text(_describe_origin(resource), style="dim"), 6)

    def _sort_key(self, resource: Resource) -> tuple[tuple[int, int, str], ...]:
        """Return a natural sort key, so that ``port2`` sorts before ``port10``."""
        parts = re.split(r"([0-9]{1,18})", self._format_identity(resource))
        return tuple((1, int(part), "") if part.isascii() and part.isdigit() else (0, 0, part) for part in parts)

    def _format_identity(self, resource: Resource) -> str:
        return format_identity(resource.kind, resource.identity, secrets=self._secrets)


def _find_common_origin(resources: Sequence[Resource]) -> str | None:
    """Return the origin that all resources share, or None if they differ."""
    origins = {_describe_origin(resource) for resource in resources}
    return origins.pop() if len(origins) == 1 else None


def _describe_origin(resource: Resource) -> str:
    """Describe the mapping entry, filters and adapters that produced a resource (H17, H18)."""
    line = resource.line
    if line is None:
        return ""
    providers = f"through {format_name(line.providers.source)} → {format_name(line.providers.destination)}"
    if line.entry is None or line.providers.source in ("document", "revert"):
        return providers
    filters = " and ".join(_format_filter(item) for item in line.filters[:MAX_PARTS])
    where = f" where {filters}" if filters else ""
    return f"from mapping entry {line.entry.index} ({format_name(line.entry.name)}){where}, {providers}"


def _format_filter(item: Mapping[str, Any]) -> str:
    condition = f"{format_name(str(item.get('field')))} {format_name(str(item.get('operation')))}"
    return f"{condition} {format_value(item['value'])}" if "value" in item else condition
