"""Track which Infrahub server an event log describes, and how often the server was replaced or restored (ADR 0047).

A *server change* means that a different server answers at the same address, or that the server was restored from a
backup. Suppose that the log records server A, then a restore of server A, and then server B. The log now contains two
server changes. Each plan records how many server changes were known during planning. A plan that records fewer than two
was created before server B appeared, so the writer refuses the plan.

The change to server B is provisional (*unaccepted*) until a plan for server B is approved or starts to run. If server A
answers again in the meantime, the address is assumed to have pointed to server B by mistake. The second server change
then no longer counts.

The ledger itself can lose events, for example in a database failover. The log then no longer matches the server. Once
an operator runs ``accept-loss``, the loss also counts as a server change (ADR 0053).
"""

from dataclasses import dataclass, replace
from datetime import datetime


@dataclass(frozen=True, slots=True)
class ServerChange:
    """A replacement or a restore of the server, or a loss of events.

    Attributes:
        reason: A clause that completes "The plan is held, because ...".
        position, recorded_at: The position and time of the change's event. None if the change is not recorded yet.
        replaced_id: The server before a replacement, for as long as the new one is unaccepted.
    """

    reason: str
    position: int | None = None
    recorded_at: datetime | None = None
    replaced_id: str | None = None


@dataclass(frozen=True, slots=True)
class ServerHistory:
    """The ``server.identified`` and ``loss.accepted`` events of one log.

    Attributes:
        deployment_id: The deployment id of the current server, if known.
        url, position: The address and the position of the last ``server.identified``.
    """

    deployment_id: str | None = None
    url: str | None = None
    position: int = 0
    changes: tuple[ServerChange, ...] = ()

    @property
    def is_unaccepted(self) -> bool:
        """Whether the present server has replaced another one, and may still turn out to be the wrong one."""
        return bool(self.changes) and self.changes[-1].replaced_id is not None

    def with_server(
        self, deployment_id: str | None, position: int | None = None, recorded_at: datetime | None = None
    ) -> ServerHistory:
        """Return the history after a server has answered. A server without an id counts as the known server."""
        if deployment_id in (None, self.deployment_id):
            return self
        changes = self.changes
        if changes and changes[-1].replaced_id == deployment_id:
            changes = changes[:-1]
        elif self.deployment_id is not None:
            reason = f"another Infrahub answers at this address (deployment {deployment_id}, not {self.deployment_id})"
            changes = (*changes, ServerChange(reason, position, recorded_at, replaced_id=self.deployment_id))
        return replace(self, deployment_id=deployment_id, changes=changes)

    def with_loss(self, position: int, recorded_at: datetime) -> ServerHistory:
        """Return the history after a loss of events was accepted.

        Unaccepted replacements stay at the end of the list, so that they can still be undone.
        """
        reason = "the log has lost events, so a row that was renamed meanwhile may be created a second time"
        final = [change for change in self.changes if change.replaced_id is None]
        unaccepted = [change for change in self.changes if change.replaced_id is not None]
        return replace(self, changes=(*final, ServerChange(reason, position, recorded_at), *unaccepted))

    def with_run(self) -> ServerHistory:
        """Return the history after a run was approved or has started, which makes all changes final."""
        return replace(self, changes=tuple(replace(change, replaced_id=None) for change in self.changes))
