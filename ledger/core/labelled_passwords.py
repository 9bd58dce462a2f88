"""Recognise a password that a text labels as one, as in ``iLO password: Vx7-made-up`` (ADR 0094).

This is a heuristic. Many notes only say where a password is kept, or when it was changed. The word after the label
therefore counts only if it has six characters, a letter and a digit, and does not point to something else.

The texts are untrusted. Every repetition in the search has a limit, so its time is linear in the length of the text.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any

_MIN_LENGTH = 6
_NAME = r"""
    pass[ _-]?(?:word|phrase|code) | passwd | pwd | psk | secret | pre-?shared[ _-]?key
    | (?<![a-z])pw  # Only as a word, because the letters also end other words.
    | snmp(?:v[12]c?)? (?:[ _-]r[ow])? [ _-]?community (?:[ _-]string)?  # BGP has communities too.
"""
_OWNER = r"[ ]?\([^()\n]{1,30}\) | [ ]for[ ][^\s:=]{1,30}"
"""Whose password it is, as in ``password (root)``."""
_CLOSING_MARKUP = r"""[\\"'*`]{0,3}"""
"""JSON or Markdown can close the label before the colon."""
_SEPARATOR = r"[^\S\n]{0,40}+ (?: => | [:=] ) (?: \*\*(?=\s) )? \s{0,40}+"
"""The colon, after which Markdown can also close the label."""
_NEXT_WORD = r"(?= (?P<word> \S{1,100} ) )"
"""The word is not consumed, because it may be the next label."""
_LABEL = re.compile(
    f"(?:{_NAME}) (?:{_OWNER})? {_CLOSING_MARKUP} {_SEPARATOR} {_NEXT_WORD}", re.IGNORECASE | re.VERBOSE
)
_PUNCTUATION = "\\\"'`“”‘’.,;:"
_WORD_REST = re.compile(r"\S*")

_PLACEHOLDER = re.compile(r"<.*> | \{.*\} | \[.*\] | \(.*\) | \{\{.* | \$\{.* | \$[A-Z_][A-Z0-9_]* | \*+", re.VERBOSE)
_POINTER = re.compile(
    r"""
    [a-z][a-z0-9+]*://.*  # A URL.
    | (?: [~.]{0,2}/ | [A-Z]:\\ | (?i:vault|kv|secrets?)[:/] ) [\w.\#@/\\-]+  # A path that is plain from its start.
    | [\w.:-]+ [/\\] [\w.-]+ [/\\] [\w.\#@/\\-]+  # Any other needs three parts, because admin/s3cret has two.
    | [A-Z]+-\d+ | (?:CHG|INC|REQ|RITM|TASK)\d+  # A ticket.
    | \d{4}-\d\d-\d\dT[\d:.+Z-]+ | \d\d?-[A-Za-z]{3}-\d{2,4} | \d{4}-?Q[1-4]  # A date.
    """,
    re.VERBOSE,
)


def list_passwords(value: Any) -> list[str]:
    """Return the labelled passwords in a text, or in the texts and keys of a JSON value.

    >>> list_passwords(["iLO password: Vx7-made-up", "secret: rotated in May"])
    ['Vx7-made-up']
    """
    passwords = []
    pending = [value]  # Source data can be nested too deeply for recursion.
    while pending:
        item = pending.pop()
        if isinstance(item, str):
            passwords += [label["word"].strip(_PUNCTUATION) for label in _find_labels(item)]
        elif isinstance(item, list | tuple):
            pending += item
        elif isinstance(item, Mapping):
            pending += [*item.keys(), *item.values()]
    return passwords


def has_password(text: str) -> bool:
    """Return whether a text has a labelled password."""
    if ":" not in text and "=" not in text:  # As in most texts, which saves the search.
        return False
    return next(_find_labels(text), None) is not None


def mask_passwords(text: str, mask: str) -> str:
    """Return a text with ``mask`` in place of each labelled password."""
    parts = []
    position = 0
    for label in _find_labels(text):
        start = label.start("word")
        if start >= position:  # Otherwise it is a part of the word that was just masked.
            parts += [text[position:start], mask]
            rest = _WORD_REST.match(text, start)
            position = rest.end() if rest else start
    return "".join([*parts, text[position:]])


def is_password_like(word: str) -> bool:
    """Return whether a word could be a password, rather than prose, a placeholder, a path, a ticket or a date."""
    word = word.strip(_PUNCTUATION)
    if len(word) < _MIN_LENGTH or not any(map(str.isdigit, word)) or not any(map(str.isalpha, word)):
        return False
    if is_placeholder(word):
        return False
    return _POINTER.fullmatch(word.strip("()")) is None


def is_placeholder(text: str) -> bool:
    """Return whether a text only stands for a secret, as ``{{ root_password }}`` and ``********`` do."""
    return _PLACEHOLDER.fullmatch(text.strip()) is not None


def _find_labels(text: str) -> Iterator[re.Match[str]]:
    for label in _LABEL.finditer(text):
        if is_password_like(label["word"]):
            yield label
