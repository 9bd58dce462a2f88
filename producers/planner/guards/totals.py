"""Asks for confirmation before a sheet's row of totals becomes objects (ADR 0035).

Nothing but its label tells the last of these rows from a device::

    Name,Site,Serial
    sw1,Leeds,F1
    Total,1,1

Both the device ``Total`` and the site ``1`` wait.
"""

import re
from collections.abc import Iterator

from ledger.infrahub.look_alikes import normalise_appearance
from ledger.plan.holds import Hold
from producers.planner.flags import Flag, PlannedSubject
from producers.planner.guards.stages import MatchedRows
from producers.planner.model import Row

_LABEL = re.compile(
    r"""
    (grand\ |sub[- ]?)? (totals?|sum)
    ( (\ \w+)?\ ?:.*  # "Total: 12" or "Total devices:"
    | \ \(.*          # "Total (12)"
    )?
    """,
    re.IGNORECASE | re.VERBOSE,
)


def hold_totals(rows: MatchedRows) -> Iterator[Flag[PlannedSubject]]:
    """Hold every create that comes from a sheet's row in which a new object is called "Total" or the like."""
    matches = rows.matches
    new_rows = [row for row in matches.rows if row.record.sheet_row is not None and matches.get_node(row) is None]
    holds_by_position = {}
    for row in filter(_is_named_like_a_total, new_rows):
        reason = (
            f"{row.label} is probably a row of totals. Confirming creates it, and rejecting does not. "
            "If it is no real object, remove the row from the sheet"
        )
        holds_by_position[row.record.position] = Hold(cause="similar_key", reason=reason, kind=row.kind)
    if not holds_by_position:
        return
    for row in new_rows:
        if hold := holds_by_position.get(row.record.position):
            yield Flag(row.record, hold)


def _is_named_like_a_total(row: Row) -> bool:
    names = [part for part in row.ref.identity.values() if isinstance(part, str)]
    return any(_LABEL.fullmatch(normalise_appearance(name)) for name in names)
