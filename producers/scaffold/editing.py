"""Edit a hand-written YAML file without losing or misplacing its comments.

ruamel.yaml attaches each comment to the item before it. In the following example, the comment "Racks" is attached to
the site's field ``name``. A new field of ``LocationSite`` would therefore appear below that comment::

    - name: LocationSite
      fields:
        - {name: name, mapping: name}

    # Racks
    - name: LocationRack

:meth:`YamlFile.append` moves such comments below the new item. The new item comes from a second YAML file, and any
comments above the item in that file are copied with it.
"""

import io
import re
import sys
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.comments import CommentedBase, CommentedMap, CommentedSeq
from ruamel.yaml.error import CommentMark
from ruamel.yaml.scalarstring import FoldedScalarString, LiteralScalarString
from ruamel.yaml.tokens import CommentToken

_FIRST_LIST = re.compile(r"^\w+:.*\n(?:\s*(?:#.*)?\n)*( *)- ", re.MULTILINE)
_WRAPPED_LINE = re.compile(r"^(?: *[^#\s].*,\n)+.*$", re.MULTILINE)
_LIST_INDENT = 2
# The positions in ruamel.yaml's list of the comments of a key or an index.
_ABOVE, _AFTER_ITEM, _AFTER_VALUE = 1, 0, 2


class YamlFile:
    """The content of a file as ``root``, which can be changed like dictionaries and lists."""

    def __init__(self, text: str) -> None:
        first_list = _FIRST_LIST.search(text)
        offset = len(first_list[1]) if first_list else _LIST_INDENT
        self._yaml = YAML()
        self._yaml.preserve_quotes = True
        self._yaml.width = sys.maxsize
        self._yaml.brace_single_entry_mapping_in_flow_sequence = True
        self._yaml.explicit_start = re.search(r"^---", text, re.MULTILINE) is not None
        self._yaml.indent(mapping=2, sequence=offset + 2, offset=offset)
        self._lines = text.splitlines()
        self._wrapped_lines = _WRAPPED_LINE.findall(text)
        self.root: Any = self._yaml.load(text)

    def render(self) -> str:
        """Return the text of the content."""
        stream = io.StringIO()
        self._yaml.dump(self.root, stream)
        text = stream.getvalue()
        for lines in self._wrapped_lines:  # ruamel.yaml joins the lines of a list in brackets.
            text = text.replace(re.sub(r"\n *", " ", lines), lines)
        return text

    def append(self, target: CommentedSeq, item: Any) -> None:
        """Append an item of this file to a list in another file."""
        if target.fa.flow_style() and target:  # One line has no room for comments.
            target.append(_unfold(item))
            return
        target.fa.set_block_style()
        following = ""
        for line in _remove_trailing_lines(target).splitlines(keepends=True):
            if not following and _is_inside(line, item):
                _add_trailing_lines(target, line)
            else:
                following += line
        below = _remove_trailing_lines(item).splitlines(keepends=True)
        own = "".join(line for line in below if _is_inside(line, item))  # The others belong to this file's next item.
        target.append(item)
        if above := self._find_lines_above(item):
            target.ca.items.setdefault(len(target) - 1, [None] * 4)[_ABOVE] = [_build_token(above)]
        _add_trailing_lines(target, own + following)

    def _find_lines_above(self, item: Any) -> str:
        start = end = item.lc.line if isinstance(item, CommentedBase) else 0
        while start and self._lines[start - 1].lstrip()[:1] in ("#", ""):
            if _is_inside(self._lines[start - 1], item):
                break
            start -= 1
        return "".join(f"{line}\n" for line in self._lines[start:end])


def _is_inside(line: str, item: Any) -> bool:
    """Return whether a comment is indented further than the keys of an item, and so ends the item above it."""
    return isinstance(item, CommentedBase) and line.find("#") > item.lc.col


def set_value(target: CommentedMap, key: str, value: Any, *, before: str | None = None) -> None:
    """Set a key. A new key comes last, unless the map has the key ``before``."""
    _remove_trailing_lines(value)
    if target.fa.flow_style():
        value = _unfold(value)
    if key not in target and before in target:
        target.insert(list(target).index(before), key, value)
        return
    is_last = key not in target or key == list(target)[-1]
    following = _remove_trailing_lines(target) if is_last else ""
    target[key] = value
    _add_trailing_lines(target, following)


def _unfold(node: Any) -> Any:
    """Return a value for a place in braces or brackets. There, ruamel.yaml writes a bell character for each fold."""
    if isinstance(node, dict):
        return CommentedMap({key: _unfold(value) for key, value in node.items()})
    if isinstance(node, list):
        return CommentedSeq(map(_unfold, node))
    return str(node) if isinstance(node, FoldedScalarString) else node


def remove_item(target: CommentedSeq, index: int) -> None:
    """Remove an item from a list, and keep the comments below it."""
    following = _remove_lines_below(target, index)
    del target[index]
    if index < len(target) and following:
        target.ca.items.setdefault(index, [None] * 4)[_ABOVE] = [_build_token(following)]
    else:
        _add_trailing_lines(target, following)


def _remove_trailing_lines(node: Any) -> str:
    """Remove and return the comments and blank lines between a map or a list and whatever follows it."""
    if not isinstance(node, CommentedMap | CommentedSeq) or not node or node.fa.flow_style():
        return ""
    lines = _remove_lines_below(node, _get_last_key(node))
    lines += "".join(_format_token(token) for token in node.ca.end)
    node.ca.end = []
    return lines


def _remove_lines_below(node: CommentedMap | CommentedSeq, key: Any) -> str:
    value = node[key]
    lines = _remove_trailing_lines(value)
    comments = node.ca.items.get(key)
    position = _AFTER_VALUE if isinstance(node, CommentedMap) else _AFTER_ITEM
    token = comments[position] if comments else None
    if token is None:
        return lines
    if isinstance(value, FoldedScalarString | LiteralScalarString):  # These end with their own line break.
        comments[position] = None
        return lines + _format_token(token)
    same_line, _, below = str(token.value).partition("\n")
    token.value = f"{same_line}\n"
    return lines + below


def _add_trailing_lines(node: CommentedMap | CommentedSeq, lines: str) -> None:
    if not lines or not node:
        return
    key = _get_last_key(node)
    value = node[key]
    if isinstance(value, CommentedMap | CommentedSeq) and value and not value.fa.flow_style():
        _add_trailing_lines(value, lines)
        return
    comments = node.ca.items.setdefault(key, [None] * 4)
    position = _AFTER_VALUE if isinstance(node, CommentedMap) else _AFTER_ITEM
    if comments[position] is not None:
        comments[position].value += lines
    elif isinstance(value, FoldedScalarString | LiteralScalarString):
        comments[position] = _build_token(lines)
    else:
        comments[position] = _build_token(f"\n{lines}")


def _get_last_key(node: CommentedMap | CommentedSeq) -> Any:
    return list(node)[-1] if isinstance(node, CommentedMap) else len(node) - 1


def _build_token(lines: str) -> CommentToken:
    return CommentToken(lines, CommentMark(0))


def _format_token(token: CommentToken) -> str:
    return str(token.value if token.value.startswith("\n") else " " * token.column + token.value)
