"""The entry point of the Python API."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Self

import structlog

from ledger.app.context import Context, Reporter
from ledger.app.settings import Settings, load_settings

if TYPE_CHECKING:
    from ledger.app.approvals import Approvals
    from ledger.app.database import Database
    from ledger.app.doctor import Doctor
    from ledger.app.ownership import OwnershipService
    from ledger.app.plans import Plans
    from ledger.app.runs import Runs
    from ledger.app.schedules import Schedules
    from ledger.app.sync import Syncs


class Application:
    """The use cases of one installation, grouped by subject.

    Methods return typed models and raise ``ApplyLedgerError``. They neither print nor handle signals. Each group is
    imported on first use, because the Infrahub SDK, pyarrow and the Kafka client are slow to load.
    """

    def __init__(self, context: Context) -> None:
        self.context = context
        self.settings = context.settings

    @classmethod
    @asynccontextmanager
    async def open(cls, settings: Settings | None = None, *, reporter: Reporter | None = None) -> AsyncIterator[Self]:
        """Open the application. The database is not started or contacted until a method needs it.

        Args:
            settings: Defaults to ``apply-ledger.toml`` and the environment, as for the command line.
            reporter: Receives notices and progress. By default, notices go to the ``ledger.app`` logger.

        Raises:
            ConfigurationError: The settings are invalid.
        """
        if not structlog.is_configured():  # By default, structlog would print every entry to stdout.
            renderer = structlog.processors.KeyValueRenderer(key_order=["event"])
            processors: list[structlog.typing.Processor] = [structlog.processors.format_exc_info, renderer]
            structlog.configure(processors, logger_factory=structlog.stdlib.LoggerFactory())
        async with aclosing(Context(settings or load_settings(), reporter)) as context:
            yield cls(context)

    @cached_property
    def syncs(self) -> Syncs:
        """Set up a sync, or plan and apply it in one step."""
        from ledger.app.sync import Syncs

        return Syncs(self.context)

    @cached_property
    def schedules(self) -> Schedules:
        """Show the status of syncs, and trigger or pause them."""
        from ledger.app.schedules import Schedules

        return Schedules(self.context)

    @cached_property
    def plans(self) -> Plans:
        """Create and review plans."""
        from ledger.app.plans import Plans

        return Plans(self.context)

    @cached_property
    def runs(self) -> Runs:
        """Commit, apply, control and read runs."""
        from ledger.app.runs import Runs

        return Runs(self.context)

    @cached_property
    def approvals(self) -> Approvals:
        """Approve, reject and reopen plans."""
        from ledger.app.approvals import Approvals

        return Approvals(self.context)

    @cached_property
    def ownership(self) -> OwnershipService:
        """Read and change which source owns what."""
        from ledger.app.ownership import OwnershipService

        return OwnershipService(self.context)

    @cached_property
    def doctor(self) -> Doctor:
        """Check the installation."""
        from ledger.app.doctor import Doctor

        return Doctor(self.context)

    @cached_property
    def database(self) -> Database:
        """Migrate and stop the database."""
        from ledger.app.database import Database

        return Database(self.context)
