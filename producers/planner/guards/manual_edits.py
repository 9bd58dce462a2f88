"""Hold the writes that would overwrite a manual edit in Infrahub (ADR 0048).

``ownership.drift`` applies the ``on_drift`` policies, and gives the verdict on each edit.
"""

from collections.abc import Iterator

from ledger.plan.holds import Hold
from producers.planner.flags import Flag, PlannedSubject
from producers.planner.guards.stages import JudgedEdits
from producers.planner.ownership.drift import Verdict

_OVERWRITE = Hold(cause="manual_edit", reason="it would overwrite manual edits in Infrahub")


def hold_manual_edits(edits: JudgedEdits) -> Iterator[Flag[PlannedSubject]]:
    """Hold each write that ``on_drift`` does not allow without a decision."""
    for record, verdict in edits.verdicts.items():
        if verdict >= Verdict.HOLD:  # A difference that should be kept, but is still in the write, is an identifier.
            yield Flag(record, _OVERWRITE, is_waivable=verdict is Verdict.HOLD)
