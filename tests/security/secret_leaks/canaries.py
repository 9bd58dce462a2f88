"""The planted secrets and their encodings."""

from __future__ import annotations

import base64
import html
import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from urllib.parse import quote

TOKEN = "CANARY-tok/9f27+b1c4=d0"
"""The destination's API token, from the environment, a file, or a sync's own configuration."""

USER_INFO = "CANARY-url-7d1e55aa"
QUERY = "CANARY-query-0b9c21ff"
PROXY = "CANARY-proxy-4e8d10bb"
OTHER_VARIABLE = "CANARY-variable-93af77cc"
DSN = "CANARY-dsn-2c6b88dd"
SOURCE_PASSWORD = "CANARY-source-51e2f0ee"
STORED_PASSWORD = "CANARY-stored-8a3d4c11"
MANIFEST = "CANARY-manifest-6f70b922"

PLANTED = {
    "token": TOKEN,
    "user info of an address": USER_INFO,
    "query of an address": QUERY,
    "proxy": PROXY,
    "other variable": OTHER_VARIABLE,
    "database password": DSN,
    "password in a source row": SOURCE_PASSWORD,
    "password at the destination": STORED_PASSWORD,
    "extra key of a manifest": MANIFEST,
}


@dataclass(frozen=True)
class Leak:
    """An occurrence of a secret."""

    secret: str
    place: str
    around: str


def search(places: Iterable[tuple[str, bytes]], secrets: dict[str, str]) -> list[Leak]:
    """Return every occurrence of a secret, in any encoding."""
    needles = [(name, needle) for name, secret in secrets.items() for needle in iter_encodings(secret)]
    leaks = []
    for place, data in places:
        for name, needle in needles:
            index = data.find(needle)
            if index >= 0:
                leaks.append(Leak(name, place, repr(data[max(index - 60, 0) : index + 90])))
    return leaks


def iter_encodings(secret: str) -> Iterator[bytes]:
    """Yield the secret as plain text, UTF-16, hex, URL, JSON, HTML and Base64 at each alignment.

    Twelve characters of plain text count as a leak, because truncation must not leave a usable part.
    """
    yield secret[:12].encode()
    yield secret[-12:].encode()
    yield secret.encode("utf-16-le")
    yield secret.encode().hex().encode()
    yield quote(secret, safe="").encode()
    yield json.dumps(secret)[1:-1].replace("/", "\\/").encode()
    yield html.escape(secret).encode()
    for before in range(3):
        encoded = base64.b64encode(b"?" * before + secret.encode()).decode()
        yield encoded[4 if before else 0 : len(encoded) // 4 * 4 - 4].encode()
