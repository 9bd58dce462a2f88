"""Summarise the objects that are waiting to be deleted, for plan reviews and the status of a sync (ADR 0030).

When an object disappears from its source, a sync can wait for a *grace period* before deleting it. Meanwhile, the plan
lists the object as skipped, and ``due_at`` says when the delete is due.

Three switches with 48 ports each would already fill 147 lines. Users therefore see a :class:`GraceSummary`, which
groups the objects by due date and kind.
"""

from collections import defaultdict
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Self

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from ledger.core.errors import SafeText
from ledger.plan.coverage import AFTER_RELEASE, CoverageLine
from ledger.plan.describe import escape_name, format_name

_MAX_GROUPS = 20
_MAX_EXAMPLES = 3


def compute_due_date(released_at: datetime, seconds: int) -> datetime:
    """Return the end of a grace period in UTC, rounded up to a whole second."""
    due_at = released_at.astimezone(UTC) + timedelta(seconds=seconds)
    if due_at.microsecond:
        return due_at.replace(microsecond=0) + timedelta(seconds=1)
    return due_at


def format_due_date(due_at: datetime) -> str:
    """Format a date for ``CoverageLine.due_at``."""
    return f"{due_at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"


class GraceGroup(BaseModel):
    """The objects of one kind that are due at the same time."""

    model_config = ConfigDict(frozen=True)

    due_at: AwareDatetime | None = Field(
        description="When the grace period ends and the objects can be deleted. Null until the period starts, which "
        "happens when the plan is applied or merged."
    )
    kind: SafeText
    count: int
    examples: tuple[SafeText, ...] = Field(description="The names of up to three objects in the group.")

    @property
    def names(self) -> str:
        """The examples, with an ellipsis if there are more objects."""
        ellipsis = ["…"] if self.count > len(self.examples) else []
        return ", ".join([*self.examples, *ellipsis])


class GraceSummary(BaseModel):
    """The objects that have left their source, and whose deletes wait for the end of a grace period."""

    model_config = ConfigDict(frozen=True)

    count: int = 0
    groups: tuple[GraceGroup, ...] = Field(
        default=(),
        description="The objects, grouped by due date and kind. Only the first 20 groups are listed, earliest first.",
    )

    @property
    def next_due_at(self) -> datetime | None:
        """When the first object is due, if that is known."""
        return self.groups[0].due_at if self.groups else None

    @property
    def unlisted(self) -> int:
        """The number of objects that are in none of the groups."""
        return self.count - sum(group.count for group in self.groups)

    def fill_dates(self, due_at: datetime) -> Self:
        """Return a copy in which each group without a date is due at ``due_at``."""
        groups = [group.model_copy(update={"due_at": group.due_at or due_at}) for group in self.groups]
        groups.sort(key=lambda group: group.due_at or due_at)
        return self.model_copy(update={"groups": tuple(groups)})

    def redact(self) -> Self:
        """Return a copy without the names of objects."""
        groups = tuple(group.model_copy(update={"examples": ()}) for group in self.groups)
        return self.model_copy(update={"groups": groups})


def summarise_grace(lines: Iterable[CoverageLine]) -> GraceSummary:
    """Group the lines that have a ``due_at``.

    For the same date, smaller groups come first, so devices are listed before their ports.
    """
    names: dict[tuple[str, str], list[str]] = defaultdict(list)
    for line in lines:
        if line.due_at is not None:
            names[line.due_at, line.kind].append(format_name(line.identity))

    ranked = sorted((due_at, len(members), kind) for (due_at, kind), members in names.items())
    groups = []
    for due_at, count, kind in ranked[:_MAX_GROUPS]:
        date = None if due_at == AFTER_RELEASE else datetime.fromisoformat(due_at)
        examples = sorted(names[due_at, kind])[:_MAX_EXAMPLES]
        groups.append(GraceGroup(due_at=date, kind=escape_name(kind), count=count, examples=tuple(examples)))
    return GraceSummary(count=sum(map(len, names.values())), groups=tuple(groups))
