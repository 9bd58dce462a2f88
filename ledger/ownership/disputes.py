"""Record a person's choice between the conflicting values of a field.

For example, Ada sees that a spreadsheet has the serial number ``A`` and NetBox has ``B``, and she chooses NetBox. A run
may have changed either value while she was deciding. Before calling :func:`record_choice`, use :func:`has_same_dispute`
to check that the values are still the ones that she saw. The module ``choices`` describes how the recorded choice
affects later syncs.
"""

from typing import Any

from ledger.core.principal import Principal
from ledger.ownership.choices import Choice
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import same_bytes


def collect_disputed_values(owned: ObjectOwnership, field: str) -> dict[str, Any]:
    """Return the values involved in a field's conflicts, including the owner's value, by claiming source."""
    values = []
    for conflict in owned.iter_conflicts():
        if conflict.field == field:
            values += [conflict.owner_value, conflict.value]
    disputed = {}
    for source, claim in sorted(owned.claims.items()):
        if any(same_bytes(claim.get(field), value) for value in values):
            disputed[source] = claim.get(field)
    return disputed


def has_same_dispute(owned: ObjectOwnership, earlier: ObjectOwnership | None, field: str) -> bool:
    """Return whether a field has the same conflicting values as in an earlier version of the object's ownership."""
    if earlier is None:
        return False
    return same_bytes(collect_disputed_values(owned, field), collect_disputed_values(earlier, field))


def record_choice(owned: ObjectOwnership, field: str, source: str, chooser: Principal) -> None:
    """Record that ``chooser`` prefers the value of ``source``. The owner changes only with that source's next run."""
    disputed = collect_disputed_values(owned, field)
    if source not in disputed:
        return
    chosen = disputed[source]
    overruled = {other: value for other, value in disputed.items() if not same_bytes(value, chosen)}
    owned.set_choice(field, Choice(source=source, value=chosen, overruled=overruled, chooser=chooser))
