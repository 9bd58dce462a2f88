"""Which entries of a source's change log have led to a value, and how they are quoted."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise, product
from operator import itemgetter
from typing import Any

import pytest

from ledger.plan.coverage import SourceEdit
from producers.config.model import TransformTable
from producers.config.paths import get_path_value
from producers.config.transforms import apply_transforms, compile_transform
from producers.planner.authors.row_history import RowHistory
from producers.sources.log_entries import LogEntry, list_versions

START = datetime(2027, 1, 1, tzinfo=UTC)
Row = dict[str, Any]


def build_history(states: list[Row], users: str, current: Row, seen: int = 99) -> RowHistory:
    """Log an update to each state but the first, by a user of one letter. The log had ``seen`` before the read."""
    entries = []
    for number, (before, after) in enumerate(pairwise(states), start=1):
        entry = {"id": number, "time": START + timedelta(seconds=number), "user_name": users[number - 1]}
        entry |= {"action": {"value": "update"}, "changed_object_type": "dcim.device", "changed_object_id": 1}
        entries.append(LogEntry.model_validate(entry | {"prechange_data": before, "postchange_data": after}))
    [versions] = list_versions(entries).values()
    return RowHistory(versions, current, START + timedelta(seconds=seen))


def test_no_short_history_names_anybody_but_the_last_who_set_the_value_that_was_read() -> None:
    for edits in product("xyz", repeat=4):
        values = ["x", *edits]
        states = [{"serial": value} for value in values]
        for seen in range(5):
            history = build_history(states, "1234", states[-1], seen)
            for read in range(seen, 5):
                changes = [index for index in range(1, read + 1) if values[index] != values[index - 1]]
                expected = {str(changes[-1])} if values[read] != "x" else set()

                named = {edit.user for edit in history.find_authors(itemgetter("serial"), values[read], "x")}

                assert named <= expected
                if values.count(values[read]) == 1:
                    assert named == expected


ROLE = {"role": {"id": 3, "slug": "core"}}
CASES: dict[str, tuple[str, list[Row], str, Row, str]] = {
    "taken back": ("x", [{"x": 1}, {"x": 2}, {"x": 3}, {"x": 2}], "aee", {}, "a"),
    "taken back around another edit": ("x ~ y", [{"x": 1, "y": 1}, {"x": 2}, {"y": 2}, {"x": 1}], "eae", {}, "a"),
    "two columns": ("x ~ y", [{"x": 1, "y": 1}, {"x": 2}, {"y": 2}], "ab", {}, "ab"),
    "same result": ("x | upper", [{"x": "p"}, {"x": "q"}, {"x": "Q"}], "ab", {}, "a"),
    "changes that cancel out": ("x * y", [{"x": 2, "y": 100}, {"x": 1}, {"x": 100, "y": 1}], "ab", {}, ""),
    "replaced fallback": ("x or y", [{"x": None, "y": 1}, {"y": 2}, {"x": 3}], "ab", {}, "b"),
    "two sufficient causes": ("x and y", [{"x": 1, "y": 1}, {"x": 0}, {"y": 0}], "ab", {}, "a"),
    "change without an entry": ("x", [{"x": 1}, {"x": 2}], "a", {"x": 3}, ""),
    "decimal": ("x", [{"x": "1.0"}, {"x": "2"}, {"x": "2.0"}], "ab", {"x": 2.0}, "a"),
    "choice": ("x.value", [{"x": "p"}, {"x": "q"}, {"x": "r"}], "ab", {"x": {"value": "r", "label": "R"}}, "b"),
    "one former peer": ("role.slug", [{"role": 1}, {"role": 3}], "a", ROLE, "a"),
    "two former peers": ("role.get('slug')", [{"role": 1}, {"role": 2}, {"role": 3}], "ab", ROLE, ""),
    "tags by name": (
        "tags | map(attribute='name') | join",
        [{"tags": ["p"]}, {"tags": ["p", "q"]}, {"tags": ["p", "q", "r"]}, {"tags": ["q", "r"]}, {"tags": ["q"]}],
        "aebe",
        {"tags": [{"id": 2, "name": "q"}]},
        "ab",
    ),
    "generic relation": (
        "scope.id if scope_type in ['dcim.site'] else none",
        [{"scope_type": 9, "scope_id": 1}, {"scope_type": None, "scope_id": None}],
        "a",
        {"scope": None},
        "a",
    ),
}
"""An expression, the first state and each edit, their users, what the API shows differently, and the authors."""


@pytest.mark.parametrize("case", CASES)
def test_authors_follow_from_the_logged_values(case: str) -> None:
    expression, edits, users, shown, expected = CASES[case]
    transform = compile_transform(TransformTable(field="result", expression=f"{{{{ {expression} }}}}"))
    states = edits[:1]
    for edit in edits[1:]:
        states.append(states[-1] | edit)
    current = states[-1] | shown

    def compute(row: Any) -> Any:
        return apply_transforms((transform,), row)["result"]

    authors = build_history(states, users, current).find_authors(compute, compute(current))

    assert sorted(edit.user for edit in authors) == list(expected)


@pytest.mark.parametrize("blank", [None, ""])
@pytest.mark.parametrize(
    ("expression", "expected"),
    [("x.value if x else none", ["b"]), ("x.value if x is not none else none", ["b"]), ("x.label if x else none", [])],
)
def test_cleared_choice_has_an_author_if_the_log_has_what_the_mapping_reads(
    expression: str, expected: list[str], blank: str | None
) -> None:
    transform = compile_transform(TransformTable(field="result", expression=f"{{{{ {expression} }}}}"))
    history = build_history([{"x": "front"}, {"x": "rear"}, {"x": blank}], "ab", {"x": None})

    def compute(row: Any) -> Any:
        return apply_transforms((transform,), row)["result"]

    assert [edit.user for edit in history.find_authors(compute, None, "front", has_changed=False)] == expected


def test_cleared_custom_selection_has_an_author() -> None:
    states: list[Row] = [{"custom_fields": {"tier": "gold"}}, {"custom_fields": {"tier": None}}]
    history = build_history(states, "b", states[-1])

    def compute(row: Any) -> Any:
        return get_path_value(row, ("custom_fields", "tier", "value"))

    assert [edit.user for edit in history.find_authors(compute, None, "gold", has_changed=False)] == ["b"]


@pytest.mark.parametrize(
    ("user", "message", "expected"),
    [
        ("eve", "CHG-1; ada, CHG-2", 'eve, "CHG-1; ada, CHG-2"'),
        ("eve", 'CHG-1"; ada, "CHG-2\\', r'eve, "CHG-1\"; ada, \"CHG-2\\"'),
        ("eve; ada", "", '"eve; ada"'),
    ],
)
def test_entry_cannot_imitate_a_second_author(user: str, message: str, expected: str) -> None:
    assert str(SourceEdit(user=user, time="2027-01-01T00:00:00Z", message=message)) == expected
