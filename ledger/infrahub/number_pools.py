"""Keep Infrahub's number pools in step with the numbers that a plan writes.

From Infrahub 1.12 on, a pool knows only the numbers that it *tracks*. Suppose that a pool has the VLAN ids 100 to 199,
and that a sync writes 100. Unless that write also *attaches* the number to the pool, the pool offers 100 next. If the
ids are unique, every allocation then fails. Conversely, a tracked number can be emptied or leave the pool's ranges only
if the write also *detaches* it.

A pool tracks an attribute on all branches at once, so some numbers cannot be written safely. The planner reports those
as problems. The writer applies the same rule to each write, with the pools as its run has read them.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub.branches import Branch, BranchClient
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.number_pool_reads import POOL_KIND, RANGE_KIND, NumberPool, fetch_numbers, fetch_pools
from ledger.plan.describe import escape_name
from ledger.plan.model import PartialUpdate, PlannedOperation


class NumberWrite(NamedTuple):
    """The new value of a Number attribute. ``node_id`` is None for a create."""

    kind: str
    attribute: str
    node_id: str | None
    number: int | None


@dataclass(frozen=True, slots=True)
class Tracking:
    """The pool to which a write must attach its number. If ``pool_id`` is None, the write must detach the number."""

    pool_id: str | None


@dataclass(frozen=True, slots=True)
class UnsafeNumber:
    """Why a number must not be written, as a sentence without its full stop, and what to do about it."""

    reason: str
    next_action: str


PoolVerdicts = dict[NumberWrite, Tracking | UnsafeNumber]
"""What the pools demand of some writes. A write that can be sent as it is has no entry."""


def list_number_writes(schema: DestinationSchema, operation: PlannedOperation) -> list[NumberWrite]:
    """Return the numbers that an operation sets or empties, if the server's pools have to be told about them."""
    # Servers before 1.12 have no ranges. If a write names a pool there, the pool replaces the written number.
    if RANGE_KIND not in schema.kinds:
        return []
    attributes = schema.kinds[operation.kind].attributes
    unchanged = operation.unchanged_fields if isinstance(operation, PartialUpdate) else ()
    writes = []
    for name, value in (operation.payload or {}).items():
        if name in attributes and attributes[name].kind == "Number" and name not in unchanged:
            writes.append(NumberWrite(operation.kind, name, operation.destination_id, value))
    return writes


class NumberPools:
    """Judges the writes of one plan. It reads the pools once, and reads objects only for attributes that have a pool.

    Args:
        gateway: The branch for which the plan is made.
        schema: The schema of that branch.
        is_proposal: Whether the writes will go to a new copy of that branch, and not to the branch itself.
    """

    def __init__(self, gateway: InfrahubGateway, schema: DestinationSchema, *, is_proposal: bool = False) -> None:
        self._gateway = gateway
        self._schema = schema
        self._is_proposal = is_proposal
        self._pools: list[NumberPool] | None = None
        self._branch: Branch | None = None

    def note_write(self, kind: str) -> None:
        """Read the pools again if an object of this kind, which has just been written, is a part of one."""
        if kind in (POOL_KIND, RANGE_KIND):
            self._pools = None

    async def judge(self, writes: Sequence[NumberWrite]) -> PoolVerdicts:
        """Return what the pools demand of some writes.

        Raises:
            DestinationReadError: The pools or the objects could not be read.
        """
        by_attribute: dict[tuple[str, str], list[NumberWrite]] = defaultdict(list)
        for write in writes:
            by_attribute[write.kind, write.attribute].append(write)

        verdicts: PoolVerdicts = {}
        for (kind_name, attribute), attribute_writes in by_attribute.items():
            kind = self._schema.kinds[kind_name]
            pools = await self._find_pools(kind, attribute)
            if pools:
                verdicts |= await self._judge_attribute(kind, attribute, pools, attribute_writes)
        return verdicts

    async def _find_pools(self, kind: Kind, attribute: str) -> list[NumberPool]:
        if self._pools is None:
            self._pools = await fetch_pools(self._gateway)
        kind_names = {kind.kind, *kind.inherit_from}
        return [pool for pool in self._pools if pool.kind in kind_names and pool.attribute == attribute]

    async def _judge_attribute(
        self, kind: Kind, attribute: str, pools: Sequence[NumberPool], writes: Sequence[NumberWrite]
    ) -> PoolVerdicts:
        tracking_pools = await self._read_tracking_pools(kind, attribute, pools, _list_node_ids(writes))
        can_block = _is_constrained(kind, attribute)

        verdicts: PoolVerdicts = {}
        attachments: dict[NumberWrite, NumberPool] = {}
        for write in writes:
            tracking_pool = tracking_pools.get(write.node_id or "")
            candidates = [pool for pool in pools if pool.contains(write.number)]
            if tracking_pool in candidates:  # Infrahub itself follows a number within its pool.
                continue
            if tracking_pool is not None and not await self._may_detach(kind, attribute):
                verdicts[write] = _refuse_detaching(write, tracking_pool)
                continue
            if len(candidates) > 1 and can_block:
                verdicts[write] = _refuse_guessing(write, candidates)
                continue
            if tracking_pool is not None:
                verdicts[write] = Tracking(None)
            if len(candidates) == 1:
                attachments[write] = candidates[0]

        other_numbers = await self._read_other_branches(kind, attribute, _list_node_ids(attachments))
        for write, pool in attachments.items():
            numbers = other_numbers.get(write.node_id or "", {})
            obstacles = [branch for branch, number in numbers.items() if not pool.contains(number)]
            if not obstacles:
                verdicts[write] = Tracking(pool.id)
            elif can_block:
                verdicts[write] = _refuse_attaching(write, pool, obstacles[0], numbers[obstacles[0]])
        return verdicts

    async def _read_tracking_pools(
        self, kind: Kind, attribute: str, pools: Sequence[NumberPool], node_ids: Sequence[str]
    ) -> dict[str, NumberPool]:
        """Return the pool that tracks the attribute of each node, if one does."""
        pools_by_id = {pool.id: pool for pool in pools}
        tracking_pools = {}
        for node_id, stored in (await fetch_numbers(self._gateway, kind.kind, attribute, node_ids)).items():
            if stored.source_id in pools_by_id:
                tracking_pools[node_id] = pools_by_id[stored.source_id]
        return tracking_pools

    async def _may_detach(self, kind: Kind, attribute: str) -> bool:
        """Return whether the write replaces the default branch's number, which detaching frees in any case."""
        if kind.attributes[attribute].is_branch_agnostic:
            return True
        if self._is_proposal:
            return False
        if self._branch is None:
            self._branch = await BranchClient(self._gateway).read_own()
        return self._branch.is_default

    async def _read_other_branches(
        self, kind: Kind, attribute: str, node_ids: Sequence[str]
    ) -> dict[str, dict[str, int]]:
        """Return the numbers that nodes keep on the branches that the plan does not write, by node id and branch."""
        if not node_ids or kind.attributes[attribute].is_branch_agnostic:
            return {}
        numbers: dict[str, dict[str, int]] = defaultdict(dict)
        for branch in await BranchClient(self._gateway).list_branches():
            is_written = branch.name == self._gateway.settings.branch and not self._is_proposal
            if is_written or branch.status == "DELETING":
                continue
            try:
                found = await fetch_numbers(self._gateway, kind.kind, attribute, node_ids, branch=branch.name)
            except DestinationUnavailableError:
                raise
            except DestinationReadError:  # The branch may predate the attribute. Infrahub checks each attachment too.
                continue
            for node_id, stored in found.items():
                if stored.number is not None:
                    numbers[node_id][branch.name] = stored.number
        return numbers


def _list_node_ids(writes: Iterable[NumberWrite]) -> list[str]:
    return [write.node_id for write in writes if write.node_id is not None]


def _is_constrained(kind: Kind, attribute: str) -> bool:
    """Return whether Infrahub can refuse an object because another one has the same number."""
    keys = (kind.human_friendly_id, *kind.uniqueness_constraints)
    return any(path.field == attribute for key in keys for path in key)


def _refuse_detaching(write: NumberWrite, pool: NumberPool) -> UnsafeNumber:
    return UnsafeNumber(
        f"{write.attribute} can leave the number pool '{escape_name(pool.name)}' only on the default branch, because"
        " the pool would offer a number that is still in use there",
        f"change {write.attribute} on the default branch, or choose a number in the pool's ranges",
    )


def _refuse_guessing(write: NumberWrite, pools: Sequence[NumberPool]) -> UnsafeNumber:
    first, second, *_ = sorted(escape_name(pool.name) for pool in pools)
    return UnsafeNumber(
        f"{write.attribute} {write.number} is in several number pools, such as '{first}' and '{second}', and would"
        " block the one that is not told about it",
        "give the object this number from the right pool in Infrahub, or replace the pools with one that has an"
        " allocation scope",
    )


def _refuse_attaching(write: NumberWrite, pool: NumberPool, branch: str, other_number: int) -> UnsafeNumber:
    return UnsafeNumber(
        f"{write.attribute} {write.number} would block the number pool '{escape_name(pool.name)}', which cannot track"
        f" it while the object has {other_number} on branch '{escape_name(branch)}'",
        f"change {write.attribute} on that branch first, or rebase or delete the branch if it is outdated",
    )
