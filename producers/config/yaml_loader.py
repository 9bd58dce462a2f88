"""Parse the YAML of configurations, lock files and schema extensions.

libyaml is several times faster than PyYAML's Python parser, so it is tried first. However, libyaml crashes the process
on deeply nested input, and its error messages are less detailed. Input that is deeply nested or invalid is therefore
parsed again with the Python parser, whose result is final.

Source data, including YAML documents that list objects, is read by other modules. Those modules must not guess the
types of values as a standard YAML parser does.
"""

import re
from collections.abc import Hashable
from contextlib import suppress
from functools import lru_cache
from typing import Any

import yaml
from yaml.constructor import ConstructorError, SafeConstructor
from yaml.reader import Reader

from ledger.core.secret_names import is_secret_name

_MAX_LIBYAML_DEPTH = 100
_CACHED_TEXTS = 16
_GUESSED_TYPES = ("bool", "int", "float", "null", "timestamp")
_KEY_WITH_VALUE = re.compile(r"([\w-]+)[:=].")

_READ_DIFFERENTLY = re.compile(r"[\t\ufeff]|(?<!\(\?)(?<!\(\?<)\B!(?![=\w])")
"""What the two parsers disagree about: tabs, byte order marks, and the tag ``!``, as in ``value: !``.

A regular expression in a mapping can have ``(?!`` and ``(?<!``. Those are always inside a text, and are never tags.
"""


@lru_cache(maxsize=_CACHED_TEXTS)
def parse_yaml(text: str) -> Any:
    """Return the content of a YAML document. Callers with the same text share the result, so do not change it.

    Raises:
        yaml.YAMLError: The text is invalid, is nested too deeply, repeats a key, or has a tag that is not plain data.
    """
    if yaml.__with_libyaml__ and not _READ_DIFFERENTLY.search(text):
        with suppress(yaml.YAMLError, RecursionError, ValueError):
            return yaml.load(text, Loader=_LibyamlLoader)  # noqa: S506  It has a SafeConstructor.
    try:
        return yaml.load(text, Loader=_PythonLoader)  # noqa: S506  It has a SafeConstructor.
    except RecursionError, ValueError, OverflowError:
        raise yaml.YAMLError("The text is nested too deeply, or has an invalid escape sequence.") from None


def describe_control_character(text: str) -> str:
    """Return a clause that locates the cause of a ``ReaderError``. Editors hide it, and the error has no line."""
    printable = Reader.NON_PRINTABLE.split(text, maxsplit=1)[0]
    line = printable.count("\n") + 1
    return f"it has a control character in line {line}"


class _StrictConstructor(SafeConstructor):
    """Rejects duplicate keys, and reports invalid scalars with their line."""

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        try:
            return super().construct_object(node, deep=deep)
        except ValueError, LookupError, AttributeError, OverflowError:
            # PyYAML lets the errors of date(), int() and float() escape, for example for 2026-02-30.
            problem = f"an invalid {node.tag.rpartition(':')[2]} (quote it if it is text)"
            raise ConstructorError(None, None, problem, node.start_mark) from None

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        if isinstance(node, yaml.MappingNode):  # A tag such as !!map can put any node here. PyYAML reports that.
            _require_no_secret_in_keys(node)
            _require_distinct_keys(node)
            _read_keys_as_text(node)
        return super().construct_mapping(node, deep=deep)


def _require_no_secret_in_keys(node: yaml.MappingNode) -> None:
    """Refuse ``{token:abc}``. YAML reads that as one key without a value, and messages quote unknown keys (G12)."""
    for key, value in node.value:
        has_no_value = value.value == "" and value.tag == "tag:yaml.org,2002:null"
        joined = _KEY_WITH_VALUE.match(str(key.value)) if has_no_value else None
        if joined and is_secret_name(joined[1]):
            raise ConstructorError(None, None, f"the key {joined[1]!r} needs a colon and a space", key.start_mark)


def _require_distinct_keys(node: yaml.MappingNode) -> None:
    seen: set[str] = set()
    for key, _ in node.value:
        name = str(key.value)
        is_merge = key.tag == "tag:yaml.org,2002:merge"  # "<<" may be repeated.
        if name in seen and not is_merge:
            raise ConstructorError(None, None, f"the key {name!r} is written twice", key.start_mark)
        seen.add(name)


def _read_keys_as_text(node: yaml.MappingNode) -> None:
    """Keep keys as they are written. In ``values: {No: ..., 010: ...}``, YAML would read false and 8."""
    for position, (key, value) in enumerate(node.value):
        if isinstance(key, yaml.ScalarNode) and key.tag.rpartition(":")[2] in _GUESSED_TYPES:
            text = yaml.ScalarNode("tag:yaml.org,2002:str", key.value, key.start_mark, key.end_mark)
            node.value[position] = text, value


class _PythonLoader(_StrictConstructor, yaml.SafeLoader):
    pass


if yaml.__with_libyaml__:

    class _LibyamlLoader(_StrictConstructor, yaml.CSafeLoader):
        """Counts the levels of nesting. PyYAML calls these two methods around each node, before it recurses in C."""

        _depth = 0

        def descend_resolver(self, _parent: yaml.Node | None, _index: object) -> None:
            self._depth += 1
            if self._depth > _MAX_LIBYAML_DEPTH:
                raise RecursionError

        def ascend_resolver(self) -> None:
            self._depth -= 1
