"""Who acted, and how the ledger knows."""

from __future__ import annotations

from typing import Literal

from pydantic import BaseModel, ConfigDict, Field

Proof = Literal["sign_in", "token", "database_login", "claim"]


class Principal(BaseModel):
    """The person or program behind a command or a decision."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    name: str
    proof: Proof = Field(default="claim", description="How the name is known. Anyone can make a `claim`.")
    via: str | None = Field(
        default=None, description="The ID of the token, the database login, or the location of the Kafka message."
    )

    @property
    def is_proven(self) -> bool:
        """Whether a credential vouches for the name."""
        return self.proof != "claim"

    def __str__(self) -> str:
        """Return the name with its proof. The proof always comes last, so that no name can imitate one."""
        labels = {"sign_in": "signed in", "token": "token", "database_login": "database login", "claim": "claimed"}
        return f"{self.name} ({labels[self.proof]})"
