"""The names that suggest a secret. ``init`` maps no column with such a name, and ``refuse_secrets`` no such key."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

_SECRET = re.compile(
    r"pass(word|wd|phrase)|secret|token|credential|(?<![a-z])(psk|pwd|pass|pin)(?![a-z])"
    r"|snmp.*community|(?<![a-z])r[ow].?community|community.?string|snmp.?r[ow]$|(bgp|ospf|isis|auth).?md5"
    r"|(auth|api|access|private|shared|encryption|licen[cs]e|md5).?key|(?<![a-z])keys?$|plaintext|ciphertext"
)
_WORD_START = re.compile(r"(?<=[a-z])(?=[A-Z])")


def is_secret(name: str) -> bool:
    """Return whether a column, a key or an endpoint is named like a password, a token or a key."""
    spellings = (name, _WORD_START.sub("_", name))  # The capital can start a word, as in adminPass, or not: PassWord.
    return any(_SECRET.search(spelling.lower()) for spelling in spellings)


def find_secret_key(value: Any) -> str | None:
    """Return a key that is named like a secret, at any depth of a JSON value, or None if it has none.

    Text that is JSON is searched too. A key with spaces may be a line of a configuration, and so contain the secret.
    Only its first word is returned.
    """
    pending = [value]  # Source data can be nested too deeply for recursion.
    while pending:
        item = pending.pop()
        if isinstance(item, Mapping):
            for key in map(str, item):
                if is_secret(key):
                    first_word, *rest = key.split()
                    return f"{first_word} ..." if rest else key
            pending.extend(item.values())
        elif isinstance(item, list | tuple):
            pending.extend(item)
        elif isinstance(item, str) and item.lstrip().startswith(("{", "[")):
            with suppress(ValueError, RecursionError):
                pending.append(json.loads(item))
    return None
