"""A client that reads ownership and rejections from the HTTP API, for a planner without database access."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, TypeVar

import httpx

from ledger.app.settings import Settings
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError
from ledger.core.tls import create_tls_context
from ledger.events.precedence import Precedence
from ledger.ownership.model import ObjectOwnership, Ownership
from ledger.store.errors import LedgerUnavailableError

T = TypeVar("T")

_TIMEOUT = httpx.Timeout(120.0, connect=10.0)


async def fetch_ownership(settings: Settings, binding: DestinationBinding) -> Ownership:
    """Read a destination's ownership from the server at ``ledger_url``.

    Raises:
        LedgerUnavailableError: The server is unreachable or busy, or its response is incomplete.
        ConfigurationError: The server rejects the token or is not apply-ledger.
    """
    return await _fetch(settings, binding, "ownership", _parse_ownership) or Ownership({}, Precedence(), 0)


async def fetch_rejections(settings: Settings, binding: DestinationBinding, source: str) -> dict[str, str]:
    """Read the note of each rejected change of a source, by fingerprint. Raises like :func:`fetch_ownership`."""
    return await _fetch(settings, binding, "rejections", _parse_rejections, source=source) or {}


async def _fetch(
    settings: Settings,
    binding: DestinationBinding,
    name: str,
    parse: Callable[[AsyncIterator[str]], Awaitable[T]],
    **params: str,
) -> T | None:
    token = settings.ledger_token
    try:
        async with httpx.AsyncClient(
            base_url=f"{settings.ledger_url}/api/v1",
            headers={"Authorization": f"Bearer {token.get_secret_value().strip()}"} if token else {},
            verify=create_tls_context(None),
            timeout=_TIMEOUT,
        ) as client:
            rows = (await client.get("/bindings")).raise_for_status().json()
            ids = [row["id"] for row in rows if (row["url"], row["branch"]) == (binding.url, binding.branch)]
            if not ids:
                return None
            async with client.stream("GET", f"/bindings/{ids[0]}/{name}", params=params) as response:
                return await parse(response.raise_for_status().aiter_lines())
    except httpx.HTTPStatusError as exc:
        status = exc.response.status_code
        found, transient = f"HTTP status {status}", exc.response.is_server_error or status == 429
    except (httpx.HTTPError, EOFError) as exc:  # The text of the exception can contain the token.
        found, transient = f"no complete response ({type(exc).__name__})", True
    except (ValueError, KeyError, TypeError):
        found, transient = "an invalid response", False
    raise (LedgerUnavailableError if transient else ConfigurationError)(
        f"Cannot read {name} from {settings.ledger_url}: {found}.",
        checked="ledger_url and ledger_token",
        expected="a response of `apply-ledger serve`",
        found=found,
        next_action="check the address, and that APPLY_LEDGER_LEDGER_TOKEN is an auditor's or an operator's token",
    )


async def _parse_rejections(lines: AsyncIterator[str]) -> dict[str, str]:
    records = [json.loads(line) async for line in lines]
    if not (records and records[-1].get("complete")):
        raise EOFError
    return {record["fingerprint"]: record["note"] for record in records if "fingerprint" in record}


async def _parse_ownership(lines: AsyncIterator[str]) -> Ownership:
    head: dict[str, Any] = {}
    objects: dict[str, ObjectOwnership] = {}
    async for line in lines:
        record = json.loads(line)
        if "node_id" in record:
            node_id = record.pop("node_id")
            objects[node_id] = ObjectOwnership.model_validate(record)
        elif "precedence" in record:
            head = record
        elif record.get("complete"):
            return Ownership(objects, Precedence.model_validate(head["precedence"]), head["position"])
    raise EOFError
