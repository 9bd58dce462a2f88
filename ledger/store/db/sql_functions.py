"""Expected definitions of the database functions, parsed from the migrations.

``verify`` compares them with the database to detect a replaced function. PostgreSQL stores ``begin atomic`` bodies as
parse trees that differ between versions, so only the other attributes of those functions are compared.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache

from ledger.store.db.sql_files import load_migrations

_FUNCTION_STATEMENT = re.compile(
    r"^create (?:or replace )?function ledger\.(?P<name>\w+)\s*\((?P<head>.*?)"
    r"^(?:as \$\$(?P<body>.*?)\$\$|begin atomic$)"
    r"|^(?:drop function|alter function(?= \S+ rename to )) ledger\.(?P<dropped>\w+)",
    re.DOTALL | re.MULTILINE,
)
_LANGUAGE = re.compile(r"\blanguage (\w+)")
_SETTING = re.compile(r"\bset (\w+) = (.*?)(?=\s+set \w+ =|\s*\Z)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class SqlFunction:
    """The attributes of a function as stored in ``pg_proc``."""

    body: str
    language: str
    security_definer: bool
    settings: frozenset[str]


@cache
def load_expected_functions() -> Mapping[str, SqlFunction]:
    """Return the latest definition of each function in the ``ledger`` schema, by name."""
    functions: dict[str, SqlFunction] = {}
    for migration in load_migrations():
        for match in _FUNCTION_STATEMENT.finditer(migration.text):
            if match["dropped"]:
                functions.pop(match["dropped"], None)
            else:
                functions[match["name"]] = _parse_function(match["head"], match["body"])
    return functions


def _parse_function(head: str, body: str | None) -> SqlFunction:
    language = _LANGUAGE.search(head)
    return SqlFunction(
        body=body or "",
        language=language[1] if language else "sql",
        security_definer="security definer" in head,
        settings=frozenset(f"{name}={value}" for name, value in _SETTING.findall(head)),
    )
