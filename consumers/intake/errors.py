"""Errors of the intake."""

from __future__ import annotations

from typing import ClassVar

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.kafka.commit_message import MessageRefusedError


class UndeclaredBindingError(MessageRefusedError):
    """The commit is for a destination that the worker does not declare."""


class IntakeInternalError(MessageRefusedError):
    """An internal error occurred while the message was being processed."""


class BrokerUnavailableError(ApplyLedgerError):
    """No Kafka broker responded in time."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY

    def __init__(self, brokers: str, timeout: float, reason: str) -> None:
        super().__init__(
            f"Cannot reach the Kafka brokers at {brokers}.",
            checked=f"the brokers {brokers}",
            expected=f"a response within {timeout:g} s",
            found=reason,
            next_action="check the address, credentials and certificate",
        )


class MissingTopicError(ApplyLedgerError):
    """The Kafka topic does not exist."""

    def __init__(self, topic: str) -> None:
        super().__init__(
            f"Kafka topic '{topic}' does not exist.",
            checked=f"the topic {topic}",
            expected="an existing topic",
            found="no such topic",
            next_action="create it with `apply-ledger kafka init`",
        )


class OffsetsDeletedError(ApplyLedgerError):
    """Messages were deleted from the topic before they were read."""


class IntakeStuckError(ApplyLedgerError):
    """The Kafka client has stopped returning from polls."""
