"""Commands wait for an unreachable destination, but are refused after an invalid response."""

from __future__ import annotations

import asyncio
import signal
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass

import pytest
from structlog.testing import capture_logs

from consumers.writer.runs import RunOutcome
from ledger.core.binding import DestinationBinding
from ledger.core.exit_codes import ExitCode
from ledger.infrahub.destination import DestinationOpener, InfrahubOpener, OpenDestination
from ledger.infrahub.errors import DestinationUnavailableError
from ledger.infrahub.transport import DispatchGuard
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.resilience.resources.program import call, plan
from tests.support.fakes.scripted_infrahub import Guard as NullGuard
from tests.support.harness.cli import CommandLine
from tests.support.harness.real_writer import SHORT_LEASE, TOKEN, RealWriter, settings_for
from tests.support.plans.inventory_operations import manufacturer
from tests.support.servers.raw_http import Behaviour, hang, raw_server, respond, respond_slowly
from tests.support.waiting import until, until_true

pytestmark = [pytest.mark.integration, pytest.mark.slow]

TIMEOUT = 30.0
"""Seconds to wait for something that would otherwise hang for minutes."""


@dataclass
class RedirectedOpener(DestinationOpener):
    """An opener that uses the real client with another URL or token."""

    real: RealWriter
    url: str
    token: str = TOKEN

    def __call__(
        self, binding: DestinationBinding, *, run_id: str, guard: DispatchGuard
    ) -> AbstractAsyncContextManager[OpenDestination]:
        settings = settings_for(self.url, self.real.branch, self.token, self.real.settings.request_timeout)
        return InfrahubOpener(lambda _: settings)(binding, run_id=run_id, guard=guard)


@asynccontextmanager
async def _closed_port() -> AsyncIterator[str]:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{bound.getsockname()[1]}"


@asynccontextmanager
async def _unknown_host() -> AsyncIterator[str]:
    yield "http://no-such-host.invalid"


@asynccontextmanager
async def _black_hole() -> AsyncIterator[str]:
    """Fill the listen backlog, so that packets are dropped as by a firewall."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        waiting = [socket.socket() for _ in range(4)]
        for client in waiting:
            client.setblocking(False)
            client.connect_ex(listener.getsockname())
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        for client in waiting:
            client.close()


@asynccontextmanager
async def _server(behaviour: Callable[[asyncio.Event], Behaviour]) -> AsyncIterator[str]:
    async with raw_server() as server:
        server.behaviours.extend(behaviour(server.ended) for _ in range(10_000))
        yield server.url


def _silent() -> AbstractAsyncContextManager[str]:
    return _server(hang)


def _byte_by_byte() -> AbstractAsyncContextManager[str]:
    return _server(respond_slowly)


def _maintenance() -> AbstractAsyncContextManager[str]:
    return _server(lambda _: respond(b"be back soon", "503 Service Unavailable"))


def _too_many_requests() -> AbstractAsyncContextManager[str]:
    return _server(lambda _: respond(b"{}", "429 Too Many Requests"))


Outage = Callable[[], AbstractAsyncContextManager[str]]


@pytest.mark.rules("G3", "G10", "G11")
@pytest.mark.parametrize(
    "outage",
    [_closed_port, _unknown_host, _black_hole, _silent, _byte_by_byte, _maintenance, _too_many_requests],
    ids=lambda f: f.__name__[1:].replace("_", " "),
)
async def test_g10_commands_wait_until_destination_is_back(real: RealWriter, outage: Outage) -> None:
    real.changes |= {**SHORT_LEASE, "open_attempts": 1}
    await real.commit("run-1", [manufacturer("first")])
    stop = asyncio.Event()
    async with outage() as url:
        opener = RedirectedOpener(real, url)
        with capture_logs() as logs:
            serving = asyncio.create_task(real.writer(opener).run_until(stop))
            await until(lambda: any(entry["event"] == "command postponed" for entry in logs))
            with pytest.raises(DestinationUnavailableError) as raised:
                await _open(opener, real)
            assert await real.kinds("run-1") == ["plan.committed"]
            opener.url = real.sandbox.url

            async def applied() -> bool:
                return (await real.kinds("run-1"))[-1] == "run.applied"

            await until_true(applied)
            stop.set()
            await serving
    assert len([entry for entry in logs if entry["event"] == "command postponed"]) == 1
    assert raised.value.exit_code is ExitCode.BUSY
    assert len(real.sent()) == 1


async def _open(opener: DestinationOpener, real: RealWriter) -> None:
    async with opener(real.binding, run_id="run-1", guard=NullGuard()):
        pass


@pytest.mark.rules("G11")
async def test_g11_wrong_token_or_foreign_response_refuses_plan(
    real: RealWriter,
) -> None:
    await real.commit("run-1", [manufacturer("first")])
    refused = await real.writer(RedirectedOpener(real, real.sandbox.url, token="another")).drain("run-1", by="ada")
    assert (refused.ending, refused.findings[0].code) == ("plan.refused", "DestinationReadError")
    async with _server(lambda _: respond(b"<html>welcome</html>")) as url:
        await real.resume("run-1")
        refused = await real.writer(RedirectedOpener(real, url)).drain("run-1", by="ada")
    assert (refused.ending, refused.findings[0].code) == ("plan.refused", "DestinationReadError")
    assert real.sent() == []


@pytest.mark.rules("G3", "G4", "G5")
async def test_g05_outage_during_run_leaves_one_unknown(real: RealWriter) -> None:
    await real.commit("run-1", [manufacturer(f"m-{number}") for number in range(3)])
    real.sandbox.faults.add(FaultRule(branch=real.branch, nth=2, answer=FaultAnswer.DROP))
    first = await real.writer().drain("run-1", by="ada")
    assert first.exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    async with _closed_port() as url:
        await real.resume("run-1")
        with pytest.raises(DestinationUnavailableError):
            await real.writer(RedirectedOpener(real, url)).drain("run-1", by="ada")
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    outcomes = [outcome for _, outcome, _ in await real.outcomes("run-1")]
    assert outcomes == ["applied", "unknown", "applied", "applied"]


# These tests set request timeouts of minutes, so they fail if shutdown waits for the request.


@pytest.mark.rules("G3", "G4")
@pytest.mark.parametrize("ends", ["shutdown", "interrupted"])
async def test_g03_shutdown_does_not_wait_for_hanging_destination(real: RealWriter, ends: str) -> None:
    """SIGTERM or a timeout leaves the run open; Ctrl-C stops it before it starts."""
    real.changes |= {"request_timeout": 300.0, "lease_ttl": 600.0}
    await real.commit("run-1", [manufacturer("first")])
    event = asyncio.Event()
    async with raw_server() as server:
        server.behaviours.append(hang(server.ended))
        writer = real.writer(RedirectedOpener(real, server.url))
        draining = asyncio.create_task(writer.drain("run-1", by="ada", **{ends: event}))
        await until(lambda: bool(server.requests))
        event.set()
        async with asyncio.timeout(TIMEOUT):
            outcome: RunOutcome = await draining
    assert outcome.exit_code is ExitCode.INTERRUPTED
    assert outcome.ending == ("left_open" if ends == "shutdown" else "plan.refused")
    if ends == "interrupted":
        assert [finding.code for finding in outcome.findings] == ["StoppedBeforeStartError"]
        await real.resume("run-1")
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"


@pytest.mark.rules("G3", "G10")
async def test_g10_stop_reaches_run_waiting_for_destination(real: RealWriter) -> None:
    real.changes |= {"poll_interval": 1.0, "open_attempts": 1}  # opening fails before the first poll
    await real.commit("run-1", [manufacturer("first")])
    stop = asyncio.Event()
    async with _closed_port() as url:
        opener = RedirectedOpener(real, url)
        serving = asyncio.create_task(real.writer(opener).run_until(stop))
        await real.ledger.submit_stop(await real.binding_id(), run_id="run-1", by="grace", reason="not any more")

        async def refused() -> bool:
            return (await real.kinds("run-1"))[-1] == "plan.refused"

        await until_true(refused)
        assert "stopped by grace: not any more" in str(await real.body("run-1", "plan.refused"))
        await real.commit("run-2", [manufacturer("second")])
        opener.url = real.sandbox.url

        async def applied() -> bool:
            return (await real.kinds("run-2"))[-1] == "run.applied"

        await until_true(applied)
        assert await real.ledger.list_open_commands(await real.binding_id()) == []
        stop.set()
        await serving
    assert len(real.sent()) == 1


def _declare(cli: CommandLine, url: str) -> None:
    """Declare ``url`` as the destination, with the sandbox's address as an alias."""
    (cli.folder / "apply-ledger.toml").write_text(
        f'[[destination]]\nurl = "{url}"\nbranch = "{cli.branch}"\ntoken_env = "INFRAHUB_API_TOKEN"\n'
        f'aliases = ["{cli.sandbox.url}"]\n',
        encoding="utf-8",
    )


@asynccontextmanager
async def _tcp_proxy(port: int, to: str) -> AsyncIterator[None]:
    """Forward connections from ``port`` to the server at ``to``."""
    host, _, upstream_port = to.removeprefix("http://").partition(":")

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                writer.write(data)
        writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        upstream_reader, upstream_writer = await asyncio.open_connection(host, int(upstream_port))
        await asyncio.gather(copy(reader, upstream_writer), copy(upstream_reader, writer))

    server = await asyncio.start_server(serve, "127.0.0.1", port)
    yield
    server.close()


@pytest.mark.rules("G3", "G11")
async def test_g11_apply_exits_busy_and_leaves_command_open(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    planned = await plan(cli)
    cli.variables["APPLY_LEDGER_WRITER__OPEN_ATTEMPTS"] = "1"
    apply = ("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    async with _closed_port() as url:
        _declare(cli, url)
        away = await call(cli, *apply)
    assert away.code == ExitCode.BUSY, away.stderr
    assert "stays open" in away.stderr
    async with _tcp_proxy(int(url.rpartition(":")[2]), cli.sandbox.url):
        back = await call(cli, *apply)
    assert back.code == ExitCode.DONE, back.stderr
    assert "already applied" not in back.stderr
    assert cli.mutations() == 1


@pytest.mark.rules("G12")
async def test_proxy_variables_are_ignored(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    async with _closed_port() as nowhere:
        for name in ("http_proxy", "https_proxy", "all_proxy"):
            cli.variables |= {name: nowhere, name.upper(): nowhere}
        planned = await plan(cli)
        done = await call(cli, "apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    assert done.code == ExitCode.DONE, done.stderr
    assert cli.mutations() == 1


@pytest.mark.rules("G4")
@pytest.mark.slow
async def test_g04_service_stops_while_destination_hangs(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    planned = await plan(cli)
    cli.variables |= {"APPLY_LEDGER_WRITER__LEASE_TTL": "600", "APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "300"}
    async with raw_server() as server:
        server.behaviours.append(hang(server.ended))
        _declare(cli, server.url)
        committed = await call(cli, "commit", planned["run"], "--expected-checksum", planned["plan_checksum"])
        assert committed.code == ExitCode.DONE, committed.stderr
        process = cli.start("work")
        await until(lambda: bool(server.requests))
        process.send_signal(signal.SIGTERM)
        _, stderr = await asyncio.to_thread(process.communicate, timeout=TIMEOUT)
    assert process.returncode == ExitCode.DONE, stderr
    assert cli.mutations() == 0
