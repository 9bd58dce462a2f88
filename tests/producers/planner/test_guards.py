"""The table of guards, and how the flags of several guards combine."""

import importlib
import pkgutil
from itertools import groupby

import pytest

from ledger.plan.holds import Hold
from producers.planner import guards
from producers.planner.flags import Flag, NodeChange, RaisedFlags
from producers.planner.guards.stages import FinishedPlan
from producers.planner.guards.table import GUARDS

DELETE = NodeChange("delete", "sw1")


def flag_delete(cause, reason, position):
    return Flag(DELETE, Hold(cause=cause, reason=reason), position=position)


def test_table_lists_every_guard_once() -> None:
    defined = set()
    for module in pkgutil.iter_modules(guards.__path__, prefix=f"{guards.__name__}."):
        defined.update(name for name in vars(importlib.import_module(module.name)) if name.startswith("hold_"))
    assert sorted(guard.check.__name__ for guard in GUARDS) == sorted(defined)


def test_early_guards_stand_together_in_the_table() -> None:
    groups = [is_early for is_early, _ in groupby(guard.stage is not FinishedPlan for guard in GUARDS)]
    assert groups.count(True) == 1


@pytest.mark.parametrize("order", [list, reversed])
def test_flags_of_different_causes_are_all_kept_in_the_order_of_the_table(order) -> None:
    flags = [flag_delete("similar_key", "it looks alike", 1), flag_delete("source_changed", "it is excluded", 2)]
    assert RaisedFlags().add(list(order(flags))).by_node[DELETE] == flags


@pytest.mark.parametrize("order", [list, reversed])
def test_later_guard_gives_the_reason_of_a_shared_cause(order) -> None:
    similar, renamed = flag_delete("similar_key", "it looks alike", 1), flag_delete("similar_key", "it is renamed", 2)
    assert RaisedFlags().add(list(order([similar, renamed]))).by_node[DELETE] == [renamed]


def test_guard_that_runs_again_keeps_its_first_reason() -> None:
    first, second = flag_delete("unconfirmed_delete", "round 1", 1), flag_delete("unconfirmed_delete", "round 2", 1)
    assert RaisedFlags().add([first]).add([second]).by_node[DELETE] == [first]
