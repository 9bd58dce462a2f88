"""What the routes of the API and the dashboard work with."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

from fastapi import Depends, Request

from ledger.app.approvals import Approvals
from ledger.app.context import Context
from ledger.app.queries.objects import ObjectReader
from ledger.app.queries.reader import LedgerReader
from ledger.app.reports import DriftChecker
from ledger.app.reviews import Reviews
from ledger.app.schedules import Schedules
from ledger.app.settings import Settings
from ledger.app.submit import Submitter
from ledger.audit.verify import VerifyReport, verify_binding
from ledger.core.errors import ForbiddenError


@dataclass(frozen=True, slots=True)
class WebService:
    """The use cases of a running server. ``submitter`` is None if the server is read-only."""

    settings: Settings
    reader: LedgerReader
    reviews: Reviews
    drift: DriftChecker
    submitter: Submitter | None

    @property
    def objects(self) -> ObjectReader:
        """The reader for object search, history and blame."""
        return ObjectReader(self.reader)

    @property
    def approvals(self) -> Approvals:
        """The decisions of approvers. A read-only server raises ``ForbiddenError``."""
        return Approvals(self.require_submitter().context, remote=True)

    @property
    def schedules(self) -> Schedules:
        """The syncs. Call ``require_submitter`` before changing one."""
        if self.submitter is None:
            return Schedules(Context(Settings.model_construct(), ledger=self.reader.ledger))
        return Schedules(self.submitter.context)

    def require_submitter(self) -> Submitter:
        """Return the submitter, or raise ``ForbiddenError`` if the server is read-only."""
        if self.submitter is None:
            raise ForbiddenError(
                "This server is read-only and does not accept commands.",
                next_action="use the command line, or a server that was started without --read-only",
            )
        return self.submitter

    async def verify(self, binding_id: int) -> VerifyReport:
        """Verify the whole log of a binding, as ``apply-ledger verify`` does."""
        row = await self.reader.get_binding_row(binding_id)
        return await verify_binding(self.reader.ledger, row.binding)


async def _get_service(request: Request) -> WebService:
    service: WebService = request.app.state.service
    return service


Service = Annotated[WebService, Depends(_get_service)]
