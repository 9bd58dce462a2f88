"""Redaction of server text before it is stored or displayed.

Secrets are masked first. Then characters that PostgreSQL or UTF-8 cannot represent are escaped, and the text is
truncated. Truncating first could leave part of a secret that no longer matches (FF37). Only messages are escaped: plan
data with such characters is rejected (FF19).
"""

from __future__ import annotations

import base64
import html
import json
import re
from collections.abc import Iterable
from urllib.parse import quote

from consumers.writer.recorder import escape_unstorable, truncate_text

_MIN_BASE64_LENGTH = 8
"""Base64 fragments shorter than this would match unrelated text."""


def list_encodings(secret: str) -> frozenset[str]:
    """Return the secret in plain, JSON-escaped, percent-encoded and Base64 form.

    Base64 encodes groups of three bytes, so an embedded secret has three forms, depending on its offset. Characters
    that also depend on the surrounding text are omitted.
    """
    return frozenset({secret, json.dumps(secret)[1:-1], quote(secret, safe="")} | _encode_base64(secret.encode()))


def _build_secret_pattern(secret: str) -> str:
    """Return a regex that matches the secret however each character is escaped (``/``, ``%2F``, ``&#47;``).

    Nested escapes are limited to avoid catastrophic backtracking. The pattern is still slow, so use it only on text of
    limited length.
    """
    return "".join(map(_build_char_pattern, secret))


def _build_char_pattern(char: str) -> str:
    code = ord(char)
    digits = "".join(f"[{digit}{digit.upper()}]" if digit.isalpha() else digit for digit in f"{code:02x}")
    alternatives = [
        rf"\\{{0,8}}{re.escape(char)}",
        rf"%(?:25){{0,3}}{digits}",
        rf"\\{{1,8}}(?:u00|x){digits}",
        rf"&#(?:0{{0,6}}{code}|[xX]0{{0,6}}{digits});",
        re.escape(html.escape(char)),
    ]
    return f"(?:{'|'.join(alternatives)})"


def _encode_base64(secret: bytes) -> set[str]:
    fragments = set()
    for shift in range(3):
        encoded = base64.b64encode(b"\0" * shift + secret).decode()
        fragment = encoded[-(-8 * shift // 6) : 8 * (shift + len(secret)) // 6]
        if len(fragment) >= _MIN_BASE64_LENGTH:
            fragments |= {fragment, fragment.replace("+", "-").replace("/", "_")}
    return fragments


MASK = "[redacted]"
MAX_TEXT = 2000
"""Maximum length of a recorded message, so that an HTML error page cannot bloat the ledger."""

_MIN_ECHO_LENGTH = 12
"""Shorter secrets are not searched for in response data, because they may be ordinary words."""

_WINDOW = 64 * 1024
"""Number of characters searched with regexes: far more than is kept, but still fast."""

_USER_INFO = re.compile(r"(?<=://)[^/\s@\"'<>]+@")
_HEADER = re.compile(
    r"(?i)\b(x-infrahub-key|authorization|proxy-authorization|cookie|set-cookie)(\W{1,6})[^\r\n,}\"']+"
)
_BEARER = re.compile(r"(?i)\b(bearer|basic)(\s+)[A-Za-z0-9._~+/=-]{6,}")
_PARAMETER = re.compile(
    r"(?i)\b((?:api[_-]?)?(?:token|key)|access_token|refresh_token|password|passwd|secret|signature)=[^&\s\"'<>]+"
)


class Redactor:
    """Masks known secrets in any encoding, and anything that looks like a credential."""

    def __init__(self, secrets: Iterable[str] = ()) -> None:
        known = [secret for secret in secrets if secret]
        self._variants = _sort_longest_first(variant for secret in known for variant in list_encodings(secret))
        self._secret_pattern = re.compile("|".join(map(_build_secret_pattern, known))) if known else None
        self._echo_variants = _sort_longest_first(
            variant for secret in known if len(secret) >= _MIN_ECHO_LENGTH for variant in list_encodings(secret)
        )

    def text(self, text: str, *, limit: int = MAX_TEXT) -> str:
        """Mask, escape and truncate ``text``. The digest that marks a truncation covers the masked text."""
        for variant in self._variants:
            text = text.replace(variant, MASK)
        masked = text[:_WINDOW]
        if self._secret_pattern is not None:
            masked = self._secret_pattern.sub(MASK, masked)
        masked = _USER_INFO.sub(f"{MASK}@", masked)
        masked = _HEADER.sub(rf"\1\2{MASK}", masked)
        masked = _BEARER.sub(rf"\1\2{MASK}", masked)
        masked = _PARAMETER.sub(rf"\1={MASK}", masked)
        return truncate_text(escape_unstorable(masked), limit, whole=text if len(text) > _WINDOW else None)

    def contains_secret(self, text: str) -> bool:
        """Return whether ``text`` contains a known secret, even if escaped."""
        return self._secret_pattern is not None and self._secret_pattern.search(text) is not None

    def is_echoed_in(self, document: bytes) -> bool:
        """Return whether a JSON document contains a known secret."""
        text = document.decode()
        if "\\u" in text:  # Any character may be escaped. Encoding again normalizes that.
            text = json.dumps(json.loads(text), ensure_ascii=False)
        return any(variant in text for variant in self._echo_variants)


def _sort_longest_first(variants: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(set(variants), key=lambda variant: (-len(variant), variant)))
