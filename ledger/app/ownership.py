"""Reading and changing the ownership of a destination's objects."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from difflib import get_close_matches

from ledger.app.context import Context, build_infrahub_settings, get_schema_cache
from ledger.app.lookup import select_binding
from ledger.app.projector import update_ownership
from ledger.app.reports import OwnershipReports
from ledger.app.transfer import Transfer, build_transfer_event, transfer_ownership
from ledger.core.binding import DestinationBinding
from ledger.events.precedence import Precedence
from ledger.ownership.model import Ownership
from ledger.ownership.precedence import resolve_precedence


class OwnershipService(OwnershipReports):
    """Reads and changes ownership. Available as ``app.ownership``."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._settings = context.settings

    async def read(self, binding: DestinationBinding, *, apply_here: bool = False) -> Ownership:
        """Return the current ownership of a destination's objects, with the precedence that its writer will use.

        That is the precedence in the settings, or else the recorded one. With ``apply_here``, this process will be
        the writer unless one is running, so even a declared destination without a precedence counts.

        Raises:
            LedgerUnavailableError: The ledger cannot be reached.
            ConfigurationError: The server at ``ledger_url`` rejects the request.
        """
        if self._settings.ledger_url is not None:
            from ledger.app.remote import fetch_ownership

            ownership, apply_here = await fetch_ownership(self._settings, binding), False
        else:
            ledger = await self._context.get_ledger()
            row = await ledger.get_binding(binding)
            if row is not None:
                await update_ownership((await self._context.get_dsns()).projector)
            ownership = Ownership({}, Precedence(), 0) if row is None else await ledger.read_ownership(row.id)
            can_write = not ledger.is_committer and not (row and row.has_live_lease)
            apply_here = apply_here and self._settings.restricts_destinations and can_write
        declared = self._settings.get_precedence(binding)
        if apply_here and ownership.precedence.source_names and not declared.source_names:
            self._context.reporter.warning(
                "These settings have no precedence, so applying this plan removes the recorded one. "
                "To keep it, use the apply-ledger.toml that has [destination.precedence]."
            )
        return replace(ownership, precedence=declared) if apply_here or declared.source_names else ownership

    async def has_unrecorded_policy(self, binding: DestinationBinding) -> bool:
        """Return whether this process would be the writer, and its policy differs from the recorded one."""
        from ledger.infrahub.reader import open_reader

        ledger = await self._context.get_ledger()
        row = await ledger.get_binding(binding)
        if row is None or row.has_live_lease or ledger.is_committer:
            return False
        _, recorded = await ledger.get_last_policy(row.id)
        declared = recorded.model_copy(update=self._settings.get_declared_policy(binding))
        if declared != recorded and declared.precedence.needs_schema:
            connection = build_infrahub_settings(self._settings, self._context.get_destination(binding))
            async with open_reader(connection, schema_cache=get_schema_cache()) as reader:
                precedence = resolve_precedence(declared.precedence, await reader.schema())
            declared = declared.model_copy(update={"precedence": precedence})
        return declared != recorded

    def warn_about_misspelt_source(self, source: str, ownership: Ownership) -> None:
        """Warn if the precedence lacks ``source`` but has a similar name that claims nothing."""
        names = ownership.precedence.source_names
        for name in () if source in names else get_close_matches(source, sorted(names), n=1, cutoff=0.6):
            if not any(name in item.claims for item in ownership.objects.values()):
                self._context.reporter.warning(
                    f"The precedence names '{name}', which claims nothing. Did you mean this sync, '{source}'?"
                )

    async def release(
        self,
        source: str,
        *,
        reason: str = "",
        actor: str | None = None,
        url: str | None = None,
        branch: str | None = None,
        confirm: Callable[[Transfer], bool] | None = None,
    ) -> Transfer:
        """Release all claims of a retired source. See :meth:`transfer` for the arguments and errors."""
        return await self.transfer(source, None, reason=reason, actor=actor, url=url, branch=branch, confirm=confirm)

    async def transfer(
        self,
        source: str,
        to: str | None,
        *,
        reason: str = "",
        actor: str | None = None,
        url: str | None = None,
        branch: str | None = None,
        confirm: Callable[[Transfer], bool] | None = None,
    ) -> Transfer:
        """Give all claims of a source to another one. Earlier plans of both become stale.

        ``url`` and ``branch`` select the destination if the ledger has several. If ``confirm`` returns False, nothing
        is recorded and the result has no position.

        Raises:
            UsageError: The source claims nothing, or a name or the reason is invalid.
            DestinationBusyError: A run is queued or in progress.
        """
        from ledger.app.commands import validate_command
        from ledger.app.submit import get_current_user

        await asyncio.to_thread(validate_command, self._settings, reason=reason, actor=actor)
        body = build_transfer_event(source, to, by=actor or get_current_user(), reason=reason)
        ledger = await self._context.get_existing_ledger()
        row = await select_binding(ledger, url, branch)
        result = await transfer_ownership(ledger, row, body, confirm)
        recorded = (await ledger.read_ownership(row.id, node_ids=())).precedence
        ranked = self._settings.get_precedence(row.binding).source_names or recorded.source_names
        if result.position and to and source in ranked and to not in ranked:
            self._context.reporter.warning(
                f"The precedence names '{source}' but not '{to}', which ranks last. Update [destination.precedence]."
            )
        return result
