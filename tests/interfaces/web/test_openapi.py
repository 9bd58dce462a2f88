"""The OpenAPI document suits the programs that generate clients from it."""

from collections.abc import Iterator
from typing import Any

from tests.support.web.api import Served
from tests.support.web.sites import SHARED_LOOP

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


async def test_only_what_the_command_line_alone_needs_is_described_as_internal(site: Served) -> None:
    internal = set()
    for path, operations in site.app.openapi()["paths"].items():
        for operation in operations.values():
            if "Internal:" in operation.get("description", ""):
                internal.add(path)
            for parameter in operation.get("parameters", []):
                if "Internal:" in parameter.get("description", ""):
                    internal.add(parameter["name"])

    assert internal == {"/api/v1/run-ids", "among", "count", "one", "only", "refresh"}
