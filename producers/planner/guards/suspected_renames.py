"""Ask the two questions about a suspected rename (ADR 0027). ``match.suspected_renames`` finds the evidence."""

from collections.abc import Iterator, Sequence

from ledger.core.text import format_count
from ledger.plan.describe import format_object
from ledger.plan.holds import Hold
from ledger.plan.report import MAX_EXAMPLES
from producers.planner.flags import Flag, NodeChange, PlannedSubject
from producers.planner.guards.stages import MatchedRows, PairedRows
from producers.planner.match.suspected_renames import Suspect


def hold_guessed_renames(rows: PairedRows) -> list[Flag[PlannedSubject]]:
    """Ask the first question: rename the object?"""
    guesses = rows.guesses
    if not guesses:
        return []
    reason = f"the source seems to have renamed {format_count(len(guesses), 'object')}. {_describe(guesses)}"
    hold = Hold(cause="reassigned_ids", reason=reason, is_guess=True)
    return [Flag(guess.row.record, hold) for guess in guesses]


def hold_suspected_replacements(rows: MatchedRows) -> Iterator[Flag[PlannedSubject]]:
    """Ask the second question: replace the object? This holds the create, and the old object's delete or release."""
    suspects = rows.suspects
    if not suspects:
        return
    old_ids = {suspect.node.id for suspect in suspects}
    replaced = format_count(len(old_ids), "object")
    pronoun = "it" if len(old_ids) == 1 else "them"
    # The name of a cable contains the names of its devices, and a device explains the change better.
    shortest_first = sorted(suspects, key=lambda suspect: len(suspect.node.short_label))
    reason = f"it would replace {replaced} instead of renaming {pronoun}. {_describe(shortest_first)}"
    hold = Hold(cause="similar_key", reason=reason)
    for suspect in suspects:
        yield Flag(suspect.row.record, hold)
        yield Flag(NodeChange("delete", suspect.node.id), hold)
        yield Flag(NodeChange("release", suspect.node.id), hold)


def _describe(suspects: Sequence[Suspect]) -> str:
    examples = []
    for row, node, evidence in suspects[:MAX_EXAMPLES]:
        old, new = format_object(node.kind, node.identity or {}), format_object(row.kind, row.ref.identity)
        examples.append(f"{new} {evidence} {old}")
    if omitted := len(suspects) - len(examples):
        examples.append(f"The same applies to {format_count(omitted, 'more object')}")
    return ". ".join(examples)
