"""Process setup for a command: settings, logging, signals and the application.

A command parses its options, calls the application and prints the result::

    review = call_app(context, lambda app: app.plans.review(run))
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TypeVar

import structlog
import typer

import ledger.app
from ledger.app.settings import LogLevel, Settings, load_settings
from ledger.cli.progress import TerminalReporter
from ledger.core.resources import find_resource_error
from ledger.core.text import escape_text
from ledger.core.tracing import export_spans

T = TypeVar("T")

_SERVICES = ("work", "up", "serve")


@dataclass
class Invocation:
    """The command name and global options of one call of the program."""

    config: Path | None
    verbose: bool
    command: str | None = None

    @cached_property
    def settings(self) -> Settings:
        """The settings. Reading them for the first time also configures logging."""
        settings = load_settings(config=self.config)
        configure_logging("info" if self.verbose else settings.log_level, structured=self.command in _SERVICES)
        return settings


def get_settings(context: typer.Context) -> Settings:
    """Return the settings that the global options select."""
    invocation: Invocation = context.obj
    return invocation.settings


def call_app(
    context: typer.Context, use_case: Callable[[ledger.app.Application], Awaitable[T]], *, traced: bool = False
) -> T:
    """Open the application, await ``use_case`` and return its result.

    With ``traced``, spans are exported to the OpenTelemetry collector that the environment names.
    """
    settings = get_settings(context)

    async def call() -> T:
        async with ledger.app.Application.open(settings, reporter=TerminalReporter()) as app:
            return await use_case(app)

    with export_spans() if traced else nullcontext():
        return asyncio.run(call())


def create_stop_event(*signals: signal.Signals) -> asyncio.Event:
    """Return an event that is set when one of ``signals`` arrives, by default SIGINT or SIGTERM."""
    stop = asyncio.Event()
    for number in signals or (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    return stop


def configure_logging(level: LogLevel, *, structured: bool = True) -> None:
    """Log to stderr. Libraries log warnings and errors only.

    A ``structured`` log has timestamps, and is JSON unless stderr is a terminal. Otherwise, entries look like the other
    messages of a command.
    """
    logging.basicConfig(level=logging.WARNING, stream=sys.stderr, format="%(levelname)s %(name)s: %(message)s")
    for handler in logging.getLogger().handlers:
        handler.addFilter(_drop_resource_traceback)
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
    message, traceback = f"{entry.pop('level')}: {entry.pop('event')}", entry.pop("exception", None)
    fields = ", ".join(f"{name}={value}" for name, value in entry.items())
    line = escape_text(f"{message} ({fields})" if fields else message)
    return f"{line}\n{traceback}" if traceback else line


def _drop_resource_traceback(record: logging.LogRecord) -> bool:
    """Log resource exhaustion as one line, because it is not a bug."""
    error = record.exc_info[1] if record.exc_info else None
    exhausted = None if error is None else find_resource_error(error)
    if exhausted is not None:
        record.msg, record.args = f"{record.getMessage().splitlines()[0]}: {exhausted.found}", ()
        record.exc_info = record.exc_text = None
    return True
