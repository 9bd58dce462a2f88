"""Merging newly generated files into those that the user has, and may have edited (ADR 0058).

It is a three-way merge. The *base* is what was generated before, so it shows which side has changed:

==========  ==========  ==========  =============================================
Base        Current     Generated   Result
==========  ==========  ==========  =============================================
absent      absent      B           B is new, and is added.
A           absent      A or B      The user has removed it, so it stays away.
A           A           B           The user has not touched it, so it becomes B.
A           edited      A or B      The edit stays. B is reported.
A           A           absent      A stays.
==========  ==========  ==========  =============================================

The last rule keeps the entry of an endpoint that is empty today, and the parts of an extension that are loaded already.
Only filters and transforms, which serve other parts, are removed. Without a base, all that exists counts as an edit.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Container, Hashable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from ruamel.yaml.comments import CommentedMap, CommentedSeq

from producers.scaffold.editing import YamlFile, remove_item, set_value
from producers.sources.object_types import normalize_endpoint

_Item = Mapping[str, Any]

_VALUE_KEYS = ("mapping", "static", "reference", "reference_by", "create_only")
"""The keys of a field that only make sense together."""

_NAMED_LISTS = ("generics", "nodes", "attributes", "relationships", "choices")
"""The lists of a schema file whose items have names."""


@dataclass(frozen=True, slots=True)
class Merged:
    """The new text of a file, and a sentence for each edit that has kept a generated change out."""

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


class _Merge:
    """The steps that both files share. They change the current file in place."""

    def __init__(self, current: str, base: str, generated: str) -> None:
        self._text = current
        self._current = YamlFile(current)
        self._base: _Item = YamlFile(base).root or {}
        self._generated = YamlFile(generated)
        self._conflicts: list[str] = []

    def run(self) -> Merged:
        """Return the result. A file that gains nothing keeps its text to the byte."""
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
        # init writes no entry only for peers, so such an entry stands for none of its own.
        current = [entry for entry in root["schema_mapping"] if entry.get("mapping")]
        base = self._base.get("schema_mapping", [])
        generated = self._generated.root["schema_mapping"]
        in_base, base_in_current = _match_entries(generated, base), _match_entries(base, current)
        own = [entry for index, entry in enumerate(current) if index not in base_in_current.values()]
        in_own = _match_entries([{} if index in in_base else entry for index, entry in enumerate(generated)], own)
        # Without a base, an entry of another kind may be what became of the generated one.
        reserved = set() if base else set(map(_name_rows, current))

        for index, entry in enumerate(generated):
            if index in in_base:
                if in_base[index] in base_in_current:
                    self._merge_entry(current[base_in_current[in_base[index]]], base[in_base[index]], entry)
            elif index in in_own:
                self._merge_entry(own[in_own[index]], {}, entry)
            elif _name_rows(entry) in reserved:
                self._conflicts.append(f"{entry['mapping']} keeps its entries. init would add one for {entry['name']}.")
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
        """Merge the transforms after the fields, because one is needed as long as something reads its column."""
        ours, before, theirs = (_index(item, "transforms", lambda item: item["field"]) for item in (current, base, new))
        for column, transform in theirs.items():
            if column in ours:
                label = f"The transform {column} of {place}"
                self._merge_values(label, ours[column], before.get(column, {}), transform, ["expression"])
            elif _is_read(current, column):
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
    paths = [str(field.get(key)) for field in entry["fields"] for key in ("mapping", "qualify")]
    if any(column in (path, path.partition(".")[0]) for path in paths):  # The name of a column can have a dot.
        return True
    return any(column in item["expression"] for item in entry.get("transforms") or () if item["field"] != column)


def _remove_items(parent: CommentedMap, section: str, items: Sequence[_Item]) -> None:
    """Remove those of some items that a list has unchanged."""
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


# The extension


def find_malformed_list(definition: _Item) -> str | None:
    """Return the key of a list in a schema file that is no list of named items, so that it cannot be merged."""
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
