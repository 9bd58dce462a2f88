# mypy: ignore-errors
"""Size limits, decoding and trailing data of response bodies."""

from __future__ import annotations

import asyncio
import gzip
import json
import tracemalloc
import zlib
from collections.abc import AsyncIterator, Iterator

import httpx
import pytest
from ledger.infrahub.bodies import MAX_BYTES, MAX_ITEMS, BodyTooLarge, BodyUndecodable, has_trailing_data, read_body

from ledger.infrahub import bodies
from ledger.infrahub.responses import Event, FailedExchange
from ledger.infrahub.transport import Transport
from tests.support.fakes.scripted_infrahub import TOKEN, Guard, ScriptedInfrahub, graphql, lab_settings, text
from tests.support.servers.raw_http import Behaviour, raw_server, respond
from tests.unit.infrahub.client.test_transport import CLEAN, open_transport, post, post_expecting_failure

BODY = b'{"data": {"LabSite": {"count": 12345}}}'


class _Stream(httpx.AsyncByteStream):
    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        self.build_response = 0

    async def __aiter__(self) -> AsyncIterator[bytes]:
        for chunk in self._chunks:
            self.build_response += len(chunk)
            yield chunk


def build_response(*chunks: bytes, encoding: str | None = None) -> httpx.Response:
    headers = {} if encoding is None else {"content-encoding": encoding}
    return httpx.Response(200, headers=headers, stream=_Stream(iter(chunks)))


def split_chunks(data: bytes, size: int) -> list[bytes]:
    return [data[start : start + size] for start in range(0, len(data), size)]


@pytest.mark.parametrize("encoding", [None, "", "identity", "gzip", "GZIP", "x-gzip"])
@pytest.mark.parametrize("size", [1, 7, 1000])
async def test_body_is_read_in_chunks_of_any_size(encoding: str | None, size: int) -> None:
    wire = gzip.compress(BODY) if encoding and "gzip" in encoding.lower() else BODY
    assert await read_body(build_response(*split_chunks(wire, size), encoding=encoding)) == BODY


@pytest.mark.rules("G5", "G6")
@pytest.mark.parametrize("end", range(1, len(gzip.compress(BODY))))
async def test_g06_truncated_gzip_is_rejected(end: int) -> None:
    with pytest.raises(BodyUndecodable):
        await read_body(build_response(gzip.compress(BODY)[:end], encoding="gzip"))


@pytest.mark.rules("G5")
@pytest.mark.parametrize(
    ("wire", "encoding"),
    [
        (BODY, "gzip"),
        (gzip.compress(BODY) + b"x", "gzip"),
        (gzip.compress(BODY) + gzip.compress(BODY), "gzip"),
        (gzip.compress(gzip.compress(BODY)), "gzip, gzip"),
        (zlib.compress(BODY), "deflate"),
        (BODY, "br"),
        (BODY, "lies"),
    ],
    ids=["no gzip", "trailing byte", "two members", "twice", "deflate", "brotli", "unknown"],
)
async def test_g05_unsupported_or_corrupt_encoding_is_rejected(wire: bytes, encoding: str) -> None:
    with pytest.raises(BodyUndecodable):
        await read_body(build_response(wire, encoding=encoding))


async def test_empty_gzip_body_is_accepted() -> None:
    assert await read_body(build_response(encoding="gzip")) == b""
    assert await read_body(build_response(b"", encoding="gzip")) == b""


@pytest.mark.parametrize("encoding", [None, "gzip"], ids=["plain", "bomb"])
@pytest.mark.slow
async def test_oversized_body_stops_at_limit_with_bounded_memory(encoding: str | None) -> None:
    megabyte = b" " * 2**20
    bomb = gzip.compress(megabyte * 512, compresslevel=1)
    chunks = split_chunks(bomb, 65536) if encoding else [megabyte] * 512
    stream = _Stream(iter(chunks))
    response = httpx.Response(200, headers={"content-encoding": encoding or "identity"}, stream=stream)
    tracemalloc.start()
    try:
        with pytest.raises(BodyTooLarge):
            await read_body(response)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 3 * MAX_BYTES
    assert stream.build_response <= MAX_BYTES + 2**20


async def test_limits_are_exact(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bodies, "MAX_BYTES", 10)
    monkeypatch.setattr(bodies, "MAX_ITEMS", 3)
    assert await read_body(build_response(b"12345", b"67890")) == b"1234567890"
    with pytest.raises(BodyTooLarge, match="bytes"):
        await read_body(build_response(b"12345", b"678901"))
    assert await read_body(build_response(b"[1,2,3]")) == b"[1,2,3]"
    with pytest.raises(BodyTooLarge, match="items"):
        await read_body(build_response(b"[1,2,3,4]"))


async def test_too_many_items_are_rejected() -> None:
    assert MAX_ITEMS * 100 < 2**28, "the parsed size is limited too"
    with pytest.raises(BodyTooLarge, match="items"):
        await read_body(build_response(b"[" + b"[]," * MAX_ITEMS + b"[]]"))


@pytest.mark.rules("G5")
@pytest.mark.parametrize("status", [302, 401, 404, 429, 500, 503])
async def test_g05_status_is_kept_when_body_is_unreadable(status: int) -> None:
    for headers, wire in (({"content-encoding": "gzip"}, b"no gzip"), ({}, b"," * (MAX_ITEMS + 1))):
        response = httpx.Response(status, headers=headers, stream=_Stream(iter([wire])))
        server = ScriptedInfrahub()
        server.enqueue(response)
        transport = Transport(lab_settings(), guard=Guard(), deadline=5, factory=server.new_transport)
        exchange = await post_expecting_failure(transport, "http://infrahub.test")
        assert (exchange.event, exchange.status, exchange.body) == (Event.RESPONDED, status, b"")
        await transport.aclose()


def respond_with_trailer(body: bytes, trailer: bytes) -> Behaviour:
    """Send a response with extra bytes in the same packet."""

    async def behave(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % len(body) + body + trailer)
        await writer.drain()

    return behave


@pytest.mark.rules("G6")
@pytest.mark.parametrize(
    "trailer",
    [
        b"HTTP/1.1 200 OK\r\ncontent-length: 31\r\n\r\n" + b'{"data": {"LabSite": "before"}}',
        b"HTTP/1.1 200 OK\r\ncontent-le",
        b"\r\n",
        b"<!-- served by a proxy -->",
    ],
    ids=["another answer", "half a head", "a blank line", "garbage"],
)
async def test_g06_trailing_bytes_are_not_read_as_next_response(trailer: bytes) -> None:
    async with raw_server() as server, open_transport(server.url) as transport:
        server.behaviours.extend([respond_with_trailer(CLEAN, trailer), respond(BODY)])
        assert (await post(transport, server.url)).content == CLEAN
        assert (await post(transport, server.url)).content == BODY
        assert (server.connections, len(server.requests)) == (2, 2)


async def test_unknown_pool_internals_count_as_trailing_data(monkeypatch: pytest.MonkeyPatch) -> None:
    layer = httpx.AsyncHTTPTransport()
    assert not has_trailing_data(layer)
    assert not has_trailing_data(ScriptedInfrahub().new_transport())
    monkeypatch.delattr(layer, "_pool")
    assert has_trailing_data(layer)


@pytest.mark.rules("G12")
@pytest.mark.parametrize("token", [TOKEN, 'qu"ote\\d/t0ken+of=the&lab'], ids=["plain", "odd"])
async def test_g12_response_containing_token_is_discarded(token: str) -> None:
    spellings = [token, json.dumps(token)[1:-1], "".join(f"\\u{ord(letter):04x}" for letter in token)]
    for spelling in spellings:
        server = ScriptedInfrahub()
        server.enqueue(text(f'{{"data": {{"LabSiteUpsert": {{"ok": true, "object": {{"id": "{spelling}"}}}}}}}}'))
        settings = lab_settings(token=token)
        transport = Transport(settings, guard=Guard(), deadline=5, factory=server.new_transport)
        if '"' in token and spelling == token:
            continue  # no JSON
        with pytest.raises(FailedExchange) as caught:
            await post(transport, "http://infrahub.test")
        assert caught.value.exchange.event is Event.CREDENTIAL_ECHOED
        assert caught.value.exchange.body == b""
        await transport.aclose()


async def test_short_token_is_not_treated_as_echo() -> None:
    server = ScriptedInfrahub()
    server.enqueue(graphql({"data": {"LabSite": {"name": "admin"}}}))
    transport = Transport(lab_settings(token="admin"), guard=Guard(), deadline=5, factory=server.new_transport)
    assert (await post(transport, "http://infrahub.test")).status_code == 200
    await transport.aclose()
