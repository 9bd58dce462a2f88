"""Merge newly generated files into the user's existing files for ``init --update``, keeping any edits (ADR 0039).

This is a three-way merge. The *base* is the text that ``init`` generated last time. A comparison with the base shows
whether the user or ``init`` has changed an item:

==========  ==========  ==========  =============================================
Base        Current     Generated   Result
==========  ==========  ==========  =============================================
absent      absent      B           B is new, and is added.
A           absent      A or B      The user removed the item, so it is not added again.
A           A           B           The user did not edit the item, so it becomes B.
A           edited      A or B      The edit stays. B is reported.
A           A           absent      A stays.
==========  ==========  ==========  =============================================

The last rule keeps the mapping of an endpoint that is currently empty. The rule also preserves a schema extension after
it is loaded, when ``init`` no longer generates its fields because Infrahub already has them. Filters and transforms are
the exception: they are removed when they are no longer needed. If there is no base, everything in the current file
counts as the user's edit.

The source may return fewer rows than before, for example during a pilot with one site. The newly generated mapping
could then handle fewer values than the base. To prevent this, ``retain_known`` first copies the missing values from the
base. If the base has ``{'A': 'a'}.get(tier)`` and the new file has ``{'B': 'b'}.get(tier)``, the result translates both
A and B.

An old expression is replaced only if the new expression uses all the same columns, values and functions, and adds more.
For example, earlier releases translated values with an expression, whereas ``init`` now generates a ``values`` table.
The old expression is kept, and the table lists only the values that the expression does not translate.
"""

import ast
import json
import re
from collections.abc import Callable, Container, Hashable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from ruamel.yaml.comments import CommentedMap, CommentedSeq

from producers.config.markers import fold_cell
from producers.config.paths import ABSENT
from producers.scaffold.editing import YamlFile, remove_item, set_value
from producers.sources.object_types import normalize_endpoint

_Item = Mapping[str, Any]

_VALUE_KEYS = ("mapping", "static", "reference", "reference_by", "create_only")
"""The keys of a field that only make sense together."""

_NAMED_LISTS = ("generics", "nodes", "attributes", "relationships", "choices")
"""The lists of a schema file whose items have names."""

_TEXT = r"""(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")"""
_SCALAR = rf"(?:{_TEXT}|-?\d+|True|False)"
_TABLE = re.compile(rf"\{{{_SCALAR}: {_SCALAR}(?:, {_SCALAR}: {_SCALAR})*\}}|(?<=[ =])\[{_SCALAR}(?:, {_SCALAR})*\]")
"""A dictionary or a list of constants in an expression, as ``init`` writes it."""

_JINJA_WORDS = {"if", "else", "and", "or", "not", "in", "is", "none", "get", "list", "length", "selectattr", "_row"}
_CLEANING = re.compile(r"\b(omit_unknown|is unknown)(\((keep|also)=.*?\]\))?|\b(omit|trim_text)\b|'__'")


@dataclass(frozen=True, slots=True)
class Merged:
    """The new text of a file, and a sentence for each edit that prevented a generated change."""

    text: str
    conflicts: Sequence[str] = ()


def merge_configuration(current: str, base: str, generated: str, added: Container[tuple[str, str]] = ()) -> Merged:
    """Return a valid configuration with the new entries, fields, filters and transforms. ``base`` may be empty.

    ``added`` has the kinds and fields that the user has asked for. They return even if they were removed before.
    """
    return _ConfigurationMerge(current, base, generated, added).run()


def merge_extension(current: str, base: str, generated: str) -> Merged:
    """Return a schema file with the new kinds, fields and choices. Each of the texts may be empty."""
    if not current or not generated:
        return Merged(current or generated)
    return _ExtensionMerge(current, base, generated).run()


def remove_entries(configuration: str, endpoints: Container[str]) -> str:
    """Return a generated configuration, which may be empty, without the entries of some endpoints."""
    if not configuration:
        return configuration
    file = YamlFile(configuration)
    entries = file.root["schema_mapping"]
    for index in reversed(range(len(entries))):
        if entries[index]["mapping"] in endpoints:
            remove_item(entries, index)
    return file.render()


class _Merge:
    """The steps that both files share. They change the current file in place."""

    def __init__(self, current: str, base: str, generated: str) -> None:
        self._text = current
        self._current = YamlFile(current)
        self._base: _Item = YamlFile(base).root or {}
        self._generated = YamlFile(generated)
        self._conflicts: list[str] = []

    def run(self) -> Merged:
        """Return the result. A file that has no changes keeps its exact text."""
        before = self._current.render()
        self._merge()
        after = self._current.render()
        return Merged(self._text if after == before else after, self._conflicts)

    def _merge(self) -> None:
        raise NotImplementedError

    def _merge_values(self, place: str, current: CommentedMap, base: _Item, new: _Item, keys: Sequence[str]) -> None:
        """Take the generated values of some keys, unless the user has edited one of them."""
        ours, before, theirs = ({key: item[key] for key in keys if key in item} for item in (current, base, new))
        if theirs in (before, ours):
            return
        if ours != before:
            self._conflicts.append(f"{place} stays as it is. init would write {_format(theirs)}.")
            return
        for key in keys:
            if key in theirs:
                set_value(current, key, theirs[key], before="filters" if "filters" in current else "fields")
            elif key in ours:
                del current[key]

    def _append(self, parent: CommentedMap, section: str, item: _Item, *, before: str | None = None) -> None:
        if parent.get(section) is None:
            set_value(parent, section, CommentedSeq(), before=before)
        self._generated.append(parent[section], item)


def _format(values: _Item) -> str:
    return ", ".join(f"{key}: {json.dumps(value, ensure_ascii=False)}" for key, value in values.items()) or "nothing"


def _index(parent: _Item, section: str, identify: Callable[[_Item], Hashable]) -> dict[Any, Any]:
    return {identify(item): item for item in parent.get(section) or ()}


# The configuration


class _ConfigurationMerge(_Merge):
    def __init__(self, current: str, base: str, generated: str, added: Container[tuple[str, str]]) -> None:
        super().__init__(current, base, generated)
        self._added = added

    def _merge(self) -> None:
        root = self._current.root
        # init never writes an entry without a mapping, so such an entry cannot match a generated entry.
        current = [entry for entry in root["schema_mapping"] if entry.get("mapping")]
        base = self._base.get("schema_mapping", [])
        generated = self._generated.root["schema_mapping"] or []
        in_base, base_in_current = _match_entries(generated, base), _match_entries(base, current)
        own = [entry for index, entry in enumerate(current) if index not in base_in_current.values()]
        in_own = _match_entries([{} if index in in_base else entry for index, entry in enumerate(generated)], own)
        # Without a base, an entry of a different kind may be the generated entry after the user's edits.
        reserved = set() if base else set(map(_name_rows, current))

        for index, entry in enumerate(generated):
            if index in in_base:
                if in_base[index] in base_in_current:
                    self._merge_entry(current[base_in_current[in_base[index]]], base[in_base[index]], entry)
            elif index in in_own:
                self._merge_entry(own[in_own[index]], {}, entry)
            elif _name_rows(entry) in reserved:
                self._conflicts.append(
                    f"The mapping of {entry['mapping']} stays as it is. init would add an entry for {entry['name']}."
                )
            else:
                self._append(root, "schema_mapping", entry)
        if root.get("order"):
            _extend_order(root["order"], [entry["name"] for entry in (*generated, *root["schema_mapping"])], root)

    def _merge_entry(self, current: CommentedMap, base: _Item, new: _Item) -> None:
        place = f"{current['name']} ({current['mapping']})"
        if base:  # Otherwise the user has chosen the rows and their identity.
            self._merge_values(place, current, base, new, ["identifiers"])
            self._merge_filters(place, current, base, new)
        if current.get("identifiers") == new["identifiers"]:
            self._merge_values(place, current, base, new, ["merge_duplicates"])

        ours, before = (_index(item, "fields", lambda field: field["name"]) for item in (current, base))
        for field in new["fields"]:
            name = field["name"]
            if name in ours:
                for keys in (_VALUE_KEYS, ["qualify"], ["refuse_secrets"]):
                    self._merge_values(f"{name} of {place}", ours[name], before.get(name, {}), field, keys)
            elif name not in before or (new["name"], name) in self._added:
                self._append(current, "fields", field)
        self._merge_transforms(place, current, base, new)
        for field in new["fields"]:
            name = field["name"]
            if name in ours:
                is_same = _spell_value(current, ours[name]) == _spell_value(new, field)
                self._add_values(f"{name} of {place}", ours[name], before.get(name, {}), field, is_same=is_same)

    def _add_values(self, place: str, current: CommentedMap, base: _Item, new: _Item, *, is_same: bool) -> None:
        """Merge ``values`` key by key. They only apply if the field still maps the same as the generated one."""
        ours, before = _fold_values(current), _fold_values(base)
        for key, value in new.get("values", {}).items():
            former = before.get(fold_cell(key), ABSENT)
            if value == former or ours.get(fold_cell(key), ABSENT) != former:
                continue
            if not is_same:
                self._conflicts.append(
                    f"{place} stays as it is. init would add {_format({key: value})} to the field's 'values' table."
                )
            elif current.get("values"):
                set_value(current["values"], key, value)
            else:
                set_value(current, "values", CommentedMap({key: value}))

    def _merge_filters(self, place: str, current: CommentedMap, base: _Item, new: _Item) -> None:
        ours, before, theirs = (
            _index(entry, "filters", lambda item: (item["field"], item["operation"])) for entry in (current, base, new)
        )
        for key, condition in theirs.items():
            if key in ours:
                label = f"The filter on {condition['field']} of {place}"
                self._merge_values(label, ours[key], before.get(key, {}), condition, ["value"])
            elif key not in before:
                self._append(
                    current, "filters", condition, before="transforms" if "transforms" in current else "fields"
                )
        _remove_items(current, "filters", [item for key, item in before.items() if key not in theirs])

    def _merge_transforms(self, place: str, current: CommentedMap, base: _Item, new: _Item) -> None:
        """Merge the transforms after the fields, because a transform is needed while something reads its column."""
        ours, before, theirs = (_index(item, "transforms", lambda item: item["field"]) for item in (current, base, new))
        for column, transform in theirs.items():
            if column in ours:
                label = f"The transform {column} of {place}"
                self._merge_values(label, ours[column], before.get(column, {}), transform, ["expression"])
            # An earlier release gave a result the name of its column. The field also works without that transform.
            elif _is_read(current, column) and (column.startswith(("infrahub_", "qualified_")) or column not in before):
                self._append(current, "transforms", transform, before="fields")
        unused = [item for column, item in before.items() if column not in theirs and not _is_read(current, column)]
        _remove_items(current, "transforms", unused)


def _match_entries(entries: Sequence[_Item], others: Sequence[_Item]) -> dict[int, int]:
    """Return the position among the ``others`` of each entry that is there.

    Kind and rows identify an entry. Several that share both are told apart by their filters, or else their order.
    """
    matches: dict[int, int] = {}
    for needs_same_filters in (True, False):
        for index, entry in enumerate(entries):
            for position, other in enumerate(others):
                if not entry or index in matches or entry["name"] != other["name"] or position in matches.values():
                    continue
                if _is_placeholder(entry) != _is_placeholder(other):
                    continue
                has_filters = all(item in (other.get("filters") or ()) for item in entry.get("filters") or ())
                if _name_rows(entry) == _name_rows(other) and (has_filters or not needs_same_filters):
                    matches[index] = position
    return matches


def _is_placeholder(entry: _Item) -> bool:
    return all("static" in field for field in entry.get("fields") or ())


def _name_rows(entry: _Item) -> tuple[str, ...]:
    """Return an entry's endpoint, followed by the nested lists that have its rows."""
    lists = entry.get("for_each") or ()
    return normalize_endpoint(entry["mapping"]), *([lists] if isinstance(lists, str) else lists)


def _is_read(entry: _Item, column: str) -> bool:
    paths = [path for field in entry["fields"] for key in ("mapping", "qualify") for path in _list_paths(field, key)]
    if any(column in (path, path.partition(".")[0]) for path in paths):  # The name of a column can have a dot.
        return True
    return any(column in item["expression"] for item in entry.get("transforms") or () if item["field"] != column)


def _list_paths(field: _Item, key: str = "mapping") -> list[str]:
    paths = field.get(key)
    return [path for path in (paths if isinstance(paths, list) else [paths]) if isinstance(path, str)]


def _find_transforms(entry: _Item, field: _Item, key: str = "mapping") -> list[Any]:
    return [item for item in entry.get("transforms") or () if item["field"] in _list_paths(field, key)]


def _spell_value(entry: _Item, field: _Item, key: str = "mapping") -> str:
    """Return the columns that a field maps, with the expression in place of each that is computed."""
    expressions = {item["field"]: item["expression"] for item in _find_transforms(entry, field, key)}
    return " ".join(expressions.get(path, path) for path in _list_paths(field, key))


def _fold_values(field: _Item) -> dict[str, Any]:
    return {fold_cell(key): value for key, value in (field.get("values") or {}).items()}


def _remove_items(parent: CommentedMap, section: str, items: Sequence[_Item]) -> None:
    """Remove the given items from a list, unless the user has edited them."""
    for item in items:
        if item in (parent.get(section) or ()):
            remove_item(parent[section], parent[section].index(item))
            if not parent[section]:
                del parent[section]


def _extend_order(order: CommentedSeq, kinds: Sequence[str], root: _Item) -> None:
    """Add each mapped kind that ``order`` lacks, after all those that precede it in ``kinds``."""
    mapped = {entry["name"] for entry in root["schema_mapping"] if entry.get("mapping")}
    position = 0
    for kind in dict.fromkeys(kinds):
        if kind in mapped and kind not in order:
            order.insert(position, kind)
        if kind in order:
            position = max(position, order.index(kind) + 1)


# Keeping the parts of the base that came from rows which the source no longer returns


def retain_known(
    base: str, generated: str, added: Container[tuple[str, str]], generics: Container[str], empty: Container[str] = ()
) -> Merged:
    """Return a generated configuration that maps everything that ``base`` maps. ``base`` may be empty.

    The ``added`` kinds and fields may change in any way. ``generics`` has the names of the schema's generics.
    Endpoints that are currently ``empty`` provide no information, so their entries stay as they are in the base.
    """
    if not base:
        return Merged(generated)
    old_entries = YamlFile(base).root["schema_mapping"]
    unseen = {entry["mapping"] for entry in old_entries if entry["mapping"] in empty}
    file = YamlFile(remove_entries(generated, unseen) if unseen else generated)
    new_entries = file.root["schema_mapping"] or []
    conflicts = []
    for index, position in _match_entries(new_entries, old_entries).items():
        old, new = old_entries[position], new_entries[index]
        _retain_filter_values(old, new)
        if old.get("merge_duplicates") and old["identifiers"] == new["identifiers"]:
            set_value(new, "merge_duplicates", True, before="fields")
        old_fields = _index(old, "fields", _get_name)
        for field in new["fields"]:
            old_field = old_fields.get(field["name"])
            if old_field is None:
                continue
            _widen_field(old, old_field, new, field, generics)
            if (new["name"], field["name"]) not in added:
                conflicts += _restore_field(old, old_field, new, field)
    return Merged(file.render(), conflicts)


def _retain_filter_values(old: _Item, new: _Item) -> None:
    lists = {item["field"]: item["value"] for item in old.get("filters") or () if item["operation"] == "in"}
    for condition in new.get("filters") or ():
        if condition["operation"] == "in":
            condition["value"][:] = _join_lists(list(lists.get(condition["field"], ())), list(condition["value"]))


def _widen_field(old: _Item, old_field: _Item, new: _Item, field: CommentedMap, generics: Container[str]) -> None:
    """Give a field the translations, the peers and the ``qualify`` setting that it had."""
    for old_transform, transform in zip(_find_transforms(old, old_field), _find_transforms(new, field), strict=False):
        joined = _join_tables(old_transform["expression"], transform["expression"])
        if joined != transform["expression"]:
            transform["expression"] = joined
    if _list_terms(_spell_value(new, field, "qualify")) < _list_terms(_spell_value(old, old_field, "qualify")):
        _restore_transforms(_find_transforms(old, old_field, "qualify"), new)
    if old_field.get("qualify") and not field.get("qualify"):
        field["qualify"] = old_field["qualify"]
    if old_field.get("reference") in generics and field.get("reference") not in generics:
        field["reference"] = old_field["reference"]


def _restore_field(old: _Item, old_field: _Item, new: _Item, field: CommentedMap) -> list[str]:
    """Restore a field that would map less than before. Return a message if this discards a new part."""
    old_value, value = _spell_value(old, old_field), _spell_value(new, field)
    old_terms, terms = _list_terms(old_value), _list_terms(value)
    # A custom field may get a safer spelling, which survives its deletion.
    if old_terms < terms or (old_terms == terms and (not terms or "custom_fields" in terms)):
        return []
    for key in ["mapping"] if old_terms == terms else _VALUE_KEYS:
        if key in old_field:
            field[key] = old_field[key]
        elif key in field:
            del field[key]
    _restore_transforms(_find_transforms(old, old_field), new)
    _remove_translated(field.get("values", {}), old_value)
    if terms <= old_terms:
        return []
    place = f"{field['name']} of {new['name']} ({new['mapping']})"
    return [
        f"{place} stays as it is, because it handles values that the source's current rows do not have. "
        f"For the current rows alone, init would write {value}"
    ]


def _restore_transforms(transforms: Sequence[_Item], new: Any) -> None:
    present = _index(new, "transforms", lambda item: item["field"])
    for item in transforms:
        if item["field"] in present:
            present[item["field"]]["expression"] = item["expression"]
        else:
            new.setdefault("transforms", []).append(dict(item))


def _remove_translated(values: dict[str, Any], expression: str) -> None:
    """Remove the ``values`` for which an expression leaves nothing to do, and those that would undo its work."""
    tables = [ast.literal_eval(text) for text in _TABLE.findall(expression) if text.startswith("{")]
    sources = {fold_cell(source) for table in tables for source in table}
    choices = {fold_cell(choice): choice for table in tables for choice in table.values()}
    for key, result in list(values.items()):
        is_lowered = "| lower" in expression and result in (None, key.lower())
        if is_lowered or fold_cell(key) in sources or choices.get(fold_cell(key), result) != result:
            del values[key]


def _list_terms(expression: str) -> set[str]:
    """Return the words of an expression or a path that name columns, values and functions, except cleaning ones."""
    return set(re.findall(r"\w+", _CLEANING.sub("", expression))) - _JINJA_WORDS


def _join_tables(old: str, new: str) -> str:
    """Return the new expression with the items that its dictionaries and lists have in the old one."""
    old_tables = [ast.literal_eval(text) for text in _TABLE.findall(old)]
    new_tables = [ast.literal_eval(text) for text in _TABLE.findall(new)]
    if list(map(type, old_tables)) != list(map(type, new_tables)):
        return new
    joined = []
    for before, today in zip(old_tables, new_tables, strict=True):
        if isinstance(today, list):
            joined.append(repr(_join_lists(before, today)))
        else:
            items = before | today
            joined.append(repr({key: items[key] for key in _join_lists(list(before), list(today))}))
    return _TABLE.sub(lambda _: joined.pop(0), new)


def _join_lists(old: list[Any], new: list[Any]) -> list[Any]:
    if all(item in new for item in old):
        return new
    return [*old, *(item for item in new if item not in old)]


# The extension


def find_malformed_list(definition: _Item) -> str | None:
    """Return the key of a list in a schema file that is not a list of named items, so that it cannot be merged."""
    extensions = definition.get("extensions") or {}
    if not isinstance(extensions, Mapping):
        return "extensions"
    if extensions and (below := find_malformed_list(extensions)):
        return f"extensions.{below}"
    for section in _NAMED_LISTS:
        items = definition.get(section) or []
        if not isinstance(items, list):
            return section
        for item in items:
            if not isinstance(item, Mapping) or not (item.get("name") or item.get("kind")):
                return section
            if below := find_malformed_list(item):
                return f"{section}.{_get_name(item)}.{below}"
    return None


def list_dropdowns(extension: str) -> set[tuple[str, str]]:
    """Return the kind and name of each dropdown in the text of a schema file, which may be empty."""
    document = YamlFile(extension).root or {}
    dropdowns = set()
    for parent in (document, document.get("extensions") or {}):
        for node in parent.get("nodes") or ():
            for attribute in node.get("attributes") or ():
                if attribute.get("kind") == "Dropdown":
                    dropdowns.add((_get_name(node), _get_name(attribute)))
    return dropdowns


class _ExtensionMerge(_Merge):
    @cached_property
    def _complete_kinds(self) -> Container[str]:
        return _index_own_kinds(self._generated.root)

    def _merge(self) -> None:
        root, new = self._current.root, self._generated.root
        self._merge_definition("", root, self._base, {key: new[key] for key in ("generics", "nodes") if key in new})

        own, own_before = _index_own_kinds(root), _index_own_kinds(self._base)
        changes = []
        for change in (new.get("extensions") or {}).get("nodes") or ():
            kind = change["kind"]
            if kind in own:  # It is loaded, so it was taken for a part of the schema.
                fields = {key: value for key, value in change.items() if key != "kind"}
                self._merge_definition(kind, own[kind], own_before.get(kind, {}), fields)
            else:
                changes.append(change)

        extensions = root.get("extensions") or CommentedMap()
        self._merge_list("", extensions, self._base.get("extensions") or {}, "nodes", changes)
        if extensions and not root.get("extensions"):
            set_value(root, "extensions", extensions)

    def _merge_definition(self, place: str, current: CommentedMap, base: _Item, new: _Item) -> None:
        for key, value in new.items():
            if key in _NAMED_LISTS:
                self._merge_list(place, current, base, key, value or ())
            elif key == "inherit_from" and current.get(key):
                known = [*current[key], *(base.get(key) or ())]
                current[key].extend(generic for generic in value if generic not in known)
            else:
                self._merge_values(place, current, base, new, [key])
        # A definition that is not loaded yet can still lose a setting, such as ``unique`` once a name repeats.
        if place.partition(".")[0] in self._complete_kinds:
            for key in base.keys() - new.keys() - set(_NAMED_LISTS):
                self._merge_values(place, current, base, new, [key])

    def _merge_list(self, place: str, current: CommentedMap, base: _Item, section: str, new: Sequence[Any]) -> None:
        ours, before = _index(current, section, _get_name), _index(base, section, _get_name)
        for item in new:
            name = _get_name(item)
            if name in ours:
                self._merge_definition(f"{place}.{name}".lstrip("."), ours[name], before.get(name, {}), item)
            elif name not in before or _keep_new_parts(item, before[name]):
                self._append(current, section, item, before="extensions")


def _get_name(definition: _Item) -> str:
    return str(definition.get("namespace", "")) + str(definition.get("name") or definition["kind"])


def _index_own_kinds(document: _Item) -> dict[str, Any]:
    """Return the kinds whose fields a schema file defines, as opposed to those that it extends."""
    definitions = _index(document, "generics", _get_name) | _index(document, "nodes", _get_name)
    extended = _index(document.get("extensions") or {}, "nodes", _get_name)
    return {
        kind: item
        for kind, item in definitions.items()
        if kind not in extended and ("attributes" in item or "relationships" in item)
    }


def _keep_new_parts(item: CommentedMap, base: _Item) -> bool:
    """Reduce a definition that the user has removed to its new fields and choices, and return whether it has any."""
    has_new_parts = False
    for section in _NAMED_LISTS:
        before = _index(base, section, _get_name)
        old = []
        for part in item.get(section) or ():
            name = _get_name(part)
            if name in before and not _keep_new_parts(part, before[name]):
                old.append(part)
        _remove_items(item, section, old)
        has_new_parts |= bool(item.get(section))
    return has_new_parts
