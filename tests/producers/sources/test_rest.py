"""The REST sources against recorded responses, with paging faults."""

from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from pathlib import Path
from typing import Any

import httpx
import pytest

from ledger.core.errors import ConfigurationError
from ledger.infrahub.errors import IncompleteExtractionError
from producers.config.model import EntryTable
from producers.config.settings import protect_settings
from producers.errors import SourceUnreadableError
from producers.sources import close_source, get_location, open_source
from producers.sources.context import SourceContext
from tests.support.plans.planning import entry, mapped
from tests.support.servers.rest_source import CERTIFICATE, TOKEN, RestServer, serve_recording

SOURCES = ["netbox", "nautobot", "peeringmanager", "genericrestapi"]
ENDPOINT = "dcim/interfaces"
ALL_IDS = list(range(1, 8))


@pytest.fixture
def server() -> Iterator[RestServer]:
    with serve_recording("netbox") as running:
        yield running


def read(
    server: RestServer, name: str, mapping: Mapping[str, Any] | None = None, **settings: Any
) -> Iterator[Mapping[str, Any]]:
    settings = {"url": server.url, "token": TOKEN, "api_endpoint": "api", "verify_ssl": False, **settings}
    context = SourceContext(entries=[EntryTable.model_validate(mapping)] if mapping else [])
    source = open_source(name, settings=protect_settings(settings), base_directory=Path(), context=context)
    try:
        yield from source.rows(mapping["mapping"] if mapping else ENDPOINT)
    finally:
        close_source(source)


@pytest.mark.parametrize("name", SOURCES)
@pytest.mark.parametrize(("deleted", "inserted"), [(0, 0), (1, 0), (0, 1), (1, 1), (3, 1), (0, 4)])
def test_concurrent_changes_lose_no_row(server: RestServer, name: str, deleted: int, inserted: int) -> None:
    rows = read(server, name)
    first_page = list(islice(rows, 3))
    stored = server.rows["dcim.interfaces"]
    del stored[:deleted]
    for number in range(inserted):
        stored.insert(0 if name == "nautobot" else len(stored), {"id": 100 + number})
    assert [row["id"] for row in (*first_page, *rows) if row["id"] < 100] == ALL_IDS


def test_netbox_endpoint_without_id_filter_is_read_by_offset(server: RestServer) -> None:
    server.filters_by_id = False
    assert [row["id"] for row in read(server, "netbox")] == ALL_IDS


@pytest.mark.parametrize("name", SOURCES)
@pytest.mark.parametrize(
    "fault",
    [
        pytest.param(lambda page: page.update(next=None), id="early end"),
        pytest.param(lambda page: page.update(results=[]), id="empty page"),
        pytest.param(lambda page: page["next"] or page["results"].pop(), id="short last page"),
        pytest.param(lambda page: page.update(results=[{"id": 1}, {"id": 2}], next="?offset=2"), id="same page"),
    ],
)
def test_short_read_is_refused(server: RestServer, name: str, fault: Callable[[dict[str, Any]], object]) -> None:
    server.edit_page = fault
    with pytest.raises(IncompleteExtractionError, match="could not be read completely"):
        list(read(server, name))


@pytest.mark.parametrize(
    ("response", "message"),
    [
        (httpx.Response(403, json={"detail": f"Invalid token {TOKEN}"}), "Invalid token.*Check the source's token"),
        (httpx.Response(404, html="<html>"), "spelling of the endpoint"),
        (httpx.Response(503), "HTTP 503"),
        (httpx.Response(200, html="<html>"), "HTML instead of JSON"),
        (httpx.Response(200, content=b"[" * 100_000), "invalid JSON"),
        (httpx.Response(400, content=b"[" * 100_000), "HTTP 400"),
        (httpx.Response(200, json={"data": []}), "its keys are data"),
        (httpx.Response(200, json={"results": [{}], "has_more": True}), "announces more rows"),
        (httpx.Response(200, content=b"[]", headers={"Content-Length": "9"}), "complete message body"),
        (httpx.Response(302, headers={"Location": "http://other.invalid/"}), "redirects to http://other.invalid"),
    ],
)
def test_bad_response_is_explained_without_credentials(
    server: RestServer, response: httpx.Response, message: str
) -> None:
    server.responses = [response]
    with pytest.raises(SourceUnreadableError, match=message) as caught:
        list(read(server, "netbox", attempts=1, params={"api_key": "canary-key"}))
    assert server.requests[0].url.params["api_key"] == "canary-key"
    assert "canary" not in str(caught.value)


@pytest.mark.rules("G12")
def test_error_hides_a_credential_in_an_echoed_query(server: RestServer) -> None:
    server.responses = [httpx.Response(403, json={"detail": "Denied: /api/?api_key=canary%2Bkey%3D"})]
    with pytest.raises(SourceUnreadableError) as caught:
        list(read(server, "netbox", params={"api_key": "canary+key="}))
    assert b"api_key=canary%2Bkey%3D" in server.requests[0].url.query
    assert "(Denied: /api/?api_key=***)" in caught.value.message


@pytest.mark.rules("G12")
def test_error_hides_every_header_that_could_be_a_credential(server: RestServer) -> None:
    public = {"X-API-Version": 2, "Api-Version": "2026-01-31", "Accept": "application/json", "X-Tenant": 7}
    secret = {"X-Pin": 4815, "X-Key-Version": "canary-a", "Content-Type": "canary-b", "Accept-Key": "text/canary"}
    server.responses = [httpx.Response(400, json={"detail": " ".join(map(str, (public | secret).values()))})]
    with pytest.raises(SourceUnreadableError) as caught:
        list(read(server, "netbox", headers=public | secret))
    assert "(2 2026-01-31 application/json 7 *** *** *** ***)" in caught.value.message


def test_transient_failures_are_retried(server: RestServer) -> None:
    server.responses = [httpx.Response(status, headers={"Retry-After": "0"}) for status in (429, 502)]
    assert [row["id"] for row in read(server, "netbox")] == ALL_IDS


def test_netbox_is_asked_for_the_inputs_of_fields_filters_and_transforms(server: RestServer) -> None:
    mapping = entry("Kind", "dcim.device_types?tag=core", [], mapped("name", "manufacturer.name"))
    mapping["filters"] = [{"field": "slug", "operation": "is_not_empty"}]
    mapping["transforms"] = [{"field": "label", "expression": "{{ model.upper() }}"}]
    row, _ = read(server, "netbox", mapping)
    assert set(row) == {"id", "url", "manufacturer", "slug", "model", "tags"}
    assert server.requests[0].url.params["tag"] == "core"


@pytest.mark.parametrize(
    ("version", "params"), [("1.2", {}), ("3.2", {"sort": "id", "depth": "2", "exclude_m2m": "false"})]
)
def test_nautobot_query_fits_mapping_and_version(server: RestServer, version: str, params: dict[str, str]) -> None:
    server.version = version
    fields = mapped("site", "rack.location.name"), mapped("ntp", "config_context.a.b.c"), mapped("up", "a.b.c.id")
    list(read(server, "nautobot", entry("Kind", "dcim.devices", [], *fields)))
    assert dict(server.requests[1].url.params) == {"limit": "500", "offset": "0", "include": "config_context", **params}


def test_nautobot_includes_mapped_fields_beside_those_of_the_user(server: RestServer) -> None:
    mapping = entry("Kind", "dcim.devices", [], mapped("ntp", "config_context.ntp"))
    list(read(server, "nautobot", mapping, params={"include": "computed_fields"}))
    assert server.requests[1].url.params.get_list("include") == ["computed_fields", "config_context"]


@pytest.mark.parametrize(
    "bodies",
    [
        [[{"id": 1}, {"id": 2}]],
        [{"total_pages": 2, "next": "?page=2", "results": [{"id": 1}]}, {"total_pages": 2, "results": [{"id": 2}]}],
        [{"count": 2, "interfaces": {"1": {"id": 1}, "2": {"id": 2}}}],
        [{"total_count": 2, "offset": offset, "interfaces": [{"id": offset + 1}]} for offset in (0, 1)],
        [{"links": {"next": "/?page=2"}, "results": [{"id": 1}]}, {"results": [{"id": 2}]}],
    ],
)
def test_generic_source_reads_common_response_shapes(server: RestServer, bodies: list[Any]) -> None:
    server.responses = [httpx.Response(200, json=body) for body in bodies]
    assert [row["id"] for row in read(server, "genericrestapi")] == [1, 2]


@pytest.mark.parametrize(
    ("method", "header", "value"),
    [
        ("api-key", "authorization", f"Api-Key {TOKEN}"),
        ("x-auth-token", "x-auth-token", TOKEN),
        ("basic", "authorization", "Basic YWRhOnB3"),
        ("none", "authorization", None),
    ],
)
def test_auth_method_selects_header(server: RestServer, method: str, header: str, value: str | None) -> None:
    server.responses = [httpx.Response(200, json=[])]
    list(read(server, "genericrestapi", auth_method=method, username="ada", password="pw"))
    assert server.requests[0].headers.get(header) == value


@pytest.mark.parametrize(("overridden", "host"), [([], "environment"), (["url"], "setting")])
def test_environment_overrides_file_but_not_command_line(overridden: list[str], host: str) -> None:
    context = SourceContext({"NETBOX_URL": "https://environment/api/", "NETBOX_TOKEN": TOKEN})
    settings = {"url": "https://setting"}
    source = open_source("netbox", settings=settings, base_directory=Path(), overridden=overridden, context=context)
    assert get_location(source) == f"https://{host}/api"


@pytest.mark.parametrize(
    ("name", "value"), [("url", "https://ada:canary@host"), ("token", None), ("token", "canary\nx"), ("page_size", "1")]
)
def test_invalid_setting_is_named_but_not_shown(server: RestServer, name: str, value: str | None) -> None:
    with pytest.raises(ConfigurationError, match=f"setting '{name}'") as caught:
        list(read(server, "netbox", None, **{name: value}))
    assert "canary" not in str(caught.value)


def test_credential_in_params_is_not_logged(server: RestServer, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level("INFO", logger="httpx"):
        list(read(server, "netbox", params={"api_key": "canary/key"}))
    assert ENDPOINT in caplog.text
    assert "canary" not in caplog.text


@pytest.mark.parametrize(
    ("paging", "target"),
    [
        ({"next": "http://other.invalid/proxy/dcim/interfaces?cursor=a%3D"}, "dcim/interfaces?cursor=a%3D"),
        ({"next": "?offset=opaque", "count": 3}, "dcim/interfaces?offset=opaque"),
        ({"next": "http://other.invalid/api/dcim/interfaces/after/a"}, "dcim/interfaces/after/a"),
        ({"_links": {"next": {"href": "/api/scroll?id=a"}}}, "scroll?id=a"),
        ({"paging": {"next": "interfaces?after=a"}}, "dcim/interfaces?after=a"),
        ({"next_page": "?cursor=a", "has_more": True}, "dcim/interfaces?cursor=a"),
    ],
)
def test_cursor_link_is_followed_on_configured_server(server: RestServer, paging: dict[str, Any], target: str) -> None:
    server.responses = [
        httpx.Response(200, json={"results": [{"id": 1}, {"id": 2}], **paging}),
        httpx.Response(200, json={"results": [{"id": 3}], "next": None}),
    ]
    assert [row["id"] for row in read(server, "genericrestapi")] == [1, 2, 3]
    assert server.requests[1].url == f"{server.url}/api/{target}"


@pytest.mark.parametrize("settings", [{"verify_ssl": True, "ca_file": str(CERTIFICATE)}, {"verify_ssl": False}])
def test_private_certificate_is_accepted_on_request(settings: dict[str, Any]) -> None:
    with serve_recording("netbox", tls=True) as server:
        assert [row["id"] for row in read(server, "netbox", **settings)] == ALL_IDS


@pytest.mark.parametrize(
    ("host", "ca_file", "advice"),
    [
        ("127.0.0.1", None, "Set the source's ca_file"),
        ("127.1", str(CERTIFICATE), "host name that is listed in the certificate"),
    ],
)
def test_untrusted_server_gets_no_request(host: str, ca_file: str | None, advice: str) -> None:
    with serve_recording("netbox", tls=True) as server, pytest.raises(SourceUnreadableError, match=advice):
        list(read(server, "netbox", url=server.url.replace("127.0.0.1", host), verify_ssl=True, ca_file=ca_file))
    assert server.requests == []


def test_endpoint_with_a_line_break_is_reported(server: RestServer) -> None:
    with pytest.raises(SourceUnreadableError, match="line break"):
        list(read(server, "netbox", {"name": "InfraInterface", "mapping": f"{ENDPOINT}\n"}))


@pytest.mark.parametrize("url", ["http://api", "http://api/api"])
def test_host_is_not_mistaken_for_the_api_path(url: str) -> None:
    settings = protect_settings({"url": url, "token": TOKEN, "api_endpoint": "/api", "verify_ssl": False})
    source = open_source("genericrestapi", settings=settings, base_directory=Path(), context=SourceContext())
    location = get_location(source)
    close_source(source)
    assert location == "http://api/api"
