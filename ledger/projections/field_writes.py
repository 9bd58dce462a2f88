"""Record creates and updates in the tables of objects, object names and field history.

The history table, ``field_write``, gets one row for each written field. For example, an update changes the serial
number of ``sw1`` from "A" to "B", and moves ``sw1`` to the site ``ams``. The update adds one row for ``serial`` and one
row for ``site``. Both rows contain the old and the new value. The row for ``site`` also contains the Infrahub id of
``ams``.

If the result of the write is unknown, the same rows are added, but are marked as unconfirmed. A failed or skipped write
adds no history rows.

Writes are processed in batches. The rows for each write are computed from the state after all earlier writes, including
writes in the same batch. The resulting rows therefore do not depend on the batch size (G9).
"""

import asyncio
import json
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from functools import partial
from itertools import chain
from typing import Any, NamedTuple

from ledger.lifecycle.retries import MIN_REPEATS
from ledger.plan.canonical import canonical_json_text
from ledger.plan.records import observed_values
from ledger.projections.found_names import PeerUpdate, is_explained_by_renames, read_peer_updates
from ledger.projections.guessed_peers import (
    Guess,
    correct_peers,
    iter_nested_names,
    list_unrecorded_peers,
    look_up_peer,
    prepare_guesses,
)
from ledger.projections.names import Name, NodeIndex
from ledger.projections.outcomes import FieldWriteRow, OldValue, Outcome, encode_source_edits
from ledger.projections.page import Transaction

_LastWrites = Mapping[tuple[str, str], FieldWriteRow]
"""The last confirmed write, by node id and field."""


class _NodeWrite(NamedTuple):
    """An outcome that wrote, or may have written, to a node. ``guesses`` has the relationships without ids."""

    outcome: Outcome
    node_id: str
    was_indexed: bool
    guesses: dict[str, list[Guess]]

    def get_peer_ids(self, field: str) -> list[str | None] | None:
        """Return the node id of each peer in a field, or None if the field is not a relationship."""
        if field in self.outcome.peer_ids:
            return list(self.outcome.peer_ids[field])
        if field in self.guesses:
            return [guess.node_id for guess in self.guesses[field]]
        return None

    @property
    def action(self) -> str:
        """The actual action.

        A create is an upsert, so it becomes an update if another run has created the object since planning.
        """
        return "update" if self.outcome.is_applied and self.was_indexed else self.outcome.operation.action


class _Run(NamedTuple):
    """What the rows need to know about the run and its plan.

    Attributes:
        has_partial_updates: Whether the plan's updates send a part of an identity only if it changes.
        is_checked: Whether the run has last started or resumed with a freshness check.
        previous_start: The position at which the source's last fully applied run started, or 0.
        update_coverage: The coverage line of the main update, for each node that has a step among the outcomes.
        peer_updates: The updates that may explain why the writer has found an object under another name.
    """

    has_partial_updates: bool
    is_checked: bool
    previous_start: int
    update_coverage: Mapping[str | None, dict[str, Any]]
    peer_updates: Mapping[str, PeerUpdate]


class _Observation(NamedTuple):
    """What the plan saw in the destination before an operation.

    Attributes:
        differing: The value of each field that differed from the planned one.
        peer_ids: The node ids of the peers in those values.
        is_complete: Whether every other field is known to have had the planned value.
        is_checked: Whether the writer has compared this with the destination.
        authors: The ``edit_authors`` of the coverage line.
        source_edits: Its ``source_edits``, as JSON text.
    """

    differing: dict[str, Any]
    peer_ids: dict[str, list[str]]
    is_complete: bool
    is_checked: bool
    authors: dict[str, Any]
    source_edits: str | None


async def fold_writes(tx: Transaction, outcomes: Sequence[Outcome]) -> None:
    """Record consecutive outcomes of one run's creates, updates and recorded deletes."""
    writes = await _record_nodes(tx, outcomes)
    run = await _read_run(tx, outcomes)
    last_writes = await _read_last_writes(tx, writes)
    rows = await asyncio.to_thread(_build_rows, writes, run, last_writes)
    await tx.insert("field_write", rows)
    await _delete_unsent_nulls(tx, outcomes)


# Nodes and names


async def _record_nodes(tx: Transaction, outcomes: Sequence[Outcome]) -> list[_NodeWrite]:
    """Record the node and the name of each outcome. Return those that may have written, with their node ids."""
    node_ids = [outcome.node_id for outcome in outcomes if outcome.node_id]
    names = _list_names_to_look_up(outcomes)
    index = await NodeIndex.load(tx, node_ids, names)
    run_start = await prepare_guesses(tx, index, outcomes[0]) if names else 0  # Without names, nothing is guessed.
    writes = await asyncio.to_thread(_update_index, index, outcomes, run_start)
    await correct_peers(tx, chain.from_iterable(peers for write in writes for peers in write.guesses.values()))
    await index.save()
    return writes


def _list_names_to_look_up(outcomes: Iterable[Outcome]) -> list[Name]:
    names = []
    for outcome in outcomes:
        if outcome.node_id is None:
            names.append(outcome.name)
        for peer_name in chain.from_iterable(list_unrecorded_peers(outcome.operation, outcome.peer_ids).values()):
            names.extend(iter_nested_names(peer_name))
    return names


def _update_index(index: NodeIndex, outcomes: Iterable[Outcome], run_start: int) -> list[_NodeWrite]:
    """Look up the node and the peers of each outcome, and then add what it did to the index."""
    writes = []
    for outcome in outcomes:
        name = outcome.name
        # A create is an upsert, so an unconfirmed create may have written to a node with the same name.
        node_id = outcome.node_id or index.find_current_holder(name)
        if node_id is None:
            continue
        was_indexed = node_id in index
        if outcome.may_have_written:
            guesses = {}
            for field, peer_names in list_unrecorded_peers(outcome.operation, outcome.peer_ids).items():
                guesses[field] = [look_up_peer(index, peer_name, run_start) for peer_name in peer_names]
            writes.append(_NodeWrite(outcome, node_id, was_indexed, guesses))

        if outcome.is_applied:
            index.set_display_name(node_id, name, outcome.position)
            if not was_indexed and outcome.operation.action == "create" and not outcome.is_adopted:
                index.mark_created(node_id, outcome.position)
        elif not was_indexed:
            index.add_lookup_name(node_id, name, outcome.position)
        if found := outcome.check.found_names.get(node_id):
            index.add_search_name(node_id, Name.build(name.kind, found))
    return writes


# Rows


async def _read_run(tx: Transaction, outcomes: Sequence[Outcome]) -> _Run:
    first = outcomes[0]
    manifest = await tx.read_manifest(first.checksum) or {}
    previous_start, freshness = await tx.session.fetch_one(
        "fold_read_run",
        binding_id=tx.binding_id,
        source=first.source,
        position=first.position,
        log_binding_id=first.log_binding_id,
        run_id=first.run_id,
        log_position=first.branch_position or first.position,
    )

    update_coverage: dict[str | None, dict[str, Any]] = {}
    node_ids = [outcome.operation.destination_id for outcome in outcomes if _is_step_of_update(outcome)]
    if node_ids:
        for row in await tx.session.fetch_all("fold_read_updates", bytes.fromhex(first.checksum), node_ids):
            line = json.loads(row["line"])
            update_coverage[line["destination_id"]] = line
    return _Run(
        has_partial_updates=manifest.get("partial_updates") is True,
        is_checked=freshness == "fresh",
        previous_start=previous_start or 0,
        update_coverage=update_coverage,
        peer_updates=await read_peer_updates(tx, outcomes),
    )


def _is_step_of_update(outcome: Outcome) -> bool:
    """Return whether this is an additional write to an existing object, whose main update is another operation."""
    return bool(outcome.operation.step and outcome.operation.destination_id)


async def _read_last_writes(tx: Transaction, writes: Iterable[_NodeWrite]) -> _LastWrites:
    node_ids, fields = [], []  # The query reads them as pairs.
    for write in writes:
        if write.was_indexed:  # Any other node has no rows yet.
            for field in write.outcome.operation.field_values:
                node_ids.append(write.node_id)
                fields.append(field)
    rows = await tx.session.fetch_all("fold_read_last_writes", tx.binding_id, node_ids, fields)
    return {(row["node_id"], row["field"]): FieldWriteRow(**row) for row in rows}


def _build_rows(writes: Iterable[_NodeWrite], run: _Run, stored: _LastWrites) -> list[FieldWriteRow]:
    rows = []
    last_writes = dict(stored)
    for write in writes:
        node_rows = _build_node_rows(write, run, last_writes)
        rows += node_rows
        last_writes.update({(row.node_id, row.field): row for row in node_rows if row.confirmed})
    return rows


def _build_node_rows(write: _NodeWrite, run: _Run, last_writes: _LastWrites) -> list[FieldWriteRow]:
    """Return a row for each field that the request contained."""
    outcome, operation = write.outcome, write.outcome.operation
    observation = _get_observation(outcome, run)
    is_partial_update = run.has_partial_updates and operation.action == "update"
    rows = []
    for field, value in operation.field_values.items():
        last = last_writes.get((write.node_id, field))
        has_differed = field in observation.differing
        if is_partial_update and field in operation.identity and not has_differed:
            continue  # It only names the object.
        peer_ids = write.get_peer_ids(field)
        if value is None and peer_ids is None and _is_unsent_null(outcome, field, last):
            continue

        new = canonical_json_text(value)
        old = _find_old_value(outcome, field, new, observation, last)
        repeats = _count_repeats(outcome, new, last, run) if outcome.is_applied and has_differed else 1
        row = outcome.build_row(write.node_id, field, old=old, new=new, peer_ids=peer_ids, repeats=repeats)
        rows.append(row._replace(action=write.action, source_edits=observation.source_edits))
    if is_explained_by_renames(outcome, observation.differing, run.peer_updates):
        return [row._replace(found_name=None) for row in rows]
    return rows


def _get_observation(outcome: Outcome, run: _Run) -> _Observation:
    operation = outcome.operation
    coverage = run.update_coverage.get(operation.destination_id) if _is_step_of_update(outcome) else outcome.coverage
    is_update = operation.action == "update"
    return _Observation(
        differing=observed_values(coverage),
        peer_ids=(coverage or {}).get("peer_ids", {}),
        is_complete=is_update and coverage is not None,
        is_checked=is_update and run.is_checked,
        authors=(coverage or {}).get("edit_authors", {}),
        source_edits=encode_source_edits(coverage),
    )


def _find_old_value(
    outcome: Outcome, field: str, new: str, observation: _Observation, last: FieldWriteRow | None
) -> OldValue:
    """Return what a field held before a write.

    A write by an earlier run proves nothing, because someone may have edited the field since.
    """
    if last is not None and last.run_id == outcome.run_id:
        return OldValue(last.new, is_checked=True, peer_ids=last.peer_ids)
    if field in outcome.unchanged_fields:
        return OldValue(new, is_checked=True)
    is_checked = observation.is_checked and outcome.check.confirms(outcome.operation.target, field)
    if field in observation.differing:
        author = canonical_json_text(observation.authors[field]) if field in observation.authors else None
        text = canonical_json_text(observation.differing[field])
        return OldValue(text, is_checked, author, observation.peer_ids.get(field))
    return OldValue(new, is_checked) if observation.is_complete else OldValue()


def _count_repeats(outcome: Outcome, new: str, last: FieldWriteRow | None, run: _Run) -> int:
    """Return how many runs in a row have had to write this value. A high count means that the value is unstable."""
    if last is None or last.source != outcome.source:
        return 1
    # From MIN_REPEATS on, passes leave the write out for a while. Their runs must not restart the count.
    is_consecutive = last.position >= run.previous_start or last.repeats >= MIN_REPEATS
    if not is_consecutive or not is_same_json(last.new, new):
        return 1
    return last.repeats if last.run_id == outcome.run_id else last.repeats + 1


def is_same_json(left: str, right: str) -> bool:
    """Compare two JSON texts, of which one may have passed through ``jsonb``, which rewrites keys and numbers."""

    def parse_number(text: str) -> tuple[str, Decimal]:
        return "number", Decimal(text)  # Without the tag, Python would take 1 for true.

    parse = partial(json.loads, parse_float=parse_number, parse_int=parse_number)
    return bool(parse(left) == parse(right))


# Nulls that are not sent
#
# A plan from another tool can have a null in its payload. The writer sends it for an attribute, but not for a
# relationship. The fold has no schema to tell which of the two a field is.


def _is_unsent_null(outcome: Outcome, field: str, last: FieldWriteRow | None) -> bool:
    """Return whether a null is known not to have been sent."""
    if outcome.is_applied:
        return field in outcome.omitted_fields
    # An unknown outcome does not say what was left out, but an earlier write with peers shows a relationship.
    return last is not None and last.peer_ids is not None


async def _delete_unsent_nulls(tx: Transaction, outcomes: Iterable[Outcome]) -> None:
    """Delete the nulls of earlier unknown outcomes, if an applied outcome shows that the field is a relationship."""
    unsent = []
    for outcome in outcomes:
        unsent += [(outcome.node_id, field, outcome.position) for field in outcome.omitted_fields]
    if unsent:
        node_ids, fields, positions = zip(*unsent, strict=True)
        await tx.session.fetch_all(
            "fold_delete_unsent_nulls", binding_id=tx.binding_id, node_ids=node_ids, fields=fields, positions=positions
        )
