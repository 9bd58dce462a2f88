"""Handling of commit messages: store each in the inbox, or record why it was refused (G7, G10)."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from typing import Protocol

import structlog

from consumers.intake.errors import IntakeInternalError, UndeclaredBindingError
from ledger.core import spans
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, Finding
from ledger.events.commit import PlanCommit
from ledger.kafka.commit_message import Headers, decode_commit, encode_message_key
from ledger.store.errors import LedgerPermissionError, LedgerSetupError, LedgerUnavailableError, StoreError
from ledger.store.records import BindingRow, MessageLocation, Receipt

_log = structlog.get_logger(__name__)

_LEDGER_ERRORS = (LedgerUnavailableError, LedgerPermissionError, LedgerSetupError, LedgerSetupError)
"""Problems of the ledger, for which a message must not be refused."""


class InboxPort(Protocol):
    """The methods of :class:`ledger.store.ledger.Ledger` that the intake uses."""

    async def register_binding(self, binding: DestinationBinding) -> int: ...  # noqa: D102 - see the class

    async def get_binding(self, binding: DestinationBinding) -> BindingRow | None: ...  # noqa: D102

    async def submit_commit(self, binding_id: int, commit: PlanCommit) -> Receipt: ...  # noqa: D102

    async def submit_commits(self, binding_id: int, commits: Sequence[PlanCommit]) -> list[Receipt]: ...  # noqa: D102

    async def refuse_message(  # noqa: D102
        self, place: MessageLocation, *, digest: bytes, findings: Sequence[Finding], binding: BindingRow | None
    ) -> bool: ...


@dataclass(frozen=True, slots=True)
class ReceivedMessage:
    """A message as it was read from the topic."""

    place: MessageLocation
    key: bytes | None
    value: bytes | None
    headers: Headers


class MessageHandler:
    """Accepts commits for the declared destinations and refuses every other message."""

    def __init__(self, ledger: InboxPort, declared: Iterable[DestinationBinding]) -> None:
        self._ledger = ledger
        self._declared = {encode_message_key(binding): binding.normalised() for binding in declared}
        self._binding_ids: dict[DestinationBinding, int] = {}

    async def handle(self, message: ReceivedMessage) -> Receipt | None:
        """Store the commit in the inbox, or record why it was refused. This is idempotent.

        Returns:
            The inbox's receipt, or None if the message was refused.

        Raises:
            LedgerUnavailableError: The result is unknown. Handle the message again.
            StoreError: The ledger is misconfigured and cannot accept any message.
        """
        try:
            return await self._submit(message)
        except _LEDGER_ERRORS:
            raise
        except ApplyLedgerError as exc:
            await self._refuse(message, exc)
        except Exception as exc:  # noqa: BLE001 - one message must not block the topic
            _log.exception("internal error while handling a message", place=str(message.place))
            await self._refuse(message, _internal_error(exc))
        return None

    async def handle_batch(
        self, messages: Sequence[ReceivedMessage], *, heartbeat: Callable[[], object] = lambda: None
    ) -> list[Receipt | None]:
        """Handle consecutive messages of one partition, with the same results and errors as :meth:`handle`.

        Valid commits for a single destination share one transaction. Otherwise the messages are handled one by one.
        ``heartbeat`` is called after each transaction, so that a slow batch is not mistaken for a hang.
        """
        batch_receipts = await self._submit_batch(messages) if len(messages) > 1 else None
        heartbeat()
        if batch_receipts is not None:
            return list(batch_receipts)
        receipts: list[Receipt | None] = []
        for message in messages:
            receipts.append(await self.handle(message))
            heartbeat()
        return receipts

    async def _submit_batch(self, messages: Sequence[ReceivedMessage]) -> list[Receipt] | None:
        """Submit all messages in one transaction. If that is not possible, store nothing and return None."""
        place = str(messages[0].place)
        try:
            commits = [decode_commit(message.key, message.value, message.headers) for message in messages]
            keys = {encode_message_key(commit.binding) for commit in commits}
            binding = self._declared.get(min(keys))
            if len(keys) > 1 or binding is None:
                _log.info("splitting batch: mixed or undeclared destinations", place=place)
                return None
            with ExitStack() as stack:
                for commit in commits:
                    stack.enter_context(_open_span(commit, detached=True))
                return await self._ledger.submit_commits(await self._get_binding_id(binding), commits)
        except _LEDGER_ERRORS:
            raise
        except ApplyLedgerError as exc:
            _log.info("splitting batch: a message was refused", place=place, error=exc.code)
        except Exception:  # noqa: BLE001 - one message must not block the topic
            _log.exception("splitting batch: internal error", place=place)
        return None

    async def _submit(self, message: ReceivedMessage) -> Receipt:
        commit = decode_commit(message.key, message.value, message.headers)
        binding = self._declared.get(encode_message_key(commit.binding))
        if binding is None:
            raise UndeclaredBindingError(
                f"Destination {commit.binding.normalised()} is not declared in the worker's settings.",
                checked="the destination of the commit",
                expected="a declared destination",
                found=str(commit.binding.normalised()),
                next_action="declare the destination, or commit to its declared URL instead of an alias",
            )
        with _open_span(commit):
            return await self._submit_commit(binding, commit)

    async def _submit_commit(self, binding: DestinationBinding, commit: PlanCommit) -> Receipt:
        try:
            return await self._ledger.submit_commit(await self._get_binding_id(binding), commit)
        except StoreError as exc:
            if type(exc) is not StoreError:
                raise
            del self._binding_ids[binding]  # The cached id is stale if the database was re-created.
        return await self._ledger.submit_commit(await self._get_binding_id(binding), commit)

    async def _get_binding_id(self, binding: DestinationBinding) -> int:
        """Return the binding's id, registering it on first use."""
        if binding not in self._binding_ids:
            self._binding_ids[binding] = await self._ledger.register_binding(binding)
        return self._binding_ids[binding]

    async def _refuse(self, message: ReceivedMessage, error: ApplyLedgerError) -> None:
        digest = hashlib.sha256(message.value or b"")
        origin = f"message {message.place} (sha256 {digest.hexdigest()})"
        findings = [
            finding.model_copy(update={"checked": f"{origin}: {finding.checked}"}) for finding in error.findings
        ]
        declared = self._declared.get(message.key or b"")
        binding = None if declared is None else await self._ledger.get_binding(declared)
        is_new = await self._ledger.refuse_message(
            message.place, digest=digest.digest(), findings=findings, binding=binding
        )
        if is_new:
            _log.warning(
                "message refused",
                place=str(message.place),
                digest=digest.hexdigest(),
                refusals=[finding.code for finding in findings],
            )


def _open_span(commit: PlanCommit, *, detached: bool = False) -> AbstractContextManager[object]:
    attributes = {"apply_ledger.run_id": commit.run_id}
    return spans.span("intake", kind="consumer", parent=commit.traceparent, attributes=attributes, detached=detached)


def _internal_error(error: Exception) -> IntakeInternalError:
    return IntakeInternalError(
        "An internal error occurred while the message was being processed.",
        checked="the message",
        expected="a completed check",
        found=f"internal error: {type(error).__name__}",
        next_action="report the traceback in the log, then commit the run again with a fixed version",
    )
