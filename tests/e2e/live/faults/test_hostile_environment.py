"""SDK and proxy environment variables have no effect on writes."""

from __future__ import annotations

import asyncio
import enum
import json
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import infrahub_sdk.config
import infrahub_sdk.recorder
import pytest
from infrahub_sdk import Config
from pydantic_settings import BaseSettings

from consumers.writer.writer import BindingWriter
from ledger.events.catalog import OUTCOME_KINDS
from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.errors import DestinationUnavailableError
from tests.e2e.live.program import LiveProgram
from tests.e2e.live.writing import LiveWriter, create
from tests.support.plans.inventory_operations import device_type, interface_template, manufacturer
from tests.support.plans.operations import many, update
from tests.support.proxies.http import CERTIFICATE, HttpFault, HttpProxy, http_proxy
from tests.support.servers.sandbox import build_settings_lookup

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy")
DESTINATION_VARIABLES = ("INFRAHUB_ADDRESS", "INFRAHUB_API_TOKEN", "INFRAHUB_DEFAULT_BRANCH")
"""Variables that the command line reads itself, because they name the destination."""
FAULTS = [
    HttpFault("lose response"),  # Manufacturer: written, but the response is lost.
    HttpFault("pass"),
    HttpFault("unavailable"),  # Device type: a 503 from a proxy, so the outcome is unknown.
    HttpFault("pass"),
    HttpFault("shed"),  # Template: shed under load and retried by the client.
    HttpFault("pass"),
    HttpFault("hold response", 1.5),  # Site: slower than a one-second timeout.
]
"""Faults for the four writes of a run. A healthy run would never trigger a library's timeouts or retries."""
_ID = re.compile(rb"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")


@dataclass
class Trap:
    """A server that must receive no connections."""

    url: str = ""
    connections: int = 0


@pytest.fixture
async def trap() -> AsyncIterator[Trap]:
    state = Trap()

    async def serve(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        state.connections += 1
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        state.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        yield state


def sdk_settings() -> list[type[BaseSettings]]:
    """Return every SDK class that reads the environment."""

    def find_subclasses(base: type[BaseSettings]) -> list[type[BaseSettings]]:
        return [
            descendant
            for settings_class in base.__subclasses__()
            for descendant in (settings_class, *find_subclasses(settings_class))
        ]

    modules = (infrahub_sdk.config.__name__, infrahub_sdk.recorder.__name__)
    return [settings_class for settings_class in find_subclasses(BaseSettings) if settings_class.__module__ in modules]


def make_harmful_value(annotation: Any, default: Any, url: str) -> str:
    """Return a valid value for an SDK setting that would change its behaviour."""
    if annotation is bool:
        return str(not default)
    if annotation in (int, float):
        return "1"
    if isinstance(annotation, type) and issubclass(annotation, enum.Enum):
        return str(list(annotation)[-1].value)
    if annotation == list[int]:
        return "[200, 429, 500]"
    return url


def hostile_variables(variant: str, url: str) -> dict[str, str]:
    """Return all proxy and SDK variables, the latter with plausible or unreadable values."""
    variables = {
        str(field.validation_alias or f"{settings_class.model_config.get('env_prefix', '')}{name}").upper(): (
            make_harmful_value(field.annotation, field.default, url) if variant == "plausible" else "\x7f not a value"
        )
        for settings_class in sdk_settings()
        for name, field in settings_class.model_fields.items()
    }
    return variables | dict.fromkeys(PROXIES, url)


def build_operations(writer: LiveWriter) -> list[Any]:
    """Build creates by key and by derived id, and an update with a set of peers."""
    red = create(writer.live, "BuiltinTag", name={"value": "red"})
    site = create(writer.live, "LocationSite", name={"value": "s"})
    assert red
    tags = many("tags", "BuiltinTag", {"name": "red"})
    return [
        manufacturer("Arista", description="first"),
        device_type("Arista", "7050"),
        interface_template("Arista", "7050", "eth0"),
        update("LocationSite", {"name": "s"}, {"name": "s", "description": "d"}, tags, destination_id=site),
    ]


def normalize_requests(relay: HttpProxy, branch: str) -> list[bytes]:
    """Return the recorded requests with placeholders for the branch and node ids."""
    return [_ID.sub(b"<id>", request.replace(branch.encode(), b"<branch>")) for request in relay.requests]


@dataclass(frozen=True)
class RunTrace:
    """The requests and recorded outcomes of a run."""

    requests: list[bytes]
    outcomes: list[tuple[str, Any, Any, Any]]


async def trace_run(writer: LiveWriter, relay: HttpProxy, binding_writer: BindingWriter | None = None) -> RunTrace:
    """Apply a run with all faults injected and return its trace."""
    relay.requests.clear()
    relay.faults.extend(FAULTS)
    await writer.commit("run-1", build_operations(writer))
    while (ending := (await (binding_writer or writer.writer()).drain("run-1", by="ada")).ending) == "run.interrupted":
        await writer.resume("run-1")
    assert ending == "run.applied"
    assert not relay.faults, "every fault was injected"
    outcomes = []
    for event in await writer.events("run-1"):
        if event.kind in OUTCOME_KINDS:
            body = json.loads(event.body)
            outcomes.append((event.kind, body.get("error"), body.get("http_status"), body.get("sent")))
    return RunTrace(normalize_requests(relay, writer.branch), outcomes)


def test_hostile_variables_cover_all_sdk_settings(trap: Trap) -> None:
    names = hostile_variables("plausible", trap.url)
    assert {f"INFRAHUB_{field}".upper() for field in Config.model_fields} <= set(names)
    assert {"INFRAHUB_PROXY_MOUNTS_HTTP", "INFRAHUB_RETRY_ON_FAILURE", "INFRAHUB_RECORDER"} <= set(names)


@contextmanager
def hostile_writer(
    writer: LiveWriter, relay: HttpProxy, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, variables: dict[str, str]
) -> Iterator[LiveWriter]:
    """Yield a writer for a new branch, in an empty directory and with ``variables`` set."""
    branch = writer.live.infrahub.new_branch("hostile")
    folder = tmp_path / "empty"
    folder.mkdir(parents=True)
    with monkeypatch.context() as patched:
        for name, value in variables.items():
            patched.setenv(name, value)
        patched.chdir(folder)
        yield replace(writer, url=relay.url, branch=branch.name, live=branch, root=tmp_path / "disturbed")
    assert list(folder.iterdir()) == [], "something wrote a file"
    branch.discard()


@pytest.mark.rules("P99", "G5", "G6")
async def test_ff24_environment_does_not_change_requests_or_outcomes(
    live_writer: LiveWriter,
    relay: HttpProxy,
    trap: Trap,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    baseline = await trace_run(live_writer, relay)
    outcomes = [(kind.removeprefix("operation."), status) for kind, _, status, _ in baseline.outcomes]
    assert outcomes == [("unknown", None), ("applied", None), ("unknown", 503), *[("applied", None)] * 3]
    for variant in ("plausible", "unreadable"):
        variables = hostile_variables(variant, trap.url)
        with hostile_writer(live_writer, relay, monkeypatch, tmp_path / variant, variables) as disturbed:
            assert await trace_run(disturbed, relay) == baseline
    assert trap.connections == 0


@pytest.mark.rules("P99", "G5", "G12")
async def test_ff24_environment_does_not_change_tls_trust_or_log_keys(
    live_writer: LiveWriter, trap: Trap, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A key log would expose the token in every captured connection."""
    async with http_proxy(live_writer.live.url, tls=True) as relay:
        keys = tmp_path / "keys"
        variables = hostile_variables("plausible", trap.url) | {
            "SSLKEYLOGFILE": str(keys),
            "SSL_CERT_FILE": str(tmp_path / "nothing"),
            "SSL_CERT_DIR": str(tmp_path / "nothing"),
            "INFRAHUB_TLS_INSECURE": "true",
            "INFRAHUB_TLS_CA_FILE": str(CERTIFICATE),
        }
        baseline = replace(live_writer, url=relay.url, root=tmp_path / "calm")
        expected = await trace_run(baseline, relay, make_writer_with_ca(baseline))
        with hostile_writer(live_writer, relay, monkeypatch, tmp_path, variables) as disturbed:
            assert await trace_run(disturbed, relay, make_writer_with_ca(disturbed)) == expected
            # Without the CA in its settings, the writer rejects the certificate and sends nothing.
            relay.requests.clear()
            await disturbed.commit("run-2", [manufacturer("Cisco")], position=await disturbed.head())
            with pytest.raises(DestinationUnavailableError):
                await disturbed.writer().drain("run-2", by="ada")
            assert relay.requests == []
        # The tests' own clients may create the file. Any line other than a comment is a key.
        logged = keys.read_text(encoding="ascii").splitlines() if keys.exists() else []
        assert [line for line in logged if not line.startswith("#")] == []
    assert trap.connections == 0


def make_writer_with_ca(writer: LiveWriter) -> BindingWriter:
    """Return a writer that trusts the relay's certificate authority."""
    settings = writer.destination.model_copy(update={"ca_file": CERTIFICATE})
    return writer.writer(InfrahubOpener(build_settings_lookup(settings)))


@pytest.mark.rules("P99", "G5", "G12")
async def test_ff24_environment_does_not_change_cli_requests(
    live_program: LiveProgram, relay: HttpProxy, trap: Trap, tmp_path: Path
) -> None:
    (tmp_path / "rows").mkdir()
    (tmp_path / "rows/tags.jsonl").write_text('{"id": "1", "name": "red"}\n{"id": "2", "name": "blue"}\n')
    configuration = tmp_path / "config.yml"
    configuration.write_text(CONFIGURATION)
    relayed_branch = replace(live_program.branch, infrahub=replace(live_program.branch.infrahub, url=relay.url))
    request_logs = []
    for number, variables in enumerate(({}, hostile_variables("plausible", trap.url))):
        branch = live_program.branch.infrahub.new_branch("program")
        folder = tmp_path / str(number)
        folder.mkdir()
        environment = {name: value for name, value in variables.items() if name not in DESTINATION_VARIABLES}
        environment["XDG_CACHE_HOME"] = str(folder / "cache")  # Separate caches make both runs fetch the schema.
        program = LiveProgram(folder, live_program.database, replace(relayed_branch, name=branch.name), environment)
        relay.requests.clear()
        planned = await asyncio.to_thread(program.plan, configuration)
        summary = await asyncio.to_thread(program.apply, planned)
        assert summary["state"] == "applied"
        request_logs.append(normalize_requests(relay, branch.name))
        branch.discard()
    assert request_logs[0] == request_logs[1]
    assert trap.connections == 0


CONFIGURATION = """
name: tags
source: {name: jsonl, settings: {directory: rows}}
destination: {name: infrahub}
schema_mapping:
  - name: BuiltinTag
    mapping: tags
    identifiers: [name]
    fields: [{name: name, mapping: name}]
"""
