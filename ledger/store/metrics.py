"""Queries for Prometheus metrics."""

from __future__ import annotations

from dataclasses import dataclass

from ledger.core.binding import DestinationBinding
from ledger.store.log import BindingQueries


@dataclass(frozen=True, slots=True)
class BindingState:
    """The gauges of one binding. Ages are in seconds."""

    id: int
    url: str
    branch: str
    head_position: int
    lease_held: bool
    open_commands: int
    oldest_open_command_age: float
    checkpoint_position: int
    checkpoint_age: float | None
    relay_position: int | None

    @property
    def binding(self) -> DestinationBinding:
        """The destination's URL and branch."""
        return DestinationBinding(url=self.url, branch=self.branch)


class MetricQueries(BindingQueries):
    """The metrics methods of ``Ledger``."""

    async def list_binding_states(self) -> list[BindingState]:
        """Return the gauges of each binding, oldest first."""
        return [BindingState(**row) for row in await self._session.fetch_all("binding_states")]

    async def count_events_by_kind(self, binding_id: int, *, after: int, until: int) -> dict[str, int]:
        """Count the events after position ``after``, up to and including ``until``."""
        rows = await self._session.fetch_all("event_counts", binding_id, after, until)
        return {row["kind"]: row["events"] for row in rows}

    async def count_refused_messages(self) -> int:
        """Count the Kafka messages that the intake has refused."""
        return int(await self._session.fetch_value("refused_message_count"))
