"""What a pass with ``--only`` reports about the objects that it was asked for by name."""

from __future__ import annotations

from typing import Literal

from pydantic import BaseModel, ConfigDict

from ledger.core.errors import SafeText

SelectedOutcome = Literal[
    "create", "update", "delete", "unchanged", "held", "conflict", "problem", "skipped", "filtered", "no_row", "unknown"
]


class SelectedObject(BaseModel):
    """What a plan does about one named object, and why.

    Attributes:
        term: The value of ``--only`` that names the object.
        label: The object's kind and name, with its place in the source. For an ``unknown`` one, the term.
        node_id: The node that the object is matched to, if any.
        outcome: ``filtered`` if a filter excludes its row, ``no_row`` if it is only at the destination and stays there,
            and ``unknown`` if it is in neither side, or is a kind that the source does not map.
        reason: The explanation, as a clause.
    """

    model_config = ConfigDict(frozen=True)

    term: SafeText
    label: SafeText
    node_id: str | None = None
    outcome: SelectedOutcome
    reason: SafeText
