"""The table ``field_write``: what each operation wrote, or may have written, to each field.

Values come only from admitted plans, and admission refuses the value of a Password attribute (G12).
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from decimal import Decimal
from functools import cached_property, partial
from itertools import groupby
from typing import Any, NamedTuple

from ledger.events.catalog import OperationApplied, StoredEvent
from ledger.plan.canonical import canonical_json_text
from ledger.plan.model import PlannedOperation, RemovedObject, get_node_id
from ledger.plan.records import get_removed_fields, observed_values
from ledger.projections.branches import MergeReplay
from ledger.projections.names import Name, NodeIndex, list_peer_names
from ledger.projections.page import LoadedEvent, Transaction, parse_operation
from ledger.retries import MIN_REPEATS

_NULL = "null"


class _Row(NamedTuple):
    """A row of the table: one write to one field of a node.

    Attributes:
        position: The position of the outcome's event or, if that is in a branch's log, of the merge.
        action: The operation's action, or ``unlink`` if a delete removed a peer from this relationship.
        old: The value before the write, as JSON text. ``"null"`` means that the field was empty, and None that its
            value is not known.
        new: The value that was written, as JSON text. A delete writes ``"null"``.
        peer_ids: The node id of each peer in ``new``, in the same order, with None for a peer whose id the ledger does
            not know. It is None instead of a list for an attribute, and for every field of a deleted object.
        confirmed: Whether the destination confirmed the write. If not, it may or may not have happened.
        repeats: How many runs of the source in a row, including this one, have had to write this value.
        branch_position: The position of the outcome's event in the log of a merged branch, or 0.
    """

    binding_id: int
    node_id: str
    field: str
    position: int
    run_id: str
    source: str
    recorded_at: datetime
    action: str
    old: str | None
    new: str
    peer_ids: list[str | None] | None
    confirmed: bool
    repeats: int
    branch_position: int

    @property
    def is_relationship(self) -> bool:
        """Whether the field is a relationship. Even an empty one has a list of peer ids."""
        return self.peer_ids is not None


@dataclass
class _Result:
    """The outcome of one attempt at an operation.

    Attributes:
        merge: The merge that brought it to this binding, if any.
        applied: The body of the event, if the destination confirmed the write.
        coverage: The coverage line with the values that the plan observed, if there is one.
    """

    binding_id: int
    event: StoredEvent
    merge: MergeReplay | None
    source: str
    checksum: str
    operation: PlannedOperation
    applied: OperationApplied | None
    coverage: dict[str, Any] | None

    @property
    def position(self) -> int:
        """The position at which it takes effect."""
        return self.merge.position if self.merge else self.event.position

    @property
    def may_have_written(self) -> bool:
        return self.event.kind in ("operation.applied", "operation.unknown")

    @property
    def is_step_of_update(self) -> bool:
        """Whether this is an additional write to an existing object, whose main update is another operation."""
        return bool(self.operation.step and self.operation.destination_id)

    @property
    def node_id(self) -> str | None:
        """The node, if the event or the plan has its id. That of a recorded delete is only in the coverage."""
        if self.applied:
            return self.applied.node_id
        return self.operation.destination_id or (self.coverage or {}).get("destination_id")

    @cached_property
    def name(self) -> Name:
        return Name.build(self.operation.kind, self.operation.identity)

    @cached_property
    def peer_names(self) -> dict[str, list[Name]]:
        return list_peer_names(self.operation)

    def build_row(
        self,
        node_id: str,
        field: str,
        *,
        old: str | None,
        new: str,
        peer_ids: list[str | None] | None = None,
        repeats: int = 1,
    ) -> _Row:
        return _Row(
            binding_id=self.binding_id,
            node_id=node_id,
            field=field,
            position=self.position,
            run_id=str(self.event.run_id),
            source=self.source,
            recorded_at=self.event.recorded_at,
            action=self.operation.action,
            old=old,
            new=new,
            peer_ids=peer_ids,
            confirmed=self.applied is not None,
            repeats=repeats,
            branch_position=self.event.position if self.merge else 0,
        )


async def fold_outcomes(tx: Transaction, events: Sequence[LoadedEvent], merge: MergeReplay | None) -> None:
    """Record consecutive outcomes, with the nodes and names that they are about."""
    results = await asyncio.to_thread(_parse_results, tx.binding_id, events, merge)
    batches = groupby(results, lambda result: (result.event.run_id, result.operation.is_executed_delete))
    for (_run_id, are_deletes), batch in batches:
        if are_deletes:
            for result in batch:
                await _fold_delete(tx, result)
        else:
            await _fold_writes(tx, list(batch))


def _parse_results(binding_id: int, events: Iterable[LoadedEvent], merge: MergeReplay | None) -> list[_Result]:
    results = []
    for loaded in events:
        lines = loaded.lines
        if lines is None:
            continue
        applied = loaded.body if isinstance(loaded.body, OperationApplied) else None
        with suppress(ValueError):  # The line was edited, which ``verify`` reports.
            operation = parse_operation(lines.operation)
            source, checksum = lines.source, lines.plan_checksum
            result = _Result(binding_id, loaded.event, merge, source, checksum, operation, applied, lines.coverage)
            results.append(result)
    return results


# Creates and updates


async def _fold_writes(tx: Transaction, results: Sequence[_Result]) -> None:
    """Record consecutive outcomes of one run's creates, updates and recorded deletes."""
    first = results[0]
    results = await _add_coverage_to_steps(tx, results)
    index = await _load_index(tx, results)
    previous_start = await tx.session.fetch_value("last_applied_start", tx.binding_id, first.source, first.position)
    builder = _RowBuilder(
        index=index,
        last_writes=await _load_last_writes(tx, results, index),
        has_partial_updates=await _has_partial_updates(tx, first.checksum),
        previous_run_start=previous_start or 0,
    )
    rows = await asyncio.to_thread(builder.build_rows, results)
    await index.save()
    await tx.insert("field_write", rows)
    await _delete_unsent_nulls(tx, results)


async def _add_coverage_to_steps(tx: Transaction, results: Sequence[_Result]) -> Sequence[_Result]:
    """Return the results, in which each step on an existing object has the coverage line of its main update."""
    node_ids = [result.operation.destination_id for result in results if result.is_step_of_update]
    if not node_ids:
        return results
    rows = await tx.session.fetch_all("fold_read_updates", bytes.fromhex(results[0].checksum), node_ids)
    records = [json.loads(row["line"]) for row in rows]
    coverage = {record["destination_id"]: record for record in records}
    return [
        replace(result, coverage=coverage.get(result.operation.destination_id)) if result.is_step_of_update else result
        for result in results
    ]


async def _load_index(tx: Transaction, results: Sequence[_Result]) -> NodeIndex:
    node_ids = [result.node_id for result in results if result.node_id]
    names = await asyncio.to_thread(_list_names, results)
    return await NodeIndex.load(tx, node_ids, names)


def _list_names(results: Sequence[_Result]) -> list[Name]:
    """Return the names to look up: those of peers, and of objects whose node id is not known."""
    names = []
    for result in results:
        if result.node_id is None:
            names.append(result.name)
        for peers in result.peer_names.values():
            names += peers
    return names


async def _load_last_writes(
    tx: Transaction, results: Sequence[_Result], index: NodeIndex
) -> dict[tuple[str, str], _Row]:
    node_ids, fields = [], []  # The query reads them as pairs.
    for result in results:
        # A node that has another name now may get this one back earlier in the batch, so former names count.
        node_id = result.node_id or index.find_last_holder(result.name)
        if node_id is not None and node_id in index:
            for field in result.operation.field_values:
                node_ids.append(node_id)
                fields.append(field)
    rows = await tx.session.fetch_all("fold_read_last_writes", tx.binding_id, node_ids, fields)
    return {(row["node_id"], row["field"]): _Row(*row) for row in rows}


async def _has_partial_updates(tx: Transaction, checksum: str) -> bool:
    body = await tx.get_plan_body(checksum)
    return body is not None and json.loads(body).get("partial_updates") is True


@dataclass
class _RowBuilder:
    """Turns the outcomes of one run into rows, without a query.

    It keeps ``index`` and ``last_writes`` current as it goes, so the rows are the same wherever a page ends (G9).

    Attributes:
        index: The nodes that the outcomes write or link to.
        last_writes: The last confirmed write, by node id and field.
        has_partial_updates: Whether the plan's updates send a part of an identity only if it changes.
        previous_run_start: The position at which the source's last fully applied run started, or 0.
    """

    index: NodeIndex
    last_writes: dict[tuple[str, str], _Row]
    has_partial_updates: bool
    previous_run_start: int

    def build_rows(self, results: Iterable[_Result]) -> list[_Row]:
        rows = []
        for result in results:
            # A create is an upsert, so an unconfirmed one may have written to the node that has its name.
            node_id = result.node_id or self.index.find_current_holder(result.name)
            if node_id is None:
                continue
            if result.may_have_written:
                rows += self._build_writes(result, node_id)
            self._record_node(result, node_id)
        return rows

    def _record_node(self, result: _Result, node_id: str) -> None:
        is_new, position = node_id not in self.index, result.position
        if result.applied:
            self.index.set_display_name(node_id, result.name, position)
            if is_new and result.operation.action == "create":
                self.index.mark_created(node_id, position)
        elif is_new:
            self.index.add_lookup_name(node_id, result.name, position)

    def _build_writes(self, result: _Result, node_id: str) -> list[_Row]:
        observed = observed_values(result.coverage)
        rows = []
        for field, value in result.operation.field_values.items():
            last = self.last_writes.get((node_id, field))
            if self._only_names_object(result, field, observed) or _is_unsent_null(result, field, last):
                continue
            row = self._build_write(result, node_id, field, value, observed, last)
            rows.append(row)
            if row.confirmed:
                self.last_writes[node_id, field] = row
        return rows

    def _build_write(
        self, result: _Result, node_id: str, field: str, value: Any, observed: dict[str, Any], last: _Row | None
    ) -> _Row:
        new = canonical_json_text(value)
        old = _find_old_value(result, field, new, observed, last)
        peer_ids = None
        if field in result.peer_names:
            peer_ids = [self.index.find_last_holder(peer) for peer in result.peer_names[field]]
        repeats = 1
        had_to_be_written = field in observed  # The plan observes only the values that differed.
        if result.applied is not None and last is not None and had_to_be_written:
            repeats = self._count_repeats(result, new, last)
        return result.build_row(node_id, field, old=old, new=new, peer_ids=peer_ids, repeats=repeats)

    def _only_names_object(self, result: _Result, field: str, observed: Collection[str]) -> bool:
        """Return whether a field is an unchanged part of the identity, which a partial update does not send."""
        is_partial = self.has_partial_updates and result.operation.action == "update"
        return is_partial and field in result.operation.identity and field not in observed

    def _count_repeats(self, result: _Result, new: str, last: _Row) -> int:
        """Return how many runs in a row have had to write this value. A high count means that it does not last."""
        # From MIN_REPEATS on, passes leave the write out for a while. Their runs must not restart the count.
        is_consecutive = last.position >= self.previous_run_start or last.repeats >= MIN_REPEATS
        is_repeat = last.source == result.source and is_consecutive and _is_same_json(last.new, new)
        if not is_repeat:
            return 1
        return last.repeats if last.run_id == str(result.event.run_id) else last.repeats + 1


def _find_old_value(result: _Result, field: str, new: str, observed: dict[str, Any], last: _Row | None) -> str | None:
    """Return what a field held before a write, or None if that is not known.

    A write by an earlier run proves nothing, because someone may have edited the field since.
    """
    if last is not None and last.run_id == result.event.run_id:
        return last.new
    if field in observed:
        return canonical_json_text(observed[field])
    if result.operation.action == "update" and result.coverage is not None:
        return new  # The coverage lists every field that differed.
    return None


def _is_same_json(left: str, right: str) -> bool:
    """Compare two JSON texts, of which one may have passed through ``jsonb``, which rewrites keys and numbers."""

    def parse_number(text: str) -> tuple[str, Decimal]:
        return "number", Decimal(text)  # Without the tag, Python would take 1 for true.

    parse = partial(json.loads, parse_float=parse_number, parse_int=parse_number)
    return bool(parse(left) == parse(right))


# Nulls that are not sent
#
# A null in a payload clears an attribute, but is left out of the request if its field is a relationship. The fold has
# no schema to tell the two apart. An applied outcome lists what was left out. An unknown one does not, so its null is
# recorded as in doubt unless an earlier write shows a relationship, and is deleted if a later outcome lists the field.


def _is_unsent_null(result: _Result, field: str, last: _Row | None) -> bool:
    payload = result.operation.payload or {}
    if field in result.peer_names or payload.get(field) is not None:
        return False
    if result.applied:
        return field in result.applied.omitted_fields
    return last is not None and last.is_relationship


async def _delete_unsent_nulls(tx: Transaction, results: Iterable[_Result]) -> None:
    unsent = []
    for result in results:
        if result.applied:
            for field in result.applied.omitted_fields:
                unsent.append((result.applied.node_id, field, result.position))
    if unsent:
        columns = zip(*unsent, strict=True)
        await tx.session.fetch_all("fold_delete_unsent_nulls", tx.binding_id, *columns)


# Deletes


async def _fold_delete(tx: Transaction, result: _Result) -> None:
    """Record an executed delete for each object of its cascade, and for the objects that linked to them."""
    cascade = {item.id: item for item in result.operation.cascade or ()}
    await _record_removed_nodes(tx, result, cascade)
    if not result.may_have_written:
        return
    rows = await _build_removals(tx, result, cascade)
    if result.applied:
        rows += await _build_unlinks(tx, result, cascade)
    await tx.insert("field_write", rows)


async def _record_removed_nodes(tx: Transaction, result: _Result, cascade: Mapping[str, RemovedObject]) -> None:
    position = result.position
    index = await NodeIndex.load(tx, cascade)
    for item in cascade.values():
        # A cascade names an object by its id if it has no key. That should not become a name of a known node.
        is_keyless = get_node_id(item.identity) is not None
        if item.id not in index or not is_keyless:
            index.add_lookup_name(item.id, Name.build(item.kind, item.identity), position)
        if result.applied:
            index.mark_deleted(item.id, position)
    await index.save()


async def _build_removals(tx: Transaction, result: _Result, cascade: Mapping[str, RemovedObject]) -> list[_Row]:
    last_writes: dict[str, list[_Row]] = {node_id: [] for node_id in cascade}
    for row in await tx.session.fetch_all("fold_read_fields", tx.binding_id, list(cascade)):
        last_writes[row["node_id"]].append(_Row(*row))
    rows = []
    for item in cascade.values():
        rows += _build_removal(result, item, last_writes[item.id])
    return rows


async def _build_unlinks(tx: Transaction, result: _Result, removed: Collection[str]) -> list[_Row]:
    links = await tx.session.fetch_all("fold_read_links", tx.binding_id, list(removed))
    return [_build_unlink(result, _Row(*link), removed) for link in links if link["node_id"] not in removed]


def _build_removal(result: _Result, item: RemovedObject, last_writes: Iterable[_Row]) -> list[_Row]:
    """Return a row for each field that the plan observed on a deleted object, or that the ledger has written."""
    old_values: dict[str, str | None] = {
        field: canonical_json_text(value) for field, value in get_removed_fields(item).items()
    }
    for last in last_writes:
        if last.run_id == result.event.run_id:
            old_values[last.field] = last.new
        elif last.new != _NULL:
            old_values.setdefault(last.field, None)  # The plan leaves out nulls and defaults, so it may be either.
    return [result.build_row(item.id, field, old=old, new=_NULL) for field, old in old_values.items()]


def _build_unlink(result: _Result, last: _Row, removed: Collection[str]) -> _Row:
    """Return the row that drops deleted nodes from a written relationship, as the destination did."""
    value, peer_ids = json.loads(last.new), last.peer_ids or []
    kept = [index for index, peer_id in enumerate(peer_ids) if peer_id not in removed]
    is_many = isinstance(value, list)  # Its peers are in the order of peer_ids.
    remaining = [value[index] for index in kept] if is_many else None
    row = result.build_row(last.node_id, last.field, old=last.new, new=canonical_json_text(remaining))
    return row._replace(action="unlink", peer_ids=[peer_ids[index] for index in kept])
