"""Makes foreign text fit to be stored: secrets masked, characters escaped that PostgreSQL or UTF-8 cannot hold, cut.

The order matters: masking comes before cutting, or a cut could leave half a secret that no longer matches (FF37).
Escaping is for recorded messages only; data with such characters is refused elsewhere (FF19).
"""

from __future__ import annotations

import base64
import html
import json
import re
from collections.abc import Iterable
from urllib.parse import quote

from consumers.writer.state.recorder import cut, storable

_LEAST_ENCODED = 8
"""Characters of an encoded piece below which it could be anything."""


def spellings(secret: str) -> frozenset[str]:
    """The spellings that are looked for in any amount of text: plain, as JSON, percent-encoded, and in Base64.

    Base64 groups three bytes, so that a secret behind a user's name has three faces; the characters that it shares with
    its neighbours are left out.
    """
    return frozenset({secret, json.dumps(secret)[1:-1], quote(secret, safe="")} | _encoded(secret.encode()))


def letter_by_letter(secret: str) -> str:
    """A pattern for the secret, each of its letters written in any way, such as ``/``, ``%2F`` or ``&#47;``.

    Escapes of escapes are counted to a few, or a text of nothing but backslashes would be searched for minutes. Even so
    it takes its time: it is for the part of a text that is shown.
    """
    return "".join(map(_letter, secret))


def _letter(letter: str) -> str:
    code = ord(letter)
    digits = "".join(f"[{digit}{digit.upper()}]" if digit.isalpha() else digit for digit in f"{code:02x}")
    ways = [
        rf"\\{{0,8}}{re.escape(letter)}",
        rf"%(?:25){{0,3}}{digits}",
        rf"\\{{1,8}}(?:u00|x){digits}",
        rf"&#(?:0{{0,6}}{code}|[xX]0{{0,6}}{digits});",
        re.escape(html.escape(letter)),
    ]
    return f"(?:{'|'.join(ways)})"


def _encoded(secret: bytes) -> set[str]:
    found = set()
    for shift in range(3):
        whole = base64.b64encode(b"\0" * shift + secret).decode()
        piece = whole[-(-8 * shift // 6) : 8 * (shift + len(secret)) // 6]
        if len(piece) >= _LEAST_ENCODED:
            found |= {piece, piece.replace("+", "-").replace("/", "_")}
    return found


MASK = "[redacted]"
MAX_TEXT = 2000
"""Characters of one recorded message; a server that answers with a page of HTML must not fill the ledger."""

_LEAST_ECHO = 12
"""Characters of a secret from which on it is looked for in data: a shorter one may be an ordinary word."""

_WINDOW = 64 * 1024
"""Characters in which a credential is looked for by its place; far more than is kept, and still quick to search."""

_USER_INFO = re.compile(r"(?<=://)[^/\s@\"'<>]+@")
_HEADER = re.compile(
    r"(?i)\b(x-infrahub-key|authorization|proxy-authorization|cookie|set-cookie)(\W{1,6})[^\r\n,}\"']+"
)
_BEARER = re.compile(r"(?i)\b(bearer|basic)(\s+)[A-Za-z0-9._~+/=-]{6,}")
_PARAMETER = re.compile(
    r"(?i)\b((?:api[_-]?)?(?:token|key)|access_token|refresh_token|password|passwd|secret|signature)=[^&\s\"'<>]+"
)


class Redactor:
    """Masks the given secrets, in every spelling of theirs, and what is a credential by its place."""

    def __init__(self, secrets: Iterable[str] = ()) -> None:
        known = [secret for secret in secrets if secret]
        self._spellings = _longest_first(spelling for secret in known for spelling in spellings(secret))
        self._disguises = re.compile("|".join(map(letter_by_letter, known))) if known else None
        self._echoes = _longest_first(
            spelling for secret in known if len(secret) >= _LEAST_ECHO for spelling in spellings(secret)
        )

    def text(self, text: str, *, limit: int = MAX_TEXT) -> str:
        """``text`` masked, escaped and cut to ``limit`` characters; what is masked is not in a cut's digest either."""
        for spelling in self._spellings:
            text = text.replace(spelling, MASK)
        shown = text[:_WINDOW]
        if self._disguises is not None:
            shown = self._disguises.sub(MASK, shown)
        shown = _USER_INFO.sub(f"{MASK}@", shown)
        shown = _HEADER.sub(rf"\1\2{MASK}", shown)
        shown = _BEARER.sub(rf"\1\2{MASK}", shown)
        shown = _PARAMETER.sub(rf"\1={MASK}", shown)
        return cut(storable(shown), limit, whole=text if len(text) > _WINDOW else None)

    def holds_secret(self, text: str) -> bool:
        """Whether a known secret is in the text, in any spelling."""
        return self._disguises is not None and self._disguises.search(text) is not None

    def is_echoed_in(self, document: bytes) -> bool:
        """Whether a known secret is in a JSON document that is about to be used as data."""
        text = document.decode()
        if "\\u" in text:  # any letter may be written as its number; encoding again leaves one spelling
            text = json.dumps(json.loads(text), ensure_ascii=False)
        return any(spelling in text for spelling in self._echoes)


def _longest_first(found: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(set(found), key=lambda spelling: (-len(spelling), spelling)))
