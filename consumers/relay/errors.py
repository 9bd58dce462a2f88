"""Errors that prevent events from being published."""

from __future__ import annotations

from typing import ClassVar

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode


class EventsNotSentError(ApplyLedgerError):
    """The Kafka brokers did not confirm the events in time."""

    exit_code: ClassVar[ExitCode] = ExitCode.BUSY


class RelayDivergedError(ApplyLedgerError):
    """The ledger does not continue the events that were already published to Kafka."""

    exit_code: ClassVar[ExitCode] = ExitCode.TAMPERED
