"""File paths inside a run directory, and validation of run ids (A4, C4, C32)."""

from __future__ import annotations

import re

from ledger.plan.format.errors import RunIdInvalidError

PLAN_DIRECTORY = "plan"
OPERATIONS_FILE = "plan/operations.jsonl"
MANIFEST_FILE = "plan/manifest.json"
COVERAGE_FILE = "plan/coverage.jsonl"
CLAIMS_FILE = "plan/claims.jsonl"
SOURCE_SIDE = "A"
DESTINATION_SIDE = "B"

REPLAN = "make a fresh plan"

_RUN_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")
_MAX_REPR_LENGTH = 80


def require_run_id(run_id: str) -> str:
    """Validate a run id and return it.

    Raises:
        RunIdInvalidError: The id is not a single, plain path segment.
    """
    if not _RUN_ID.fullmatch(run_id):
        raise RunIdInvalidError(
            f"The run id {short_repr(run_id)} is invalid.",
            checked="the run id",
            expected="at most 128 letters, digits, '.', '_' and '-', starting with a letter or digit",
            found=short_repr(run_id),
            next_action="use the run id that the plan command printed",
        )
    return run_id


def short_repr(value: object) -> str:
    """Return an escaped representation of at most 80 characters, for an error message. Never pass a secret."""
    text = ascii(value[:_MAX_REPR_LENGTH]) if isinstance(value, str) else type(value).__name__
    if isinstance(value, bool | int | float | None):
        # Python refuses to convert very long integers to text.
        text = repr(value) if not isinstance(value, int) or value.bit_length() < 256 else "a very long integer"
    return text if len(text) <= _MAX_REPR_LENGTH else f"{text[: _MAX_REPR_LENGTH - 3]}..."
