"""Read Infrahub's number pools, and the numbers that they may track."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import batched
from typing import Any, NamedTuple

from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.nodes import READ_BATCH_SIZE
from ledger.infrahub.queries import get_edges, get_id

POOL_KIND = "CoreNumberPool"
RANGE_KIND = "CoreNumberPoolRange"

_RANGES = "ranges { edges { node { start { value } end { value } } } }"
_FIELDS = f"id name {{ value }} node {{ value }} node_attribute {{ value }} {_RANGES}"
_POOLS = f"query NumberPools {{ {POOL_KIND} {{ edges {{ node {{ {_FIELDS} }} }} }} }}"

_OPEN_START = 1
"""Where a range without a start begins."""


class NumberRange(NamedTuple):
    """A range that includes both of its bounds. It may have no end."""

    start: int
    end: int | None


@dataclass(frozen=True, slots=True)
class NumberPool:
    """A pool that allocates numbers for one attribute of a kind or a generic."""

    id: str
    name: str
    kind: str
    attribute: str
    ranges: tuple[NumberRange, ...]

    def contains(self, number: int | None) -> bool:
        """Return whether a number is in one of the pool's ranges."""
        if number is None:
            return False
        return any(start <= number and (end is None or number <= end) for start, end in self.ranges)


class StoredNumber(NamedTuple):
    """The value of an attribute, and its ``source``. If a pool tracks the attribute, that pool is the source."""

    number: int | None
    source_id: str | None


async def fetch_pools(gateway: InfrahubGateway) -> list[NumberPool]:
    """Return all number pools of the server."""
    async with gateway.fetch(_POOLS, {}, "the number pools") as data:
        return [_parse_pool(edge["node"]) for edge in get_edges(data[POOL_KIND])]


async def fetch_numbers(
    gateway: InfrahubGateway, kind: str, attribute: str, node_ids: Iterable[str], *, branch: str | None = None
) -> dict[str, StoredNumber]:
    """Return an attribute of those nodes that a branch has, by node id. The default is the gateway's own branch."""
    edges = f"edges {{ node {{ id {attribute} {{ value source {{ id }} }} }} }}"
    query = f"query Numbers($ids: [ID!]!) {{ {kind}(ids: $ids) {{ {edges} }} }}"
    numbers = {}
    for batch in batched(sorted(node_ids), READ_BATCH_SIZE, strict=False):
        async with gateway.fetch(query, {"ids": batch}, f"the {kind} objects", branch=branch) as data:
            for edge in get_edges(data[kind]):
                stored = edge["node"][attribute]
                source_id = None if stored["source"] is None else get_id(stored["source"])
                numbers[get_id(edge["node"])] = StoredNumber(stored["value"], source_id)
    return numbers


def _parse_pool(node: Mapping[str, Any]) -> NumberPool:
    ranges = []
    for edge in get_edges(node["ranges"]):
        start, end = edge["node"]["start"]["value"], edge["node"]["end"]["value"]
        ranges.append(NumberRange(_OPEN_START if start is None else start, end))
    return NumberPool(
        id=get_id(node),
        name=node["name"]["value"],
        kind=node["node"]["value"],
        attribute=node["node_attribute"]["value"],
        ranges=tuple(ranges),
    )
