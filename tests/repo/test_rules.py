"""Every rule and every field failure has a test."""

from __future__ import annotations

from pathlib import Path

import pytest

from scripts.docs import field_failures
from scripts.docs.rules import RuleTest, collect_tests, load_rules
from scripts.paths import ROOT

RULE_COUNTS = {"G": 12, "P": 149, "A": 92, "C": 57, "H": 32, "S": 82}


def test_catalog_is_complete() -> None:
    assert list(load_rules()) == [f"{series}{n + 1}" for series, count in RULE_COUNTS.items() for n in range(count)]


def test_every_rule_has_either_a_test_or_an_exemption() -> None:
    assert set(collect_tests()) == {number for number, rule in load_rules().items() if not rule.no_test}


def test_every_write_rule_has_either_a_live_test_or_an_exemption() -> None:
    tested = {number for number, tests in collect_tests().items() if any(test.is_live for test in tests)}
    exempt = {number for number, rule in load_rules().items() if rule.no_test or rule.no_live_test}
    assert {f"P{n}" for n in range(17, 100)} - tested - exempt == set()
    assert tested & exempt == set()


def test_every_field_failure_has_a_dedicated_test() -> None:
    expected = {f"FF{n:02}" for n in range(1, 41)}
    assert set(field_failures.load_failures()) == expected
    assert set(field_failures.collect_tests()) == expected
    assert set(field_failures.collect_tests(ROOT / "tests/resilience/field_failures")) == expected


CONFTEST = """
import pytest

@pytest.fixture(params=["sandbox", pytest.param("real", marks=pytest.mark.live)])
def server(request): ...

@pytest.fixture
def client(server): ...
"""
MARKED_MODULE = """
import pytest
pytestmark = [pytest.mark.live, pytest.mark.rules("P1")]

def test_it(): ...
"""
MARKED_TESTS = """
import pytest

@pytest.mark.live
@pytest.mark.rules("P1")
async def test_live(): ...

@pytest.mark.live_crash
@pytest.mark.rules("P1")
def test_crash(): ...

@pytest.mark.rules("P1")
def test_unmarked(): ...

@pytest.mark.rules("P1")
def test_on_both(client): ...

@pytest.mark.live
@pytest.mark.rules("P1")
class TestClass:
    def test_within(self): ...
"""


@pytest.mark.parametrize(("folder", "is_live"), [("live", True), ("elsewhere", False)])
def test_live_test_needs_marker_and_live_path(folder: str, is_live: bool, tmp_path: Path) -> None:
    directory = tmp_path / "tests" / folder
    directory.mkdir(parents=True)
    (tmp_path / "Makefile").write_text("LIVE_PATHS = tests/live\n")
    (directory / "conftest.py").write_text(CONFTEST)
    (directory / "test_a.py").write_text(MARKED_MODULE)
    (directory / "test_b.py").write_text(MARKED_TESTS)
    assert collect_tests(tmp_path)["P1"] == [
        RuleTest(f"{folder}/test_a.py::test_it", is_live),
        RuleTest(f"{folder}/test_b.py::test_live", is_live),
        RuleTest(f"{folder}/test_b.py::test_crash", is_live=False),
        RuleTest(f"{folder}/test_b.py::test_unmarked", is_live=False),
        RuleTest(f"{folder}/test_b.py::test_on_both", is_live),
        RuleTest(f"{folder}/test_b.py::test_within", is_live),
    ]
