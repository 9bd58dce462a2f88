"""Progress reports of a writer, for display and metrics."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Literal

from ledger.events.catalog import NewEvent

Phase = Literal["claiming", "taking_over", "settling", "verifying", "applying", "ended"]


@dataclass(frozen=True, slots=True)
class WriterProgress:
    """The state of one binding's writer.

    ``done`` of ``total`` operations have an outcome; ``seconds`` is how long a wait will last (settling) or how long
    the lease is held by another process (claiming).
    """

    phase: Phase
    run_id: str | None = None
    done: int = 0
    total: int = 0
    seconds: float = 0.0
    detail: str = ""


WriterObserver = Callable[[WriterProgress], None]
"""Receives progress reports. It must not block or raise."""


def ignore_progress(progress: WriterProgress) -> None:
    """Discard a progress report."""


AppendObserver = Callable[[Sequence[NewEvent]], None]
"""Receives the events of each committed append. It must not block or raise."""


def ignore_events(events: Sequence[NewEvent]) -> None:
    """Discard the events of an append."""
