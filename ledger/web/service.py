"""What the routes of the API and the dashboard work with."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from fastapi import Depends, Request

from ledger.app.context import Context
from ledger.app.drift import DriftChecker
from ledger.app.queries.objects import ObjectReader
from ledger.app.queries.reader import LedgerReader
from ledger.app.reviews import Reviews
from ledger.app.schedules import SyncStatus, list_syncs
from ledger.app.settings import Settings
from ledger.app.tokens import Caller
from ledger.audit.verify import VerifyReport, verify_binding
from ledger.core.errors import ForbiddenError


@dataclass(frozen=True, slots=True)
class WebService:
    """The use cases of a running server. ``commands`` is None if the server is read-only."""

    settings: Settings
    reader: LedgerReader
    reviews: Reviews
    drift: DriftChecker
    commands: Context | None

    @property
    def objects(self) -> ObjectReader:
        """The reader for object search, history and blame."""
        return ObjectReader(self.reader)

    async def list_syncs(self) -> Sequence[SyncStatus]:
        """Return the status of every source."""
        return await list_syncs(Context(self.settings, ledger=self.reader.ledger))

    def require_writable(self) -> Context:
        """Return the context for commands, or raise ``ForbiddenError`` if the server is read-only."""
        if self.commands is None:
            raise ForbiddenError(
                "This server is read-only and does not accept commands.",
                next_action="use the command line, or a server that was started without --read-only",
            )
        return self.commands

    def act_as(self, caller: Caller, traceparent: str | None = None) -> Context:
        """Return the context for a caller's command. Raise ``ForbiddenError`` if the server is read-only."""
        return self.require_writable().on_behalf_of(
            caller.actor, authenticated=caller.token_id is not None, traceparent=traceparent
        )

    async def verify(self, binding_id: int) -> VerifyReport:
        """Verify the whole log of a binding, as ``apply-ledger verify`` does."""
        row = await self.reader.get_binding_row(binding_id)
        return await verify_binding(self.reader.ledger, row.binding)


async def _get_service(request: Request) -> WebService:
    service: WebService = request.app.state.service
    return service


Service = Annotated[WebService, Depends(_get_service)]
