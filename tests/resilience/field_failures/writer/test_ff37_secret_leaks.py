"""FF37: secrets never appear in events, files, logs or exception chains."""

from __future__ import annotations

import asyncio
import json
import logging
import traceback
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import httpx
import pytest
from pydantic import SecretStr, ValidationError

from ledger.audit.records import event_to_dict
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.reader import open_reader
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.read import load_plan_artifact
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, applied, graphql, text
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.real_writer import REAL_SCHEMA, RealWriter
from tests.support.ledgers.store import connection_to
from tests.support.plans.artifacts import manifest_document
from tests.support.plans.forged import FORGED, commit_forged
from tests.support.plans.inventory_operations import device_type, manufacturer
from tests.support.plans.lab_schema import lab_document
from tests.support.plans.operations import create, one
from tests.support.servers.sandbox import build_settings_lookup

pytestmark = pytest.mark.integration

SECRET = 'c4nary/7+f"ae\\9b2=d-secret'
"""Contains characters that JSON and URL encoding escape."""
PASSWORD = "hunter2-canary-password"
DOCUMENT = json.loads(REAL_SCHEMA.read_bytes())
FRAGMENTS = {SECRET[:12], SECRET[-12:], PASSWORD[:10], PASSWORD[-10:]}
"""A partial secret also counts as a leak."""


def iter_exception_chain(exc: BaseException | None) -> Iterator[BaseException]:
    """Yield an exception with all its causes and contexts, including suppressed ones."""
    seen: set[int] = set()
    pending = [exc]
    while pending:
        current = pending.pop()
        if current is None or id(current) in seen:
            continue
        seen.add(id(current))
        yield current
        pending += [current.__cause__, current.__context__]


def assert_no_secret(*texts: object) -> None:
    """Assert that no text contains part of a secret."""
    for value in texts:
        rendered = value if isinstance(value, str) else repr(value)
        for fragment in FRAGMENTS:
            assert fragment not in rendered
            assert json.dumps(fragment)[1:-1] not in rendered


def assert_no_secret_in_error(exc: BaseException) -> None:
    """Assert that an exception's chain, notes and traceback contain no secret."""
    for link in iter_exception_chain(exc):
        assert_no_secret(str(link), repr(link.args), *getattr(link, "__notes__", ()))
    assert_no_secret("".join(traceback.format_exception(exc)))


async def dump_ledger(real: RealWriter, admin_dsn: str) -> str:
    """Return the contents of all ledger tables as text."""
    async with connection_to(admin_dsn) as admin:
        tables = await admin.fetch("select tablename from pg_tables where schemaname = 'ledger'")
        rows = [
            row["found"]
            for table in tables
            for row in await admin.fetch(f'select t::text as found from ledger."{table["tablename"]}" t')
        ]
        assert rows
    return "\n".join(rows) + "\n".join(json.dumps(event_to_dict(event)) for event in await real.events())


def make_echo_responses(secret: str) -> dict[str, httpx.Response]:
    """Return responses that echo the secret in different places."""
    quoted = json.dumps(secret)[1:-1]
    long = "x" * 1990
    field = "OrganizationManufacturerUpsert"
    return {
        "the header": graphql({"errors": [{"message": f"bad header X-INFRAHUB-KEY: {secret}"}]}),
        "authorization": graphql({"errors": [{"message": f"got Authorization: Bearer {secret} instead"}]}),
        "all headers": text(f"headers = {{'x-infrahub-key': '{secret}', 'accept': '*/*'}}", status=500),
        "a broken document": text('{"request": {"token": "' + quoted + '", ', status=502),
        "truncated message": graphql({"errors": [{"message": f"{long}{secret}{long}"}]}),
        "truncated page": text(f"{'y' * 290}{secret}", status=503),
        "truncated error list": graphql({"errors": [{"message": f"{'z' * 97} {secret}"}] * 40}),
        "in a code": graphql({"errors": [{"message": "no", "extensions": {"code": secret, "http_status": 400}}]}),
        "in the path": graphql({"errors": [{"message": "no", "path": [secret]}]}),
        "percent-encoded": text(f"GET /graphql?token={httpx.QueryParams({'t': secret})}", status=500),
        "user info": text(f"proxy http://user:{PASSWORD}@proxy:3128/ refused for {quote(secret)}", status=502),
        "a cookie": text(f"Set-Cookie: session={secret}; HttpOnly", status=500),
        "as the id": applied(field, secret),
        "beside the data": graphql({"data": {field: None}, "errors": [{"message": secret}]}),
        "a redirect": httpx.Response(302, headers={"location": f"https://login/?token={secret}"}),
        "a reason": httpx.Response(418, headers={"x-debug": secret}, content=secret.encode()),
    }


@pytest.mark.rules("G12", "C24", "C25", "C26", "P130")
async def test_ff37_echoed_token_is_redacted(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str], caplog: pytest.LogCaptureFixture, capsys: Any
) -> None:
    caplog.set_level(logging.DEBUG)
    real.changes["settle_seconds"] = 0.0
    settings = real.destination.model_copy(update={"token": SecretStr(SECRET), "retry_wait": 0.0})
    server = ScriptedInfrahub(schema_document=DOCUMENT)
    opener = InfrahubOpener(build_settings_lookup(settings), factory=server.new_transport)
    await real.commit("run-1", [manufacturer("Juniper")])
    for number, (case, response) in enumerate(make_echo_responses(SECRET).items()):
        server.enqueue(response)
        if number:
            await real.resume("run-1")
        outcome = await real.writer(opener).drain("run-1", by="ada")
        assert outcome.ending == "run.interrupted", case
        assert_no_secret(await real.body("run-1", "operation.unknown"))
    assert_no_secret(await dump_ledger(real, postgres18_ledger_dsns["admin"]))
    captured = capsys.readouterr()
    assert_no_secret(caplog.text, captured.out, captured.err)
    assert SECRET in server.requests[-1].headers["x-infrahub-key"]  # The token really was sent.


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    "fault",
    [
        httpx.ConnectError(f"proxy said {SECRET}"),
        httpx.RemoteProtocolError(f"illegal header value {SECRET.encode()!r}"),
        ValueError(f"Authorization: Bearer {SECRET}"),
    ],
    ids=lambda fault: type(fault).__name__,
)
async def test_ff37_transport_exception_text_is_not_leaked(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str], caplog: pytest.LogCaptureFixture, fault: Exception
) -> None:
    """An unexpected exception propagates unchanged, but its text is not recorded."""
    settings = real.destination.model_copy(update={"token": SecretStr(SECRET), "attempts": 1})
    server = ScriptedInfrahub(schema_document=DOCUMENT)
    server.enqueue(fault)
    opener = InfrahubOpener(build_settings_lookup(settings), factory=server.new_transport)
    await real.commit("run-1", [device_type("Juniper", "EX")])
    if isinstance(fault, httpx.HTTPError):
        assert (await real.writer(opener).drain("run-1", by="ada")).ending == "run.interrupted"
    else:
        with pytest.raises(type(fault)) as caught:
            await real.writer(opener).drain("run-1", by="ada")
        assert caught.value is fault
    assert_no_secret(await dump_ledger(real, postgres18_ledger_dsns["admin"]))
    if isinstance(fault, httpx.HTTPError):
        assert_no_secret(caplog.text)


@pytest.mark.rules("G12")
async def test_ff37_reader_errors_omit_token(real: RealWriter) -> None:
    settings = real.destination.model_copy(update={"token": SecretStr(SECRET), "attempts": 1, "retry_wait": 0.0})
    for case, response in make_echo_responses(SECRET).items():
        server = ScriptedInfrahub(schema_document=DOCUMENT)
        server.enqueue(*[response] * 5)
        async with open_reader(settings, factory=server.new_transport) as reader:
            with pytest.raises(ApplyLedgerError) as caught:
                await reader.counts(("BuiltinTag",))
        assert_no_secret_in_error(caught.value)
        assert case


ADDRESSES = [
    f"https://user:{PASSWORD}@infrahub.example/",
    f"https://infrahub.example/?token={PASSWORD}",
    f"https://{PASSWORD}@infrahub.example",
    f"https://infrahub.example/#token={PASSWORD}",
    f"https://user:{PASSWORD}@infrahub.example:99999/",
    f"https://user:{PASSWORD}@[::1/",
    f"ftp://user:{PASSWORD}@infrahub.example/",
]


@pytest.mark.rules("G12", "C24", "C25", "C26", "A64")
@pytest.mark.parametrize("address", ADDRESSES)
def test_ff37_url_credential_is_not_leaked(address: str) -> None:
    with pytest.raises((ApplyLedgerError, ValidationError)) as caught:
        InfrahubSettings(url=address, branch="main")
    assert_no_secret_in_error(caught.value)
    try:
        binding = DestinationBinding(url=address, branch="main").normalised()
    except ApplyLedgerError as exc:
        assert_no_secret_in_error(exc)
    else:
        assert_no_secret(str(binding), repr(binding), binding.model_dump_json())


@pytest.mark.rules("G12", "C24", "C25", "A64")
@pytest.mark.parametrize("address", ADDRESSES)
async def test_ff37_manifest_url_credential_is_not_leaked(tmp_path: Path, address: str) -> None:
    run_dir = tmp_path / FORGED
    (run_dir / "plan").mkdir(parents=True)
    document = manifest_document(b"", destination_binding={"url": address, "branch": "main"})
    (run_dir / "plan" / "manifest.json").write_bytes(canonical_json_bytes(document))
    (run_dir / "plan" / "operations.jsonl").write_bytes(b"")
    with pytest.raises(ApplyLedgerError) as caught:
        load_plan_artifact(run_dir)
    assert_no_secret_in_error(caught.value)


@pytest.mark.rules("G12", "C24", "A64", "A67")
@pytest.mark.parametrize(
    "binding",
    [{"token": PASSWORD}, {"password": PASSWORD, "username": "u"}, {"branch": [PASSWORD]}, {"url": {"t": PASSWORD}}],
    ids=lambda binding: next(iter(binding)),
)
async def test_ff37_invalid_binding_value_is_not_leaked(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str], binding: dict[str, Any]
) -> None:
    await commit_forged(
        real, manufacturer("Juniper").line(), destination_binding={**real.binding.model_dump(), **binding}
    )
    with pytest.raises(ApplyLedgerError) as caught:
        load_plan_artifact(real.root / "sync" / FORGED)
    assert_no_secret_in_error(caught.value)
    outcome = await real.writer().drain(FORGED, by="ada")
    assert outcome.exit_code is ExitCode.REFUSED
    assert_no_secret(*map(str, outcome.findings))
    assert_no_secret(await dump_ledger(real, postgres18_ledger_dsns["admin"]))
    assert real.sent() == []


@pytest.mark.rules("G12", "P65")
async def test_ff37_password_payload_is_rejected_before_storage(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str]
) -> None:
    server = ScriptedInfrahub(schema_document=lab_document())
    opener = InfrahubOpener(build_settings_lookup(real.destination), factory=server.new_transport)
    device = create(
        "LabDevice", {"name": "sw1"}, {"name": "sw1", "secret": PASSWORD}, one("site", "LabSite", name="here")
    )
    as_key = create(
        "LabDevice",
        {"name": "sw2", "secret": PASSWORD},
        {"name": "sw2", "secret": PASSWORD},
        one("site", "LabSite", name="here"),
    )
    await real.commit("run-1", [device, as_key])
    outcome = await real.writer(opener).drain("run-1", by="ada")
    assert outcome.exit_code is ExitCode.REFUSED
    assert any("secret" in str(finding) for finding in outcome.findings)
    assert_no_secret(*map(str, outcome.findings))
    assert_no_secret(await dump_ledger(real, postgres18_ledger_dsns["admin"]))
    assert server.mutations == []


@pytest.mark.rules("G12", "C24", "C25")
def test_ff37_cli_leaves_no_token_in_output_or_files(cli: CommandLine) -> None:
    """The CLI harness checks all output for the token; this test also checks the files."""
    cli.source({"name": "prod", "description": "Production"})
    planned = cli.plan()
    cli.summary(cli.apply(planned), 0)
    address = cli.sandbox.url.replace("http://", f"http://user:{PASSWORD}@")
    result = cli.run("plan", "--config-file", "config.yml", INFRAHUB_ADDRESS=f"{address}/?token={PASSWORD}")
    assert result.returncode in (1, 3)
    assert_no_secret(result.stdout, result.stderr)
    files = [path for path in cli.folder.rglob("*") if path.is_file()]
    assert len(files) > 5
    for path in files:
        data = path.read_bytes()
        assert TOKEN.encode() not in data, path
        assert PASSWORD.encode() not in data, path


def test_ff37_leak_check_inspects_suppressed_context() -> None:

    async def failing() -> None:
        try:
            raise ValueError(f"token {SECRET}")
        except ValueError:
            raise RuntimeError("clean") from None

    with pytest.raises(RuntimeError) as caught:
        asyncio.run(failing())
    with pytest.raises(AssertionError):
        assert_no_secret_in_error(caught.value)
