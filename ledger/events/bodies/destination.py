"""Define the bodies of the events about a whole destination: its writer, server, schema, log, freezes and pauses."""

from typing import Annotated, Literal

from pydantic import BaseModel, ConfigDict, Field

from ledger.core.binding import DestinationBinding
from ledger.core.principal import ProofFields
from ledger.events.bodies.base import Body


class WriterOpened(Body):
    """A process acquired the lease, which is the exclusive right to write to the destination."""

    epoch: int
    process_id: str
    host: str
    role: str


class ServerIdentified(Body):
    """The writer connected to a new server or a new address, or learned that the server was restored.

    Attributes:
        deployment_id: The id of Infrahub's database, or None if Infrahub reports no id. A copy of the database has the
            same id.
        url: The address that was contacted.
        expected_id: The deployment id that the ledger knew so far, if any.
        restore: The plan's evidence that the server was restored.
    """

    deployment_id: str | None
    url: str
    expected_id: str | None = None
    restore: str | None = None


class RecordedRelationship(BaseModel):
    """A relationship as Infrahub's schema defines it. ``reverse`` lists the names of the opposite end."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    identifier: str | None
    kind: str
    cardinality: Literal["one", "many"]
    reverse: list[str]


class SchemaRecorded(Body):
    """A plan uses a kind for the first time, or the kind's name or fields have changed since they were recorded.

    ``kind_id`` and the keys of ``fields`` are Infrahub's ids. Claims and owners follow the ``renamed`` fields.
    """

    kind: str
    kind_id: str
    fields: dict[str, str]
    renamed: dict[str, str] = Field(description="A mapping from the old name of each renamed field to its new name.")
    renamed_kinds: dict[str, str] = Field(
        default_factory=dict,
        exclude_if=lambda value: not value,
        description="A mapping from old to new names, for the kinds that were renamed since the "
        "schema was last recorded.",
    )
    parents: list[str] | None = Field(
        default=None,
        exclude_if=lambda value: value is None,
        description="The relationships that link a component, such as a port, to its parent object. Added in "
        "version 0.6.0.",
    )
    relationships: dict[str, RecordedRelationship] = Field(
        default_factory=dict,
        exclude_if=lambda value: not value,
        description="The kind's relationships, by name. Added in version 0.7.0.",
    )


class Checkpoint(Body):
    """A signed statement of a log's latest event.

    This model is both the body of ``checkpoint.published`` and the content of a checkpoint file.

    ``signatures`` maps each public key (``NAME:HEX``) to its Ed25519 signature of the other fields' canonical JSON.
    """

    format: Literal["apply-ledger-checkpoint/1"] = "apply-ledger-checkpoint/1"
    url: str
    branch: str
    position: int = Field(ge=1, lt=2**63)
    head_hash: str = Field(pattern=r"^[0-9a-f]{64}$")
    signed_at: str
    signatures: dict[str, Annotated[str, Field(pattern=r"^[0-9a-f]{128}$")]]

    @property
    def binding(self) -> DestinationBinding:
        """The destination whose log was signed."""
        return DestinationBinding(url=self.url, branch=self.branch)


class LossAccepted(Body, ProofFields):
    """A person accepted that the log has lost events, as after a failover or a restore.

    Attributes:
        head_position, head_hash: The abandoned head: the last event that is known to have been lost.
    """

    head_position: int
    head_hash: str
    actor: str
    reason: str


class Marker(BaseModel):
    """An in-flight marker: one attempt at one operation of a run."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    run_id: str
    ordinal: int
    attempt: int


class DestinationFrozen(Body, ProofFields):
    """The destination was frozen, so no operation starts until ``destination.unfrozen``.

    The database sets ``in_flight`` to the operation that had already started, if any. That operation is allowed to
    finish.
    """

    actor: str
    reason: str
    in_flight: Marker | None = None


class DestinationUnfrozen(Body, ProofFields):
    """The freeze has ended. One such event is enough, even if the destination was frozen several times."""

    actor: str
    reason: str


class PauseChanged(Body, ProofFields):
    """The schedule named ``sync`` was paused or unpaused."""

    sync: str
    source: str
    actor: str
    reason: str
