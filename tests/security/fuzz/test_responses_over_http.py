"""Truncated, misframed, duplicated and late responses over real connections.

Only a complete confirmation counts as applied. Everything else must be an unknown outcome.
"""

from __future__ import annotations

import asyncio
import gzip
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest

from ledger.core.binding import DestinationBinding
from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError
from tests.security.fuzz.responses.results import check_error_text
from tests.security.fuzz.responses.writes import FORMS, TOKEN
from tests.support.fakes.scripted_infrahub import RUN_ID, Guard, lab_settings
from tests.support.plans.lab_schema import lab_document
from tests.support.servers.raw_http import Behaviour, RawServer, disconnect, hang, raw_server, respond
from tests.support.servers.sandbox import build_settings_lookup
from tests.support.waiting import skip_time

UPDATE, OPERATION = FORMS[0]
CONFIRMED = json.dumps({"data": {UPDATE.field: {"ok": True, "object": {"id": UPDATE.node_id}}}}).encode()
SCHEMA = respond(json.dumps(lab_document()).encode())

OK = b"HTTP/1.1 200 OK\r\n"


def framed(body: bytes, head: bytes = OK, headers: bytes = b"") -> bytes:
    return head + headers + b"content-length: %d\r\n\r\n" % len(body) + body


def chunked(body: bytes, size: int = 40, headers: bytes = b"") -> bytes:
    pieces = [body[start : start + size] for start in range(0, len(body), size)]
    chunks = b"".join(b"%x\r\n%s\r\n" % (len(piece), piece) for piece in pieces)
    return OK + headers + b"transfer-encoding: chunked\r\n\r\n" + chunks + b"0\r\n\r\n"


def until_closed(body: bytes) -> bytes:
    return b"HTTP/1.0 200 OK\r\n\r\n" + body


ZIPPED = gzip.compress(CONFIRMED, mtime=0)
COMPLETE = {
    "length": framed(CONFIRMED),
    "chunks": chunked(CONFIRMED),
    "until closed": until_closed(CONFIRMED),
    "zipped": framed(ZIPPED, headers=b"content-encoding: gzip\r\n"),
    "zipped chunks": chunked(ZIPPED, headers=b"content-encoding: gzip\r\n"),
}


def sends(data: bytes, *, then_close: bool = True) -> Behaviour:
    """Send raw bytes."""

    async def behave(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(data)
        await writer.drain()
        if then_close:
            writer.close()

    return behave


Apply = Callable[[], Any]


@asynccontextmanager
async def destination() -> AsyncIterator[tuple[RawServer, Apply]]:
    """Yield a server that has already served its schema, and a function that writes one update."""
    async with raw_server() as server:
        server.behaviours.append(SCHEMA)
        settings = lab_settings(url=server.url, token=TOKEN, attempts=1, request_timeout=60)
        binding = DestinationBinding(url=server.url, branch="lab1")
        async with InfrahubOpener(build_settings_lookup(settings))(binding, run_id=RUN_ID, guard=Guard()) as opened:

            async def apply() -> str:
                surface: Any = opened.writes
                try:
                    await surface.apply_planned_operation(operation=OPERATION, peers=surface.new_peer_resolver())
                except (OutcomeUnknownError, ProvenUnwrittenError) as error:
                    return _get_outcome(error)
                return "applied"

            yield server, apply


def _get_outcome(error: OutcomeUnknownError | ProvenUnwrittenError) -> str:
    assert check_error_text(error, TOKEN) == ""
    if isinstance(error, ProvenUnwrittenError):
        return "unwritten"
    assert error.sent
    return "unknown"


@pytest.mark.rules("G6")
@pytest.mark.parametrize("framing", COMPLETE)
async def test_g06_complete_response_is_applied_with_any_framing(framing: str) -> None:
    async with destination() as (server, apply):
        server.behaviours.append(sends(COMPLETE[framing], then_close=framing == "until closed"))
        assert await apply() == "applied"


@pytest.mark.rules("G5", "G6", "P128")
@pytest.mark.parametrize("framing", COMPLETE)
async def test_g06_response_truncated_at_any_byte_is_unknown(framing: str) -> None:
    data = COMPLETE[framing]
    async with destination() as (server, apply):
        for end in range(len(data)):
            server.behaviours.append(sends(data[:end]))
            assert await apply() == "unknown", f"truncated after byte {end} of {len(data)}: {data[:end][-30:]!r}"


UNKNOWN = {
    "a length too long": framed(CONFIRMED).replace(b"content-length: 9", b"content-length: 99"),
    "a length too short": OK + b"content-length: %d\r\n\r\n" % (len(CONFIRMED) - 1) + CONFIRMED,
    "two lengths": OK + b"content-length: 5\r\ncontent-length: %d\r\n\r\n" % len(CONFIRMED) + CONFIRMED,
    "no length at all": OK + b"content-length: x\r\n\r\n" + CONFIRMED,
    "a negative length": OK + b"content-length: -1\r\n\r\n" + CONFIRMED,
    "a length of forty digits": OK + b"content-length: " + b"9" * 40 + b"\r\n\r\n" + CONFIRMED,
    "a chunk size that is none": OK + b"transfer-encoding: chunked\r\n\r\nxyz\r\n" + CONFIRMED,
    "a chunk size too large": OK + b"transfer-encoding: chunked\r\n\r\nfffffffffffffffffffff\r\n" + CONFIRMED,
    "an unknown transfer encoding": OK + b"transfer-encoding: bogus\r\n\r\n" + CONFIRMED,
    "a head without an end": OK + b"x: " + b"h" * 200_000,
    "a header line without a colon": OK + b"nonsense\r\n\r\n" + CONFIRMED,
    "a header with a null byte": framed(CONFIRMED, headers=b"x: a\x00b\r\n"),
    "a folded first header": OK + b" folded\r\n" + framed(CONFIRMED)[len(OK) :],
    "no protocol": CONFIRMED,
    "ssh": b"SSH-2.0-OpenSSH_9.2\r\n",
    "tls": b"\x16\x03\x01\x00\xa5\x01\x00\x00\xa1\x03\x03",
    "a status that is not a number": b"HTTP/1.1 OK 200\r\n\r\n" + CONFIRMED,
    "a status of four digits": framed(CONFIRMED, b"HTTP/1.1 2000 OK\r\n"),
    "only informational responses": b"HTTP/1.1 103 Early Hints\r\nlink: </x>\r\n\r\n" * 3,
    "switching protocols": b"HTTP/1.1 101 Switching Protocols\r\nupgrade: h2c\r\nconnection: upgrade\r\n\r\n"
    + CONFIRMED,
    "no content": b"HTTP/1.1 204 No Content\r\n\r\n" + CONFIRMED,
    "not modified": b"HTTP/1.1 304 Not Modified\r\n\r\n" + CONFIRMED,
    "a redirect to ourselves": framed(CONFIRMED, b"HTTP/1.1 307 Temporary Redirect\r\nlocation: /graphql/lab1\r\n"),
    "a gzip lie": framed(CONFIRMED, headers=b"content-encoding: gzip\r\n"),
    "zipped twice": framed(gzip.compress(ZIPPED), headers=b"content-encoding: gzip, gzip\r\n"),
    "a proxy's page": framed(b"<html><title>Sign in</title></html>", headers=b"content-type: text/html\r\n"),
    "only white space": b"\r\n\r\n\r\n",
    "zeroes": bytes(5000),
}

ACCEPTED = {
    "informational responses before it": b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n"
    + framed(CONFIRMED),
    "a content type that is wrong": framed(CONFIRMED, headers=b"content-type: text/html; charset=utf-16\r\n"),
    "cookies": framed(CONFIRMED, headers=b"set-cookie: a=b\r\nset-cookie: c=d\r\n"),
    "header bytes beyond ASCII": framed(CONFIRMED, headers=b"x: \xe4\xff\r\n"),
    "a long header": framed(CONFIRMED, headers=b"x: " + b"h" * 60_000 + b"\r\n"),
    "another version": framed(CONFIRMED, b"HTTP/2.0 200 OK\r\n"),
    "no reason phrase": framed(CONFIRMED, b"HTTP/1.1 200\r\n"),
    "trailers after the chunks": chunked(CONFIRMED)[:-2] + b"x-checksum: 1\r\n\r\n",
    "chunk extensions": OK
    + b"transfer-encoding: chunked\r\n\r\n%x;a=b\r\n" % len(CONFIRMED)
    + CONFIRMED
    + b"\r\n0\r\n\r\n",
    "the length twice": OK + b"content-length: %d\r\n" % len(CONFIRMED) + framed(CONFIRMED)[len(OK) :],
    "white space around it": framed(b"\n \t" + CONFIRMED + b"\r\n"),
}


@pytest.mark.rules("G5", "G6", "P127", "P128")
@pytest.mark.parametrize("name", UNKNOWN)
async def test_g05_malformed_http_is_unknown(name: str) -> None:
    async with destination() as (server, apply):
        server.behaviours.append(sends(UNKNOWN[name]))
        assert await apply() == "unknown"


@pytest.mark.rules("G6")
@pytest.mark.parametrize("name", ACCEPTED)
async def test_g06_unusual_but_valid_http_is_applied(name: str) -> None:
    async with destination() as (server, apply):
        server.behaviours.extend([sends(ACCEPTED[name], then_close=False), sends(COMPLETE["length"])])
        assert [await apply(), await apply()] == ["applied", "applied"]


@pytest.mark.rules("G6")
@pytest.mark.parametrize("first", [framed(b'{"data": null}'), chunked(b"{}"), framed(b"oops", b"HTTP/1.1 400 Bad\r\n")])
async def test_g06_unsolicited_confirmation_is_ignored(first: bytes) -> None:
    async with destination() as (server, apply):
        server.behaviours.extend([sends(first + COMPLETE["length"], then_close=False), sends(framed(b'{"data": {}}'))])
        assert [await apply(), await apply()] == ["unknown", "unknown"]
        assert len(server.requests) == 3


@pytest.mark.rules("G5", "P128")
@pytest.mark.parametrize("begun", [b"", OK, framed(CONFIRMED)[:-1]], ids=["nothing", "a head", "all but a byte"])
async def test_g05_late_response_is_unknown_and_discarded(begun: bytes) -> None:
    async with destination() as (server, apply):

        async def late(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.write(begun)
            await writer.drain()
            await hang(server.ended)(reader, writer)

        server.behaviours.extend([late, sends(COMPLETE["length"])])
        first, _ = await asyncio.gather(apply(), skip_time(60, when=lambda: len(server.requests) == 2))
        assert [first, await apply()] == ["unknown", "applied"]
        assert server.connections == 2, "a connection with a pending response is not reused"


@pytest.mark.rules("G5", "P128")
async def test_g05_close_without_response_is_unknown() -> None:
    async with destination() as (server, apply):
        server.behaviours.append(disconnect())
        assert await apply() == "unknown"


@pytest.mark.rules("G5", "G6")
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.slow
async def test_g06_corrupted_bytes_cause_no_false_confirmation(seed: int) -> None:
    random = Random(seed)
    async with destination() as (server, apply):
        for _ in range(120):
            data = bytearray(
                random.choice([COMPLETE["length"], COMPLETE["until closed"], chunked(CONFIRMED, size=500)])
            )
            for _ in range(random.choice([1, 1, 2, 5])):
                data[random.randrange(len(data))] = random.randrange(256)
            server.behaviours.append(sends(bytes(data)))
            outcome = await apply()
            whole_id = (UPDATE.node_id or "").encode() in data and UPDATE.field.encode() in data
            assert outcome == "unknown" or (outcome == "applied" and whole_id and b'"ok": true' in data), bytes(data)
