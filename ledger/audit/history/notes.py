"""Define a *note*: an entry of a history that is not a write (ADR 0054).

For example, somebody edits the description of sw1 in Infrahub, and later deletes sw1 there::

    21  kept            Ada rejects the plan that would overwrite the description, for INC-9.
    30  lifted          Grace reopens that request.
    44  found_deleted   A sync finds that Infrahub no longer has sw1.
"""

from datetime import datetime
from typing import Any, Literal

from pydantic import Field

from ledger.core.models import Position, View
from ledger.core.principal import Principal, join_principals
from ledger.plan.coverage import EditAuthor, SourceEdit, describe_source_edits
from ledger.plan.describe import format_pair
from ledger.store.changes import ChangeKey
from ledger.store.history import END_OF_LOG

NoteAction = Literal["kept", "rejected", "lifted", "found_deleted"]
DecidedChange = Literal["create", "update", "delete", "release", "claim"]

_SUBJECTS: dict[DecidedChange | None, str] = {
    "create": "the creation",
    "update": "the update",
    "delete": "the delete",
    "release": "the release of the source's claim",
    "claim": "the source's claim",
}


class Note(View):
    """A rejection, a reopening or a found deletion, as it concerns one object or one field. Nothing was written."""

    time: datetime = Field(description="When the decision or the found deletion was recorded.")
    action: NoteAction = Field(
        description="`kept` is a rejection that keeps an object or a manual edit, and `rejected` is any other. "
        "`lifted` cancels either. `found_deleted` means that a run found the object deleted in Infrahub."
    )
    kind: str
    name: str = Field(description="The object's latest known name.")
    field: str | None = Field(default=None, description="The name of the field. Null for the whole object.")
    change: DecidedChange | None = Field(
        default=None,
        description="What the rejected plan would have done. A `release` or a `claim` only changes what the source "
        "owns. Null for a found deletion.",
    )
    kept_value: Any = Field(
        default=None, description="For an update, the value that the plan saw in Infrahub. A secret is always masked."
    )
    rejected_value: Any = Field(
        default=None, description="For an update, the value that the plan would have written, masked in the same way."
    )
    edit_author: EditAuthor | None = Field(
        default=None, description="Who made the manual edit that the plan would have undone, as recorded in the plan."
    )
    source_edits: list[SourceEdit] = Field(
        default_factory=list,
        description="Who made the rejected change in the source, and with which message, according to its change log.",
    )
    has_returned: bool = Field(
        default=False, description="Whether a later run has found the deleted object again, as after a restore."
    )
    principal: Principal = Field(
        description="Who made the decision. For a found deletion, who submitted the run that found it. The ledger "
        "does not know who deleted the object."
    )
    triggered_by: list[Principal] = Field(
        default=[], description="For a found deletion, who triggered the scheduled sync that found it."
    )
    reason: str = Field(description="The reason that `principal` gave.")
    source: str
    run_id: str = Field(description="The run whose plan was rejected, or that found the deletion.")
    node_id: str | None = Field(description="The object's ID in Infrahub. Null if it would have been a new object.")
    node_key: str = Field(description="The key that identifies the object in URLs.")
    url: str
    branch: str
    position: Position = Field(
        description="The log position of the decision, or of the request or the end of the run that found the "
        "deletion. If that run was merged from another branch, this is the position of the merge event."
    )
    ordinal: int | None = Field(
        default=None, description="The place of the change in the rejected plan. Null for a found deletion."
    )
    log_binding_id: int = Field(description="The ID of the destination whose event log records the run.")

    @property
    def is_decision(self) -> bool:
        """Whether it is a rejection or a reopening."""
        return self.action != "found_deleted"

    @property
    def keeps_object(self) -> bool:
        """Whether it is the rejection of a delete."""
        return self.action == "kept" and self.change == "delete"

    @property
    def has_values(self) -> bool:
        """Whether ``kept_value`` and ``rejected_value`` apply. Either can be null even then."""
        return self.change == "update" and self.field is not None

    @property
    def key(self) -> ChangeKey:
        """The note's place in the history. What a merge has found follows its writes."""
        ordinal = END_OF_LOG if self.ordinal is None else self.ordinal
        return ChangeKey(self.position, ordinal, self.node_key, self.field or "")

    @property
    def label(self) -> str:
        """The action as displayed to users."""
        return "reopened" if self.action == "lifted" else self.action.replace("_", " ")

    @property
    def attribution(self) -> str:
        """A clause that names the people behind the note, such as "kept by ada (token)"."""
        if self.is_decision:
            return f"{self.action} by {self.principal}"
        triggers = f" and triggered by {join_principals(self.triggered_by)}" if self.triggered_by else ""
        return f"found by a sync that was submitted by {self.principal}{triggers}"

    def describe(self) -> str:
        """Return a clause that says what has happened to the object or the field. It does not name either."""
        if self.action == "found_deleted":
            ending = ", and has returned since" if self.has_returned else ""
            return f"the object was deleted in Infrahub (author unknown){ending}"
        author = f" ({self.edit_author.describe_statement()})" if self.edit_author else ""
        statement = describe_source_edits(self.source, self.source_edits)
        origin = f" ({statement})" if statement else ""
        if self.action == "kept" and self.change == "create":
            alternative = f", instead of the creation{origin}" if origin else ""
            return f"the deletion in Infrahub was kept{author}{alternative}"

        subject = _SUBJECTS[self.change] + origin
        if self.has_values:
            kept, rejected = format_pair(self.kept_value, self.rejected_value)
            if self.action == "kept":
                return f"{kept}{author} was kept, instead of {rejected}{origin}"
            subject = f"the change from {kept} to {rejected}{origin}"
        if self.action == "lifted":
            return f"the rejection of {subject} was ended"
        return f"{subject} was rejected"
