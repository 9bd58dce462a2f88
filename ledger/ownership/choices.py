"""A person's choice between the values of a conflict: a precedence for one field of one object (ADR 0081).

For example, a sheet owns the serial ``A``, NetBox has ``B``, and Ada chooses ``B``:

==================================  ===================================================================
NetBox repeats ``B``                It is written, and NetBox owns the field.
The sheet repeats ``A``             It is overruled, even after a gap in either export.
The sheet says ``C``                Ada has not seen that value, so the conflict is open again.
NetBox says ``C`` before the write  The choice lapses.
NetBox says ``C`` after the write   It is written like any value of an owner, and ``A`` stays overruled.
==================================  ===================================================================
"""

from __future__ import annotations

from typing import Any, Literal

from pydantic import BaseModel, ConfigDict

from ledger.core.principal import Principal
from ledger.plan.canonical import same_bytes

ChoiceVerdict = Literal["chosen", "overruled"]


class Choice(BaseModel):
    """The source and the value that a person has chosen for a field.

    Attributes:
        overruled: The values that the person has decided against, by source.
    """

    model_config = ConfigDict(frozen=True)

    source: str
    value: Any
    overruled: dict[str, Any]
    chooser: Principal

    def decide(self, source: str, value: Any) -> ChoiceVerdict | None:
        """Return what becomes of a source's value in a conflict, or None if the choice does not cover it."""
        if source == self.source:
            return "chosen" if same_bytes(value, self.value) else None
        # Another source with the chosen value leaves the write, and so the field, to the chosen one.
        shown = [self.value, *self.overruled.values()]
        return "overruled" if any(same_bytes(value, other) for other in shown) else None

    def follow(self, source: str, value: Any, *, was_owner: bool) -> Choice | None:
        """Return what is left of the choice once a source has stated a value, or None if it lapses."""
        if source == self.source:
            if was_owner or same_bytes(value, self.value):
                return self.model_copy(update={"value": value})
            return None
        if source in self.overruled and not same_bytes(value, self.overruled[source]):
            return self.without(source)
        return self

    def without(self, source: str) -> Choice | None:
        """Return the choice between the values of the other sources, or None if none is left."""
        overruled = {name: value for name, value in self.overruled.items() if name != source}
        if source == self.source or not overruled:
            return None
        return self.model_copy(update={"overruled": overruled})

    def transfer(self, source: str, to: str) -> Choice | None:
        """Return the choice after ``to`` has taken over from a source. If both had a value, that of ``to`` counts."""
        if to == self.source or to in self.overruled:
            return self.without(source)
        overruled = {to if name == source else name: value for name, value in self.overruled.items()}
        return self.model_copy(update={"source": to if self.source == source else self.source, "overruled": overruled})
