"""Turn the bytes of a user's file into text. Every reader uses this module, so that all accept the same files."""

import codecs
import re
from pathlib import Path

_BYTE_ORDER_MARKS = {
    codecs.BOM_UTF32_LE: "UTF-32LE",  # It starts with the mark of UTF-16, so it comes first.
    codecs.BOM_UTF32_BE: "UTF-32BE",
    codecs.BOM_UTF16_LE: "UTF-16LE",
    codecs.BOM_UTF16_BE: "UTF-16BE",
    codecs.BOM_UTF8: "UTF-8",
}
_MARK_AT_LINE_START = re.compile(r"\ufeff(?<![^\r\n]\ufeff)\ufeff*")
"""Files that were concatenated have a mark at the start of each part. The mark comes first for a fast search."""


class UndecodableTextError(ValueError):
    """Some bytes are invalid in a file's encoding. The message is a clause, and never quotes the file (G12).

    Attributes:
        line: The number of the first line with such bytes, from 1.
        encoding: The encoding that was used.
        is_marked: Whether a byte order mark declares the encoding, so that no setting can change it.
    """

    def __init__(self, line: int, encoding: str, *, is_marked: bool) -> None:
        super().__init__(f"line {line} is not {encoding} text")
        self.line = line
        self.encoding = encoding
        self.is_marked = is_marked


def decode_text(content: bytes, encoding: str = "UTF-8") -> str:
    """Return the text of a file without byte order marks. A mark overrides ``encoding``.

    Raises:
        UndecodableTextError: The bytes are invalid.
        LookupError: The encoding is unknown.
    """
    marked_encoding = _find_marked_encoding(content)
    if marked_encoding:
        encoding = marked_encoding
    elif _is_single_byte(encoding) and _has_utf8_characters(content):
        # A single-byte encoding accepts almost any bytes, so "Zürich" would become "ZÃ¼rich" once it is saved as UTF-8.
        encoding = "UTF-8"
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as exc:
        valid_text = _unify_line_breaks(exc.object[: exc.start].decode(encoding))
        line = valid_text.count("\n") + 1
        raise UndecodableTextError(line, encoding, is_marked=marked_encoding is not None) from None
    return _MARK_AT_LINE_START.sub("", text)


def read_text_file(path: Path) -> str:
    """Return the text of a file, with a line feed for each line break.

    Raises:
        OSError: The file cannot be read.
        UndecodableTextError: The file is neither UTF-8, nor in the encoding of its byte order mark.
    """
    return _unify_line_breaks(decode_text(path.read_bytes()))


def _find_marked_encoding(content: bytes) -> str | None:
    for mark, encoding in _BYTE_ORDER_MARKS.items():
        if content.startswith(mark):
            return encoding
    has_appended_utf8 = b"\n" + codecs.BOM_UTF8 in content  # Any other encoding would garble that part.
    return "UTF-8" if has_appended_utf8 else None


def _is_single_byte(encoding: str) -> bool:
    every_byte = bytes(range(256))
    is_utf8 = codecs.lookup(encoding).name == "utf-8"
    return not is_utf8 and len(every_byte.decode(encoding, errors="replace")) == len(every_byte)


def _has_utf8_characters(content: bytes) -> bool:
    """Return whether some bytes are valid UTF-8, and more than ASCII."""
    try:
        return not content.decode().isascii()
    except UnicodeDecodeError:
        return False


def _unify_line_breaks(text: str) -> str:
    return text.replace("\r\n", "\n").replace("\r", "\n")
