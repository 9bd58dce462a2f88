# mypy: ignore-errors
"""Connections that may be closed or hold stale data are not reused."""

from __future__ import annotations

import asyncio
import gzip
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import httpx
import pytest
from infrahub_sdk.types import HTTPMethod

from ledger.infrahub.responses import FailedExchange
from ledger.infrahub.transport import LARGE_REQUEST, Transport
from tests.support.fakes.scripted_infrahub import Guard, lab_settings
from tests.support.servers.raw_http import Behaviour, RawServer, raw_server, respond

UNSOLICITED = b'{"data": {"LabSiteUpsert": {"ok": true, "object": {"id": "made up"}}}}'
GENUINE = b'{"data": {"LabSiteUpsert": {"ok": true, "object": {"id": "true"}}}}'


@asynccontextmanager
async def connect() -> AsyncIterator[tuple[RawServer, Transport]]:
    async with raw_server() as server:
        transport = Transport(lab_settings(url=server.url), guard=Guard(), deadline=5)
        try:
            yield server, transport
        finally:
            await transport.aclose()


async def post(server: RawServer, transport: Transport, text: str = "") -> httpx.Response:
    payload = {"query": "mutation Upsert { x }", "variables": {"data": {"notes": {"value": text}}}}
    return await transport(f"{server.url}/graphql/main", HTTPMethod.POST, {}, 10, payload)


def respond_twice(first: bytes, second: bytes, headers: str = "") -> Behaviour:
    """Send two responses to one request."""

    async def behave(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        heads = [f"HTTP/1.1 200 OK\r\n{more}content-length: {{}}\r\n\r\n" for more in (headers, "")]
        bodies = (first, second)
        writer.write(b"".join(head.format(len(body)).encode() + body for head, body in zip(heads, bodies, strict=True)))
        await writer.drain()

    return behave


FIRST_RESPONSES: dict[str, tuple[bytes, str]] = {
    "gzip cut short": (gzip.compress(GENUINE)[:-4], "content-encoding: gzip\r\n"),
    "no gzip": (GENUINE, "content-encoding: gzip\r\n"),
    "an encoding that was not asked for": (GENUINE, "content-encoding: br\r\n"),
    "two million items": (b'{"data": [' + b"0," * 2_000_001 + b"0]}", ""),
    "no JSON": (b"<html>", ""),
    "clean": (GENUINE, ""),
}


@pytest.mark.rules("G5", "G6")
@pytest.mark.parametrize(("body", "headers"), FIRST_RESPONSES.values(), ids=FIRST_RESPONSES)
async def test_g06_unsolicited_response_is_discarded(body: bytes, headers: str) -> None:
    """This also holds if the first response is unreadable."""
    async with connect() as (server, transport):
        server.behaviours.extend([respond_twice(body, UNSOLICITED, headers), respond(GENUINE)])
        with suppress(FailedExchange):
            await post(server, transport)
        assert (await post(server, transport)).content == GENUINE
        assert server.connections == 2


@pytest.mark.rules("G5")
@pytest.mark.parametrize(("size", "connections"), [(LARGE_REQUEST // 2, 1), (LARGE_REQUEST, 2)])
async def test_g05_connection_is_not_reused_after_large_request(size: int, connections: int) -> None:
    """Infrahub closes such a connection without notice, which would lose the next request."""
    async with connect() as (server, transport):
        server.behaviours.extend([respond(GENUINE), respond(GENUINE)])
        for text in ("x" * size, ""):
            await post(server, transport, text)
        assert (server.connections, len(server.requests)) == (connections, 2)
