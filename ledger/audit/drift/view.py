"""Define one entry in the list of manual edits."""

from datetime import datetime
from typing import Any, Literal

from pydantic import Field

from ledger.audit.node_view import NodeView
from ledger.core.models import Position
from ledger.plan.coverage import EditAuthor


class DriftView(NodeView):
    """A field that was edited manually in Infrahub, or whose value no source supplies any more.

    Values that look like secrets are masked.
    """

    field: str | None = Field(description="The name of the field. Null if the entry is about the whole object.")
    written: Any = Field(description="The last value that apply-ledger wrote or confirmed in Infrahub.")
    source: str
    run_id: str | None = Field(description="The last run that wrote the field. Null if no run needed to write it.")
    position: Position | None
    repeats: int = Field(
        description="How many runs in a row have written the same value to this field for this source."
    )
    status: Literal["changed", "deleted", "unknown_kind", "unconfirmed"] = Field(
        description="The result of comparing the ledger with Infrahub. `unknown_kind`: the object cannot be "
        "compared, because its kind is no longer in the schema. `unconfirmed`: the value is "
        "unchanged, but no source supplies it any more. An `unconfirmed` entry has no `run_id`."
    )
    current: Any = Field(description="The value that Infrahub has now.")
    edit_author: EditAuthor | None = Field(
        default=None, description="Who set the current value. Infrahub does not report who removed a link or an object."
    )
    since: datetime | None = Field(
        default=None, description="If `status` is `unconfirmed`, the time since which no source has supplied the value."
    )
    kept_by: str | None = Field(default=None, description="Who chose to keep this manual edit, if anybody did.")
    kept_in: str | None = Field(
        default=None, description="The run that would have overwritten this manual edit, and that a person rejected."
    )
    kept_at: datetime | None = Field(default=None, description="When that person chose to keep the edit.")
    kept_reason: str | None = Field(default=None, description="The reason that they gave, such as a ticket.")
    kept_source: str | None = Field(default=None, description="The source whose value they rejected.")
    source_value: Any = Field(
        default=None,
        description="If a person has kept the edit of a field, the value that `kept_source` has instead. It differs "
        "from `written` if the source has changed since the last write.",
    )
