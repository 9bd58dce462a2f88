"""Authentication, the REST endpoints and malformed requests."""

from __future__ import annotations

import json
import socket
from pathlib import Path
from urllib.parse import urlsplit

import httpx
import pytest

from ledger.core.errors import ConfigurationError
from tests.support.harness.graphql_client import GraphQLClient
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.contract

READ = {"query": "{ LabTag { count } }"}
WRITE = {"query": 'mutation { LabTagUpsert(data: {name: {value: "t"}}) { ok } }'}
SYNTAX_ERROR = {"query": "{ LabTag { count }"}


def _post(sandbox: RunningSandbox, body: object, token: str | None) -> httpx.Response:
    headers = {} if token is None else {"X-INFRAHUB-KEY": token}
    return httpx.post(f"{sandbox.url}/graphql", json=body, headers=headers, trust_env=False)


def test_invalid_token_is_rejected_for_reads(sandbox: RunningSandbox) -> None:
    for body in (READ, WRITE):
        response = _post(sandbox, body, "wrong")
        assert response.status_code == 401
        assert response.json()["errors"][0]["extensions"]["code"] == "AUTHENTICATION_REQUIRED"
    assert httpx.get(f"{sandbox.url}/api/schema", headers={"X-INFRAHUB-KEY": "wrong"}).status_code == 401


def test_anonymous_client_can_only_read(sandbox: RunningSandbox) -> None:
    assert _post(sandbox, READ, None).json() == {"data": {"LabTag": {"count": 0}}}
    assert _post(sandbox, WRITE, None).status_code == 401
    assert sandbox.store.count("LabTag") == 0
    assert len(sandbox.journal) == 0


@pytest.mark.parametrize("token", ["wrong", "lab-token\u00ff", ""])
def test_partial_token_is_rejected(sandbox: RunningSandbox, token: str) -> None:
    headers = httpx.Headers([(b"X-INFRAHUB-KEY", token.encode("latin-1"))])
    response = httpx.post(f"{sandbox.url}/graphql", json=WRITE, headers=headers, trust_env=False)
    assert response.status_code == 401


def test_schema_is_served_with_content_hash(lab: GraphQLClient) -> None:
    served = lab.http.get("/api/schema", params={"branch": "main"}).json()
    summary = lab.http.get("/api/schema/summary", params={"branch": "main"}).json()
    assert served == sandbox_schema() | {"main": summary["main"]}
    assert set(summary["nodes"]) == {raw["kind"] for raw in sandbox_schema()["nodes"]}
    for path in ("/api/schema", "/api/schema/summary"):
        unknown = lab.http.get(path, params={"branch": "nope"})
        assert (unknown.status_code, unknown.json()["errors"][0]["message"]) == (400, "Branch: nope not found.")


def test_hash_depends_on_schema(lab: GraphQLClient) -> None:
    other = sandbox_schema()
    other["nodes"][0]["attributes"][0]["optional"] = not other["nodes"][0]["attributes"][0]["optional"]
    with RunningSandbox(other, token="t") as running:
        changed = httpx.get(f"{running.url}/api/schema/summary", trust_env=False).json()
    assert changed["main"] != lab.http.get("/api/schema/summary").json()["main"]
    assert changed["nodes"] != lab.http.get("/api/schema/summary").json()["nodes"]


def test_info_and_config_need_no_token(sandbox: RunningSandbox) -> None:
    info = httpx.get(f"{sandbox.url}/api/info", trust_env=False).json()
    assert info == {"deployment_id": sandbox.store.deployment_id, "version": "1.11.9"}
    assert httpx.get(f"{sandbox.url}/api/config", trust_env=False).status_code == 200


def test_batch_request_returns_400(lab: GraphQLClient) -> None:
    assert lab.http.post("/graphql", json=[READ]).status_code == 400


@pytest.mark.parametrize("body", [{}, {"query": 5}, {"query": "{ __typename }", "variables": [1]}])
def test_body_without_query_returns_plain_500(lab: GraphQLClient, body: object) -> None:
    response = lab.http.post("/graphql", json=body)
    assert (response.status_code, response.text) == (500, "Internal Server Error")


def test_invalid_json_returns_400(lab: GraphQLClient) -> None:
    assert lab.http.post("/graphql", content=b"\xff{").status_code == 400


def test_syntax_error_returns_plain_500_and_closes_connection(
    sandbox: RunningSandbox,
) -> None:
    address = urlsplit(sandbox.url)
    with socket.create_connection((str(address.hostname), address.port or 0), timeout=20) as connection:
        connection.sendall(_raw_request(SYNTAX_ERROR))
        response = b""
        while not response.endswith(b"Internal Server Error"):
            response += connection.recv(4096) or pytest.fail(f"the response is truncated: {response!r}")
        assert response.startswith(b"HTTP/1.1 500 ")
        assert b"connection:" not in response.lower()
        assert _send_again(connection, _raw_request(READ)) == b""


def _raw_request(document: object) -> bytes:
    body = json.dumps(document).encode()
    return f"POST /graphql HTTP/1.1\r\nhost: lab\r\ncontent-length: {len(body)}\r\n\r\n".encode() + body


def _send_again(connection: socket.socket, request: bytes) -> bytes:
    """Send another request on a connection. The result is empty if it was closed."""
    try:
        connection.sendall(request)
        return connection.recv(4096)
    except ConnectionError:
        return b""


def test_operation_is_chosen_by_name(lab: GraphQLClient) -> None:
    text = "query A { LabTag { count } } query B { LabSite { count } }"
    assert lab.http.post("/graphql", json={"query": text, "operationName": "B"}).json() == {
        "data": {"LabSite": {"count": 0}}
    }
    for body in ({"query": text}, {"query": text, "operationName": "C"}):
        assert lab.http.post("/graphql", json=body).json()["data"] is None


def test_lone_surrogate_is_a_server_error(lab: GraphQLClient) -> None:
    text = "mutation A($v: String) { LabTagUpsert(data: {name: {value: $v}}) { object { name { value } } } }"
    response = lab.http.post("/graphql", content=json.dumps({"query": text, "variables": {"v": "\ud800"}}))
    (error,) = response.json()["errors"]
    assert (error["extensions"]["http_status"], error["path"]) == (500, ["LabTagUpsert"])


def test_invalid_schema_document_is_rejected(tmp_path: Path) -> None:
    for name, content in {"text": "not json", "list": "[]", "empty": "{}"}.items():
        path = tmp_path / name
        path.write_text(content)
        with pytest.raises(ConfigurationError, match="schema document"):
            RunningSandbox(path, token="t")
    with pytest.raises(ConfigurationError, match="No such file"):
        RunningSandbox(tmp_path / "absent", token="t")


def test_busy_port_fails_and_stopped_sandbox_has_no_url(sandbox: RunningSandbox) -> None:
    taken = int(sandbox.url.rpartition(":")[2])
    second = RunningSandbox(sandbox_schema(), token="t", port=taken)
    with pytest.raises(ConfigurationError, match="Choose another port"):
        second.start()
    with pytest.raises(RuntimeError, match="not running"):
        _ = second.url


def test_restart_keeps_data(sandbox: RunningSandbox) -> None:
    sandbox.store.create("LabTag", {"name": "t"})
    sandbox.stop()
    with sandbox as again, GraphQLClient(again) as client:
        assert client.query("{ LabTag { count } }") == {"LabTag": {"count": 1}}
