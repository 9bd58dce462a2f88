"""The mutants of ``make mutants`` match the current code and tests."""

import re

import pytest

from scripts.mutants import MUTANTS, Mutant
from scripts.paths import ROOT

SCHEMA_MUTANTS = [mutant for mutant in MUTANTS if mutant.file.startswith(("sql/schema.sql", "sql/migrations/"))]
DEFINITION = re.compile(r"^create (?:or replace |unique )?(\w+ [\w.]+)", re.MULTILINE)
"""Finds the type and the name of a database object, such as ``function ledger.append``."""


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.label)
def test_mutant_matches_once_and_names_existing_test(mutant: Mutant) -> None:
    assert (ROOT / mutant.file).read_text("utf-8").count(mutant.original) == 1
    path, name = mutant.test.split("::")
    assert f"def {name}(" in (ROOT / path).read_text("utf-8")


def find_enclosing_definition(sql: str, text: str) -> str:
    """Return the type and the name of the object whose definition contains ``text``."""
    end_of_line = sql.index("\n", sql.index(text))
    definitions: list[str] = DEFINITION.findall(sql[:end_of_line])
    return definitions[-1]


def find_installing_migration(definition: str) -> str:
    """Return the path of the last migration that defines an object."""
    for path in sorted((ROOT / "sql/migrations").glob("*.sql"), reverse=True):
        if definition in DEFINITION.findall(path.read_text("utf-8")):
            return path.relative_to(ROOT).as_posix()
    raise AssertionError(f"No migration defines {definition}.")


@pytest.mark.parametrize("mutant", SCHEMA_MUTANTS, ids=lambda mutant: mutant.label)
def test_schema_mutant_changes_the_installed_definition(mutant: Mutant) -> None:
    definition = find_enclosing_definition((ROOT / mutant.file).read_text("utf-8"), mutant.original)
    assert mutant.file == find_installing_migration(definition), f"Mutate the migration that installs {definition}."
    schema = (ROOT / "sql/schema.sql").read_text("utf-8")
    assert mutant.original in schema, f"A later migration has removed this part of {definition}."
