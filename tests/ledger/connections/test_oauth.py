"""OAuth 2 client credentials for REST sources."""

import asyncio
import base64
import json
from pathlib import Path

import pytest

from producers.errors import SourceUnreadableError
from producers.sources import close_source, open_source
from tests.support.servers.raw_http import Behaviour, raw_server, respond

SECRET = "canary-client-secret"
ROWS = respond(b'[{"id": 1}]')


def issue(name: str, **fields: object) -> Behaviour:
    return respond(json.dumps({"access_token": f"canary-{name}", **fields}).encode())


async def read_twice(*behaviours: Behaviour) -> list[bytes]:
    """Return the requests that two reads send to a server which also issues the tokens."""
    async with raw_server() as server:
        server.behaviours.extend(behaviours)
        client = {"token_url": f"{server.url}/token/", "client_id": "sync", "client_secret": SECRET, "scope": "read"}
        settings = {"url": server.url, "auth_method": "oauth2", "paged": False, "attempts": 1, **client}
        source = open_source("genericrestapi", settings=settings, base_directory=Path())
        try:
            for _ in range(2):
                assert await asyncio.to_thread(list, source.rows("tags")) == [{"id": 1}]
        finally:
            close_source(source)
        return server.requests


async def test_token_is_fetched_once() -> None:
    grant, *reads = await read_twice(issue("a", expires_in=3600), ROWS, ROWS)
    assert grant.startswith(b"POST /token/ ")
    assert grant.endswith(b"grant_type=client_credentials&scope=read")
    assert base64.b64encode(f"sync:{SECRET}".encode()) in grant
    assert [b"Bearer canary-a" in request for request in reads] == [True, True]


@pytest.mark.parametrize(
    "first", [(issue("a", expires_in=1), ROWS), (issue("a"), ROWS, respond(b"", "401 No"))], ids=["expired", "revoked"]
)
async def test_token_is_renewed(first: tuple[Behaviour, ...]) -> None:
    requests = await read_twice(*first, issue("b"), ROWS)
    assert b"Bearer canary-b" in requests[-1]


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    ("behaviours", "problem"),
    [
        ([respond(f'{{"error": "invalid_client", "x": "{SECRET}"}}'.encode(), "401 No")], "invalid_client.*client_id"),
        ([respond(b"<html>")], "without a token"),
        ([issue("a"), respond(f'{{"detail": "canary-a {SECRET}"}}'.encode(), "403 No")], "HTTP 403"),
    ],
)
async def test_refusal_is_explained_without_credentials(behaviours: list[Behaviour], problem: str) -> None:
    with pytest.raises(SourceUnreadableError, match=problem) as caught:
        await read_twice(*behaviours)
    assert "canary" not in str(caught.value)
