"""Find the rows in the content of a JSON or YAML file.

Two layouts are supported. A file can contain a *list* of rows, possibly inside a wrapper object. Alternatively, the
file can be *keyed*: each row is stored under a key, which is usually a host name::

    {"count": 1, "result": [{"serial": "A"}]}     gives  {"serial": "A"}
    {"sw1": {"serial": "A"}, "sw2": "timeout"}    gives  {"_key": "sw1", "serial": "A"} and {"_key": "sw2"}

A file with only one host can fit both layouts. Here, the row could be the host sw1 or the port eth0::

    {"sw1": {"serial": "A", "ports": [{"name": "eth0"}]}}

The mapping resolves this ambiguity. If the mapping reads ``serial``, the rows are hosts. If it reads ``name``, the rows
are ports.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence, Set
from itertools import chain
from pathlib import Path
from typing import Any

from producers.config.paths import KEY_COLUMN, VALUE_COLUMN, list_keyed_rows
from producers.sources.files.directory import build_file_error

Row = Mapping[str, Any]

NO_ANSWER_ADVICE = "export it again when at least one host returns data"


def find_rows(content: Any, path: Path, mapped: Set[str]) -> list[Row]:
    """Return the rows of a file. ``mapped`` has the columns that the mapping reads, or none if there is no mapping.

    Raises:
        SourceUnreadableError: The content has no table, or more than one.
    """
    lists = _find_lists(content, path)
    keyed = _find_keyed_rows(content, path)
    if keyed and _is_keyed_table_meant(keyed, lists, path, mapped):
        values = mapped - {KEY_COLUMN}
        if values and all(values.isdisjoint(row) for row in keyed):  # Such as {"error": {"code": 403}}.
            advice = f"{NO_ANSWER_ADVICE}, or correct the mapping"
            raise build_file_error(path.name, "none of its objects has a mapped column", advice)
        return keyed
    if len(lists) > 1:
        raise build_file_error(
            path.name,
            "it has several lists of objects",
            "rename the file to match the key that holds the rows, or give each list its own file",
        )
    if not lists:
        raise build_file_error(
            path.name,
            "it has no list of objects, and no objects keyed by host",
            f"{NO_ANSWER_ADVICE}, or rename the file to match the key that holds the rows",
        )
    for number, item in enumerate(lists[0], start=1):
        if not isinstance(item, dict):
            raise build_file_error(path.name, f"item {number} of its list is not an object")
    return lists[0]


def build_host_rows(results: Mapping[str, Any]) -> list[Row]:
    """Return a row for each host, or no rows if no host answered. ``{"error": "denied"}`` therefore has no rows."""
    objects: dict[str, Row | None] = {}
    for host, result in results.items():
        if isinstance(result, list):
            objects[host] = {VALUE_COLUMN: result}
        else:
            objects[host] = result if isinstance(result, dict) else None
    return list_keyed_rows(objects) or []


def _find_lists(content: Any, path: Path) -> list[list[Any]]:
    """Return the lists that may have the rows: the one named like the file, or else those with objects."""
    while isinstance(content, dict) and len(content) == 1:  # Such as {"data": {"hosts": [...]}}.
        (content,) = content.values()
    if isinstance(content, list):
        return [content]

    members = content.items() if isinstance(content, dict) else ()
    lists = {name: value for name, value in members if isinstance(value, list)}
    if path.stem in lists:
        return [lists[path.stem]]
    if list(lists.values()) == [[]]:
        return [[]]
    return [items for items in lists.values() if any(isinstance(item, dict) for item in items)]


def _find_keyed_rows(content: Any, path: Path) -> list[Row]:
    if not isinstance(content, dict):
        return []
    # A wrapper is recognized only by its name, because {"hosts": {"sw1": {...}}} has the same shape as
    # {"sw1": {"eth0": {...}}}.
    if isinstance(content.get(path.stem), dict):
        content = content[path.stem]
    if any(isinstance(value, int | float) for value in content.values()):  # A count or a flag is not a host.
        return []
    return build_host_rows(content)


def _is_keyed_table_meant(keyed: Sequence[Row], lists: Sequence[list[Any]], path: Path, mapped: Set[str]) -> bool:
    if not lists:
        return True
    if not mapped:
        return _are_host_lists(keyed, lists)
    items = [item for item in chain.from_iterable(lists) if isinstance(item, dict)]
    in_keyed = {column for column in mapped - {VALUE_COLUMN} if any(column in row for row in keyed)}
    if not in_keyed:
        return False
    in_items = {column for column in mapped if any(column in item for item in items)}
    if KEY_COLUMN in in_keyed - in_items:
        return True
    if in_keyed < in_items:
        return False
    # If the list is empty, one matching column proves nothing, because a wrapper can also have a name or a status.
    if in_items < in_keyed and (items or len(in_keyed) > 1):
        return True
    raise build_file_error(
        path.name,
        "the mapped columns appear both in the outer objects and in a nested list, so either could be the rows",
        f"if the file is keyed by host, map the host's name from {KEY_COLUMN}; otherwise, export only the list",
    )


def _are_host_lists(keyed: Sequence[Row], lists: Sequence[list[Any]]) -> bool:
    """Guess for ``init`` whether several lists are the results of one command, as in ``{"sw1": [...], "sw2": [...]}``.

    Tables such as ``sites`` and ``tags`` can have the same columns too, but their names are plain words.
    """
    if len(lists) < 2 or all(row[KEY_COLUMN].replace("_", "").isalpha() for row in keyed):
        return False
    first_items = [items[0] for items in lists]
    return all(isinstance(item, dict) for item in first_items) and _are_alike(first_items)


def are_host_files(files: Mapping[Path, Any]) -> bool:
    """Return whether the contents of some files describe one host each, instead of being tables.

    This is a guess for ``init``. It never changes how an endpoint is read.
    """
    objects = {path: content for path, content in files.items() if isinstance(content, dict)}
    if not objects or any(isinstance(content, list) for content in files.values()):
        return False
    are_alike = _are_alike(_iter_paths(content) for content in objects.values())

    lists = {path: _find_lists(content, path) for path, content in objects.items()}
    with_lists = [path for path in objects if lists[path]]
    has_filled_list = any(chain.from_iterable(lists.values()))
    if has_filled_list or len(with_lists) == len(objects):
        # These may be the wrapped tables of one API, which are alike too. So a file must also name its host.
        names_its_host = any(_has_value(objects[path], path.stem) for path in with_lists)
        return are_alike and names_its_host
    if are_alike:
        return True
    # A single file, or files that differ, are hosts only if none can be read as a table.
    return not any(_find_keyed_rows(content, path) for path, content in objects.items())


def _are_alike(key_sets: Iterable[Iterable[Hashable]]) -> bool:
    """Return whether most keys occur in more than one of the objects."""
    counts: Counter[Hashable] = Counter()
    for keys in key_sets:
        counts.update(set(keys))
    shared = sum(count for count in counts.values() if count > 1)
    return shared > counts.total() / 2


def _iter_paths(content: Row) -> Iterator[tuple[str, ...]]:
    """Yield the first two levels of keys. Two tables differ in their hosts or their columns, and two hosts do not."""
    for key, value in content.items():
        inner = value[0] if isinstance(value, list) and value else value
        if isinstance(inner, dict):
            yield from ((key, inner_key) for inner_key in inner)
        else:
            yield (key,)


def _has_value(content: Row, text: str) -> bool:
    levels = [content, *(value for value in content.values() if isinstance(value, dict))]
    return any(text in level.values() for level in levels)
