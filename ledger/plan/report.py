"""Define the information that a sync reports in addition to its changes.

This includes row counts, problems, and the outcome for each object selected with ``--only``.

A *problem* is something that prevents a change from being applied, such as an invalid value. Objects that have the same
root cause are reported together as one problem.
"""

import shlex
from collections.abc import Iterable
from datetime import datetime
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, Field

from ledger.core.binding import DEFAULT_BRANCH
from ledger.core.errors import Finding, SafeText
from ledger.core.text import format_count, join_examples
from ledger.plan.dispositions import Disposition
from ledger.plan.grace import GraceSummary

MAX_EXAMPLES = 3
MAX_EDITED_OBJECTS = 1_000
"""The summary of a pass has a size limit, and every call of ``status`` reads it."""
FAILED_WRITE_PREFIX = "failed_write:"
"""The start of the key of a problem whose cause is a failed write."""


class EndpointRows(BaseModel):
    """The number of rows read from an endpoint, and how many of them no entry selected."""

    model_config = ConfigDict(extra="allow", strict=True, frozen=True)

    read: int
    left_out: int


class Problem(Finding):
    """A finding about all objects that have one root cause, such as an invalid value or a refused write.

    The message describes the first affected object.
    """

    key: str = Field(
        description="An identifier of the problem's cause. It stays the same each time the sync runs, and does not"
        " depend on the message."
    )
    count: int = Field(default=1, description="The number of objects that have this problem.")
    examples: list[SafeText] = Field(
        default_factory=list, description="The names of up to three objects that have this problem."
    )
    held_back: int = Field(
        default=0,
        description="The number of other objects that cannot be applied because they depend on the affected objects.",
    )
    unlinked: int = Field(
        default=0,
        description="The number of objects that have an optional link which cannot be set because of this problem.",
    )
    occurrences: tuple[Finding, ...] = Field(
        default=(),
        exclude=True,
        repr=False,
        description="The details of the problem for each affected object. This field is never serialised.",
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
            names = join_examples(self.examples, self.count, last_separator=" ")
            sentences.append(f"{self.count:,} objects have this problem: {names}.")
        if self.held_back:
            sentences.append(f"This problem also blocks {format_count(self.held_back, 'dependent object')}.")
        if self.unlinked:
            links = "has a link" if self.unlinked == 1 else "have links"
            sentences.append(f"{format_count(self.unlinked, 'object')} {links} that cannot be synced.")
        return " ".join(sentences)

    def __str__(self) -> str:
        return f"{super().__str__()} {self.extent}".rstrip()


def build_conflict_key(kind: str, field: str, owner: str) -> str:
    """Return the key of the problem that groups a source's open conflicts with one owner of a field.

    ``ledger.recount_conflicts`` in ``sql/schema.sql`` builds the same key.
    """
    return f"PlanningError:{kind}:{field} owned by {owner}"


LossCause = Literal["filled", "outgrown", "first_row"]


class UnmappedColumn(BaseModel):
    """A source column or table that has values which the mapping does not sync. The values are not included."""

    model_config = ConfigDict(frozen=True)

    table: SafeText = Field(description="The source's API endpoint or file that contains the unmapped data.")
    name: SafeText = Field(default="", description="The name of the column. Empty if the whole table is unmapped.")
    cause: LossCause = Field(
        description="Why the values are not synced. `filled`: the column has values, but is not mapped to a field."
        " `outgrown`: a value does not fit its field. `first_row`: the table has rows, but no mapping"
        " entry."
    )


def format_update_command(config_file: str, branch: str) -> str:
    """Return the ``init --update`` command for a sync.

    The command names the sync's branch. Otherwise its advice would be to change the default branch.
    """
    command = ["apply-ledger", "init", "--update", "--config-file", config_file]
    if branch != DEFAULT_BRANCH:
        command += ["--branch", branch]
    return shlex.join(command)


class UnmappedValues(BaseModel):
    """The data that has appeared in the source since `init` wrote the mapping. `init --update` would map it."""

    model_config = ConfigDict(frozen=True)

    config_file: SafeText = Field(
        description="The path of the configuration file that contains the mapping. The path refers to the host "
        "that made the plan."
    )
    columns: tuple[UnmappedColumn, ...] = ()


class EditedObject(BaseModel):
    """An object with manual edits in fields that have no baseline."""

    model_config = ConfigDict(frozen=True)

    node_id: str
    kind: str
    identity: dict[str, Any]
    fields: list[str] = Field(description="The names of the edited fields.")


class UnprunedObject(BaseModel):
    """An object that has left the source of a sync that does not prune."""

    model_config = ConfigDict(frozen=True)

    node_id: str
    name: SafeText = Field(description="The object's kind and name.")


class Omissions(BaseModel):
    """The differences from the source that a pass neither applies nor holds, apart from its problems."""

    model_config = ConfigDict(frozen=True)

    skipped_writes: int = Field(
        default=0,
        description="The number of objects whose write is not applied, excluding those that a person chose to keep.",
    )
    rejections: dict[str, int] = Field(
        default_factory=dict,
        description="The number of rejected changes that the source still asks for, by run ID. Rejected deletes that"
        " are counted in `kept_objects` are excluded.",
    )
    kept_edits: int = Field(
        default=0, description="The number of manual edits that are kept, because of `on_drift` or a person's decision."
    )
    oldest_kept_edit_at: datetime | None = Field(
        default=None,
        description="When the oldest of the `kept_edits` was kept. Null if a person has kept none of them.",
    )
    edited_objects: tuple[EditedObject, ...] = Field(
        default=(),
        description="Up to 1,000 objects with manual edits that `drift` might not find from the baselines alone.",
    )
    kept_objects: int = Field(
        default=0,
        description="The number of objects that have left the source, but that a person chose to keep. The number "
        "includes dependent objects, such as a switch's ports.",
    )
    kept_by_run: dict[str, int] = Field(
        default={},
        description="A breakdown of `kept_objects`. Each key is the ID of a run whose deletes were rejected.",
    )
    adopted_objects: int = Field(
        default=0,
        description="The number of objects that have left the source, but are not deleted because they are"
        " adopted (in Infrahub before a source first synced them), or stay with an adopted object.",
    )
    unpruned_objects: int = Field(
        default=0,
        description="The number of objects that have left the source, but are not deleted because the sync does not"
        " prune.",
    )
    unpruned_examples: tuple[UnprunedObject, ...] = Field(
        default=(), description="Up to 20 of the `unpruned_objects`, with switches before their ports."
    )
    unclaimed: int = Field(
        default=0,
        description="The number of objects in Infrahub that belong to no source. Objects that the plan lists"
        " individually are not counted.",
    )
    orphans: int = Field(
        default=0,
        description="The number of objects that left the source earlier and are still in Infrahub. Objects that the"
        " plan lists individually are not counted.",
    )
    unmatched_rows: int = Field(
        default=0,
        description="The number of source rows that match no object in Infrahub. The `update_only` setting "
        "prevents these rows from creating objects.",
    )
    has_unselected: bool = Field(
        default=False, description="Whether the `--only` option excluded any changes or problems from the plan."
    )
    grace: GraceSummary = Field(
        default=GraceSummary(),
        description="The objects that are not deleted until the `prune_after` grace period ends.",
    )
    unmapped: UnmappedValues | None = Field(
        default=None,
        description="The source data that the mapping does not sync. Null if the mapping was not compared with the"
        " source.",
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


class DeleteCause(BaseModel):
    """Why a sync asks for some of the deletes in a plan.

    Attributes:
        clause: The cause, such as "the row is gone from the source".
        count: The number of deletes, without their cascades.
        examples: The names of up to three deleted objects.
    """

    model_config = ConfigDict(frozen=True)

    clause: SafeText
    count: int
    examples: list[SafeText]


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
