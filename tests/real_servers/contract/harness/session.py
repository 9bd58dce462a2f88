"""The client through which a case sends requests and records their responses."""

import hashlib
import http.client
import json
import uuid
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

import httpx

from tests.real_servers.contract.harness.cleanup import CreatedResources
from tests.real_servers.contract.harness.normalization import Placeholders, normalize_transcript
from tests.support.servers.patient_client import PatientClient

_SECONDS = 300.0
_HEADERS = ("retry-after", "x-infrahub-admission")


class CaseBrokenError(Exception):
    """A case cannot continue, because a response lacks an object that it needs."""


@dataclass(frozen=True)
class Target:
    """The server and branch that the cases run against. ``run`` is a unique prefix for names.

    ``token`` is an administrator's. ``reader_token`` and the expired ``old_token`` belong to an account without a role.
    """

    url: str
    token: str
    reader_token: str
    old_token: str
    branch: str
    run: str
    created: CreatedResources = field(default_factory=CreatedResources)


@dataclass(frozen=True)
class Reply:
    """A response. ``document`` is None if the body is not JSON."""

    status: int
    document: Any
    text: str

    @property
    def id(self) -> str:
        """The id of the object that the mutation returned."""
        try:
            (payload,) = self.document["data"].values()
            return str(payload["object"]["id"])
        except KeyError, TypeError, ValueError, AttributeError:
            raise CaseBrokenError("no object in the answer") from None

    @property
    def node(self) -> dict[str, Any]:
        """The first object of a list query."""
        try:
            (page,) = self.document["data"].values()
            node: dict[str, Any] = page["edges"][0]["node"]
        except KeyError, TypeError, ValueError, IndexError, AttributeError:
            raise CaseBrokenError("no object in the list") from None
        return node

    @property
    def ok(self) -> bool:
        """Whether the mutation succeeded."""
        try:
            (payload,) = self.document["data"].values()
            return payload["ok"] is True and "errors" not in self.document
        except KeyError, TypeError, ValueError, AttributeError:
            return False


@dataclass
class Session:
    """Sends the requests of one case, and collects the responses in ``steps``."""

    target: Target
    case: str
    steps: list[dict[str, Any]] = field(default_factory=list)

    def __post_init__(self) -> None:
        digest = hashlib.sha256(self.case.encode()).hexdigest()[:6]
        self._prefix = f"{self.target.run}{digest}-"
        self._names = Placeholders(self._prefix)
        self._http = self._client()

    def _client(self) -> httpx.Client:
        return PatientClient(self.target.url, timeout=_SECONDS)

    def close(self) -> None:
        """Close the connections."""
        self._http.close()

    def reconnect(self) -> None:
        """Switch to a new connection."""
        self._http.close()
        self._http = self._client()

    def transcript(self) -> list[dict[str, Any]]:
        """Return the normalized steps."""
        return normalize_transcript(self.steps, self._names)

    # ---------------------------------------------------------------- names and values

    def name(self, label: str = "a") -> str:
        """Return a name unique to this case and run, shown as ``~label`` in the transcript."""
        return f"{self._prefix}{label}"

    def new_id(self, label: str = "own") -> str:
        """Return an unused id."""
        return self.alias(str(uuid.uuid4()), label)

    def alias(self, text: str, label: str) -> str:
        """Show ``text`` as ``<label>`` in the transcript."""
        self._names.add(text, label)
        return text

    # ---------------------------------------------------------------- requests

    def write(
        self,
        mutation: str,
        data: Any,
        *,
        selection: str = "ok object { id }",
        branch: str | None = None,
        call: str = "",
    ) -> Reply:
        """Send a mutation with its input as a variable."""
        selection = "ok" if mutation.endswith("Delete") else selection
        kind = "DeleteInput" if mutation.endswith("Delete") else f"{mutation}Input"
        text = f"mutation Apply($data: {kind}!) {{ {mutation}(data: $data) {{ {selection} }} }}"
        return self.post(text, {"data": data}, branch=branch, call=call or mutation)

    def read(self, kind: str, node_id: str, selection: str, *, branch: str | None = None) -> Reply:
        """Read an object by id."""
        return self.find(kind, {"ids": [node_id]}, selection, branch=branch)

    def find(self, kind: str, filters: Mapping[str, Any], selection: str, *, branch: str | None = None) -> Reply:
        """Send a list query with its filters as variables."""
        types = {name: "[ID]" if name.endswith("ids") else "String" for name in filters}
        types |= {name: "[String]" for name in filters if name == "hfid" or name.endswith("__values")}
        types |= {name: "Boolean" for name in filters if name.endswith("__isnull")}
        declared = ", ".join(f"${name}: {type_name}" for name, type_name in types.items())
        arguments = ", ".join(f"{name}: ${name}" for name in types)
        text = f"query Read({declared}) {{ {kind}({arguments}) {{ count edges {{ node {{ {selection} }} }} }} }}"
        return self.post(text, dict(filters), branch=branch, call=f"{kind} by {', '.join(filters)}")

    def post(
        self,
        text: str,
        variables: Mapping[str, Any] | None = None,
        *,
        branch: str | None = None,
        call: str = "document",
        headers: Mapping[str, str] | None = None,
    ) -> Reply:
        """Send any GraphQL document."""
        path = f"/graphql/{branch or self.target.branch}"
        return self.send("POST", path, {"query": text, "variables": variables or {}}, call=call, headers=headers)

    def send(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        call: str,
        headers: Mapping[str, str] | None = None,
        shown: bool = True,
    ) -> Reply:
        """Send an HTTP request and record the response as a step."""
        reply, step = self._exchange(method, path, body, headers)
        if shown:
            self.steps.append({"call": call, **step})
        return reply

    def write_concurrently(self, mutation: str, inputs: Iterable[Any]) -> list[Reply]:
        """Send a mutation with several inputs in parallel, on separate connections."""
        text = f"mutation Apply($data: {mutation}Input!) {{ {mutation}(data: $data) {{ ok object {{ id }} }} }}"
        path = f"/graphql/{self.target.branch}"
        bodies = [{"query": text, "variables": {"data": data}} for data in inputs]
        with ThreadPoolExecutor(len(bodies)) as pool:
            responses = list(
                pool.map(lambda body: self._exchange("POST", path, body, None, new_connection=True), bodies)
            )
        results = sorted((step for _, step in responses), key=lambda step: json.dumps(step, sort_keys=True))
        self.steps.append({"call": f"{mutation}, {len(bodies)} at once", "answers": results})
        return [reply for reply, _ in responses]

    def send_on_one_connection(
        self, label: str, texts: Iterable[str], *, branch: str | None = None, key: str | None = None
    ) -> None:
        """Send documents in sequence without reconnecting, and record each status and Connection header."""
        address = urlsplit(self.target.url)
        kind = http.client.HTTPSConnection if address.scheme == "https" else http.client.HTTPConnection
        connection = kind(address.netloc, timeout=_SECONDS)
        connection.connect()
        connection.auto_open = 0
        headers = {"content-type": "application/json", "X-INFRAHUB-KEY": key or self.target.token}
        results: list[Any] = []
        with closing(connection):
            for text in texts:
                body = json.dumps({"query": text})
                try:
                    connection.request("POST", f"/graphql/{branch or self.target.branch}", body, headers)
                    response = connection.getresponse()
                    response.read()
                except OSError, http.client.HTTPException:
                    results.append("no answer")
                else:
                    results.append({"status": response.status, "connection": response.getheader("connection")})
        self.note(f"behind {label}", results)

    def note(self, label: str, value: Any) -> None:
        """Add a computed value to the transcript."""
        self.steps.append({"call": label, "found": value})

    def new_branch(self, label: str) -> str:
        """Fork the default branch."""
        name = f"{self._prefix}{label}"
        text = "mutation B($data: BranchCreateInput!) { BranchCreate(data: $data) { ok object { name } } }"
        self.post(text, {"data": {"name": name, "sync_with_git": False}}, branch="main", call="BranchCreate")
        return name

    def _exchange(
        self, method: str, path: str, body: Any, headers: Mapping[str, str] | None, *, new_connection: bool = False
    ) -> tuple[Reply, dict[str, Any]]:
        sent = {"content-type": "application/json", "X-INFRAHUB-KEY": self.target.token} if headers is None else headers
        # ASCII escapes are the only way to send a lone surrogate.
        content = body if isinstance(body, bytes) else json.dumps(body).encode()
        client = self._client() if new_connection else self._http
        try:
            response = client.request(method, path, content=content, headers=dict(sent))
        finally:
            if new_connection:
                client.close()
        if response.status_code >= 500 and not new_connection:
            # The server closes the connection after a 5xx response without announcing it.
            self.reconnect()
        reply, step = _read(response)
        self.target.created.track(path, body, reply.document)
        return reply, step


def _read(response: httpx.Response) -> tuple[Reply, dict[str, Any]]:
    step: dict[str, Any] = {"status": response.status_code}
    step |= {name: response.headers[name] for name in _HEADERS if name in response.headers}
    try:
        document = response.json()
    except ValueError:
        return Reply(response.status_code, None, response.text), {**step, "text": response.text}
    return Reply(response.status_code, document, response.text), {**step, "answer": document}


def run_scenario(case_name: str, scenario: Any, target: Target) -> list[dict[str, Any]]:
    """Run a scenario and return its transcript, which also records an early failure."""
    session = Session(target, case_name)
    try:
        scenario(session)
    except CaseBrokenError as broken:
        session.note("the case broke off", str(broken))
    finally:
        session.close()
    return session.transcript()


def values(**fields: Any) -> dict[str, Any]:
    """Build the input for attribute values."""
    return {name: {"value": value} for name, value in fields.items()}


def peer(node_id: str) -> dict[str, Any]:
    """Build the input for one peer."""
    return {"id": node_id}


def peers(*node_ids: str) -> list[dict[str, Any]]:
    """Build the input for several peers."""
    return [{"id": node_id} for node_id in node_ids]
