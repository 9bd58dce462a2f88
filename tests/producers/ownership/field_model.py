"""What one field holds when several sources speak about it. This shares no code with the product.

In each pass, a source gives a value or one of these:

    BLANK     an empty cell
    SILENT    nothing: no column, a marker such as N/A, or no row in an entry that only updates
    DROPPED   it has let go: an ordinary entry has dropped the object

Between passes, a person can choose the value of a source in a conflict.

A member of a list is a field with only one possible value, whose owner does not matter.
"""

from dataclasses import dataclass, replace

BLANK, SILENT, DROPPED = "", "silent", "dropped"


@dataclass(frozen=True)
class Field:
    """Sources are numbers. ``said`` has the last thing that each one said, and a higher rank has precedence.

    ``chosen`` is the source that a person has preferred, and ``overruled`` has the sources and values that lost to it.
    """

    ranks: tuple[int, ...]
    said: tuple[str, ...]
    silent: frozenset[int] = frozenset()
    owner: int | None = None
    value: str = BLANK
    dropped: frozenset[int] = frozenset()
    chosen: int | None = None
    overruled: frozenset[tuple[int, str]] = frozenset()

    @property
    def holders(self) -> list[int]:
        """The sources that state the field's value now, the one with precedence first."""
        sources = [source for source, said in enumerate(self.said) if said == self.value and source not in self.silent]
        return sorted(sources, key=lambda source: -self.ranks[source])

    @property
    def is_unconfirmed(self) -> bool:
        return self.value != BLANK and not self.holders

    @property
    def rivals(self) -> list[int]:
        """The sources that state another value than the owner now."""
        differing = [source for source, said in enumerate(self.said) if said not in (BLANK, self.value)]
        return [source for source in differing if source not in self.silent and self.owner is not None]

    @property
    def parties(self) -> list[int]:
        """The sources that have one of the values in a conflict."""
        values = {self.value, *(self.said[source] for source in self.rivals)} if self.rivals else set()
        return [source for source, said in enumerate(self.said) if said in values and source not in self.dropped]

    @property
    def open_rivals(self) -> list[int]:
        """The rivals about which neither a precedence nor a person has decided."""
        equals = [source for source in self.rivals if self.ranks[source] == self.ranks[self.owner or 0]]
        return [source for source in equals if not self.is_decided(self.said[source])]

    def is_decided(self, value: str) -> bool:
        return self.chosen is not None and value in (self.said[self.chosen], *dict(self.overruled).values())


def create_field(ranks: tuple[int, ...]) -> Field:
    return Field(ranks, said=(BLANK,) * len(ranks))


def choose(field: Field, source: int) -> Field:
    losers = [party for party in field.parties if field.said[party] != field.said[source]]
    return replace(field, chosen=source, overruled=frozenset((loser, field.said[loser]) for loser in losers))


def apply_pass(field: Field, source: int, statement: str) -> Field:
    after = _apply_statement(field, source, statement)
    after = replace(after, dropped=field.dropped | {source} if statement == DROPPED else field.dropped - {source})
    has_lapsed = statement == BLANK and source == field.chosen
    if statement not in (BLANK, SILENT, DROPPED):
        still_overruled = {(loser, value) for loser, value in field.overruled if loser != source or value == statement}
        after = replace(after, overruled=frozenset(still_overruled))
        has_lapsed = source == field.chosen and source != field.owner and statement != field.said[source]
    has_unseen_value = after.owner is not None and not after.is_decided(after.value)
    if has_lapsed or has_unseen_value or not after.overruled:
        return replace(after, chosen=None, overruled=frozenset())
    return after


def _apply_statement(field: Field, source: int, statement: str) -> Field:
    if statement in (SILENT, DROPPED):
        field = replace(field, silent=field.silent | {source})
        return _hand_over(field, source) if statement == DROPPED else field

    before = field.said[source]
    is_decided = statement == before if source == field.chosen else field.is_decided(statement)
    said = (*field.said[:source], statement, *field.said[source + 1 :])
    field = replace(field, said=said, silent=field.silent - {source})

    if statement == BLANK:
        if before == field.value and field.is_unconfirmed:  # It takes back the value, and nobody else states it.
            return replace(field, owner=None, value=BLANK)
        return _hand_over(field, source)

    if field.owner is None and field.chosen is not None and is_decided and statement != field.value:
        has_precedence = field.ranks[source] > field.ranks[field.chosen]
        if field.value == field.said[field.chosen] and not has_precedence:
            return field  # The chosen value stays, although its source has let go.

    is_new = statement not in (before, field.value) and not is_decided
    is_outranked = field.owner is not None and field.ranks[source] < field.ranks[field.owner]
    is_chosen = source == field.chosen and is_decided and statement != field.value and not is_outranked
    has_right = field.owner is None or field.owner == source or field.ranks[source] > field.ranks[field.owner]
    if has_right or is_chosen or (field.is_unconfirmed and is_new):
        return replace(field, owner=source, value=statement)
    return field


def _hand_over(field: Field, source: int) -> Field:
    if field.owner != source:
        return field
    return replace(field, owner=next(iter(field.holders), None))
