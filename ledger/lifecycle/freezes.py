"""Model a change freeze, during which apply-ledger starts no new writes to an Infrahub branch (ADR 0087).

The model is built from the ledger's events. It says who set the freeze, when and why.
"""

import shlex
from datetime import UTC, datetime

from pydantic import Field

from ledger.core.binding import DestinationBinding
from ledger.core.models import Position, View
from ledger.core.principal import Principal
from ledger.core.text import shorten_text


class FreezeDecision(View):
    """Who has set or repeated a freeze, and why."""

    principal: Principal
    reason: str
    at: datetime
    position: Position


class Freeze(View):
    """A freeze that is in force."""

    binding_id: int
    url: str
    branch: str
    decisions: list[FreezeDecision] = Field(
        description="The decision that started the freeze, followed by any later decisions to freeze the same branch."
    )

    @property
    def binding(self) -> DestinationBinding:
        """The frozen destination."""
        return DestinationBinding(url=self.url, branch=self.branch)

    @property
    def position(self) -> int:
        """The position of the last decision."""
        return self.decisions[-1].position

    def belongs_to(self, principal: Principal) -> bool:
        """Return whether nobody else has set or repeated the freeze. An unverified name never matches a proven one."""
        for decision in self.decisions:
            if not decision.principal.is_same_person(principal) or decision.principal.proof != principal.proof:
                return False
        return True

    def describe(self) -> str:
        """Return a sentence that says who has frozen the destination, when and why."""
        clauses = []
        for decision in self.decisions:
            time = f"{decision.at.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
            clauses.append(f"by {decision.principal} since {time} ({shorten_text(decision.reason)})")
        return f"{self.binding} is frozen {', and '.join(clauses)}."

    def format_unfreeze_command(self) -> str:
        """Return the shell command that lifts the freeze."""
        return shlex.join(["apply-ledger", "unfreeze", "--url", self.url, "--branch", self.branch, "--reason", "TEXT"])
