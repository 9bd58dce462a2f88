"""FF14: values that look like query syntax pass unchanged through writes and lookups."""

from __future__ import annotations

from typing import Any

import pytest
from graphql import OperationDefinitionNode, ValueNode, parse, visit
from graphql.language import Visitor

from ledger.core.exit_codes import ExitCode
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.planning import Rows, entry, mapped

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
SITES = entry("LabSite", "sites", ["name"], mapped("name"))
DEVICES = entry(
    "LabDevice",
    "devices",
    ["name"],
    *map(mapped, ("name", "settings", "labels", "notes")),
    mapped("site", "site", "LabSite"),
    mapped("tags", "tags", "LabTag"),
)
SPECIAL_STRINGS = [
    "$core",
    "$v0",
    "$data",
    'a"b',
    "it's",
    "two\nlines",
    "two\r\nlines",
    "\\\\",
    "\\",
    "\\u0041",
    "Ünï",
    "\U0001f600",
    "{ __typename }",
    '"}) { id } #',
    '""" block """',
    "%s {0} {{ x }} ${HOME}",
    "null",
    "true",
    "0",
    "a__b",
    "-",
    "<b>&amp;</b>",
    "a\u2028\u2029\u0085\u000bb",
    "\u202eabc",
    "'; DROP TABLE x; --",
]
JSON_VALUES: list[Any] = [
    {"auth-token": 1, "1a": 2, "": 3, "$x": "$y", 'q"': "\\", "a b": None},
    {"__typename": "x", "id": "y", "value": {"value": 1}, "is_default": True},
    [{"$data": ["$x", 2**40, -1, 1.5, True, None, {}]}, [], ""],
    {"from": {"query": "mutation { x }"}, "n\nl": "t\tb"},
]
LISTS: list[Any] = [["$x"], ["$data", 'a"b', "two\nlines", 1, True, None], [[]], [{"auth-token": "$t"}]]


def make_rows() -> Rows:
    names = dict(enumerate(SPECIAL_STRINGS))
    devices = [
        {
            "id": n,
            "name": f"device {n} {name}",
            "notes": name,
            "settings": JSON_VALUES[n % len(JSON_VALUES)],
            "labels": LISTS[n % len(LISTS)],
            "site": {"id": f"s{n}"},
            "tags": [{"id": f"t{n}"}, {"id": "t0"}],
        }
        for n, name in names.items()
    ]
    return {
        "tags": [{"id": f"t{n}", "name": name} for n, name in names.items()],
        "sites": [{"id": f"s{n}", "name": name, "asset": name} for n, name in names.items()],
        "devices": devices,
    }


SITES_WITH_ASSET = {**SITES, "fields": [*SITES["fields"], mapped("asset")]}


@pytest.mark.rules("P17", "P99", "G6", "H30")
async def test_ff14_special_values_round_trip(lab: Pipeline) -> None:
    rows = make_rows()
    planned = await lab.converge(rows, [TAGS, SITES_WITH_ASSET, DEVICES])
    assert len(planned) == 3 * len(SPECIAL_STRINGS)
    assert {node["values"]["name"] for node in lab.content() if node["kind"] == "LabTag"} == set(SPECIAL_STRINGS)
    for row in rows["devices"]:
        stored = lab.values("LabDevice", name=row["name"])
        assert {name: stored[name] for name in ("notes", "settings", "labels")} == {
            name: row[name] for name in ("notes", "settings", "labels")
        }


@pytest.mark.rules("P77", "P79", "P84", "G6")
async def test_ff14_peers_with_special_names_are_resolved(lab: Pipeline) -> None:
    """The peers already exist, so the writer must look each one up."""
    rows = make_rows()
    ids = {name: lab.add("LabSite", name=name, asset=name) for name in SPECIAL_STRINGS}
    tags = {name: lab.add("LabTag", name=name) for name in SPECIAL_STRINGS}
    await lab.converge(rows, [TAGS, SITES_WITH_ASSET, DEVICES])
    by_name = {entry.data["name"]["value"]: entry.data for entry in lab.mutations()}
    for number, name in enumerate(SPECIAL_STRINGS):
        sent = by_name[f"device {number} {name}"]
        assert sent["site"] == {"id": ids[name]}
        assert {peer["id"] for peer in sent["tags"]} == {tags[name], tags[SPECIAL_STRINGS[0]]}


@pytest.mark.rules("P77")
async def test_ff14_all_values_are_sent_as_variables(lab: Pipeline) -> None:
    rows = make_rows()
    for name in SPECIAL_STRINGS[:3]:
        lab.add("LabSite", name=name, asset=name)
    assert (await lab.apply(await lab.plan(rows, [TAGS, SITES_WITH_ASSET, DEVICES]))).exit_code is ExitCode.DONE
    checks = [body["query"] for body in lab.sent if body["query"].startswith(("query Count", "query Find"))]
    assert {literal for text in checks for literal in find_literals(text)} <= {"0", "1", "True"}, "only paging"
    queries = {body["query"] for body in lab.sent}.difference(checks)
    assert len(lab.sent) - len(checks) == 3 * len(SPECIAL_STRINGS), "three existing objects are looked up once each"
    assert {text.split("(")[0] for text in queries} == {"mutation Upsert", "query Peer"}
    assert len(queries) == 4, "three kinds are written, and one is looked up"
    assert {literal for text in queries for literal in find_literals(text)} <= {"2"}, (
        "the only literal is the lookup limit"
    )


def find_literals(text: str) -> list[str]:
    """Return the literal values in a GraphQL document."""
    values: list[str] = []

    class LiteralVisitor(Visitor):
        def enter(self, node: Any, *_: Any) -> None:
            if isinstance(node, ValueNode) and node.kind not in ("variable", "object_value", "list_value"):
                values.append(str(getattr(node, "value", node)))

    document = parse(text)
    assert all(isinstance(item, OperationDefinitionNode) for item in document.definitions)
    visit(document, LiteralVisitor())
    return values
