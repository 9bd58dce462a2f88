"""Represent a person's choice between the conflicting values of two or more sources (ADR 0081).

A choice gives one source priority for one field of one object. For example, a spreadsheet owns the serial number ``A``,
NetBox has ``B``, and Ada chooses ``B``. The table shows what can happen in later syncs:

========================================  ========================================================================
NetBox repeats ``B``                      ``B`` is written, and NetBox owns the field.
The sheet repeats ``A``                   ``A`` stays overruled, even after a sync in which a value was missing.
The sheet changes to ``C``                Ada has not seen that value, so the conflict is open again.
NetBox changes to ``C`` before the write  Ada's choice no longer applies.
NetBox changes to ``C`` after the write   ``C`` is written because NetBox is the owner, and ``A`` stays overruled.
========================================  ========================================================================
"""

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
        """Return whether a source's value is chosen or overruled, or None if the choice does not cover the value."""
        if source == self.source:
            return "chosen" if same_bytes(value, self.value) else None
        # Another source is overruled even if it has the chosen value, so that the chosen source writes the value and
        # becomes the owner.
        shown = [self.value, *self.overruled.values()]
        return "overruled" if any(same_bytes(value, other) for other in shown) else None

    def follow(self, source: str, value: Any, *, was_owner: bool) -> Choice | None:
        """Return the updated choice after a source has stated a value, or None if the choice ends."""
        if source == self.source:
            if was_owner or same_bytes(value, self.value):
                return self.model_copy(update={"value": value})
            return None
        if source in self.overruled and not same_bytes(value, self.overruled[source]):
            return self.without(source)
        return self

    def without(self, source: str) -> Choice | None:
        """Return the choice without ``source``, or None if it was the chosen source or the last overruled source."""
        overruled = {name: value for name, value in self.overruled.items() if name != source}
        if source == self.source or not overruled:
            return None
        return self.model_copy(update={"overruled": overruled})

    def transfer(self, source: str, to: str) -> Choice | None:
        """Return the choice after a transfer from ``source`` to ``to``, whose value is kept if both had a value."""
        if to == self.source or to in self.overruled:
            return self.without(source)
        overruled = {to if name == source else name: value for name, value in self.overruled.items()}
        return self.model_copy(update={"source": to if self.source == source else self.source, "overruled": overruled})
