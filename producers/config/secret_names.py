"""Detect the columns and keys of a source that hold secrets.

The rules for recognising a secret by its name are in :mod:`ledger.core.secret_names`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from itertools import chain
from typing import Any

from ledger.core.secret_names import is_community, is_enable, is_enable_password, is_secret_name
from ledger.plan.describe import looks_secret
from ledger.plan.values import is_blank
from producers.config.paths import KEY_COLUMN

_SNMP_COLUMN = re.compile(
    r"snmp|^(auth|crypto|priv).?(pass|algo|level|protocol)|^security.?(name|level)|^sys.?(name|descr|object.?id)$"
    r"|^(bulk|max_repetitions|chassis_id)$"  # All that Zabbix and NAPALM have beside a community.
)


def is_secret(name: str) -> bool:
    """Return whether a column, a key or an endpoint is named like a password, a token or a key."""
    if name.rpartition(".")[2] == KEY_COLUMN:  # The name of a row.
        return False
    return is_secret_name(name)


def may_be_secret(name: str) -> bool:
    """Return whether :func:`is_secret_column` can be true for a name."""
    return is_secret(name) or is_community(name) or is_enable(name)


def is_secret_column(name: str, values: Collection[Any], neighbours: Iterable[str]) -> bool:
    """Return whether a column holds secrets.

    For two names, the answer also depends on the data. A ``community`` beside SNMP columns is a password, unless its
    values are BGP communities. ``enable`` is a password, as in Oxidized, unless its values are flags.

    Args:
        name: The column or key.
        values: Some of its values. Blank ones are ignored.
        neighbours: The names of the columns beside it, and of the table or the object that has them.
    """
    if is_secret(name):
        return True
    filled = [value for value in values if not is_blank(value)]
    if is_enable_password(name, filled):
        return True
    if is_community(name) and any(_SNMP_COLUMN.search(other.lower()) for other in neighbours):
        return not filled or looks_secret("community", filled)
    return False


def find_secret_key(value: Any, name: str = "") -> str | None:
    """Return a key that is named like a secret, at any depth of a JSON value, or None if it has none.

    Text that is JSON is searched too. A key with spaces may be a line of a configuration, and so contain the secret.
    Only its first word is returned. ``name`` is the name of the column or field that has the value.
    """
    pending: list[tuple[str, Any]] = [(name, value)]  # Source data can be nested too deeply for recursion.
    while pending:
        parent_key, item = pending.pop()
        if isinstance(item, Mapping):
            children = {str(key): child for key, child in item.items()}
            if key := _find_own_secret_key(children, parent_key):
                first_word, *rest = key.split()
                return f"{first_word} ..." if rest else key
            pending.extend(children.items())
        elif isinstance(item, list | tuple):
            pending.extend((parent_key, child) for child in item)
        elif isinstance(item, str) and item.lstrip().startswith(("{", "[")):
            with suppress(ValueError, RecursionError):
                pending.append((parent_key, json.loads(item)))
    return None


def _find_own_secret_key(item: Mapping[str, Any], parent_key: str) -> str | None:
    for key, value in item.items():
        if is_secret_column(key, [value], chain([parent_key], item)):
            return key
    macro = item.get("macro")  # Zabbix has pairs such as {"macro": "{$SNMP_COMMUNITY}", "value": "public"}.
    return macro if isinstance(macro, str) and is_secret(macro) else None
