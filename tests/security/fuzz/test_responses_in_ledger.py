"""Extreme responses pass through the writer and leave a correct, readable ledger."""

from __future__ import annotations

import hashlib
import json
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest

from ledger.audit.verify import verify_binding
from ledger.core.exit_codes import ExitCode
from ledger.infrahub.destination import InfrahubOpener
from ledger.store.ledger import Ledger
from tests.security.fuzz.responses.documents import nested
from tests.security.fuzz.responses.generate import build_intact
from tests.security.fuzz.responses.server import FuzzResponse, FuzzTransport
from tests.support.harness.real_writer import REAL_SCHEMA, TOKEN, RealWriter
from tests.support.plans.inventory_operations import manufacturer
from tests.support.servers.sandbox import RunningSandbox, build_settings_lookup

pytestmark = pytest.mark.integration

FIELD = "OrganizationManufacturerUpsert"
TEN_MEGABYTES = "m" * 10_000_000


def error(message: Any, **extensions: Any) -> dict[str, Any]:
    return {
        "message": message,
        "path": [FIELD],
        "extensions": {"code": "UNDEFINED_ERROR", "http_status": 422, **extensions},
    }


def refused(*errors: Any, data: Any = None) -> FuzzResponse:
    return build_intact("errors", json.dumps({"data": data or {FIELD: None}, "errors": list(errors)}).encode())


EXTREME = {
    "NUL and half a pair": refused(error("nul \x00 half \ud800 \udfff and \u202e")),
    "ten megabytes": refused(error(TEN_MEGABYTES)),
    "ten thousand errors": refused(*[error("no " + "x" * 500)] * 10_000),
    "as deep as it goes": refused(error(nested(90)), nested(90)),
    "a code that is none": refused(error("no", code=f"{TOKEN}\x00")),
    "an id of another world": build_intact(
        "id", json.dumps({"data": {FIELD: {"ok": True, "object": {"id": "\ud800"}}}}).encode()
    ),
    "an id of a megabyte": build_intact(
        "id", json.dumps({"data": {FIELD: {"ok": True, "object": {"id": "i" * 2**20}}}}).encode()
    ),
    "our token as the id": build_intact(
        "id", json.dumps({"data": {FIELD: {"ok": True, "object": {"id": TOKEN}}}}).encode()
    ),
    "a result beside the errors": refused(error("no"), data={FIELD: {"ok": True, "object": {"id": "x"}}}),
    "no end": FuzzResponse("endless", chunks=(b" " * 2**20,) * 100),
    "a page that echoes": FuzzResponse("page", status=502, chunks=(f"<html>{TOKEN}\x00".encode() + b"\xff" * 3000,)),
}


class _FaultyWrites(FuzzTransport):
    """Forwards reads to the sandbox, and returns a fixed response to every write."""

    def __init__(self, response: FuzzResponse) -> None:
        super().__init__(lambda _request: response)
        self._sandbox = httpx.AsyncHTTPTransport()

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        if request.method == "POST" and b'"query":"mutation' in request.content:
            return await super().handle_async_request(request)
        return await self._sandbox.handle_async_request(request)

    async def aclose(self) -> None:
        await self._sandbox.aclose()


@pytest.fixture(scope="module")
def sandbox() -> Any:
    with RunningSandbox(REAL_SCHEMA, token=TOKEN, seed="hostile") as running:
        yield running


@pytest.fixture
async def real(
    postgres18_ledger_dsns: dict[str, str], sandbox: RunningSandbox, tmp_path: Path
) -> AsyncIterator[RealWriter]:
    branch = f"branch-{len(sandbox.store.branches)}"
    sandbox.store.create_branch(branch)
    dsn = postgres18_ledger_dsns["writer"]
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        yield RealWriter(dsn=dsn, ledger=ledger, sandbox=sandbox, branch=branch, root=tmp_path)


@pytest.mark.rules("G5", "G6", "G12", "P127", "P128", "P130", "P134")
@pytest.mark.slow
async def test_ff22_extreme_responses_are_recorded_as_unknown(real: RealWriter) -> None:
    for number, (name, response) in enumerate(EXTREME.items()):
        run = f"run-{number}"
        await real.commit(run, [manufacturer(f"A{number}"), manufacturer(f"B{number}")])
        opener = InfrahubOpener(build_settings_lookup(real.destination), factory=partial(_FaultyWrites, response))
        outcome = await real.writer(opener).drain(run, by="ada")
        assert (outcome.ending, outcome.exit_code) == ("run.interrupted", ExitCode.STOPPED_MAYBE_WRITTEN), name
        assert await real.outcomes(run) == [(0, "unknown", 1)], name
        body = await real.body(run, "operation.unknown")
        assert (body["wrote"], body["sent"]) == (None, True), name
        assert len(body["message"]) <= 4096, name
        assert TOKEN.lower() not in json.dumps(body).lower(), name
        ended = await real.body(run, "run.interrupted")
        assert (ended["applied"], ended["not_attempted"], ended["failed_operation_wrote"]) == (0, 1, None), name
    (await verify_binding(real.ledger, real.binding)).require_intact()


@pytest.mark.rules("G11", "G12")
async def test_g11_huge_message_is_truncated_with_length_and_digest(real: RealWriter) -> None:
    await real.commit("run-1", [manufacturer("A")])
    opener = InfrahubOpener(
        build_settings_lookup(real.destination), factory=lambda: _FaultyWrites(EXTREME["ten megabytes"])
    )
    await real.writer(opener).drain("run-1", by="ada")
    message = (await real.body("run-1", "operation.unknown"))["message"]
    whole_text = f"{TEN_MEGABYTES} (UNDEFINED_ERROR, 422)"
    assert f"({len(whole_text)} characters, sha256 {hashlib.sha256(whole_text.encode()).hexdigest()})" in message
    assert "fresh plan" in (await real.body("run-1", "operation.unknown"))["next_action"]
