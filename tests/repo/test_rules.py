"""Every rule and every field failure has a test."""

import pytest

from scripts.docs.rules import collect_tests, load_rules

RULE_COUNTS = {"G": 12, "P": 149, "A": 92, "C": 57, "H": 32, "S": 82}


def test_catalog_is_complete() -> None:
    assert list(load_rules()) == [f"{series}{n + 1}" for series, count in RULE_COUNTS.items() for n in range(count)]


@pytest.mark.slow
def test_every_rule_has_either_a_test_or_an_exemption() -> None:
    assert set(collect_tests()) == {number for number, rule in load_rules().items() if not rule.no_test}


def test_every_write_rule_has_either_a_live_test_or_an_exemption() -> None:
    tested = {number for number, tests in collect_tests().items() if any(test.is_live for test in tests)}
    exempt = {number for number, rule in load_rules().items() if rule.no_test or rule.no_live_test}
    assert {f"P{n}" for n in range(17, 100)} - tested - exempt == set()
    assert tested & exempt == set()


@pytest.mark.slow
def test_no_rule_depends_on_the_long_tests_alone() -> None:
    untested = []
    for number, tests in collect_tests().items():
        offline = [test for test in tests if not test.is_live]
        if offline and all(test.is_long for test in offline):
            untested.append(number)
    assert untested == []
