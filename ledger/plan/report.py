"""What a pass reports besides its changes: its row counts, its problems, and the objects that ``--only`` names.

A *problem* is a difference that cannot be applied until something changes. It is reported once per root cause.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from typing import Literal

from pydantic import BaseModel, ConfigDict, Field

from ledger.core.binding import DEFAULT_BRANCH
from ledger.core.errors import Finding, SafeText
from ledger.core.text import format_count
from ledger.plan.dispositions import Disposition
from ledger.plan.grace import GraceSummary

MAX_EXAMPLES = 3
FAILED_WRITE_PREFIX = "failed_write:"
"""The start of the key of a problem whose cause is a failed write."""


class EndpointRows(BaseModel):
    """The number of rows read from an endpoint, and how many of them no entry selected."""

    model_config = ConfigDict(extra="allow", strict=True, frozen=True)

    read: int
    left_out: int


class Problem(Finding):
    """A finding about all objects that have one root cause, such as an invalid value or a refused write.

    The message is that of the first object.
    """

    key: str = Field(description="The same for the same cause in every pass. It is not derived from the message.")
    count: int = Field(default=1, description="The number of objects that have this problem.")
    examples: list[SafeText] = Field(default_factory=list, description="Up to three of those objects.")
    held_back: int = Field(default=0, description="The number of other objects that cannot be applied without them.")
    unlinked: int = Field(default=0, description="The number of objects that are planned without an optional link.")
    occurrences: tuple[Finding, ...] = Field(
        default=(), exclude=True, repr=False, description="The finding about each object. It is never serialised."
    )

    @property
    def is_failed_write(self) -> bool:
        """Whether the cause is a write that was tried and failed."""
        return self.key.startswith(FAILED_WRITE_PREFIX)

    @property
    def extent(self) -> str:
        """The sentences that say how many objects are affected. It is empty if the message names the only one."""
        sentences = []
        if self.count > 1 and not self.examples:
            sentences.append(f"{self.count:,} objects have this problem.")
        elif self.count > 1:
            omitted = self.count - len(self.examples)
            more = f" and {omitted:,} more" if omitted else ""
            sentences.append(f"{self.count:,} objects have this problem: {', '.join(self.examples)}{more}.")
        if self.held_back:
            sentences.append(f"This also affects {format_count(self.held_back, 'other object')}.")
        if self.unlinked:
            sentences.append(f"An optional link cannot be set for {format_count(self.unlinked, 'object')}.")
        return " ".join(sentences)

    def __str__(self) -> str:
        return f"{super().__str__()} {self.extent}".rstrip()


def build_conflict_key(kind: str, field: str, owner: str) -> str:
    """Return the key of the problem that has a source's open conflicts with one owner of a field."""
    return f"PlanningError:{kind}:{field} owned by {owner}"


LossCause = Literal["filled", "outgrown", "first_row"]


class UnmappedColumn(BaseModel):
    """A column of the source, or a whole table, with values that the mapping does not deliver. It quotes no value."""

    model_config = ConfigDict(frozen=True)

    table: SafeText = Field(description="The endpoint or file.")
    name: SafeText = Field(default="", description="Empty for a whole table.")
    cause: LossCause = Field(
        description="`filled`: the column has no field. `outgrown`: a value does not fit its field."
        " `first_row`: the table has no entry."
    )


def format_update_command(config_file: str, branch: str) -> str:
    """Return the ``init --update`` for a sync. Without its branch, that would advise to change the default one."""
    command = ["apply-ledger", "init", "--update", "--config-file", config_file]
    if branch != DEFAULT_BRANCH:
        command += ["--branch", branch]
    return shlex.join(command)


class UnmappedValues(BaseModel):
    """What the source has gained since `init` wrote its mapping, and `init --update` would map."""

    model_config = ConfigDict(frozen=True)

    config_file: SafeText = Field(description="The file to update, on the host that has made the plan.")
    columns: tuple[UnmappedColumn, ...] = ()


class Omissions(BaseModel):
    """The differences from the source that a pass neither applies nor holds, apart from its problems."""

    model_config = ConfigDict(frozen=True)

    skipped_writes: int = Field(default=0, description="The objects whose write is not applied, unless they are kept.")
    rejections: dict[str, int] = Field(
        default_factory=dict,
        description="For each rejected run, how many of its changes the source still asks for, except kept objects.",
    )
    kept_edits: int = Field(default=0, description="The manual edits that `on_drift` or a person keeps.")
    kept_objects: int = Field(default=0, description="The dropped objects that a person has kept, with their cascades.")
    kept_by_run: dict[str, int] = Field(default={}, description="How many of `kept_objects` each rejected run keeps.")
    adopted_objects: int = Field(default=0, description="The dropped objects that pruning leaves, as they are adopted.")
    unclaimed: int = Field(default=0, description="The objects that no source claims, unless the plan lists them.")
    orphans: int = Field(default=0, description="The objects that the source dropped earlier, unless they are listed.")
    unmatched_rows: int = Field(default=0, description="The rows of `update_only` entries that have no object.")
    has_unselected: bool = Field(default=False, description="Whether `--only` leaves out changes or problems.")
    grace: GraceSummary = Field(default=GraceSummary(), description="The objects that wait for `prune_after`.")
    unmapped: UnmappedValues | None = Field(
        default=None, description="Null if no mapping was compared with its source."
    )


def list_occurrences(findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings, with each problem replaced by the findings about its objects."""
    expanded: list[Finding] = []
    for finding in findings:
        if isinstance(finding, Problem) and finding.occurrences:
            expanded += finding.occurrences
        else:
            expanded.append(finding)
    return expanded


SelectedOutcome = Literal[
    "create", "update", "delete", "unchanged", "held", "conflict", "problem", "skipped", "filtered", "no_row", "unknown"
]


class SelectedObject(BaseModel):
    """What a plan does about one named object, and why.

    Attributes:
        term: The value of ``--only`` that names the object.
        label: The object's kind and name, with its place in the source. For an ``unknown`` one, the term.
        node_id: The node that the object is matched to, if any.
        outcome: ``filtered`` if a filter excludes its row, ``no_row`` if it is only at the destination and stays there,
            and ``unknown`` if it is in neither side, or is a kind that the source does not map.
        reason: The explanation, as a clause.
        disposition: Whether a ``skipped`` object is held, rejected, a problem or left alone.
    """

    model_config = ConfigDict(frozen=True)

    term: SafeText
    label: SafeText
    node_id: str | None = None
    outcome: SelectedOutcome
    reason: SafeText
    disposition: Disposition | None = None
