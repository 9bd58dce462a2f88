"""List the people who are behind a run, with the reason that each of them gave.

The filters of the history, the search for runs and the audit report all take them from :func:`list_credits`. Queries
read its result from the columns ``people`` and ``reasons`` of ``ledger.run``. If a change to that function credits
somebody with a run that is already stored, a migration must update those columns.

A person who resumes a run is behind only the writes that follow. See :mod:`ledger.audit.history.resumptions`.
"""

from typing import NamedTuple

from ledger.core.principal import Principal
from ledger.lifecycle.run import Run


class Credit(NamedTuple):
    """A person who is behind a whole run. ``role`` is the audit report's word for what they did."""

    role: str
    principal: Principal
    reason: str


def list_credits(run: Run) -> list[Credit]:
    """Return everybody who is behind a whole run."""
    credited = [Credit("committer", run.committer, run.reason)]
    for principal in run.triggered_by:
        credited.append(Credit("triggerer", principal, ""))  # Their reasons are part of the run's.
    if run.approver is not None:
        credited.append(Credit("approver", run.approver, run.approval_reason or ""))
    if run.releaser is not None:
        credited.append(Credit("acceptor", run.releaser, run.approval_reason or ""))
    return credited
