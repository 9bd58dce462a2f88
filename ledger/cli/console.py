"""A console that wraps long messages without splitting words.

A terminal breaks a long line at the edge of the window, even in the middle of a word. The Rich library also splits
commands, paths and checksums, which makes them hard to copy. This console breaks lines only at spaces, and never inside
backticks. Output to a pipe or a log file is not wrapped.
"""

import re
from typing import Any

from rich.cells import cell_len
from rich.console import Console
from rich.text import Text

_WORD = re.compile(r"(?:`[^`]*`|[^ ])+")
"""A word. A command in backticks counts as one word."""


class MessageConsole(Console):
    """A console that wraps text at word boundaries when ``soft_wrap`` is set and the output is a terminal."""

    def print(self, *objects: Any, **options: Any) -> None:
        """Print as Rich does. Pass ``no_wrap=True`` for a line that people copy, such as a command."""
        is_soft_wrapped = options.get("soft_wrap", self.soft_wrap)
        if is_soft_wrapped and not options.get("no_wrap") and self.file.isatty():
            objects = tuple(self._wrap(item) if isinstance(item, str | Text) else item for item in objects)
        super().print(*objects, **options)

    def _wrap(self, message: str | Text) -> Text:
        text = Text(message) if isinstance(message, str) else message
        width = self.width
        if all(cell_len(line) <= width for line in text.plain.split("\n")):
            return text
        lines = []
        for line in text.split(allow_blank=True):
            lines += _wrap_line(line, width)
        return Text("\n").join(lines)


def _wrap_line(line: Text, width: int) -> list[Text]:
    """Split a line into lines with the same indentation. A word that is wider than ``width`` stays whole."""
    plain = line.plain
    indent = len(plain) - len(plain.lstrip(" "))
    parts = []
    start = end = indent
    for word in _WORD.finditer(plain):
        if end > start and indent + cell_len(plain[start : word.end()]) > width:
            parts.append(line[start:end])
            start = word.start()
        end = word.end()
    parts.append(line[start:])  # With its trailing space, which a prompt needs.
    return [Text.assemble(" " * indent, part) for part in parts]
