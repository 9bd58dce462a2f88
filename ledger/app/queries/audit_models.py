"""Request and response models of the audit routes."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Literal, Self

from pydantic import BaseModel, ConfigDict, Field

from ledger.app.queries.models import Position, Sha256, View
from ledger.audit.checkpoints.published import RecordedCheckpoint
from ledger.audit.checkpoints.signed_note import MAX_NOTE_BYTES
from ledger.core.errors import Finding

_EXAMPLE_KEY = "audit+5b1c2f4e+AQOhB7/zzhC+HXDdGOdLwJln5NYwm6UNXx3chmQSVTG4"

Note = Annotated[str, Field(max_length=MAX_NOTE_BYTES, description="The complete text of a checkpoint file.")]
Key = Annotated[str, Field(max_length=200, description="A key from `checkpoint key public`.", examples=[_EXAMPLE_KEY])]


class VerifyRequest(BaseModel):
    """Evidence to verify against. Without it, only the ledger's internal consistency is checked."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    checkpoints: list[Note] = Field(
        default_factory=list, max_length=7, description="Checkpoints that the ledger must extend."
    )
    resume_from: Note | None = Field(default=None, description="A trusted checkpoint. Only later events are read.")
    keys: list[Key] = Field(default_factory=list, max_length=100, description="Trusted keys. Defaults to the server's.")


class LevelView(View):
    """The result of one check."""

    level: str = Field(examples=["chain"])
    description: str = Field(description="What the check establishes.")
    status: Literal["held", "failed", "not checked", "nothing there"]
    checked: int = Field(description="The number of items checked.")
    findings: list[Finding] = Field(description="The first 200 findings.")
    findings_total: int
    unchecked: list[str] = Field(description="What was skipped, and why.")
    notes: list[str] = Field(description="Further information, such as the range and signer of a checkpoint.")


class BreakView(View):
    """The location of a finding."""

    position: int = Field(description="The event at which it was detected.")
    kind: str = Field(description="The finding's code.", examples=["ChainHash"])
    level: str = Field(examples=["chain"])
    after: int | None = Field(
        description="If set, the altered event is after this position and at or before `position`."
    )


class VerifyView(View):
    """A verification report. The status is 200 even if verification fails, so check `holds`."""

    url: str
    branch: str
    holds: bool = Field(description="Whether there are no findings.")
    head_position: Position
    head_hash: Sha256
    events: int = Field(description="The number of events read.")
    covered_to: int | None = Field(description="The last position covered by a given checkpoint that matches.")
    first_break: BreakView | None = Field(description="The earliest finding.")
    levels: list[LevelView]


class CheckpointView(View):
    """A checkpoint as recorded in the ledger, unverified."""

    event: Position = Field(description="The position of its event, which identifies it in URLs.")
    recorded_at: datetime
    readable: bool = Field(description="Whether the event is well-formed. If not, the remaining fields are null.")
    position: Position | None = Field(description="The last position that it covers.")
    head_hash: str | None = Field(description="The hash of the event at `position`.")
    tree_root: str | None = Field(description="The Merkle root of the events up to `position` (RFC 6962).")
    signed_at: str | None = Field(description="The time of signing, by the signer's clock.")
    keys: list[str] | None = Field(description="The names of the signing keys.")

    @classmethod
    def from_record(cls, record: RecordedCheckpoint) -> Self:
        """Build the view of a recorded checkpoint."""
        body = record.body
        return cls(
            event=record.event_position,
            recorded_at=record.recorded_at,
            readable=body is not None,
            position=body.position if body else None,
            head_hash=body.head_hash if body else None,
            tree_root=body.tree_root if body else None,
            signed_at=body.signed_at if body else None,
            keys=body.keys if body else None,
        )


class KeyView(View):
    """A public key for checkpoints."""

    name: str
    signs: bool = Field(description="Whether it signs new checkpoints. False for a retired key.")
    key: str = Field(examples=[_EXAMPLE_KEY])
