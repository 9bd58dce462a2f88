"""Number pools, if the schema has their kinds. Allocation scopes and the weights of ranges are not simulated.

A pool that tracks an attribute is its ``source``, on every branch that has the object.
"""

from collections.abc import Iterator, Mapping
from itertools import count
from typing import Any

from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.errors import InvalidFieldsError
from scripts.servers.sandbox.model.model import KindModel
from scripts.servers.sandbox.model.records import Node

_POOL_KIND = "CoreNumberPool"


class PooledWrite:
    """What one mutation does to the pools. ``current`` is the stored object, or None for a create.

    Attributes:
        data: The input with the allocated numbers, and without the requests to pools.

    Raises:
        InvalidFieldsError: A pool refuses the mutation.
    """

    def __init__(
        self,
        branches: Mapping[str, BranchStore],
        branch: BranchStore,
        kind: KindModel,
        data: Mapping[str, Any],
        current: Node | None,
    ) -> None:
        self.data = data
        self._branches = branches
        self._branch = branch
        self._kind = kind
        self._current = current
        self._pools = branch.by_kind.get(_POOL_KIND, {})
        self._tracking: dict[str, str | None] = {}
        if self._pools:
            self.data = {name: self._resolve(name, raw) for name, raw in data.items()}

    def commit(self, node_id: str) -> None:
        """Attach and detach the numbers of the object that the mutation has written."""
        for name, pool_id in self._tracking.items():
            for node in self._iter_versions(node_id):
                if pool_id is None:
                    node.sources.pop(name, None)
                else:
                    node.sources[name] = pool_id

    def _resolve(self, name: str, raw: Any) -> Any:
        if name not in self._kind.attributes or self._kind.attributes[name].kind != "Number" or raw is None:
            return raw
        tracking_pool = None if self._current is None else self._pools.get(self._current.sources.get(name, ""))
        number = raw.get("value")
        if "from_pool" not in raw:
            is_changed = "value" in raw or "is_default" in raw
            if tracking_pool is not None and is_changed and not self._contains(tracking_pool, number):
                raise self._refuse(f"{name}.value", f"'{name}' is tracked by a pool, so it cannot hold {number}")
            return raw
        if raw["from_pool"] is None:
            if tracking_pool is not None:
                self._tracking[name] = None
            return raw

        pool = self._pools.get(raw["from_pool"].get("id"))
        if pool is None:  # The validation of the attribute reports it.
            return raw
        if number is None:
            number = self._allocate(pool, name)
        if not self._contains(pool, number):
            raise self._refuse(f"{name}.from_pool", f"The pool cannot track {number}, which is outside its ranges")
        if pool is not tracking_pool and not all(self._contains(pool, other) for other in self._iter_others(name)):
            raise self._refuse(f"{name}.from_pool", "The pool would also apply to a value on another branch")
        self._tracking[name] = pool.id
        return {**raw, "value": number, "from_pool": None}

    def _allocate(self, pool: Node, name: str) -> int:
        """Return the lowest number that the pool does not track, even if an object has it."""
        tracked: set[int | None] = set()
        for branch in self._branches.values():
            tracked.update(node.read(name) for node in branch.nodes.values() if node.sources.get(name) == pool.id)
        for start, end in self._list_ranges(pool):
            number = next(number for number in count(start) if number not in tracked)
            if end is None or number <= end:
                return number
        raise self._refuse(f"{name}.from_pool", "The pool is exhausted")

    def _contains(self, pool: Node, number: int | None) -> bool:
        if number is None:
            return False
        return any(start <= number and (end is None or number <= end) for start, end in self._list_ranges(pool))

    def _list_ranges(self, pool: Node) -> list[tuple[int, int | None]]:
        ranges = [self._branch.nodes[range_id] for range_id in pool.peer_ids(pool.kind.ends["ranges"].slot)]
        bounds = [(1 if item.read("start") is None else item.read("start"), item.read("end")) for item in ranges]
        return sorted(bounds, key=lambda pair: pair[0])

    def _iter_others(self, name: str) -> Iterator[int]:
        """Yield the numbers that the object has on the other branches."""
        if self._current is None:
            return
        for node in self._iter_versions(self._current.id):
            if node is not self._current and node.read(name) is not None:
                yield node.read(name)

    def _iter_versions(self, node_id: str) -> Iterator[Node]:
        for branch in self._branches.values():
            if node_id in branch.nodes:
                yield branch.nodes[node_id]

    def _refuse(self, field: str, reason: str) -> InvalidFieldsError:
        return InvalidFieldsError(self._kind.name, [(field, reason)])
