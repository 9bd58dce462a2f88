"""Which server a log is about, and how often that has changed (ADR 0047).

A *change* is another server at the address, or a restore. Suppose that a log has identified server A, then a restore of
A, and then server B. It has two changes, and plans that know of fewer are refused. B is *unaccepted* until a plan for
it is approved or has started. If A answers again before that, the address was only misdirected, and the second change
no longer counts.

An accepted loss of events is a change too, because the log then no longer describes the server either (ADR 0053).
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime


@dataclass(frozen=True, slots=True)
class ServerChange:
    """A replacement or a restore of the server, or a loss of events.

    Attributes:
        reason: A clause that completes "The plan is held, because ...".
        position, recorded_at: Those of its event. None if it is not recorded yet.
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
        deployment_id: That of the present server, if it is known.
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
        """Return the history after a server has answered. One that tells no id counts as the known one."""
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
        """Return the history after a loss of events was accepted. Unaccepted servers stay last, and can still go."""
        reason = "the log has lost events, so a row that was renamed meanwhile may be created a second time"
        final = [change for change in self.changes if change.replaced_id is None]
        unaccepted = [change for change in self.changes if change.replaced_id is not None]
        return replace(self, changes=(*final, ServerChange(reason, position, recorded_at), *unaccepted))

    def with_run(self) -> ServerHistory:
        """Return the history after a run was approved or has started, which makes all changes final."""
        return replace(self, changes=tuple(replace(change, replaced_id=None) for change in self.changes))
