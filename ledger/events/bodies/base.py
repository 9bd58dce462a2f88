"""Define the base classes of all event bodies."""

from pydantic import BaseModel, ConfigDict, Field

from ledger.plan.canonical import canonical_json_bytes


class Body(BaseModel):
    """Base of all event bodies."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    def canonical_bytes(self) -> bytes:
        """Return the bytes that are stored and hashed."""
        return canonical_json_bytes(self.model_dump(mode="json"))


class Detailed(Body):
    """A body whose messages may quote data values.

    The messages are stored in the table ``ledger.detail``, and the field ``detail`` holds their SHA-256.
    """

    detail: str | None = Field(default=None, pattern=r"^[0-9a-f]{64}$", exclude_if=lambda value: value is None)

    @property
    def has_unmasked_texts(self) -> bool:
        """Whether a recorded body contains its messages itself, with any secrets, as up to version 0.6.0."""
        return self.detail is None
