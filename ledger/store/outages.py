"""Record that a destination cannot be reached, so that other processes can say so (ADR 0049).

An outage is operational data outside the log. It is read as ``unreachable_since`` of a binding, a run or a sync.
"""

from ledger.core.binding import DestinationBinding
from ledger.database.connections import Session


class OutageQueries:
    """The destinations that somebody has failed to reach, and that nobody has reached since."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def record(self, binding: DestinationBinding, error: str) -> None:
        """Begin an outage. One that has already begun keeps its start."""
        await self._session.fetch_value("record_outage", binding.url, binding.branch, error)

    async def end(self, binding: DestinationBinding) -> None:
        """Record that a destination has answered."""
        await self._session.fetch_value("end_outage", binding.url, binding.branch)

    async def list_branches(self, url: str) -> list[str]:
        """Return the branches of a server that have an outage."""
        return [row["branch"] for row in await self._session.fetch_all("unreachable_branches", url)]
