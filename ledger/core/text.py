"""Prepare text for display.

This module escapes and truncates text, redacts URLs, suggests spellings, and formats counts and durations.

Text from a source, a file or a destination is never printed raw. Control characters, bidirectional overrides,
zero-width characters and unusual spaces are escaped, so that a value cannot imitate a different value or overwrite the
output.
"""

import difflib
import json
import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import datetime

MAX_TEXT_LENGTH = 8_000
"""Maximum length of one field of an error, in characters."""

_MAX_TITLE_NAME_LENGTH = 60
_SUFFIX_LENGTH = 40
"""Characters reserved for the "… (N characters)" suffix of truncated text."""

_INVISIBLE_CATEGORIES = frozenset({"Cc", "Cf", "Cs", "Co", "Cn", "Zl", "Zp", "Zs"})
_BLANK_CHARS = frozenset("\u034f\u115f\u1160\u2800\u3164\uffa0")
"""Characters that count as letters, marks or symbols, but show nothing."""
_USER_INFO = re.compile(r"://[^/?#\s]*@")
_QUERY_START = re.compile(r"[?#](?!query-sha256=[0-9a-f]{64}(?![0-9A-Za-z&=%]))")
_TRAILING_PUNCTUATION = "'\"`,;:.)]}>"
"""Characters that may follow a URL in a sentence without being part of it."""
_NON_ASCII = re.compile("[\x7f-\U0010ffff]")
# A quotation that is never closed runs to the end. Retrying at each later quote would take quadratic time.
_QUOTATION_OR_GAP = re.compile(
    r"""
    (?<!\w)'.*?(?:'(?!\w)|$)  # A name. The apostrophe in "the source's ids" does not start one.
    | "(?:\\.|[^"\\])*"?      # A value, or the reason that a person gave.
    | `[^`]*`?                # A command.
    | \([^()]*\)
    | \b[A-Z]\.\              # An initial, as in "J. Smith".
    | (?P<gap>(?<=\.)\ (?=[A-Z0-9]))
    """,
    re.VERBOSE | re.DOTALL,
)


def escape_text(text: str) -> str:
    """Replace control and invisible characters with Unicode escapes."""
    if text.isascii() and text.isprintable():
        return text
    escapes = {ord(char): _escape_char(char) for char in set(text) if is_invisible(char)}
    return text.translate(escapes)


def is_invisible(char: str) -> bool:
    """Return whether a character shows nothing. The plain space does not count."""
    return char != " " and (unicodedata.category(char) in _INVISIBLE_CATEGORIES or char in _BLANK_CHARS)


def _escape_char(char: str) -> str:
    code = ord(char)
    return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"


def shorten_text(text: str, limit: int = MAX_TEXT_LENGTH) -> str:
    """Escape ``text`` and truncate it to at most ``limit`` characters. Escaping can make it longer."""
    if len(text) <= limit:
        escaped = escape_text(text)
        if len(escaped) <= limit:
            return escaped
    if limit < 2 * _SUFFIX_LENGTH:
        return f"{escape_text(text[:limit])[: limit - 1]}…"
    length = limit - _SUFFIX_LENGTH
    return f"{escape_text(text[:length])[:length]}… ({len(text):,} characters)"


def cut_middle(name: str) -> str:
    """Shorten a long name for a title. Its end stays, because that is where the names of ports and cables differ."""
    if len(name) <= _MAX_TITLE_NAME_LENGTH:
        return name
    half = _MAX_TITLE_NAME_LENGTH // 2
    return f"{name[: half - 1]}…{name[-half:]}"


def shorten_names(names: Iterable[str]) -> dict[str, str]:
    """Return a short form of each name of one title. Names that would then read the same stay whole."""
    short_names = {name: cut_middle(name) for name in names}
    uses = Counter(short_names.values())
    return {name: short if uses[short] == 1 else name for name, short in short_names.items()}


def sanitize_message(text: str) -> str:
    """Escape and truncate ``text``, and redact the user info, query and fragment of any URL in it (G12).

    Errors quote invalid input, and a URL with credentials can be pasted into any field.
    """
    if "://" in text:
        text = re.sub(r"\S+", _redact_query, _USER_INFO.sub("://…@", text))
    return shorten_text(text)


def _redact_query(match: re.Match[str]) -> str:
    """Redact the query or fragment of a URL in the matched word. A query fingerprint is kept."""
    word = match.group()
    scheme_end = word.find("://")
    query = None if scheme_end < 0 else _QUERY_START.search(word, scheme_end)
    if query is None:
        return word
    tail = word[query.end() :]
    secret = tail.rstrip(_TRAILING_PUNCTUATION)
    return f"{word[: query.end()]}…{tail[len(secret) :]}" if secret else word


def escape_json(text: str) -> str:
    """Return an equivalent JSON document with control and invisible characters escaped.

    JSON only requires escapes below U+0020, but terminals also act on U+007F to U+009F and on bidirectional overrides.
    """
    return text if text.isascii() and "\x7f" not in text else _NON_ASCII.sub(_escape_json_char, text)


def _escape_json_char(match: re.Match[str]) -> str:
    char = match.group()
    return json.dumps(char).strip('"') if is_invisible(char) else char


_MIN_SIMILARITY = 0.75
"""Accepts a swapped or missing letter, but not ``description`` for ``destination``."""

_MAX_NAME_LENGTH = 80
"""Longer names get no suggestion, because comparison takes quadratic time."""


_MIN_AFFIX_LENGTH = 3
"""Shortest name that is matched as a prefix or suffix, such as ``dir`` for ``directory``."""


def with_close_match(name: str, known: Iterable[str]) -> str:
    """Return ``name``, followed by "(did you mean ...?)" if :func:`find_close_match` finds a known name."""
    close = find_close_match(name, known)
    return name if close is None else f"{name} (did you mean {close}?)"


def find_close_match(name: str, known: Iterable[str]) -> str | None:
    """Return the known name that is most like ``name``, or else the only one that starts or ends with it, if any."""
    names = list(known)
    if len(name) > _MAX_NAME_LENGTH:
        return None
    close = difflib.get_close_matches(name, names, n=1, cutoff=_MIN_SIMILARITY) or _find_affix_matches(name, names)
    return close[0] if len(close) == 1 else None


def _find_affix_matches(name: str, known: Iterable[str]) -> list[str]:
    affix = name.casefold()
    if len(affix) < _MIN_AFFIX_LENGTH:
        return []
    return [
        candidate
        for candidate in known
        if candidate.casefold().startswith(affix) or candidate.casefold().endswith(affix)
    ]


def format_count(count: int, noun: str) -> str:
    """Format a count with a noun that has a regular plural, such as "1,200 objects"."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def make_plural(noun: str) -> str:
    """Return the plural of a regular English noun."""
    if re.search("[^aeiou]y$", noun):
        return noun.removesuffix("y") + "ies"
    return noun + ("es" if noun.endswith(("s", "x", "ch", "sh")) else "s")


def format_sources(*names: str) -> str:
    """Return ``source 'assets'`` or ``sources 'east' and 'west'``. A bare name could be read as an ordinary word."""
    noun = "source" if len(names) == 1 else "sources"
    quoted = [f"'{name}'" for name in names]
    return f"{noun} {' and '.join(quoted)}"


def quote_reason(reason: str) -> str:
    """Quote the reason that a person gave, so that no part of the reason can pass for a message of apply-ledger."""
    return shorten_text(json.dumps(reason, ensure_ascii=False))


def join_phrases(phrases: Sequence[str]) -> str:
    """Join one or more phrases as in "a, b and c"."""
    *others, last = phrases
    return f"{', '.join(others)} and {last}" if others else last


def join_examples(
    examples: Sequence[str], total: int, separator: str = ", ", *, last_separator: str | None = None
) -> str:
    """Join the first items of a longer list, and count the other items, as in "a, b, and 1,200 more".

    Some results are recorded in plans and in the ledger, so keep the wording stable.

    Args:
        examples: The items to show.
        total: The length of the whole list. Nothing is counted if ``examples`` is the whole list.
        separator: The text between two examples.
        last_separator: The text before "and", if it differs from ``separator``.
    """
    text = separator.join(examples)
    omitted = total - len(examples)
    if omitted <= 0:
        return text
    if last_separator is None:
        last_separator = separator
    return f"{text}{last_separator}{format_omitted(omitted)}"


def format_omitted(count: int) -> str:
    """Count the items that a truncated list does not show, as in "and 1,200 more"."""
    return f"and {count:,} more"


def join_reasons(reasons: Iterable[str]) -> str:
    """Join clauses as separate sentences. The result is a clause again: it starts as given, and has no full stop."""
    text = ""
    for reason in reasons:
        text += f". {reason[:1].upper()}{reason[1:]}" if text else reason
    return text


def split_sentences(message: str) -> list[str]:
    """Return the sentences of a message, so that a terminal can give each sentence its own line.

    Messages are stored on one line, because line breaks are escaped. A full stop inside quotes, backticks or
    parentheses, as in ``'St. Louis'``, does not end a sentence. The result has at least one item.
    """
    sentences = []
    start = 0
    for match in _QUOTATION_OR_GAP.finditer(message):
        if match["gap"]:
            sentences.append(message[start : match.start()])
            start = match.end()
    sentences.append(message[start:])
    return sentences


def format_rate(per_second: float) -> str:
    """Format a rate, with decimals only if it is low."""
    return f"{per_second:,.0f}" if per_second >= 10 else f"{round(per_second, 2):.2g}"


_UNITS = ((86400, "d"), (3600, "h"), (60, "min"), (1, "s"))


def format_age(value: datetime, now: datetime) -> str:
    """Format the age of a timestamp. A timestamp in the future reads "just now"."""
    seconds = (now - value).total_seconds()
    return "just now" if seconds < 1 else f"{format_duration(seconds)} ago"


def format_duration(seconds: float) -> str:
    """Format a duration with at most two units: ``3 h 12 min``, ``4.2 s``, ``870 ms``."""
    if seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    if seconds < 10:
        return f"{seconds:.1f} s"
    rest = round(seconds)
    counts: list[tuple[int, str]] = []
    for size, unit in _UNITS:
        count, rest = divmod(rest, size)
        if count or counts:  # Start at the largest unit that is needed.
            counts.append((count, unit))
    return " ".join(f"{count:,} {unit}" for count, unit in counts[:2] if count)
