"""The OpenAPI document suits the programs that generate clients from it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from scripts.paths import ROOT
from tests.support.web.api import Served
from tests.web.conftest import SHARED_LOOP

pytestmark = SHARED_LOOP


def _list_unions(node: Any) -> Iterator[list[dict[str, Any]]]:
    if isinstance(node, dict):
        if "anyOf" in node:
            yield node["anyOf"]
        node = list(node.values())
    if isinstance(node, list):
        for child in node:
            yield from _list_unions(child)


async def test_no_union_has_a_constant_beside_another_type(site: Served) -> None:
    """A client from openapi-python-client takes a constant for the only value, and never tries the other types."""
    unions = list(_list_unions(site.app.openapi()))
    assert unions
    for union in unions:
        members = [member for member in union if member.get("type") != "null"]
        assert len(members) == 1 or not any("const" in member for member in members), union


async def test_reference_lists_exactly_the_deprecated_routes_and_parameters(site: Served) -> None:
    deprecated = set()
    for path, operations in site.app.openapi()["paths"].items():
        for method, operation in operations.items():
            route = f"{method.upper()} {path.replace('binding_id', 'id')}"
            if operation.get("deprecated"):
                deprecated.add((route, "the whole route"))
            for parameter in operation.get("parameters", []):
                if parameter.get("deprecated"):
                    deprecated.add((route, f"`{parameter['name']}`"))

    page = (ROOT / "docs/reference/api.md").read_text(encoding="utf-8")
    assert deprecated
    assert deprecated == set(re.findall(r"^\| `(\w+ /api/\S+)` \| ([^|]+) \|", page, re.MULTILINE))
