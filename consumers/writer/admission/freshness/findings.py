"""Build the error reports for objects that have changed or disappeared since planning."""

from ledger.core.errors import Finding
from ledger.core.labelled_passwords import mask_passwords
from ledger.plan.describe import SENSITIVE
from ledger.plan.errors import StalePlanError


def report_stale(message: str, *, checked: str, expected: str, found: str) -> Finding:
    """Return the finding for something that has changed since planning."""
    found = mask_passwords(found, SENSITIVE)  # Somebody may have typed one since, and refusals are stored.
    error = StalePlanError(message, checked=checked, expected=expected, found=found, next_action="create a new plan")
    return error.findings[0]


def report_missing(label: str, node_id: str | None) -> Finding:
    """Return the finding for an object that the plan updates or deletes, but that no longer exists."""
    message = f"{label} has been deleted since planning."
    return report_stale(message, checked=label, expected=f"node {node_id}", found="no such node")
