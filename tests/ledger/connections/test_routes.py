"""Which proxy and certificates apply, and what a failure says and proves."""

import asyncio
import ssl
from pathlib import Path

import pytest
from pydantic import SecretStr

from ledger.core.connection import Route
from ledger.core.connection_settings import ConnectionSettings
from ledger.core.errors import ConfigurationError
from ledger.infrahub.gateway import open_gateway
from ledger.infrahub.responses import Exchange, ResponseCause, classify
from producers.errors import SourceUnreadableError
from producers.sources import close_source, open_source
from tests.support.fakes.scripted_infrahub import lab_settings
from tests.support.proxies.tls import serve_tls, write_certificates
from tests.support.servers.raw_http import Behaviour, disconnect, raw_server, respond

PASSWORD = "canary-proxy-password"
URL = "http://infrahub.example.com"


def resolve(url: str, environ: dict[str, str], **settings: object) -> Route:
    route = Route.from_environment(url, environ).with_infrahub_variables(url, environ)
    return route.with_settings(ConnectionSettings.model_validate(settings), "the {}")


@pytest.mark.parametrize(
    ("environ", "setting", "host"),
    [
        ({"HTTPS_PROXY": "a"}, None, None),
        ({"HTTP_PROXY": "a:3128", "ALL_PROXY": "b"}, None, "a"),
        ({"HTTP_PROXY": "a", "http_proxy": "b"}, None, "b"),
        ({"HTTP_PROXY": "a", "INFRAHUB_PROXY_MOUNTS_HTTP": "b", "INFRAHUB_PROXY_MOUNTS_HTTPS": "c"}, None, "b"),
        ({"INFRAHUB_PROXY": "a", "NO_PROXY": "*"}, None, "a"),
        ({"INFRAHUB_PROXY": "a"}, "http://b", "b"),
        ({"ALL_PROXY": "socks5://a"}, "none", None),
    ],
)
def test_most_specific_proxy_wins(environ: dict[str, str], setting: str | None, host: str | None) -> None:
    proxy = resolve(URL, environ, proxy=setting).build_client_options(URL)["proxy"]
    assert (proxy and proxy.url.host) == host


@pytest.mark.parametrize(
    ("url", "no_proxy", "is_direct"),
    [
        (URL, "fd00::/8, [::1, a:b:c, \udc80, .Example.com", True),
        (URL, "*.example.com:80", True),
        (URL, "ample.com,example.com:8000,https://example.com,.", False),
        ("http://10.1.2.3", "10.0.0.0/8", True),
        ("http://[fd00::1]:8000", "10.0.0.0/8,fd00::/8", True),
        ("http://[fe00::1]", "fd00::/8", False),
    ],
)
def test_no_proxy_matches_domains_ports_and_ranges(url: str, no_proxy: str, is_direct: bool) -> None:
    assert resolve(url, {"HTTP_PROXY": "proxy", "NO_PROXY": no_proxy}).is_forwarded(url) is not is_direct


@pytest.mark.rules("G12")
@pytest.mark.parametrize("proxy", ["socks5://me:{}@a", "http://me:1/{}@a", "me:{}@a:99999", "me:{}@a..b", "me:{}@[::"])
def test_invalid_proxy_is_named_without_its_password(proxy: str) -> None:
    with pytest.raises(ConfigurationError, match="ALL_PROXY") as caught:
        resolve(URL, {"ALL_PROXY": proxy.format(PASSWORD)}).build_client_options(URL)
    assert PASSWORD not in str(caught.value)


def test_insecure_variable_spares_a_server_with_its_own_authority(tmp_path: Path) -> None:
    write_certificates(tmp_path)
    url, environ = "https://a.test", {"INFRAHUB_TLS_INSECURE": "true"}
    routes = [resolve(url, environ, **own) for own in ({}, {"ca_file": tmp_path / "ca.pem"}, {"verify_tls": True})]
    modes = [route.build_client_options(url)["verify"].verify_mode for route in routes]
    assert modes == [ssl.CERT_NONE, ssl.CERT_REQUIRED, ssl.CERT_REQUIRED]


def test_bundle_of_requests_is_trusted(tmp_path: Path) -> None:
    write_certificates(tmp_path)
    route = resolve("https://a.test", {"REQUESTS_CA_BUNDLE": str(tmp_path / "ca.pem")})
    authorities = route.build_client_options("https://a.test")["verify"].get_ca_certs()
    assert ((("commonName", "ca"),),) in [authority["subject"] for authority in authorities]


async def write_through_proxy(url: str, *behaviours: Behaviour) -> tuple[Exchange, str, list[bytes]]:
    """Return the outcome of a write, its description, and the methods that the proxy received."""
    async with raw_server() as proxy:
        proxy.behaviours.extend(behaviours)
        address = SecretStr(proxy.url.replace("://", f"://me:{PASSWORD}@"))
        route = Route(ConnectionSettings(proxy=address, verify_tls=False))
        async with open_gateway(lab_settings(url=url, route=route, attempts=2)) as gateway:
            exchange = await gateway.write("mutation Upsert { x }", {})
            return exchange, gateway.describe(exchange), [request.split()[0] for request in proxy.requests]


@pytest.mark.rules("G5", "G12")
@pytest.mark.parametrize("answer", [respond(b"", f"407 Not {PASSWORD}"), respond(b"", "502 Down"), disconnect()])
async def test_write_without_a_tunnel_was_never_sent(answer: Behaviour) -> None:
    exchange, reason, methods = await write_through_proxy("https://infrahub.test", answer, answer)
    assert (exchange.sent, exchange.status, methods) == (False, None, [b"CONNECT", b"CONNECT"])
    assert "the proxy http://127.0.0.1" in reason
    assert PASSWORD not in reason


@pytest.mark.rules("G5")
@pytest.mark.parametrize("body", [b"<html>", b'{"message": "no"}'])
@pytest.mark.parametrize("status", [400, 401, 403, 404, 407, 429, 502, 503, 504])
async def test_status_of_a_forwarding_proxy_proves_nothing(status: int, body: bytes) -> None:
    exchange, reason, methods = await write_through_proxy(URL, respond(body, f"{status} No"))
    assert (exchange.sent, exchange.is_sure_refusal, methods) == (True, False, [b"POST"])
    assert classify(exchange) is ResponseCause.PROXY_RESPONSE
    assert "the proxy http://127.0.0.1" in reason


@pytest.mark.rules("G5")
async def test_forwarded_refusal_of_infrahub_keeps_its_advice_but_must_settle() -> None:
    exchange, _, _ = await write_through_proxy(URL, respond(b'{"errors": [{"message": "no"}]}', "401 No"))
    assert (classify(exchange), exchange.is_sure_refusal) == (ResponseCause.TOKEN_REFUSED, False)


@pytest.mark.parametrize(
    ("days_valid", "client", "problem"),
    [(-1, "client", "client certificate has expired"), (1, "other/client", "not trust the authority")],
)
async def test_refused_client_certificate_is_explained(
    tmp_path: Path, days_valid: int, client: str, problem: str
) -> None:
    write_certificates(tmp_path, client_days=days_valid)
    (tmp_path / "other").mkdir()
    write_certificates(tmp_path / "other", authority="other")
    with serve_tls(URL, tmp_path) as url:
        files = {"cert_file": tmp_path / f"{client}.pem", "key_file": tmp_path / f"{client}.key"}
        route = resolve(url, {}, ca_file=tmp_path / "ca.pem", **files)
        async with open_gateway(lab_settings(url=url, route=route)) as gateway:
            exchange = await gateway.write("mutation Upsert { x }", {})
            error = gateway.build_read_error(exchange, "the schema")
    assert problem in error.message
    assert "cert_file" in error.next_action


async def test_error_page_of_a_front_end_points_to_the_client_certificate(tmp_path: Path) -> None:
    write_certificates(tmp_path)
    async with raw_server() as server:
        server.behaviours.extend([respond(b"<html>", "400 Bad Request")] * 2)  # As nginx does, after the handshake.
        with serve_tls(server.url, tmp_path, verify_client=False) as url:
            route = resolve(url, {}, ca_file=tmp_path / "ca.pem")
            async with open_gateway(lab_settings(url=url, route=route)) as gateway:
                exchange = await gateway.write("mutation Upsert { x }", {})
                assert "cert_file" in gateway.build_read_error(exchange, "the schema").next_action

            settings = {"url": url, "auth_method": "none", "ca_file": "ca.pem"}
            source = open_source("genericrestapi", settings=settings, base_directory=tmp_path)
            with pytest.raises(SourceUnreadableError) as caught:
                await asyncio.to_thread(source.count, "tags")
            close_source(source)
    assert "cert_file" in caught.value.next_action
