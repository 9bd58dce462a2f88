"""Choose the spelling of the values that ``init`` generates, so that existing objects keep their names (ADR 0039).

For example, a VLAN without a group may need a placeholder group. The current spelling of that group's name is
"site-DM-Akron", for both NetBox and Nautobot. Release 0.4.0 used "site-dm-akron". Switching to a different spelling
would rename the group or create a duplicate.

The following rules are applied in order, until one spelling remains:

1. If a configuration is being updated, keep the spelling that it already uses.
2. Prefer the spelling that matches the most values in Infrahub. In a tie, prefer an older spelling if it matches a
   value that the current spelling misses. That value was probably synced with an earlier release.
3. Prefer the spelling that produces the fewest values that violate the schema.
4. Prefer a current spelling to an older one, and then the spelling that produces the most distinct values.
5. Use the first of the remaining spellings.
"""

from collections import defaultdict
from collections.abc import Sequence, Set
from dataclasses import dataclass

from ledger.plan.values import check_value
from producers.config.model import EntryTable
from producers.planner.extract.destination import DestinationSide
from producers.scaffold.catalog import find_synonyms, stem
from producers.scaffold.draft import DraftEntry, Expression, Field, Spelling


@dataclass(frozen=True, slots=True)
class SpellingChooser:
    """Chooses spellings based on the objects in ``destination`` and the entries that are already written."""

    destination: DestinationSide

    def respell(self, entries: Sequence[DraftEntry]) -> None:
        """Give each attribute its best spelling. The links to a placeholder follow its name."""
        for entry in entries:
            for field in entry.fields.values():
                if not field.spellings or field.reference:
                    continue
                best = self.choose(entry, field, [*field.spellings, *self._look_up_slugs(entry, field)])
                field.replace_part(field.spellings[0].value, best.value)
                if best.link is not None:
                    for link in _list_links(entries, field.spellings):
                        link.value = best.link

    def choose(
        self, entry: DraftEntry, field: Field, spellings: Sequence[Spelling], ignored: Set[object] = frozenset()
    ) -> Spelling:
        """Return the best of one or more spellings for an attribute. The ``ignored`` values are not evidence."""
        if written := self._find_written(entry, field, spellings):
            return written
        attribute = entry.kind.attributes[field.name]
        existing = {str(node.values.get(field.name)) for node in self.destination.get_nodes(entry.kind.kind)}
        values = {spelling: set(map(str, filter(None, spelling.value.evaluate(entry.rows)))) for spelling in spellings}

        def rank(spelling: Spelling) -> tuple[int, ...]:
            synthetic = values[spelling] - ignored
            found = synthetic & existing
            is_still_used = spelling.is_former and not found <= values[spellings[0]]
            refused = sum(bool(check_value(attribute, value)) for value in synthetic)
            return len(found), is_still_used, -refused, not spelling.is_former, len(values[spelling]), bool(synthetic)

        return max(spellings, key=rank)

    def _look_up_slugs(self, entry: DraftEntry, field: Field) -> list[Spelling]:
        """Return a lookup table of existing slugs, if the name is used as the slug.

        No rule could derive a slug such as "us-oh" from the name "Ohio".
        """
        name_field = entry.fields.get("name")
        is_slug = stem(field.name) in find_synonyms("slug")
        if not is_slug or name_field is None or field.column is None or field.column != name_field.column:
            return []
        slugs = defaultdict(list)
        for node in self.destination.get_nodes(entry.kind.kind):
            slugs[node.values.get("name")].append(node.values.get(field.name))

        guess = field.spellings[-1].value
        exceptions = {}
        for name, guessed in zip(entry.evaluate("name"), guess.evaluate(entry.rows), strict=True):
            if len(slugs[name]) == 1 and slugs[name][0] not in (None, guessed):
                exceptions[name] = slugs[name][0]
        return [Spelling(Expression(f"{exceptions!r}.get({name_field.value}, {guess})"))] if exceptions else []

    def _find_written(self, entry: DraftEntry, field: Field, spellings: Sequence[Spelling]) -> Spelling | None:
        texts = set()
        for written in entry.table.written:
            if written.name == entry.kind.kind:
                texts.update(_list_expressions(written, field.name))
        for spelling in spellings:
            if spelling.value.text in texts:
                return spelling
        return self._find_written_link(entry, spellings)

    def _find_written_link(self, entry: DraftEntry, spellings: Sequence[Spelling]) -> Spelling | None:
        """Return the spelling in the links to a placeholder, whose own entry may read the sites instead."""
        texts = set()
        for written in entry.table.written:
            for field in written.fields:
                texts.update(_list_expressions(written, field.name))
        return next((spelling for spelling in spellings if spelling.link and spelling.link.text in texts), None)


def _list_expressions(entry: EntryTable, field_name: str) -> list[str]:
    """Return the paths, or the expressions without their braces, that give a field its plain and qualified value."""
    expressions = {item.field: item.expression.removeprefix("{{ ").removesuffix(" }}") for item in entry.transforms}
    columns = []
    for field in entry.fields:
        if field.name == field_name:
            columns += [field.mapping, field.qualify]
    return [expressions.get(column, column) for column in columns if isinstance(column, str)]


def _list_links(entries: Sequence[DraftEntry], spellings: Sequence[Spelling]) -> list[Field]:
    links: list[Field] = []
    for entry in entries:
        links += [field for field in entry.fields.values() if field.reference and field.spellings == spellings]
    return links
