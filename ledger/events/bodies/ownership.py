"""Define the bodies of the events in which a person decides which source owns a value."""

from pydantic import BaseModel, ConfigDict, Field

from ledger.core.principal import ProofFields
from ledger.events.bodies.base import Body
from ledger.events.commit import SourceName


class OwnershipTransferred(Body, ProofFields):
    """All claims of ``source`` passed to the source ``to``, or were released if ``to`` is None."""

    source: SourceName
    to: SourceName | None
    actor: str
    reason: str


class ChosenValue(BaseModel):
    """The source whose value a person has chosen for one field of one object."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    kind: str
    node_id: str
    field: str
    source: SourceName


class ConflictResolved(Body, ProofFields):
    """A person resolved conflicts by choosing between the values of different sources.

    Attributes:
        shown_at: The log position at which the person saw the conflicts. A choice applies only to the values at that
            position.
    """

    choices: list[ChosenValue]
    shown_at: int = Field(ge=0, lt=2**53)
    actor: str
    reason: str
