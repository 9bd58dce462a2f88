"""Describe the details of a write that the history of an object and the history of a period both show.

They are types rather than a base class, so that each model keeps the order of its fields.
"""

from typing import Annotated, Any

from pydantic import Field

from ledger.audit.history.signoff import Signoff
from ledger.core.models import Position
from ledger.core.principal import Principal
from ledger.plan.coverage import EditAuthor, SourceEdit
from ledger.store.history import Action

WriteAction = Annotated[
    Action, Field(description="The type of change. `unlink` means that a linked object was deleted.")
]
OutcomePosition = Annotated[
    Position,
    Field(
        description="The log position of the event that records the write's outcome. If the write was merged from "
        "another branch, this is the position of the merge event."
    ),
]
BranchPosition = Annotated[
    Position,
    Field(
        description="If the write was merged from another branch, the position of the write in that branch's "
        "event log. Otherwise 0."
    ),
]
FoundName = Annotated[
    str | None, Field(description="The object's name as read from Infrahub, if it differs from the name in the plan.")
]
OldValue = Annotated[Any, Field(description="The value that was observed before the write.")]
IsOldChecked = Annotated[
    bool,
    Field(
        description="Whether `old` was verified against Infrahub. False if `old` is unknown, or was copied from "
        "the plan without verification."
    ),
]
OldValueAuthor = Annotated[
    EditAuthor | None,
    Field(description="Who set the `old` value by editing Infrahub directly, as recorded in the plan."),
]
ConflictChoice = Annotated[
    Signoff | None, Field(description="Who resolved a conflict in favour of the `new` value, and why.")
]
SourceEdits = Annotated[
    list[SourceEdit],
    Field(description="Who changed the source row, as reported by the source. The oldest edit is first."),
]
Triggerers = Annotated[list[Principal], Field(description="Who triggered the scheduled sync behind the run.")]
IsMappingChanged = Annotated[
    bool, Field(description="Whether the mapping had changed since the source's previous run.")
]
