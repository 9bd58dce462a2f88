"""Combine the recorded result of a write (an ``operation.*`` event) with the corresponding operation in the plan.

This module also defines the rows of the table ``field_write``, which contains the history of each field. The module
``field_writes`` builds these rows for creates and updates, and the module ``deletes`` builds them for deletes.

The written values come only from plans that the writer has accepted. The writer refuses any plan that contains the
value of a Password attribute, so such values never reach the table (G12).
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, NamedTuple

from ledger.events.bodies.operations import CheckedWrite, LinkedWrite, OperationApplied
from ledger.events.catalog import EventKind
from ledger.events.loaded import LoadedEvent
from ledger.plan.canonical import canonical_json_text
from ledger.plan.describe import format_name
from ledger.plan.model import PlannedOperation
from ledger.projections.branches import MergeReplay
from ledger.projections.names import Name
from ledger.projections.plan_lines import parse_operation


class FieldWriteRow(NamedTuple):
    """A row of the table ``field_write``: one write to one field of a node.

    Attributes:
        position, branch_position: As in :class:`Outcome`.
        action: The operation's action, or ``unlink`` if a delete removed a peer from this relationship. A create
            that has hit a known node is an ``update``.
        old: The value before the write, as JSON text, or None if it is not known. An empty field is ``"null"``.
        new: The value that was written, as JSON text.
        peer_ids: The node id of each peer in ``new``, in the same order, with None for a peer whose id the ledger does
            not know. Only a write to a relationship has this list, and the row of a deleted object does not.
        confirmed: Whether the destination confirmed the write. If not, it may or may not have happened.
        repeats: How many runs of the source in a row, including this one, have had to write this value.
        is_old_checked: False if ``old`` is not known, or is only the plan's statement.
        edit_author: Who had set ``old`` by hand according to the plan, as JSON text.
        found_name: The name that the freshness check read, if it differs from the name in the plan.
        source_edits: The entries of the source's change log that led to the write, as JSON text, or None.
        old_peer_ids: The node ids of the peers in ``old``, in any order, or None if the plan has none.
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
    is_old_checked: bool = False
    edit_author: str | None = None
    found_name: str | None = None
    source_edits: str | None = None
    old_peer_ids: Sequence[str | None] | None = None


class OldValue(NamedTuple):
    """What a row says about the value before its write. The default is a value that is not known."""

    text: str | None = None
    is_checked: bool = False
    author: str | None = None
    peer_ids: Sequence[str | None] | None = None


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of one attempt at an operation.

    Attributes:
        binding_id: The binding on which it takes effect.
        log_binding_id: The binding whose log has its event.
        position: The position of the event. For an event of a merged branch, this is the position of the merge.
        branch_position: The position of its event in the log of a merged branch, or 0.
        checksum: The checksum of its plan.
        name: The name of its object.
        peer_ids: The node ids of the peers in each relationship for which the writer has recorded them.
        coverage: The operation's coverage line. A step has none, and neither has a plan from another tool.
        is_applied: Whether the destination confirmed the write, or a check has seen it.
        may_have_written: Whether it is applied or unknown, as opposed to failed or skipped.
        node_id: The node, if the event or the plan has its id. A create that is not applied has none.
        omitted_fields: The relationships that are null in the payload and were not sent. Known only if it is applied.
        check: The names and old values in Infrahub that did not match the plan.
        unchanged_fields: The fields that had the written value before the run began. Known only if it is applied.
        is_adopted: Whether it is a create whose object somebody else may have made.
    """

    binding_id: int
    log_binding_id: int
    position: int
    branch_position: int
    recorded_at: datetime
    run_id: str
    source: str
    checksum: str
    operation: PlannedOperation
    name: Name
    peer_ids: dict[str, list[str]]
    coverage: dict[str, Any] | None
    is_applied: bool
    may_have_written: bool
    node_id: str | None
    omitted_fields: Sequence[str]
    check: CheckedWrite
    unchanged_fields: Sequence[str] = ()
    is_adopted: bool = False

    @property
    def lists_cascade_authors(self) -> bool:
        """Whether the plan says who has deleted each object of a cascade in the source.

        A plan up to version 0.9.0 has one list for its whole cascade, and must fold as it always did.
        """
        return "cascade_edits" in (self.coverage or {})

    def build_row(
        self,
        node_id: str,
        field: str,
        *,
        old: OldValue,
        new: str,
        peer_ids: list[str | None] | None = None,
        repeats: int = 1,
    ) -> FieldWriteRow:
        """Return a row for one field that this outcome wrote, or may have written."""
        found = self.check.found_names.get(node_id)
        return FieldWriteRow(
            binding_id=self.binding_id,
            node_id=node_id,
            field=field,
            position=self.position,
            run_id=self.run_id,
            source=self.source,
            recorded_at=self.recorded_at,
            action=self.operation.action,
            old=old.text,
            new=new,
            peer_ids=peer_ids,
            confirmed=self.is_applied,
            repeats=repeats,
            branch_position=self.branch_position,
            is_old_checked=old.is_checked,
            edit_author=old.author,
            old_peer_ids=old.peer_ids,
            found_name=None if found is None else format_name(found),
        )


def encode_source_edits(coverage: dict[str, Any] | None) -> str | None:
    """Return the ``source_edits`` of a decoded coverage line as JSON text, or None if there are none."""
    if coverage is None or not coverage.get("source_edits"):
        return None
    return canonical_json_text(coverage["source_edits"])


def parse_outcomes(binding_id: int, events: Iterable[LoadedEvent], merge: MergeReplay | None) -> list[Outcome]:
    """Parse ``operation.*`` events.

    An event is skipped if its plan was removed or edited. ``verify`` reports such plans.
    """
    outcomes = []
    for loaded in events:
        event, lines = loaded.event, loaded.lines
        if lines is None:
            continue
        try:
            operation = parse_operation(lines.operation)
        except ValueError:
            continue
        applied = loaded.body if isinstance(loaded.body, OperationApplied) else None
        recorded_ids = loaded.body.peer_ids if isinstance(loaded.body, LinkedWrite) else {}
        outcomes.append(
            Outcome(
                binding_id=binding_id,
                log_binding_id=merge.binding_id if merge else binding_id,
                position=merge.position if merge else event.position,
                branch_position=event.position if merge else 0,
                recorded_at=event.recorded_at,
                run_id=str(event.run_id),
                source=lines.source,
                checksum=lines.plan_checksum,
                operation=operation,
                name=Name.build(operation.kind, operation.identity),
                peer_ids=operation.select_peer_ids(recorded_ids),
                coverage=lines.coverage,
                is_applied=applied is not None,
                may_have_written=event.kind in (EventKind.OPERATION_APPLIED, EventKind.OPERATION_UNKNOWN),
                node_id=applied.node_id if applied else lines.planned_node_id,
                omitted_fields=applied.omitted_fields if applied else (),
                check=loaded.body if isinstance(loaded.body, CheckedWrite) else CheckedWrite(),
                unchanged_fields=applied.unchanged_fields if applied else (),
                is_adopted=applied is not None and applied.adopted,
            )
        )
    return outcomes
