"""The names that suggest a secret. ``init`` maps no column with such a name, and ``refuse_secrets`` no such key."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

_SECRET = re.compile(
    r"pass(word|wd|phrase)|secret|token|credential|(?<![a-z])(psk|pwd|pass|pin)(?![a-z])"
    r"|snmp.*community|(?<![a-z])r[ow].?community|community.?string|snmp.?r[ow]$|(bgp|ospf|isis|auth).?md5"
    r"|(auth|api|access|private|shared|encryption|licen[cs]e|md5).?key|(?<![a-z])keys?$|plaintext|ciphertext"
)


def is_secret(name: str) -> bool:
    """Return whether a column, a key or an endpoint is named like a password, a token or a key."""
    return _SECRET.search(name.lower()) is not None


def find_secret_key(value: Any) -> str | None:
    """Return a key that is named like a secret, at any depth of a JSON value, or None if it has none."""
    pending = [value]  # Source data can be nested too deeply for recursion.
    while pending:
        item = pending.pop()
        if isinstance(item, Mapping):
            for key in map(str, item):
                if is_secret(key):
                    return key
            pending.extend(item.values())
        elif isinstance(item, list | tuple):
            pending.extend(item)
    return None
