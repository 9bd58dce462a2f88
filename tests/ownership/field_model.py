"""What one field holds when several sources speak about it. This shares no code with the product.

In each pass, a source gives a value or one of these:

    BLANK     an empty cell
    SILENT    nothing: no column, a marker such as N/A, or no row in an entry that only updates
    DROPPED   it has let go: an ordinary entry has dropped the object

A member of a list is a field with only one possible value, whose owner does not matter.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

BLANK, SILENT, DROPPED = "", "silent", "dropped"


@dataclass(frozen=True)
class Field:
    """Sources are numbers. ``said`` has the last thing that each one said, and a higher rank has precedence."""

    ranks: tuple[int, ...]
    said: tuple[str, ...]
    silent: frozenset[int] = frozenset()
    owner: int | None = None
    value: str = BLANK

    @property
    def holders(self) -> list[int]:
        """The sources that state the field's value now, the one with precedence first."""
        sources = [source for source, said in enumerate(self.said) if said == self.value and source not in self.silent]
        return sorted(sources, key=lambda source: -self.ranks[source])

    @property
    def is_unconfirmed(self) -> bool:
        return self.value != BLANK and not self.holders


def create_field(ranks: tuple[int, ...]) -> Field:
    return Field(ranks, said=(BLANK,) * len(ranks))


def apply_pass(field: Field, source: int, statement: str) -> Field:
    if statement in (SILENT, DROPPED):
        field = replace(field, silent=field.silent | {source})
        return _hand_over(field, source) if statement == DROPPED else field

    before = field.said[source]
    said = (*field.said[:source], statement, *field.said[source + 1 :])
    field = replace(field, said=said, silent=field.silent - {source})

    if statement == BLANK:
        if before == field.value and field.is_unconfirmed:  # It takes back the value, and nobody else states it.
            return replace(field, owner=None, value=BLANK)
        return _hand_over(field, source)

    is_new = statement not in (before, field.value)
    has_right = field.owner is None or field.owner == source or field.ranks[source] > field.ranks[field.owner]
    if has_right or (field.is_unconfirmed and is_new):
        return replace(field, owner=source, value=statement)
    return field


def _hand_over(field: Field, source: int) -> Field:
    if field.owner != source:
        return field
    return replace(field, owner=next(iter(field.holders), None))
