"""The log of a command or a service, on stderr."""

from __future__ import annotations

import logging
import os
import sys
from typing import Literal

import structlog

from ledger.core.text import escape_text

LogLevel = Literal["error", "warning", "info"]
"""The lowest level that is logged."""


def configure_logging(level: LogLevel, *, structured: bool = True) -> None:
    """Log to stderr. Libraries log warnings and errors only.

    A ``structured`` log has timestamps, and is JSON unless stderr is a terminal. Otherwise, entries look like the other
    messages of a command.
    """
    logging.basicConfig(level=logging.WARNING, stream=sys.stderr, format="%(levelname)s %(name)s: %(message)s")
    renderer: structlog.typing.Processor = structlog.processors.JSONRenderer()
    if not structured:
        renderer = _render_plain
    elif sys.stderr.isatty():
        # The default exception formatter prints local variables, which include tokens (G12).
        renderer = structlog.dev.ConsoleRenderer(
            colors="NO_COLOR" not in os.environ, exception_formatter=structlog.dev.plain_traceback
        )
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.processors.format_exc_info,
            renderer,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(logging.getLevelNamesMapping()[level.upper()]),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
    )


def _render_plain(_logger: object, _method: str, entry: structlog.typing.EventDict) -> str:
    del entry["timestamp"]
    message = f"{entry.pop('level')}: {entry.pop('event')}"
    traceback = entry.pop("exception", None)
    fields = ", ".join(f"{name}={value}" for name, value in entry.items())
    line = escape_text(f"{message} ({fields})" if fields else message)
    return f"{line}\n{traceback}" if traceback else line
