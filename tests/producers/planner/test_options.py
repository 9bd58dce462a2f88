"""The options of a plan."""

from producers.planner.request import PlanOptions


def test_single_string_selects_one_object() -> None:
    assert list(PlanOptions(only="sw1").only) == ["sw1"]
