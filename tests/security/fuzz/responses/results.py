"""The result of a fuzz case, and the checks that every error must pass."""

from __future__ import annotations

from dataclasses import dataclass

from ledger.core.errors import ApplyLedgerError
from tests.security.fuzz.responses.leaks import leaks


@dataclass(frozen=True)
class CaseResult:
    """The outcome of one case. ``violation`` is empty if it was correct."""

    name: str
    outcome: str
    size: int
    violation: str = ""


def format_error_chain(error: BaseException) -> str:
    """Return all visible text of an error and its causes."""
    text = []
    current: BaseException | None = error
    while current is not None:
        text.append(f"{type(current).__name__}: {current}")
        if isinstance(current, ApplyLedgerError):
            text.append(repr(current.findings))
            text += [repr(getattr(current, name, "")) for name in ("server_code", "http_status")]
        context = None if current.__suppress_context__ else current.__context__
        current = current.__cause__ or context
    return "\n".join(text)


def check_error_text(error: BaseException, token: str) -> str:
    """Return why an error is unsafe to record, or an empty string."""
    text = format_error_chain(error)
    if leaks(text, token):
        return "the error contains the token"
    if "\x00" in text or len(text) > 40_000:
        return "the error cannot be recorded"
    try:
        text.encode()
    except UnicodeEncodeError:
        return "the error is not valid Unicode"
    return ""
