# mypy: ignore-errors
"""Masking, escaping and truncation of server text."""

from __future__ import annotations

import base64
import hashlib
import html
import json
import re
import traceback
from collections.abc import Callable
from urllib.parse import quote, quote_plus

import httpx
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from ledger.infrahub.redaction import MASK, MAX_TEXT, Redactor

from consumers.writer.recorder import MAX_MESSAGE_CHARACTERS, sanitize_event_text
from ledger.infrahub.errors import DestinationReadError, OutcomeUnknownError
from tests.security.fuzz.responses.leaks import leaks
from tests.support.fakes.scripted_infrahub import (
    TOKEN,
    ScriptedInfrahub,
    ScriptedResponse,
    error,
    graphql,
    lab_reader,
    open_surface,
    refused,
    text,
)
from tests.support.plans.operations import create

pytestmark = pytest.mark.rules("G12")


@pytest.mark.parametrize(
    "leak",
    [
        f"the header was X-INFRAHUB-KEY: {TOKEN}",
        f"{{'X-INFRAHUB-KEY': '{TOKEN}'}}",
        "X-INFRAHUB-KEY: other-pa55word",
        '{"x-infrahub-key": "other-pa55word"}',
        "Authorization: Bearer other-pa55word",
        "authorization=Basic dXNlcjpvdGhlci1wYTU1d29yZA==",
        "Cookie: access_token=other-pa55word; x=y",
        "see https://user:other-pa55word@infrahub.test/x",
        "see https://other-pa55word@infrahub.test",
        "GET /api?token=other-pa55word&branch=main",
        "GET /api?branch=main&api_key=other-pa55word",
        "password=other-pa55word",
    ],
)
def test_g12_credentials_are_masked(leak: str) -> None:
    redacted = Redactor([TOKEN]).text(leak)
    assert TOKEN not in redacted
    assert "other-pa55word" not in redacted
    assert "dXNlcjpvdGhlci1wYTU1d29yZA" not in redacted
    assert MASK in redacted


def test_g12_percent_encoded_secret_is_masked() -> None:
    assert Redactor(["a/b+c=="]).text("https://x.test/a%2Fb%2Bc%3D%3D/y") == f"https://x.test/{MASK}/y"


@given(before=st.integers(0, 60), limit=st.integers(1, 80))
def test_g12_truncation_leaves_no_partial_secret(before: int, limit: int) -> None:
    redacted = Redactor([TOKEN]).text("x" * before + TOKEN + "y" * 50, limit=limit)
    assert not any(TOKEN[start : start + 6] in redacted for start in range(len(TOKEN) - 5))


@given(st.text(st.characters(codec=None), max_size=60))
def test_recorded_text_can_always_be_stored(message: str) -> None:
    redacted = Redactor([TOKEN]).text(message)
    assert "\x00" not in redacted
    redacted.encode("utf-8")


def test_ordinary_text_is_unchanged() -> None:
    message = "Violates uniqueness constraint 'name' at LabSite: keys=3, token ring, Réseaux ‐ 8‑Port\nsecond line"
    assert Redactor([TOKEN]).text(message) == message


def test_truncation_adds_length_and_digest() -> None:
    digest = hashlib.sha256(b"abcdef").hexdigest()
    assert Redactor().text("abcdef", limit=3) == f"abc… (6 characters, sha256 {digest})"
    assert Redactor().text("abcdef", limit=6) == "abcdef"


ODD_TOKEN = "od\"d\\/t0ken+of=the&<lab>'s"


@pytest.mark.parametrize("token", [TOKEN, ODD_TOKEN], ids=["plain", "odd"])
@pytest.mark.parametrize(
    "spell",
    [
        str,
        quote,
        quote_plus,
        lambda token: quote(token, safe=""),
        lambda token: re.sub("%..", lambda match: match.group().lower(), quote(token, safe="")),
        json.dumps,
        lambda token: json.dumps(json.dumps({"key": token})),
        lambda token: json.dumps(token).replace("/", "\\/"),
        html.escape,
        repr,
        lambda token: "".join(f"\\u{ord(letter):04x}" for letter in token),
        lambda token: "".join(f"\\\\u{ord(letter):04X}" for letter in token),
        lambda token: "".join(f"%{ord(letter):02x}" for letter in token),
        lambda token: "".join(f"%25{ord(letter):02X}" for letter in token),
        lambda token: "".join(f"&#{ord(letter)};" for letter in token),
        lambda token: "".join(f"&#x{ord(letter):04X};" for letter in token),
        lambda token: base64.b64encode(f"admin:{token}".encode()).decode(),
        lambda token: base64.b64encode(f"user:{token}".encode()).decode(),
        lambda token: base64.urlsafe_b64encode(f"robot:{token}".encode()).decode(),
        lambda token: base64.b64encode(token.encode()).decode(),
    ],
)
def test_g12_secret_is_masked_in_every_encoding(token: str, spell: Callable[[str], str]) -> None:
    redacted = Redactor([token]).text(f"<pre>it was {spell(token)}</pre>")
    assert MASK in redacted
    assert not leaks(redacted, token)


def test_g12_digest_of_large_message_covers_masked_text() -> None:
    message = f"echo {TOKEN} " * 350_000
    redacted = Redactor([TOKEN]).text(message)
    masked = message.replace(TOKEN, MASK)
    assert len(redacted) < MAX_TEXT + 128
    assert redacted.endswith(f"({len(masked)} characters, sha256 {hashlib.sha256(masked.encode()).hexdigest()})")


@settings(deadline=None)
@given(before=st.integers(65_490, 65_540))
def test_g12_secret_at_window_boundary_is_masked(before: int) -> None:
    redacted = Redactor([TOKEN]).text("x" * before + TOKEN + "y" * 50, limit=200_000)
    assert TOKEN[:6] not in redacted


@pytest.mark.parametrize("unit", ["\\", "%25", "&#0", "://", "key=", "basic ", "authorization: ", TOKEN[0]])
def test_patterns_do_not_backtrack_catastrophically(unit: str) -> None:
    assert len(Redactor([TOKEN]).text(unit * 60_000)) < MAX_TEXT + 128  # Fails by the test timeout.


def test_recorded_message_keeps_truncation_suffix() -> None:
    long = sanitize_event_text("x" * 5000)
    assert len(long) <= MAX_MESSAGE_CHARACTERS
    assert long.endswith(f"… (5000 characters, sha256 {hashlib.sha256(b'x' * 5000).hexdigest()})")
    assert sanitize_event_text("a\x00\ud800b") == "a\\u0000\\ud800b"


@pytest.mark.parametrize(
    "response",
    [
        refused("LabSiteUpsert", error(f"echo {TOKEN} \x00 \ud800", field_name="x", code="Z", http_status=422)),
        graphql({"errors": [f"echo {TOKEN}"]}, 403),
        text(f"<html>{TOKEN}</html>", 502),
        httpx.ReadError(f"reset while sending {TOKEN}"),
    ],
    ids=["graphql", "rest", "page", "fault"],
)
async def test_g12_write_error_does_not_contain_token(response: ScriptedResponse) -> None:
    server = ScriptedInfrahub()
    server.enqueue(response)
    async with open_surface(server) as surface:
        with pytest.raises(OutcomeUnknownError) as caught:
            await surface.apply_planned_operation(
                operation=create("LabSite", {"name": "a"}, {"name": "a"}), peers=surface.new_peer_resolver()
            )
    message = f"{caught.value.findings} {''.join(traceback.format_exception(caught.value))}"
    assert TOKEN not in message
    message.encode("utf-8")
    assert "\x00" not in message


@pytest.mark.parametrize("code", [f"X {TOKEN}", TOKEN, "A\x00", "lower", "", "A" * 65, 429])
async def test_g12_invalid_server_code_is_dropped(code: object) -> None:
    server = ScriptedInfrahub()
    server.enqueue(graphql({"data": None, "errors": [{"message": "no", "extensions": {"code": code}}]}))
    async with open_surface(server) as surface:
        with pytest.raises(OutcomeUnknownError) as caught:
            await surface.apply_planned_operation(
                operation=create("LabSite", {"name": "a"}, {"name": "a"}), peers=surface.new_peer_resolver()
            )
    assert caught.value.server_code is None


async def test_g12_exception_chain_has_no_unredacted_text() -> None:
    server = ScriptedInfrahub()
    server.enqueue(*[httpx.ReadError(f"reset while sending {TOKEN}")] * 2)
    async with open_surface(server, attempts=1) as surface:
        with pytest.raises(OutcomeUnknownError) as looked_up:
            await surface.new_peer_resolver().resolve(
                peer_kind="LabSite", identity={"name": "a"}, referring_operation_id="op_0000000000000001"
            )
    async with lab_reader(server, attempts=1) as reader:
        with pytest.raises(DestinationReadError) as read:
            await reader.counts(("LabSite",))
    for caught in (looked_up.value, read.value):
        redacted = "".join(traceback.format_exception(caught))
        assert "ReadError: reset while sending [redacted]" in redacted
        assert TOKEN not in redacted
