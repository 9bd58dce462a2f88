"""A printer that indents and wraps the lines of a plan review, and writes them to the console in batches."""

from collections.abc import Sequence

from rich.console import Console, RenderableType
from rich.padding import Padding
from rich.text import Text

from ledger.core.text import split_sentences

BUFFER_LINES = 200
"""The number of lines per console call. Printing lines one by one is several times slower."""


def format_message(message: str, *, prefix: str = "") -> list[Text]:
    """Return a line for each sentence of a message. The first line has ``prefix``, and the others are indented."""
    first, *others = split_sentences(message)
    lines = [Text(prefix + first)]
    for sentence in others:
        lines.append(Text(f"  {sentence}"))
    return lines


class Printer:
    """A line buffer. Call :meth:`flush` or :meth:`finish` to print the remaining lines."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._width = console.width
        self._pending: list[Text] = []

    def add_line(self, text: Text, indent: int = 0) -> None:
        """Add an indented line, wrapping it if necessary."""
        if indent + text.cell_len > self._width:
            own_indent = len(text) - len(text.plain.lstrip(" "))
            self._add_wrapped(Padding(text[own_indent:], (0, 0, 0, indent + own_indent), expand=False))
            return
        self._pending.append(Text(" " * indent).append_text(text) if indent else text)
        if len(self._pending) >= BUFFER_LINES:
            self.flush()

    def add_blank(self) -> None:
        """Add an empty line."""
        self._pending.append(Text())

    def add_section(self, title: str, style: str, lines: Sequence[Text]) -> None:
        """Add a title, indented lines and an empty line. Without lines, add nothing."""
        if lines:
            self.add_line(Text(title, style=style))
            for line in lines:
                self.add_line(line, 2)
            self.add_blank()

    def add_block(self, content: RenderableType, indent: int) -> None:
        """Add an indented block followed by an empty line."""
        self._add_wrapped(Padding(content, (0, 0, 1, indent), expand=False))

    def finish(self, text: Text) -> None:
        """Add a final line that is never wrapped, and flush."""
        self._pending.append(text)
        self.flush()

    def flush(self) -> None:
        """Print the buffered lines."""
        if self._pending:
            # The lines are already wrapped.
            self._console.print(Text("\n").join(self._pending), soft_wrap=True)
            self._pending = []

    def _add_wrapped(self, content: RenderableType) -> None:
        """Wrap the content and strip the padding that rich adds to each line."""
        for segments in self._console.render_lines(content, pad=False):
            line = Text.assemble(*((segment.text, segment.style or "") for segment in segments))
            line.rstrip()
            self._pending.append(line)
        if len(self._pending) >= BUFFER_LINES:
            self.flush()
