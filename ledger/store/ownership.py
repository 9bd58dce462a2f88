"""Query which sources supply and own each field, either now or at an earlier point in the event log."""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cached_property
from itertools import batched, groupby
from typing import Any, NamedTuple

from ledger.core.binding import DestinationBinding
from ledger.core.errors import UnavailableError
from ledger.database.connections import Session, build_record
from ledger.events.bodies.destination import SchemaRecorded
from ledger.events.bodies.policy import Precedence
from ledger.lifecycle.transfers import RecordedTransfer, TransferHistory
from ledger.ownership.baseline import Baseline
from ledger.ownership.choices import ChoiceVerdict
from ledger.ownership.field_history import FieldHistory
from ledger.ownership.former_values import FormerNode, FormerValue, PlanSearch, RowName
from ledger.ownership.rules import Conflict, ConflictStatus, ObjectOwnership, Ownership
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import Claim
from ledger.plan.manifest import DriftPolicies
from ledger.projections.branches import Base, read_base
from ledger.projections.claims import OWNERSHIP_KINDS
from ledger.projections.ownership_table import (
    StoredOwnership,
    parse_ownership,
    parse_precedence,
    read_field_history,
    read_nodes,
    read_precedence,
)
from ledger.projections.progress import list_attempt_ends
from ledger.projections.projector import Projector

PROJECTOR_TIMEOUT = 120.0
"""The seconds for which a login that cannot update the tables waits for another process to do so."""
_POLL_SECONDS = 0.1
_NAMES_PER_QUERY = 5_000


class ObjectConflict(NamedTuple):
    """A conflict, its object, and its status after precedence and people's choices are applied."""

    node_id: str
    owned: ObjectOwnership
    conflict: Conflict
    status: ConflictStatus


class ValueCount(NamedTuple):
    """The number of objects on which ``source`` claims a value for a field that ``owner`` owns.

    Attributes:
        differs: Whether those values differ from the owner's, and so are conflicts.
        choice: What people have decided about those conflicts.
    """

    kind: str
    field: str
    owner: str
    source: str
    differs: bool
    number: int
    choice: ChoiceVerdict | None = None


class ValueKey(NamedTuple):
    """The value that a source claims for a field of a node."""

    node_id: str
    field: str
    source: str


class RunOwnership(NamedTuple):
    """The ownership of some nodes before and after a run, and the ids of the nodes whose ownership differs."""

    before: Mapping[str, ObjectOwnership]
    after: Mapping[str, ObjectOwnership]
    changed: set[str]


class EndedRun(NamedTuple):
    """A run whose attempt has ended in the log of the binding ``log_id``."""

    log_id: int
    run_id: str
    source: str
    ended_at: datetime
    is_mapping_changed: bool


@dataclass(frozen=True)
class OwnershipVersion:
    """The claims, owners and baselines of a node from a position on, and the run that has set them, if any."""

    node_id: str
    position: int
    owned: ObjectOwnership
    run: EndedRun | None

    @cached_property
    def baseline(self) -> Baseline:
        """The node's baselines in this version. Do not change them."""
        return self.owned.get_baseline()


class Release(NamedTuple):
    """The last source that mapped a node, and the time at which that source released the node.

    Attributes:
        is_approved: Whether a mass loss of its source and kind was approved or waived with this release, or after it.
    """

    source: str
    at: datetime
    is_approved: bool


class OwnershipQueries:
    """Which source claims and owns each field.

    The methods read the tables as far as they have been projected. Call :meth:`wait_until_current` first if a plan or a
    refusal depends on the result. The returned mappings are by node id, and give a new copy on each access.
    On a branch, the results include the ownership that is inherited from the default branch.
    """

    def __init__(self, session: Session, projections: Projector) -> None:
        self._session = session
        self._projections = projections

    async def wait_until_current(self, binding_id: int) -> Base | None:
        """Wait until the tables include every run that has ended, every transfer and every merge.

        Returns:
            The present base of a branch, or None for a default branch.

        Raises:
            UnavailableError: This login cannot update the tables, and no other process has done so in time.
        """
        if self._projections.is_projector:
            return await self._projections.update_with_base(binding_id, wait=True)
        base = await read_base(self._session, binding_id)
        if base is not None and base.binding_id is not None:
            await self.wait_until_current(base.binding_id)
        deadline = time.monotonic() + PROJECTOR_TIMEOUT
        while not await self._session.fetch_value("is_ownership_current", binding_id, sorted(OWNERSHIP_KINDS)):
            if time.monotonic() >= deadline:
                raise UnavailableError(
                    "The ownership tables do not include the last run yet, and this database login cannot update them.",
                    next_action="make sure that a worker is running, then try again",
                )
            await asyncio.sleep(_POLL_SECONDS)
        return base

    async def read(self, binding_id: int, node_ids: Collection[str] | None = None) -> Ownership:
        """Return the ownership of all objects, or of some."""
        base = await self._catch_up_with_base(binding_id)
        return await self._read(binding_id, base, node_ids)

    async def _read(self, binding_id: int, base: Base | None, node_ids: Collection[str] | None) -> Ownership:
        position, precedence = await self._read_position_and_precedence(binding_id)
        if node_ids is None:
            rows = await self._session.fetch_all("present_ownership", binding_id)
            base_rows = await self._session.fetch_all("present_ownership", base.binding_id) if base else []
            objects = StoredOwnership(rows, base_rows)
        else:
            objects = await read_nodes(self._session, binding_id, node_ids, None, base)
        # The rows that a branch inherits have the present names. Its own records rename nothing.
        field_history = await self.read_field_history(binding_id, None if base else position)
        policies = await self.read_drift_policies(binding_id) if node_ids is None else {}
        return Ownership(objects, precedence, position, field_history, objects.inherited, policies)

    async def read_own(self, binding_id: int, source: str) -> Ownership:
        """Return the ownership with which a source's plan starts. ``ledger.ownership.partial`` describes the steps.

        A branch has all objects at once, because its plan must know which inherited nodes it lacks.
        This begins with :meth:`wait_until_current`, and can raise its error.
        """
        base = await self.wait_until_current(binding_id)
        if base is not None:
            return await self._read(binding_id, base, node_ids=None)
        position, precedence = await self._read_position_and_precedence(binding_id)
        own = await self._read_by_source(binding_id, source, position, is_own=True)
        first_other = await self._read_by_source(binding_id, source, position, is_own=False, limit=1)
        return Ownership(
            own,
            precedence,
            position,
            await self.read_field_history(binding_id, position),
            drift_policies=await self.read_drift_policies(binding_id),
            lacks_others=bool(first_other),
        )

    async def read_others(
        self, binding_id: int, source: str, position: int, node_ids: Collection[str] | None
    ) -> StoredOwnership:
        """Return what :meth:`read_own` has left out at a position: everything, or what concerns some nodes."""
        await self.wait_until_current(binding_id)  # A rebuild may have begun since.
        return await self._read_by_source(binding_id, source, position, is_own=False, node_ids=node_ids)

    async def _read_by_source(
        self,
        binding_id: int,
        source: str,
        position: int,
        *,
        is_own: bool,
        node_ids: Collection[str] | None = None,
        limit: int | None = None,
    ) -> StoredOwnership:
        rows = await self._session.fetch_all(
            "ownership_by_source",
            binding_id=binding_id,
            source=source,
            position=position,
            is_own=is_own,
            wanted=None if node_ids is None else json.dumps(dict.fromkeys(node_ids)),
            limit=limit,
        )
        return StoredOwnership(rows)

    async def has_claims(self, binding_ids: Sequence[int], source: str) -> bool:
        """Return whether a source claims anything in one of some bindings."""
        return bool(await self._session.fetch_value("has_claims", binding_ids, source))

    async def iter_parts(self, binding_id: int, size: int) -> AsyncIterator[Ownership]:
        """Yield the ownership of all objects by node id, in parts of at most ``size``. A run can end between two."""
        base = await self._catch_up_with_base(binding_id)
        binding_ids = [binding_id, base.binding_id] if base else [binding_id]
        node_ids = sorted(row["node_id"] for row in await self._session.fetch_all("present_ownership_ids", binding_ids))
        policies = await self.read_drift_policies(binding_id)
        for batch in batched(node_ids, size, strict=False):
            yield replace(await self.read(binding_id, batch), drift_policies=policies)

    async def read_drift_policies(self, binding_id: int) -> dict[str, DriftPolicies]:
        """Return the ``on_drift`` settings of each source's last run.

        A source that has no run yet inherits the settings of the source that was transferred to it.
        """
        row = await self._session.fetch_one("drift_policies_and_heirs", binding_id)
        policies = await self.read_drift_policies(row["base_id"]) if row["base_id"] else {}
        for source, on_drift in row["policies"]:
            policies[source] = json.loads(on_drift or "{}")
        for source, recipient in row["transfers"]:
            policies.setdefault(recipient, policies.get(source, {}))
        return policies

    async def read_releases(self, binding_id: int) -> dict[str, Release]:
        """Return the release of each node that no source maps any more, apart from those that a branch inherits."""
        rows = await self._session.fetch_all("release_times", binding_id)
        return {row["node_id"]: Release(row["orphan_of"], row["released_at"], row["is_approved"]) for row in rows}

    async def list_former_values(
        self, binding_ids: Sequence[int], source: str, names: Sequence[RowName]
    ) -> list[FormerValue]:
        """Return the values that a source last stated for other nodes under the given row names.

        Sources that were transferred to this source count too.

        ``binding_ids`` has a binding, followed by its default branch if it is another branch.
        """
        transfers = []
        for binding_id in reversed(binding_ids):
            transfers += [RecordedTransfer(*row) for row in await self._session.fetch_all("transfers", binding_id)]
        sources = [source, *TransferHistory(transfers).list_former_names(source)]
        applied = await self._list_applied_values(binding_ids, sources, names)
        values = [value for value in applied if value.former_id != value.node_id]
        # An old plan stays stored for good, but no longer matters once the row has set that field of its new node.
        settled = {(value.node_id, value.field) for value in applied if value.former_id == value.node_id}
        for value in await self._list_unapplied_values(binding_ids, sources, names):
            if (value.node_id, value.field) not in settled:
                values.append(value)
        return values

    async def _list_applied_values(
        self, binding_ids: Sequence[int], sources: Sequence[str], names: Sequence[RowName]
    ) -> list[FormerValue]:
        values = []
        for batch in batched(names, _NAMES_PER_QUERY, strict=False):
            rows = await self._session.fetch_all("former_values", binding_ids, sources, json.dumps(batch))
            for node_id, former_id, kind, field, claim in rows:
                values.append(FormerValue(node_id, former_id, kind, field, Claim.model_validate_json(claim)))
        return values

    async def _list_unapplied_values(
        self, binding_ids: Sequence[int], sources: Sequence[str], names: Sequence[RowName]
    ) -> list[FormerValue]:
        plans = await self._session.fetch_all("unapplied_plans", binding_ids, sources)
        if not plans:
            return []
        former_nodes = []
        names_with_members = [name for name in names if name.members]
        for batch in batched(names_with_members, _NAMES_PER_QUERY, strict=False):
            rows = await self._session.fetch_all("former_nodes", binding_ids, sources, json.dumps(batch))
            former_nodes += [FormerNode(*row) for row in rows]
        search = PlanSearch(names, former_nodes)
        for (checksum,) in plans:
            claims: str = await self._session.fetch_value("plan_claims", checksum)
            await asyncio.to_thread(search.read_plan, claims.encode().splitlines())
        return search.list_values()

    async def find_runs_without_claims(self, binding_id: int) -> set[str]:
        """Return the ids of the runs whose plans have no claims, such as those of other tools."""
        return {row["run_id"] for row in await self._session.fetch_all("runs_without_claims", binding_id)}

    async def read_conflicts(self, binding_id: int) -> Ownership:
        """Return the ownership of the objects on which sources disagree, even if precedence decides between them.

        A branch has only the objects whose claims it has changed, and none once it is merged or deleted.
        """
        await self._projections.catch_up(binding_id)
        position, precedence = await self._read_position_and_precedence(binding_id)
        objects = StoredOwnership(await self._session.fetch_all("conflicting_ownership", binding_id))
        return Ownership(objects, precedence, position, await self.read_field_history(binding_id, position))

    async def list_conflicts(self, binding_id: int) -> list[ObjectConflict]:
        """Return the conflicts of a binding. Those that a branch shares with the default branch are left out."""
        ownership = await self.read_conflicts(binding_id)
        base = await self._catch_up_with_base(binding_id) if ownership.objects else None
        base_objects = (await self.read_conflicts(base.binding_id)).objects if base and base.binding_id else {}
        conflicts = []
        for node_id, recorded in ownership.objects.items():
            owned = recorded.without_blanks(ownership.precedence)
            inherited = base_objects.get(node_id)
            shared = list(inherited.without_blanks(ownership.precedence).iter_conflicts()) if inherited else []
            for conflict in owned.iter_conflicts():
                if conflict not in shared:
                    status = conflict.get_status(owned.kind, ownership.precedence)
                    conflicts.append(ObjectConflict(node_id, owned, conflict, status))
        return conflicts

    async def count_open_conflicts(self) -> dict[DestinationBinding, int]:
        """Return the number of conflicts that nothing has decided, for each open binding with conflicts."""
        await self._projections.catch_up()
        counts = {}
        for binding_id, url, branch in await self._session.fetch_all("bindings_with_conflicts"):
            conflicts = await self.list_conflicts(binding_id)
            counts[DestinationBinding(url=url, branch=branch)] = sum(item.status == "open" for item in conflicts)
        return counts

    async def list_unconfirmed_node_ids(self, binding_id: int) -> list[str]:
        """Return the nodes with a value that no source states, apart from those that a branch inherits."""
        return [row["node_id"] for row in await self._session.fetch_all("nodes_with_unconfirmed_values", binding_id)]

    async def read_unconfirmed_times(
        self, binding_id: int, node_ids: Collection[str], position: int
    ) -> dict[tuple[str, str], datetime]:
        """Return when the fields of some nodes last became unconfirmed up to a position, by node id and field."""
        rows = await self._session.fetch_all("unconfirmed_times", binding_id, list(node_ids), position)
        return {(row["node_id"], row["field"]): row["since"] for row in rows}

    async def list_binding_ids_with_claims(self) -> set[int]:
        """Return the bindings in which a source claims something, without the branches that are merged or deleted."""
        await self._projections.catch_up()
        return {row["id"] for row in await self._session.fetch_all("bindings_with_ownership")}

    async def count_claimed_values(
        self, binding_id: int, kind: str | None = None, *, only_conflicts: bool = False
    ) -> list[ValueCount]:
        """Count the claimed values and links of all kinds, or of one. Lists of peers have no owner, and are left out.

        A branch has only the objects whose claims it has changed, and the conflicts of :meth:`list_conflicts`.
        With ``only_conflicts``, no object without a conflict is read.
        """
        base = await self._catch_up_with_base(binding_id)
        base_id = base and base.binding_id
        rows = await self._session.fetch_all(
            "count_claimed_values", binding_id=binding_id, base_id=base_id, kind=kind, only_conflicts=only_conflicts
        )
        return [ValueCount(*row) for row in rows if row["differs"] or not only_conflicts]

    async def list_claimed_values(
        self, binding_id: int, counts: Sequence[ValueCount], *, start: int, limit: int
    ) -> list[ValueKey]:
        """Return a page of the values behind some counts, by kind, field and name.

        ``counts`` must not mix conflicts with other values.
        """
        base = await read_base(self._session, binding_id)
        counts, start = _narrow_to_page(counts, start, limit)
        if not counts:
            return []
        kinds, fields, owners, sources, differs, _, choices = zip(*counts, strict=True)
        base_id = base and base.binding_id
        rows = await self._session.fetch_all(
            "list_claimed_values",
            binding_id=binding_id,
            base_id=base_id,
            kinds=kinds,
            fields=fields,
            owners=owners,
            sources=sources,
            differs=all(differs),
            offset=start,
            limit=limit,
            choices=choices,
        )
        return [ValueKey(*row) for row in rows]

    async def find_taken_fields(self, binding_id: int, node_id: str, position: int) -> set[str]:
        """Return the fields of a node whose owner at ``position`` took over from a source that still had a value."""
        base = await read_base(self._session, binding_id, position) or Base(None, None)
        rows = await self._session.fetch_all(
            "taken_fields",
            binding_id=binding_id,
            node_id=node_id,
            position=position,
            base_id=base.binding_id,
            base_position=base.position,
        )
        return {row["field"] for row in rows}

    async def read_precedence(self, binding_id: int, position: int | None = None) -> Precedence:
        """Return the precedence that was in force at a position, or else the last recorded one."""
        return await read_precedence(self._session, binding_id, position)

    async def list_versions(self, binding_id: int, node_ids: Collection[str], until: int) -> list[OwnershipVersion]:
        """Return the versions of some nodes up to a position, oldest first, without those that a branch inherits."""
        versions = []
        for row in await self._session.fetch_all("ownership_versions", binding_id, list(set(node_ids)), until):
            owned = parse_ownership(row["node_id"], row["document"])
            run = None if row["run_id"] is None else build_record(EndedRun, row)
            versions.append(OwnershipVersion(row["node_id"], row["position"], owned, run))
        return versions

    async def find_unwritten_baselines(
        self, binding_id: int, until: int, *, link_ends: Sequence[Sequence[str]], renamed_kinds: Collection[str]
    ) -> set[str]:
        """Return the nodes with a baseline up to a position that may not come from a write, and all their peers.

        ``link_ends`` is from ``LinkEnds.list_pairs``. The nodes of ``renamed_kinds`` are always included.
        """
        rows = await self._session.fetch_all(
            "unwritten_baselines",
            binding_id=binding_id,
            until=until,
            link_ends=[" ".join(pair) for pair in link_ends],
            renamed_kinds=list(renamed_kinds),
        )
        return {row["node_id"] for row in rows}

    async def list_changed_node_ids(self, binding_id: int, after: int, until: int) -> list[str]:
        """Return the nodes whose ownership has changed after one position and up to another."""
        rows = await self._session.fetch_all("nodes_with_changed_ownership", binding_id, after + 1, until)
        return [row["node_id"] for row in rows]

    async def read_at(self, binding_id: int, position: int, node_ids: Collection[str]) -> Mapping[str, ObjectOwnership]:
        """Return the ownership that some nodes had after the event at a position."""
        base = await read_base(self._session, binding_id, position)
        return await read_nodes(self._session, binding_id, node_ids, position, base)

    async def read_base(self, binding_id: int, position: int) -> Base | None:
        """Return a branch's base at a position of its log, or None for a default branch."""
        return await read_base(self._session, binding_id, position)

    async def read_for_run(self, binding_id: int, run_id: str, node_ids: Collection[str] = ()) -> RunOwnership:
        """Return the ownership around a run, of the nodes whose ownership changed and of ``node_ids``.

        If the run was resumed, the changes include those of other runs between its attempts. If it has never ended,
        the result is empty.
        """
        await self._projections.catch_up(binding_id)
        ends = await list_attempt_ends(self._session, binding_id, run_id)
        if not ends:
            return RunOwnership({}, {}, set())
        first, last = ends[0], ends[-1]
        touched = set(await self.list_changed_node_ids(binding_id, first - 1, last))
        before = await self.read_at(binding_id, first - 1, touched.union(node_ids))
        after = await self.read_at(binding_id, last, touched.union(node_ids))
        changed = set()
        for node_id in touched:
            old, new = _dump(before, node_id), _dump(after, node_id)
            if old != new or not same_bytes(old, new):  # The first test is faster, but takes 1 for True.
                changed.add(node_id)
        return RunOwnership(before, after, changed)

    async def read_field_history(self, binding_id: int, position: int | None = None) -> FieldHistory:
        """Return the recorded names of fields, up to a position or else up to the end of the log."""
        return await read_field_history(self._session, binding_id, position)

    async def read_field_renames(self, binding_id: int, position: int) -> dict[int, SchemaRecorded]:
        """Return the records up to a position that rename fields, by position. A branch's records rename nothing."""
        renames = {}
        for row in await self._session.fetch_all("schema_records", binding_id, position):
            record = SchemaRecorded.model_validate_json(row["body"])
            if record.renamed and not row["is_from_branch"]:
                renames[row["position"]] = record
        return renames

    async def find_nodes_by_key(self, binding_id: int, object_keys: Collection[bytes]) -> dict[bytes, list[str]]:
        """Return the existing nodes that have had each name, the most recent last. Unknown names are left out."""
        base = await self._catch_up_with_base(binding_id)
        keys = list(set(object_keys))
        rows = await self._session.fetch_all("name_holders", binding_id, keys)
        if base is not None:
            inherited = await self._session.fetch_all("name_holders", base.binding_id, keys)
            known = await self._session.fetch_all("fold_read_nodes", binding_id, [row["node_id"] for row in inherited])
            deleted = {node["node_id"] for node in known if node["deleted_position"]}
            rows = [row for row in inherited if row["node_id"] not in deleted] + rows
        nodes: dict[bytes, list[str]] = {}
        for key, node_id, _position in rows:
            earlier = [other for other in nodes.get(key, ()) if other != node_id]
            nodes[key] = [*earlier, node_id]
        return nodes

    async def _read_position_and_precedence(self, binding_id: int) -> tuple[int, Precedence]:
        """Return the projected position and the last precedence. Rows that are read afterwards may be newer."""
        position, policy = await self._session.fetch_one("position_and_policy", binding_id)
        return position, parse_precedence(policy)

    async def _catch_up_with_base(self, binding_id: int) -> Base | None:
        if self._projections.is_projector:
            return await self._projections.update_with_base(binding_id, wait=False)
        return await read_base(self._session, binding_id)


def _narrow_to_page(counts: Sequence[ValueCount], start: int, limit: int) -> tuple[list[ValueCount], int]:
    """Return the counts of the fields that overlap a page, and the page's offset within those fields.

    Only the values of those fields need sorting.
    """
    on_page: list[ValueCount] = []
    for _, group in groupby(sorted(counts), lambda count: (count.kind, count.field)):
        of_field = list(group)
        size = sum(count.number for count in of_field)
        if not on_page and size <= start:
            start -= size
        elif sum(count.number for count in on_page) < start + limit:
            on_page += of_field
    return on_page, start


def _dump(objects: Mapping[str, ObjectOwnership], node_id: str) -> dict[str, Any] | None:
    return objects[node_id].model_dump() if node_id in objects else None
