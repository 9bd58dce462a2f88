# mypy: ignore-errors
"""The schema cache is used only if the schema is unchanged and the file is trustworthy."""

from __future__ import annotations

import hashlib
import importlib.metadata
import json
import os
from pathlib import Path
from typing import Any

import httpx
import pytest

from ledger.core.schema import DestinationSchema
from ledger.infrahub import schema as schema_module
from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.reader import open_reader
from ledger.infrahub.schema import SchemaCache
from tests.support.fakes.scripted_infrahub import Guard, ScriptedInfrahub, ScriptedResponse, graphql, lab_settings
from tests.support.plans.lab_schema import lab_document, lab_schema
from tests.support.servers.sandbox import build_settings_lookup

SUMMARY = "/api/schema/summary"
SCHEMA = "/api/schema"


class SummaryServer(ScriptedInfrahub):
    """A fake server that serves its schema hash, once the scripted ``summaries`` are used up."""

    summaries: list[ScriptedResponse]

    def __init__(self, document: dict[str, Any] | None = None) -> None:
        super().__init__(schema_document=document or lab_document())
        self.summaries = []

    async def handle(self, request: httpx.Request) -> httpx.Response:
        if request.url.path != SUMMARY:
            return await super().handle(request)
        self.requests.append(request)
        response = self.summaries.pop(0) if self.summaries else graphql({"main": self.schema_document["main"]})
        if isinstance(response, Exception):
            raise response
        return response(request) if callable(response) else response

    def pop_paths(self) -> list[str]:
        paths = [request.url.path for request in self.requests]
        self.requests.clear()
        return paths


async def fetch(server: SummaryServer, cache: SchemaCache, **changes: Any) -> DestinationSchema:
    async with open_reader(lab_settings(**changes), factory=server.new_transport, schema_cache=cache) as reader:
        return await reader.schema()


def build_changed_schema() -> dict[str, Any]:
    document = lab_document()
    document["nodes"][0]["attributes"][0]["optional"] = not document["nodes"][0]["attributes"][0]["optional"]
    return document | {"main": "b" * 32}


@pytest.mark.rules("P18")
async def test_cached_schema_needs_only_hash_request(tmp_path: Path) -> None:
    server, folder = SummaryServer(), tmp_path / "cache" / "schemas"
    cache = SchemaCache(folder)
    first = await fetch(server, cache)
    assert server.pop_paths() == [SUMMARY, SCHEMA]
    for again in (cache, SchemaCache(folder)):
        assert await fetch(server, again) == first == lab_schema()
        assert server.pop_paths() == [SUMMARY]


@pytest.mark.rules("P18", "P63")
async def test_changed_schema_is_fetched_again(tmp_path: Path) -> None:
    server, cache = SummaryServer(), SchemaCache(tmp_path)
    before = await fetch(server, cache)
    server.schema_document = build_changed_schema()
    settings = lab_settings()
    opener = InfrahubOpener(build_settings_lookup(settings), factory=server.new_transport, schema_cache=cache)
    async with opener(settings.binding, run_id="r", guard=Guard()) as opened:
        assert opened.schema != before
        assert opened.schema.hash == "b" * 32
    assert server.pop_paths() == [SUMMARY, SCHEMA, SUMMARY, SCHEMA]


async def test_cache_is_per_server(tmp_path: Path) -> None:
    server, cache = SummaryServer(), SchemaCache(tmp_path)
    await fetch(server, cache)
    await fetch(server, cache, url="http://other.test")
    assert server.pop_paths() == [SUMMARY, SCHEMA, SUMMARY, SCHEMA]


@pytest.mark.parametrize(
    "summary",
    [
        graphql({"detail": "Not Found"}, 404),
        graphql({"errors": [{"message": "no"}]}, 401),
        graphql({}),
        graphql({"main": None}),
        graphql({"main": ""}),
        graphql({"main": ["a"]}),
    ],
    ids=lambda response: f"{response.status_code} {response.text}",
)
async def test_missing_hash_falls_back_to_full_fetch(tmp_path: Path, summary: ScriptedResponse) -> None:
    server, cache = SummaryServer(), SchemaCache(tmp_path)
    await fetch(server, cache)
    server.summaries = [summary]
    assert await fetch(server, cache) == lab_schema()
    assert server.pop_paths() == [SUMMARY, SCHEMA, SUMMARY, SCHEMA]


@pytest.mark.rules("G11")
@pytest.mark.parametrize("failure", [httpx.ConnectError("refused"), graphql({}, 503)], ids=["away", "503"])
async def test_g11_unavailable_server_fails_after_one_request(tmp_path: Path, failure: ScriptedResponse) -> None:
    server = SummaryServer()
    server.summaries = [failure]
    with pytest.raises(DestinationUnavailableError) as caught:
        await fetch(server, SchemaCache(tmp_path), attempts=1)
    assert caught.value.checked == "the schema of http://infrahub.test [lab1]"
    assert server.pop_paths() == [SUMMARY]


def truncate(content: bytes) -> bytes:
    return content[:-40]


def edit(content: bytes) -> bytes:
    return content.replace(b'"optional":true', b'"optional":false')


def substitute(_content: bytes) -> bytes:
    body = json.dumps(build_changed_schema()).encode()
    return hashlib.sha256(body).hexdigest().encode() + body


def nest_deeply(_content: bytes) -> bytes:
    body = b"[" * 100_000
    return hashlib.sha256(body).hexdigest().encode() + body


@pytest.mark.rules("P63", "G1")
@pytest.mark.parametrize(
    "corrupt",
    [truncate, edit, substitute, nest_deeply, lambda _: b""],
    ids=["cut", "edited", "another", "too deep", "empty"],
)
async def test_corrupt_file_is_ignored(tmp_path: Path, corrupt: Any) -> None:
    server = SummaryServer()
    await fetch(server, SchemaCache(tmp_path))
    (path,) = tmp_path.iterdir()
    corrupted = corrupt(path.read_bytes())
    assert corrupted != path.read_bytes()
    path.write_bytes(corrupted)
    assert await fetch(server, SchemaCache(tmp_path)) == lab_schema()
    assert server.pop_paths() == [SUMMARY, SCHEMA, SUMMARY, SCHEMA]


@pytest.mark.rules("G1")
@pytest.mark.parametrize("mode", [0o770, 0o707], ids=["group", "world"])
async def test_folder_writable_by_others_is_ignored(tmp_path: Path, mode: int) -> None:
    server, folder = SummaryServer(), tmp_path / "schemas"
    await fetch(server, SchemaCache(folder))
    folder.chmod(mode)
    await fetch(server, SchemaCache(folder))
    assert server.pop_paths() == [SUMMARY, SCHEMA, SUMMARY, SCHEMA]
    for path in folder.iterdir():
        path.unlink()
    await fetch(server, SchemaCache(folder))
    assert list(folder.iterdir()) == []


@pytest.mark.rules("G1")
@pytest.mark.parametrize("mode", [0o660, 0o606], ids=["group", "world"])
async def test_file_writable_by_others_is_ignored(tmp_path: Path, mode: int) -> None:
    """The folder is private now, but may not have been when the file was written."""
    server = SummaryServer()
    await fetch(server, SchemaCache(tmp_path))
    (path,) = tmp_path.iterdir()
    path.chmod(mode)
    assert await fetch(server, SchemaCache(tmp_path)) == lab_schema()
    assert server.pop_paths() == [SUMMARY, SCHEMA, SUMMARY, SCHEMA]
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.rules("G1")
async def test_file_of_other_user_is_ignored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    server, fstat = SummaryServer(), os.fstat
    await fetch(server, SchemaCache(tmp_path))

    def fstat_as_other_user(descriptor: int) -> os.stat_result:
        status = fstat(descriptor)
        return os.stat_result([*status[:4], os.geteuid() + 1, *status[5:]])

    monkeypatch.setattr(os, "fstat", fstat_as_other_user)
    assert await fetch(server, SchemaCache(tmp_path)) == lab_schema()
    assert server.pop_paths() == [SUMMARY, SCHEMA, SUMMARY, SCHEMA]


@pytest.mark.parametrize("umask", [0o002, 0o077], ids=["shared", "private"])
async def test_cache_works_with_any_umask(tmp_path: Path, umask: int) -> None:
    server, before = SummaryServer(), os.umask(umask)
    try:
        await fetch(server, SchemaCache(tmp_path))
    finally:
        os.umask(before)
    await fetch(server, SchemaCache(tmp_path))
    assert server.pop_paths() == [SUMMARY, SCHEMA, SUMMARY]


@pytest.mark.rules("P63")
@pytest.mark.parametrize("other", ["infrahub-sdk", "format"])
async def test_file_from_other_version_is_ignored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, other: str) -> None:
    server = SummaryServer()
    await fetch(server, SchemaCache(tmp_path))
    if other == "format":
        monkeypatch.setattr(schema_module, "FORMAT", schema_module.FORMAT + 1)
    else:
        monkeypatch.setattr(importlib.metadata.Distribution, "version", "0.0.1")
    assert await fetch(server, SchemaCache(tmp_path)) == lab_schema()
    assert server.pop_paths() == [SUMMARY, SCHEMA, SUMMARY, SCHEMA]


async def test_unwritable_folder_is_not_an_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    server = SummaryServer()
    assert await fetch(server, SchemaCache(tmp_path / "file" / "schemas")) == lab_schema()


async def test_folder_is_private_and_pruned(tmp_path: Path) -> None:
    folder = tmp_path / "schemas"
    server, cache = SummaryServer(), SchemaCache(folder)
    for number in range(20):
        server.schema_document = lab_document() | {"main": f"{number:032d}"}
        await fetch(server, cache)
        for path in folder.iterdir():  # Age the files so that their order is unambiguous.
            os.utime(path, ns=(0, path.stat().st_mtime_ns - 10**9))
    kept = list(folder.iterdir())
    assert len(kept) == 16
    assert folder.stat().st_mode & 0o777 == 0o700


async def test_schema_without_hash_is_not_cached(tmp_path: Path) -> None:
    server = SummaryServer(lab_document() | {"main": None})
    await fetch(server, SchemaCache(tmp_path))
    assert list(tmp_path.iterdir()) == []


@pytest.mark.rules("G11")
async def test_g11_invalid_schema_is_not_cached(tmp_path: Path) -> None:
    server = SummaryServer({"main": "c" * 32, "nodes": [{"name": "x"}], "generics": []})
    with pytest.raises(DestinationReadError):
        await fetch(server, SchemaCache(tmp_path))
    assert list(tmp_path.iterdir()) == []
