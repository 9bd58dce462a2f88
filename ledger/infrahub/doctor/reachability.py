"""Health checks of the network path: DNS, port, certificate and keep-alive."""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from urllib.parse import urlsplit

import httpx

from ledger.core.diagnostics import Diagnosis, failure, good, warning
from ledger.infrahub.settings import InfrahubSettings
from ledger.infrahub.transport import create_destination_tls_context

_WATCH_FACTOR = 5 / 3
"""How long an idle connection is watched, as a multiple of the client's keep-alive time."""

_POLL_SECONDS = 0.02
_EXPIRY_DAYS = 21
_MAX_ADDRESSES = 4


class ReachabilityChecks:
    """Checks the network path, using separate connections."""

    def __init__(self, settings: InfrahubSettings, keepalive: float) -> None:
        parts = urlsplit(settings.url)
        self._settings = settings
        self._keepalive = keepalive
        self._host = parts.hostname or ""
        self.is_tls = parts.scheme.lower() == "https"
        self._port = parts.port or (443 if self.is_tls else 80)

    async def check_host(self) -> Diagnosis:
        """Check that the host name resolves."""
        try:
            records = await asyncio.get_running_loop().getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
        except OSError as exc:  # Includes socket.gaierror.
            return failure(f"{self._host}: {exc.strerror or exc}", "check the address and the DNS configuration")
        addresses = list(dict.fromkeys(str(item[4][0]) for item in records))
        listed = ", ".join(addresses[:_MAX_ADDRESSES])
        more = f" and {len(addresses) - _MAX_ADDRESSES} more" if len(addresses) > _MAX_ADDRESSES else ""
        return good(f"{self._host} resolves to {listed}{more}", addresses=addresses)

    async def check_port(self) -> Diagnosis:
        """Check that the port is open."""
        started = time.monotonic()
        endpoint = f"{self._host} port {self._port}"
        try:
            async with asyncio.timeout(self._settings.connect_timeout):
                _, writer = await asyncio.open_connection(self._host, self._port)
        except TimeoutError:
            advice = "check that the host is up and that no firewall blocks the port"
            return failure(f"{endpoint}: no connection within {self._settings.connect_timeout:g} s", advice)
        except OSError as exc:
            advice = "check that the server is running on this port"
            reason = os.strerror(exc.errno) if exc.errno is not None else str(exc)
            return failure(f"{endpoint}: {reason}", advice)
        elapsed_ms = (time.monotonic() - started) * 1000
        await _close(writer)
        return good(f"{endpoint} accepted a connection in {elapsed_ms:.0f} ms", milliseconds=round(elapsed_ms, 1))

    async def check_tls(self) -> Diagnosis | Sequence[Diagnosis]:
        """Check that the certificate is trusted, matches the host and does not expire soon."""
        context = create_destination_tls_context(self._settings)
        try:
            async with asyncio.timeout(self._settings.connect_timeout):
                _, writer = await asyncio.open_connection(
                    self._host, self._port, ssl=context, server_hostname=self._host
                )
        except ssl.SSLCertVerificationError as exc:
            return failure(
                f"the certificate is not trusted: {exc.verify_message}",
                "set ca_file to the issuer's certificate, or use the host name in the certificate",
            )
        except (OSError, TimeoutError) as exc:
            return failure(
                f"no TLS on port {self._port}: {getattr(exc, 'reason', None) or type(exc).__name__}",
                "check that the port serves HTTPS, or use an http:// address",
            )
        session = writer.get_extra_info("ssl_object")
        protocol, certificate = session.version(), session.getpeercert()
        await _close(writer)
        if not self._settings.verify_tls:
            return warning(
                f"{protocol}, but the certificate is not verified because verify_tls is off",
                "enable verify_tls, and set ca_file if you use a private CA",
                protocol=protocol,
            )
        return _check_expiry(protocol, certificate)

    async def check_keepalive(self) -> Diagnosis:
        """Check that the server keeps idle connections longer than the client. Otherwise a request can be lost."""
        transport = httpx.AsyncHTTPTransport(verify=create_destination_tls_context(self._settings), trust_env=False)
        request = httpx.Request("GET", f"{self._settings.url}/api/config", extensions={"timeout": self._get_timeouts()})
        try:
            response = await transport.handle_async_request(request)
            await response.aread()
            await response.aclose()
            idle = await _wait_for_close(response, self._keepalive * _WATCH_FACTOR)
        except httpx.HTTPError as exc:
            return failure(f"the keep-alive test failed with {type(exc).__name__}", "check the server's log")
        finally:
            await transport.aclose()
        return _report_keepalive(
            idle, self._keepalive, has_close_header="close" in response.headers.get("connection", "").lower()
        )

    def _get_timeouts(self) -> dict[str, float | None]:
        limit = self._settings.request_timeout
        return httpx.Timeout(limit, connect=min(self._settings.connect_timeout, limit)).as_dict()


async def _wait_for_close(response: httpx.Response, watch_seconds: float) -> float | None:
    """Return the seconds until the server closed the idle connection, or None if it stayed open."""
    stream = response.extensions.get("network_stream")
    started = time.monotonic()
    while stream is not None and time.monotonic() - started < watch_seconds:
        if stream.get_extra_info("is_readable"):  # An idle socket becomes readable when it is closed.
            return time.monotonic() - started
        await asyncio.sleep(_POLL_SECONDS)
    return None


def _report_keepalive(idle: float | None, keepalive: float, *, has_close_header: bool) -> Diagnosis:
    client_note, watch_seconds = f"the client reuses connections for {keepalive:g} s", keepalive * _WATCH_FACTOR
    if has_close_header:
        return warning(
            "the server closes the connection after each response",
            "check whether a proxy disables keep-alive, which slows down every operation",
            kept=False,
        )
    if idle is None:
        return good(
            f"an idle connection was open after {watch_seconds:.2g} s; {client_note}",
            kept=True,
            watched_seconds=watch_seconds,
        )
    if idle >= keepalive:
        return good(
            f"idle connections are closed after {idle:.1f} s; {client_note}", kept=True, closed_after=round(idle, 2)
        )
    return warning(
        f"idle connections are closed after {idle:.1f} s; {client_note}",
        "raise the keep-alive timeout of the server or its proxy to at least two seconds, or requests may be lost "
        "and their outcome recorded as unknown",
        kept=False,
        closed_after=round(idle, 2),
    )


def _check_expiry(protocol: str | None, certificate: dict[str, str]) -> Diagnosis:
    expires = datetime.fromtimestamp(ssl.cert_time_to_seconds(certificate["notAfter"]), UTC)
    days = (expires - datetime.now(UTC)).days
    summary = f"{protocol}, certificate trusted until {expires:%Y-%m-%d}"
    if days < _EXPIRY_DAYS:
        return warning(f"{summary} ({days} days left)", "renew the server's certificate", days=days, protocol=protocol)
    return good(summary, days=days, protocol=protocol)


async def _close(writer: asyncio.StreamWriter) -> None:
    writer.close()
    with suppress(OSError):
        await writer.wait_closed()
