"""Report the status of each destination for the CLI, the HTTP API and the dashboard.

In the code, a *binding* is a destination's URL and branch.
"""

from datetime import datetime

from pydantic import Field

from ledger.core.binding import DestinationBinding
from ledger.core.models import Position, Sha256, View
from ledger.database.log import BindingRow
from ledger.lifecycle.freezes import Freeze
from ledger.lifecycle.run import InFlightView
from ledger.store.ledger import Ledger


class WriterView(View):
    """The lease that lets one process write to a destination."""

    epoch: int = Field(
        description="A counter that increases each time a writer acquires the destination's lease (write lock)."
    )
    host: str | None = Field(description="The host that holds the lease (write lock); null if the lease is free.")
    taken_at: datetime | None
    lease_expires_in: float | None = Field(
        description="Seconds until the lease expires; negative if expired, null if the lease is free."
    )
    live: bool = Field(description="Whether a process holds the lease (write lock) now.")


class BindingView(View):
    """A destination, the head of its log, its writer and its open commands."""

    id: int
    url: str
    branch: str
    destination: str = Field(description="The destination's name, which combines its Infrahub URL and its branch.")
    head_position: Position
    head_hash: Sha256
    writer: WriterView
    worker_host: str | None = Field(
        default=None,
        description="The host of a worker process that serves this destination. The worker may be idle.",
    )
    in_flight: InFlightView | None
    settle_for: float = Field(
        description="The number of seconds until writing resumes. Writing pauses after a response is lost, "
        "because Infrahub may still be processing the request."
    )
    projected_position: Position = Field(
        description="The position of the last event that has been applied to the ledger's derived tables."
    )
    open_commands: int = Field(description="The number of commands that are queued or being executed.")
    oldest_open_command_at: datetime | None
    freeze: Freeze | None = Field(
        default=None, description="The freeze that stops all writes to the destination, if any."
    )
    unreachable_since: datetime | None = Field(
        default=None,
        description="Since when Infrahub cannot be reached. Null if no outage is known.",
    )

    @property
    def binding(self) -> DestinationBinding:
        """The URL and the branch."""
        return DestinationBinding(url=self.url, branch=self.branch)


async def list_bindings(ledger: Ledger) -> list[BindingView]:
    """Return the status of all bindings but the dormant ones, oldest first."""
    return [await describe_binding(ledger, row) for row in await ledger.bindings.list_active()]


async def describe_binding(ledger: Ledger, row: BindingRow) -> BindingView:
    """Return the status of a binding. It omits the lease owner, which together with the epoch authorizes writes."""
    commands = await ledger.inbox.list_open_commands(row.id)
    worker = await ledger.workers.find(row.binding)
    lags = await ledger.projections.get_lags(row.id)
    return BindingView(
        id=row.id,
        url=row.url,
        branch=row.branch,
        destination=str(row.binding),
        head_position=row.head_position,
        head_hash=row.head_hash.hex(),
        writer=WriterView(
            epoch=row.writer_epoch,
            host=row.lease_host,
            taken_at=row.lease_taken_at,
            lease_expires_in=row.lease_expires_in,
            live=row.has_live_lease,
        ),
        worker_host=worker.host if worker else None,
        in_flight=InFlightView.model_validate(row.in_flight) if row.in_flight else None,
        settle_for=row.settle_for,
        projected_position=max(0, row.head_position - lags[row.id]),
        open_commands=len(commands),
        oldest_open_command_at=commands[0].received_at if commands else None,
        freeze=await ledger.freezes.get(row.id),
        unreachable_since=row.unreachable_since,
    )
