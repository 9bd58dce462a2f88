"""The schema that ``schema.sql`` and all migrations produce, dumped from a new database and arranged by table."""

from __future__ import annotations

import re
import subprocess
from collections import defaultdict

from scripts.paths import ROOT
from tests.support.servers.postgres import get_binaries, get_shared_dsns, get_shared_server

PAGE = ROOT / "docs/reference/database-schema.sql"

_HEADER = """\
-- The current database schema: each table with its keys, indexes and triggers, then functions and views.
--
-- `make docs` generates this file, and it is only for reading. `apply-ledger migrate` installs sql/schema.sql, whose
-- comments explain the design, and then sql/migrations. ledger.grant_privileges() below says what each role may do.
"""
# pg_dump puts such a comment before each statement.
_TITLE = re.compile(r"^--\n-- Name: .*; Type: (?P<type>[A-Z ]+); .*\n--\n", re.MULTILINE)
_FOOTER = "--\n-- PostgreSQL database dump complete"
_PARTS_OF_A_TABLE = {"TABLE", "SEQUENCE", "CONSTRAINT", "FK CONSTRAINT", "INDEX", "TRIGGER"}
_TABLE_NAME = re.compile(r"\bledger\.(\w+)")


def render() -> str:
    """Return the text of the file."""
    by_table: dict[str, list[str]] = defaultdict(list)
    others = []
    _preamble, *parts = _TITLE.split(_dump_schema().partition(_FOOTER)[0])
    for object_type, text in zip(parts[::2], parts[1::2], strict=True):
        statement = text.partition("\nSET default_")[0].strip()
        if object_type in _PARTS_OF_A_TABLE:
            table = _TABLE_NAME.findall(statement)[0]
            by_table[table].append(statement.replace("\n\n", "\n"))
        elif object_type != "SCHEMA":
            others.append(statement)
    tables = ["\n".join(statements) for statements in by_table.values()]
    return "\n\n".join([_HEADER.rstrip(), *tables, *others]) + "\n"


def _dump_schema() -> str:
    pg_dump = get_binaries(get_shared_server().version) / "pg_dump"
    options = ["--schema-only", "--no-owner", "--no-privileges"]
    return subprocess.check_output([pg_dump, *options, get_shared_dsns()["admin"]], encoding="utf-8")
