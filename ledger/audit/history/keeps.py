"""List the objects that people have kept by rejecting their deletes (ADR 0032). This is a subset of the notes."""

from typing import Self

from pydantic import Field

from ledger.audit.history.claims import read_named_nodes
from ledger.audit.history.decisions import iter_decisions
from ledger.audit.history.notes import Note
from ledger.audit.history.signoff import Signoff
from ledger.core.models import Position, View
from ledger.store.changes import Selection
from ledger.store.history import Node
from ledger.store.ledger import Ledger


class KeepDecision(View):
    """A person's decision to keep an object that a plan would have deleted. It may have ended since."""

    position: Position = Field(description="The log position of the rejection.")
    run_id: str = Field(description="The run whose delete was rejected.")
    source: str
    decision: Signoff

    @classmethod
    def from_note(cls, note: Note) -> Self:
        """Return the decision of a note that ``keeps_object``."""
        decision = Signoff(principal=note.principal, actor=note.principal.name, reason=note.reason, at=note.time)
        return cls(position=note.position, run_id=note.run_id, source=note.source, decision=decision)


class KeptObject(View):
    """An object, and a decision to keep it."""

    node: Node
    keep: KeepDecision


async def list_kept_objects(ledger: Ledger, selection: Selection) -> list[KeptObject]:
    """Return the objects that the selected decisions have kept, oldest decision first.

    An object that no run has seen, such as a port that exists only in Infrahub, is left out.
    """
    notes = [note async for note in iter_decisions(ledger, selection, None, newest_first=False) if note.keeps_object]
    notes.sort(key=lambda note: (note.position, note.kind, note.name))
    nodes = await read_named_nodes(ledger, selection.binding.id, {note.node_key for note in notes})
    known = [note for note in notes if note.node_key in nodes]
    return [KeptObject(node=nodes[note.node_key], keep=KeepDecision.from_note(note)) for note in known]
