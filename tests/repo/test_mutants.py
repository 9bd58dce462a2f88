"""The mutants of ``make mutants`` match the current code and tests."""

from __future__ import annotations

import pytest

from scripts.mutants import MUTANTS, Mutant
from scripts.paths import ROOT


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.label)
def test_mutant_matches_once_and_names_existing_test(mutant: Mutant) -> None:
    assert (ROOT / mutant.file).read_text("utf-8").count(mutant.original) == 1
    path, name = mutant.test.split("::")
    assert f"def {name}(" in (ROOT / path).read_text("utf-8")
