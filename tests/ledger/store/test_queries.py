"""Queries with many parameters name them, and their callers use the same names."""

import ast
import re
from pathlib import Path

import pytest

import ledger
from ledger.database.queries import bind_query, expand_subqueries, load_queries, number_parameters

OPTIONS_OF_A_CALL = {"action", "retry_for"}
REFUSAL = {"topic": "commits", "partition": 0, "offset": 7, "digest": None}


def list_numbers(text: str) -> set[int]:
    return {int(number) for number in re.findall(r"\$(\d+)", text)}


def list_calls() -> list[tuple[str, ast.Call]]:
    """Return each call that fetches a query by a literal name, with that name."""
    calls = []
    for path in Path(ledger.__file__).parent.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            match node:
                case ast.Call(func=ast.Attribute(attr=method), args=[ast.Constant(value=str(name)), *_]):
                    if method.lstrip("_").startswith("fetch_") and name in load_queries():
                        calls.append((name, node))
    return calls


def test_no_query_has_four_numbered_parameters() -> None:
    offenders = [name for name, text in load_queries().items() if max(list_numbers(text), default=0) >= 4]
    assert offenders == [], "Name the parameters. See sql/README.md."


def test_no_query_mixes_names_and_numbers() -> None:
    named = {name: text for name, text in load_queries().items() if number_parameters(text).parameters}
    assert [name for name, text in named.items() if list_numbers(text)] == []


def test_no_parameter_has_the_name_of_an_option() -> None:
    for name, text in load_queries().items():
        assert OPTIONS_OF_A_CALL.isdisjoint(number_parameters(text).parameters), name


def test_every_call_passes_the_names_of_its_query() -> None:
    calls = list_calls()
    assert {"append", "field_changes"} <= {name for name, _ in calls}

    for name, call in calls:
        parameters = set(number_parameters(load_queries()[name]).parameters)
        keywords = {keyword.arg for keyword in call.keywords} - OPTIONS_OF_A_CALL
        if None in keywords:  # The names in `**arguments` are only known when the call runs.
            assert keywords - {None} < parameters, name
        else:
            assert keywords == parameters, name


def test_arguments_follow_the_order_of_the_query() -> None:
    _, arguments = bind_query("message_refusal", (), dict(reversed(REFUSAL.items())))
    assert arguments == ["commits", 0, 7, None]


@pytest.mark.parametrize(
    ("query", "numbered", "named"),
    [
        pytest.param("message_refusal", (), {"topic": "commits"}, id="missing name"),
        pytest.param("message_refusal", (), REFUSAL | {"limit": 1}, id="unknown name"),
        pytest.param("message_refusal", tuple(REFUSAL.values()), {}, id="positions for names"),
        pytest.param("message_refusal", (1,), REFUSAL, id="position beside the names"),
        pytest.param("claimable", (), {"binding_id": 1}, id="name for a number"),
    ],
)
def test_arguments_that_do_not_fit_the_query_are_refused(query, numbered, named) -> None:
    with pytest.raises(TypeError, match=query):
        bind_query(query, numbered, named)


def test_repeated_name_keeps_its_number() -> None:
    assert number_parameters("select :b, :a::text, :b") == ("select $1, $2::text, $1", ("b", "a"))


@pytest.mark.parametrize(
    "text", ["-- The run's :other\n", "'it''s :other'", "'--'", '":other"', "kind::text", "ids[low:high]"]
)
def test_colon_in_other_syntax_is_no_parameter(text: str) -> None:
    assert number_parameters(f"{text} :id 'end'") == (f"{text} $1 'end'", ("id",))


def expand(text: str, **queries: str) -> str:
    return " ".join(expand_subqueries(text, queries).split())


def test_subquery_gets_its_arguments_all_at_once() -> None:
    assert expand("select @minus($2, $1)", minus="select $1 - $2;") == "select ( select $2 - $1 )"


def test_subquery_can_use_another() -> None:
    expanded = expand("select @outer(b.id)", outer="select @double($1);", double="select 2 * $1;")
    assert expanded == "select ( select ( select 2 * b.id ) )"


def test_containment_operators_are_no_subqueries() -> None:
    text = "select a @> to_jsonb(b), a <@ to_jsonb(b)"
    assert expand(text) == text
