"""Problems: the differences that cannot be applied until something changes, reported once per root cause."""

from __future__ import annotations

from pydantic import Field

from ledger.core.errors import Finding, SafeText

MAX_EXAMPLES = 3


class Problem(Finding):
    """A finding about all objects that have one root cause, such as an invalid value or a rejected write."""

    key: str = Field(description="The same for the same cause in every pass. It is not derived from the message.")
    count: int = Field(default=1, description="The number of objects that have this problem.")
    examples: list[SafeText] = Field(default_factory=list, description="Up to three of those objects.")
    held_back: int = Field(default=0, description="The number of other objects that are left out because of them.")
