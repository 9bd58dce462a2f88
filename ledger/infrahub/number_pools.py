"""Keep Infrahub's number pools in step with the numbers that a plan writes.

From Infrahub 1.12 on, a pool knows only the numbers that it *tracks*. Suppose that a pool has the VLAN ids 100 to 199,
and that a sync writes 100. Unless that write also *attaches* the number to the pool, the pool offers 100 next. If the
ids are unique, every allocation then fails. Conversely, a tracked number can be emptied or leave the pool's ranges only
if the write also *detaches* it.

A pool tracks an attribute on all branches at once, so some numbers cannot be written safely. The planner reports those
as problems. The writer applies the same rule to each write, with the pools as its run has read them.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub.branches import Branch, BranchClient
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.number_pool_reads import POOL_KIND, RANGE_KIND, NumberPool, fetch_numbers, fetch_pools
from ledger.plan.describe import escape_name
from ledger.plan.model import PartialUpdate, PlannedOperation


class NumberWrite(NamedTuple):
    """The new value of a Number attribute.

    Attributes:
        node_id: The object, or None for a create.
        is_default: Whether the write leaves the number to the schema's default.
    """

    kind: str
    attribute: str
    node_id: str | None
    number: int | None
    is_default: bool = False


class PoolRisk(StrEnum):
    """How a number would block a pool."""

    IN_USE_ELSEWHERE = "number that leaves a pool"
    OUTSIDE_ELSEWHERE = "number that enters a pool"
    SEVERAL_POOLS = "number in several pools"
    DEFAULT = "default in a pool"
    OTHER_KIND = "number in another kind's pool"


@dataclass(frozen=True, slots=True)
class Attach:
    """The write must attach its number to a pool."""

    pool_id: str


@dataclass(frozen=True, slots=True)
class Detach:
    """The write must detach its number from the pool that tracks it."""


@dataclass(frozen=True, slots=True)
class UnsafeNumber:
    """Why a number must not be written, as a sentence without its full stop, and what to do about it."""

    risk: PoolRisk
    reason: str
    next_action: str


PoolVerdict = Attach | Detach | UnsafeNumber
PoolVerdicts = dict[NumberWrite, PoolVerdict]
"""What the pools demand of some writes. A write that can be sent as it is has no entry."""


class _Move(NamedTuple):
    """A write whose number leaves a pool, lies in pools that do not track it, or both."""

    write: NumberWrite
    old_pool: NumberPool | None
    new_pools: Sequence[NumberPool]


class _BranchNumber(NamedTuple):
    """The number that an object keeps on a branch that the plan does not write."""

    branch: Branch
    number: int


def list_number_writes(schema: DestinationSchema, operation: PlannedOperation) -> list[NumberWrite]:
    """Return the numbers that an operation sets, empties or leaves to their default, if pools may have to know."""
    # Servers before 1.12 have no ranges. If a write names a pool there, the pool replaces the written number.
    if RANGE_KIND not in schema.kinds or operation.payload is None:
        return []
    kind = schema.kinds[operation.kind]
    is_create = operation.action == "create"
    unchanged = operation.unchanged_fields if isinstance(operation, PartialUpdate) else ()
    null_means_default = is_create or isinstance(operation, PartialUpdate)

    writes = []
    for name, attribute in kind.attributes.items():
        if attribute.kind != "Number" or name in unchanged:
            continue
        if name not in operation.payload and not is_create:
            continue
        number = operation.payload.get(name)
        if number is None and null_means_default and attribute.default is not None and _is_constrained(kind, name):
            writes.append(NumberWrite(kind.kind, name, operation.destination_id, attribute.default, is_default=True))
        elif name in operation.payload:
            writes.append(NumberWrite(kind.kind, name, operation.destination_id, number))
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
        """Return the pools of a kind's attribute, and those of the kinds with which it must not share a number."""
        if self._pools is None:
            self._pools = await fetch_pools(self._gateway)
        kind_names = {kind.kind, *kind.inherit_from}
        for generic in kind.inherit_from:
            if generic in self._schema.kinds and _is_constrained(self._schema.kinds[generic], attribute):
                kind_names.update(self._schema.concrete_kinds(generic))
        return [pool for pool in self._pools if pool.kind in kind_names and pool.attribute == attribute]

    async def _judge_attribute(
        self, kind: Kind, attribute: str, pools: Sequence[NumberPool], writes: Sequence[NumberWrite]
    ) -> PoolVerdicts:
        tracking_pools = await self._read_tracking_pools(kind, attribute, pools, _list_node_ids(writes))
        moves = []
        for write in writes:
            old_pool = tracking_pools.get(write.node_id or "")
            new_pools = [pool for pool in pools if pool.contains(write.number)]
            if old_pool in new_pools and not write.is_default:  # Infrahub itself follows a number within its pool.
                continue
            if old_pool is not None or new_pools:
                moves.append(_Move(write, old_pool, new_pools))

        moved_ids = _list_node_ids([move.write for move in moves])
        other_numbers = await self._read_other_branches(kind, attribute, moved_ids)
        verdicts: PoolVerdicts = {}
        for move in moves:
            verdict = _judge_move(kind, move, other_numbers.get(move.write.node_id or "", []))
            if verdict is not None:
                verdicts[move.write] = verdict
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

    async def _read_other_branches(
        self, kind: Kind, attribute: str, node_ids: Sequence[str]
    ) -> dict[str, list[_BranchNumber]]:
        """Return the numbers that nodes keep on the branches that the plan does not write, by node id."""
        if not node_ids or kind.attributes[attribute].is_branch_agnostic:
            return {}
        numbers: dict[str, list[_BranchNumber]] = defaultdict(list)
        for branch in await BranchClient(self._gateway).list_branches():
            is_written = branch.name == self._gateway.settings.branch and not self._is_proposal
            if is_written or branch.status == "DELETING":
                continue
            try:
                found = await fetch_numbers(self._gateway, kind.kind, attribute, node_ids, branch=branch.name)
            except DestinationUnavailableError:
                raise
            except DestinationReadError:
                if branch.is_default:
                    raise
                continue  # The branch may predate the attribute.
            for node_id, stored in found.items():
                if stored.number is not None:
                    numbers[node_id].append(_BranchNumber(branch, stored.number))
        return numbers


def _judge_move(kind: Kind, move: _Move, others: Sequence[_BranchNumber]) -> PoolVerdict | None:
    can_block = _is_constrained(kind, move.write.attribute)
    if move.old_pool is not None:
        for other in others:
            # The default branch must never get a number twice. Any other branch only must not refuse allocations.
            would_refuse = can_block and not other.branch.has_ended
            if move.old_pool.contains(other.number) and (other.branch.is_default or would_refuse):
                return _refuse_detaching(move.write, move.old_pool, other)

    if move.new_pools:
        obstacle = _find_obstacle_to_attaching(kind, move, others)
        if obstacle is None:
            return Attach(move.new_pools[0].id)
        if can_block:
            return obstacle
    return None if move.old_pool is None else Detach()


def _find_obstacle_to_attaching(kind: Kind, move: _Move, others: Sequence[_BranchNumber]) -> UnsafeNumber | None:
    pool = move.new_pools[0]
    if move.write.is_default:
        return _refuse_default(move.write, pool)
    if len(move.new_pools) > 1:
        return _refuse_guessing(move.write, move.new_pools)
    if pool.kind not in (kind.kind, *kind.inherit_from):
        return _refuse_other_kind(move.write, pool)
    for other in others:
        if not pool.contains(other.number):
            return _refuse_attaching(move.write, pool, other)
    return None


def _list_node_ids(writes: Sequence[NumberWrite]) -> list[str]:
    return [write.node_id for write in writes if write.node_id is not None]


def _is_constrained(kind: Kind, attribute: str) -> bool:
    """Return whether Infrahub can refuse an object because another one has the same number."""
    keys = (kind.human_friendly_id, *kind.uniqueness_constraints)
    return any(path.field == attribute for key in keys for path in key)


def _refuse_detaching(write: NumberWrite, pool: NumberPool, other: _BranchNumber) -> UnsafeNumber:
    branch = escape_name(other.branch.name)
    if other.branch.is_default:
        next_action = f"change {write.attribute} on the default branch, or choose a number in the pool's ranges"
    else:
        next_action = f"change {write.attribute} in Infrahub and rebase that branch, or delete it if it is outdated"
    return UnsafeNumber(
        PoolRisk.IN_USE_ELSEWHERE,
        f"{write.attribute} cannot leave the number pool '{escape_name(pool.name)}', which would then offer"
        f" {other.number} while the object still has it on branch '{branch}'",
        next_action,
    )


def _refuse_default(write: NumberWrite, pool: NumberPool) -> UnsafeNumber:
    return UnsafeNumber(
        PoolRisk.DEFAULT,
        f"{write.attribute} would get its default, {write.number}, which the number pool '{escape_name(pool.name)}'"
        " offers but cannot track",
        f"give {write.attribute} a value in the source, or take {write.number} out of the pool's ranges",
    )


def _refuse_other_kind(write: NumberWrite, pool: NumberPool) -> UnsafeNumber:
    return UnsafeNumber(
        PoolRisk.OTHER_KIND,
        f"{write.attribute} {write.number} would block the number pool '{escape_name(pool.name)}', which tracks only"
        f" {escape_name(pool.kind)}",
        "choose a number outside the pool's ranges, or replace the pool with one for the generic of both kinds",
    )


def _refuse_guessing(write: NumberWrite, pools: Sequence[NumberPool]) -> UnsafeNumber:
    first, second, *_ = sorted(escape_name(pool.name) for pool in pools)
    return UnsafeNumber(
        PoolRisk.SEVERAL_POOLS,
        f"{write.attribute} {write.number} is in several number pools, such as '{first}' and '{second}', and would"
        " block the one that is not told about it",
        "give the object this number from the right pool in Infrahub, or replace the pools with one that has an"
        " allocation scope",
    )


def _refuse_attaching(write: NumberWrite, pool: NumberPool, other: _BranchNumber) -> UnsafeNumber:
    if other.branch.has_ended:
        next_action = "delete that branch, which has been merged"
    else:
        next_action = f"change {write.attribute} on that branch first, or rebase or delete the branch if it is outdated"
    return UnsafeNumber(
        PoolRisk.OUTSIDE_ELSEWHERE,
        f"{write.attribute} {write.number} would block the number pool '{escape_name(pool.name)}', which cannot track"
        f" it while the object has {other.number} on branch '{escape_name(other.branch.name)}'",
        next_action,
    )
