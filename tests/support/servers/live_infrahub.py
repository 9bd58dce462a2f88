"""Access to the Infrahub server and branches that live tests use."""

import os
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import httpx

from tests.support.servers.patient_client import PatientClient

ADDRESS, TOKEN, HOME = (f"APPLY_LEDGER_TEST_INFRAHUB_{name}" for name in ("ADDRESS", "TOKEN", "HOME"))
"""Deliberately not ``INFRAHUB_ADDRESS``, which may point to a production server."""

_CREATE = """mutation($name: String!) {
  BranchCreate(wait_until_completion: true, data: {name: $name, sync_with_git: false}) { ok }
}"""
_NEW_TOKEN = 'mutation { InfrahubAccountTokenCreate(data: {name: "test"}) { object { token { value } } } }'
_DELETE = "mutation($name: String!) { BranchDelete(data: {name: $name}) { ok } }"


@dataclass(frozen=True)
class LiveInfrahub:
    """A server with the test schema loaded. Tests may write to any branch they create."""

    url: str
    token: str
    is_disposable: bool = False
    """Whether the server was started for these tests and ends with them."""

    def post(self, query: str, variables: dict[str, Any] | None = None, *, branch: str = "main") -> httpx.Response:
        """Send a GraphQL request."""
        with PatientClient(self.url, token=self.token) as client:
            return client.post(f"/graphql/{branch}", json={"query": query, "variables": variables or {}})

    def fetch_version(self) -> str:
        """Return the server's version, such as ``1.12.7``."""
        with PatientClient(self.url, token=self.token) as client:
            return client.get("/api/info").raise_for_status().json()["version"]

    def query(self, query: str, variables: dict[str, Any] | None = None, *, branch: str = "main") -> Any:
        """Return the ``data`` of a request that must succeed."""
        response = self.post(query, variables, branch=branch)
        document = response.json()
        if response.status_code != 200 or document.get("errors"):
            raise AssertionError(f"HTTP {response.status_code}: {document}")
        return document["data"]

    @contextmanager
    def create_temporary(self, kind: str, **data: Any) -> Iterator[str]:
        """Yield the id of a new object on main, and delete it afterwards."""
        create = f"mutation($data: {kind}CreateInput!) {{ {kind}Create(data: $data) {{ object {{ id }} }} }}"
        node_id = self.query(create, {"data": data})[f"{kind}Create"]["object"]["id"]
        try:
            yield node_id
        finally:
            self.query(f"mutation($id: String!) {{ {kind}Delete(data: {{id: $id}}) {{ ok }} }}", {"id": node_id})

    @contextmanager
    def create_account(self, name: str, **data: Any) -> Iterator[str]:
        """Yield the API token of a temporary account."""
        password = "a-password-of-the-tests-1"
        with self.create_temporary("CoreAccount", name={"value": name}, password={"value": password}, **data):
            with PatientClient(self.url) as client:
                session = client.post("/api/auth/login", json={"username": name, "password": password}).json()
                headers = {"authorization": f"Bearer {session['access_token']}"}
                response = client.post("/graphql/main", json={"query": _NEW_TOKEN}, headers=headers).json()
            yield response["data"]["InfrahubAccountTokenCreate"]["object"]["token"]["value"]

    def new_branch(self, prefix: str = "test") -> LiveBranch:
        """Create a uniquely named branch from main."""
        name = f"{prefix}-{uuid.uuid4().hex[:10]}"
        self.query(_CREATE, {"name": name})
        return LiveBranch(self, name)


@dataclass(frozen=True)
class LiveBranch:
    """One branch of the server."""

    infrahub: LiveInfrahub
    name: str

    @property
    def url(self) -> str:
        """The server's address."""
        return self.infrahub.url

    @property
    def token(self) -> str:
        """The administrator's token."""
        return self.infrahub.token

    def post(self, query: str, variables: dict[str, Any] | None = None) -> httpx.Response:
        """Send a GraphQL request to this branch."""
        return self.infrahub.post(query, variables, branch=self.name)

    def query(self, query: str, variables: dict[str, Any] | None = None) -> Any:
        """Return the ``data`` of a request to this branch that must succeed."""
        return self.infrahub.query(query, variables, branch=self.name)

    def call_api(self, path: str, body: Any = None) -> Any:
        """Return the answer of the REST API to a request for this branch that must succeed."""
        method = "GET" if body is None else "POST"
        with PatientClient(self.url, token=self.token, timeout=900) as client:
            response = client.request(method, f"/api/{path}", params={"branch": self.name}, json=body)
        assert response.is_success, response.text
        return response.json()

    def load_schema(self, nodes: list[dict[str, Any]]) -> None:
        """Add or change some kinds on this branch."""
        self.call_api("schema/load", {"schemas": [{"version": "1.0", "nodes": nodes}]})

    def discard(self) -> None:
        """Delete the branch. This takes seconds, so it is skipped on a disposable server."""
        if not self.infrahub.is_disposable:
            self.infrahub.query(_DELETE, {"name": self.name})


def get_live_infrahub() -> LiveInfrahub:
    """Return the server configured in the environment.

    Raises:
        RuntimeError: No server is configured. Live tests fail rather than skip.
    """
    url, token = os.environ.get(ADDRESS), os.environ.get(TOKEN)
    if not url or not token:
        raise RuntimeError(
            f"a live test needs a server: run `make live`, which starts one, or set {ADDRESS} and {TOKEN}"
            " to a test server that holds examples/data/schema.yml"
        )
    return LiveInfrahub(url.rstrip("/"), token, is_disposable=HOME in os.environ)
