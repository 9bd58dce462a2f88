"""Load the queries in ``sql/queries``, and bind their parameters.

A query with four or more parameters names them, as in ``where source = :source``. The driver only knows ``$1``, ``$2``
and so on, so each query is rewritten once. The values always travel apart from its text.

A query can use another as a subquery, as in ``select @queued_runs(b.id, $3)``. This lets one statement answer several
questions without repeating their SQL.
"""

import re
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

_QUERY_HEADER = re.compile(r"^-- name: ([a-z0-9_]+)\n", re.MULTILINE)
_ACTION_HEADER = re.compile(r"-- action: (.+)")
_SUBQUERY = re.compile(r"@(?P<name>[a-z0-9_]+)\((?P<arguments>[^()]*)\)")
_NUMBERED_PARAMETER = re.compile(r"\$(\d+)")
_TOKEN = re.compile(
    r"""
    --.*  # A comment, a string and a quoted identifier have no parameters.
    | '[^']*'
    | "[^"]*"
    | (?<![:\w]) : (?P<parameter> [a-z_][a-z0-9_]* )  # A cast has two colons.
    """,
    re.VERBOSE,
)


class NumberedQuery(NamedTuple):
    """The text of a query for the driver, with the names that ``$1``, ``$2`` and so on have replaced."""

    text: str
    parameters: tuple[str, ...]


def get_sql_dir() -> Path:
    """Return the SQL directory of the installed package or the source checkout."""
    packaged = Path(__file__).parent / "sql"
    return packaged if packaged.is_dir() else Path(__file__).parents[2] / "sql"


@cache
def load_queries() -> Mapping[str, str]:
    """Return the text of every query, by name."""
    queries: dict[str, str] = {}
    for path in sorted((get_sql_dir() / "queries").glob("*.sql")):
        _preamble, *parts = _QUERY_HEADER.split(path.read_text(encoding="utf-8"))
        for name, text in zip(parts[::2], parts[1::2], strict=True):
            if name in queries:
                raise ValueError(f"{path.name} repeats the query name {name}")
            queries[name] = text.strip()
    return {name: expand_subqueries(text, queries) for name, text in queries.items()}


def expand_subqueries(text: str, queries: Mapping[str, str]) -> str:
    """Replace each ``@name(a, b)`` with that query in parentheses, whose ``$1`` becomes ``a``, and so on."""

    def expand(use: re.Match[str]) -> str:
        arguments = [argument.strip() for argument in use["arguments"].split(",")]
        subquery = expand_subqueries(queries[use["name"]], queries).removesuffix(";")
        bound = _NUMBERED_PARAMETER.sub(lambda number: arguments[int(number[1]) - 1], subquery)
        return f"(\n{bound}\n)"

    return _SUBQUERY.sub(expand, text)


def get_query(name: str) -> str:
    """Return the query that follows the line ``-- name: NAME`` in a file of ``sql/queries``."""
    return load_queries()[name]


def describe_query(name: str) -> str:
    """Return a query's ``-- action:`` line, or a default. It completes the error message "Could not ..."."""
    header = _ACTION_HEADER.match(get_query(name))
    return header[1] if header else f"query the ledger ({name.replace('_', ' ')})"


def bind_query(name: str, numbered: Sequence[Any], named: Mapping[str, Any]) -> tuple[str, Sequence[Any]]:
    """Return the text of a query for the driver, and its arguments in the order of that text.

    Raises:
        TypeError: The names of the arguments are not those of the query's parameters.
    """
    text, parameters = number_parameters(get_query(name))
    if named.keys() != set(parameters):
        raise TypeError(f"query {name} has the named parameters {sorted(parameters)}, but got {sorted(named)}")
    if not parameters:
        return text, numbered
    if numbered:
        raise TypeError(f"query {name} takes its arguments only by name")
    return text, [named[parameter] for parameter in parameters]


@cache
def number_parameters(text: str) -> NumberedQuery:
    """Replace each ``:name`` in a query with a number. A name that is repeated keeps its number."""
    parameters: list[str] = []

    def replace(token: re.Match[str]) -> str:
        parameter = token["parameter"]
        if parameter is None:
            return token[0]
        if parameter not in parameters:
            parameters.append(parameter)
        return f"${parameters.index(parameter) + 1}"

    numbered_text = _TOKEN.sub(replace, text)
    return NumberedQuery(numbered_text, tuple(parameters))
