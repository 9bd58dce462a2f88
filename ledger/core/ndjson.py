"""NDJSON streams, shared by the CLI and the HTTP API. The first line names the stream."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from ledger.core.text import escape_json

STREAM_VERSION = 1


def format_record(record: Mapping[str, Any]) -> str:
    """Return a record as one newline-terminated JSON line that is safe to print."""
    return escape_json(json.dumps(record, ensure_ascii=False, separators=(",", ":"))) + "\n"


def format_stream_header(stream: str) -> str:
    """Return the first line of a stream. Readers must ignore record types that they do not know."""
    return format_record({"stream": stream, "version": STREAM_VERSION})
