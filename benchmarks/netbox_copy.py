"""A copy of a NetBox in memory, in which a benchmark can edit a port without touching the original."""

from dataclasses import dataclass, replace
from typing import Any, Self

import httpx

from tests.support.servers.live_source import Row, SourceServer
from tests.support.servers.logged_source import LoggedServer
from tests.support.servers.rest_source import RestServer, load_inventory

_PORTS = "dcim.interfaces"
_DESCRIPTION_TIMEOUT = 600


@dataclass(frozen=True)
class Recording:
    """The rows of a NetBox by endpoint, and its OpenAPI document if that was recorded."""

    rows: dict[str, list[Row]]
    description: Any = None

    @classmethod
    def load(cls) -> Self:
        """Return the inventory of the tests, which has about 2,000 objects."""
        return cls(load_inventory("netbox"))

    @classmethod
    def fetch(cls, url: str, token: str) -> Self:
        """Read the same endpoints from a real NetBox."""
        server = SourceServer("netbox", url, token)
        rows = {endpoint: server.read(endpoint, ordering="id") for endpoint in load_inventory("netbox")}
        headers = {"Authorization": f"Token {token}"}
        response = httpx.get(
            f"{url}/api/schema/?format=json", headers=headers, timeout=_DESCRIPTION_TIMEOUT, trust_env=False
        )
        return cls(rows, response.raise_for_status().json())

    def drop_unused_ports(self) -> Self:
        """Return a much smaller recording, without the ports that have nothing attached."""
        ports = []
        for port in self.rows[_PORTS]:
            is_attached = port["cable"] or port["count_ipaddresses"] or port["mac_addresses"]
            if is_attached or port["type"]["value"] in ("lag", "bridge"):
                ports.append(port)
        return replace(self, rows=self.rows | {_PORTS: ports})


class NetBoxCopy(RestServer):
    """Serves a recording, with a change log that has only the edits of :meth:`edit_port`."""

    def __init__(self, recording: Recording) -> None:
        self._change_log = LoggedServer("netbox")
        self._change_log.add_entry("dcim.sites", 0)  # An empty log cannot be used.
        self._recording = recording
        self._ports = list(recording.rows[_PORTS])
        super().__init__(dict(recording.rows), version=self._change_log.version, max_page_size=1000)

    def edit_port(self, description: str) -> None:
        """Give the first port another description."""
        before = self._ports[0]
        self._ports[0] = before | {"description": description}
        self._change_log.add_entry(_PORTS, before["id"], before={"description": before["description"]})
        self._change_log.log[-1]["postchange_data"] = {"description": description}

    def respond(self, request: httpx.Request) -> httpx.Response:
        """Answer as NetBox does. The only filter for rows is that by id."""
        endpoint = request.url.path.removeprefix("/api/").strip("/").replace("/", ".")
        if endpoint == "core.object-changes":
            return self._change_log.respond(request)
        if endpoint == "schema" and self._recording.description is not None:
            return httpx.Response(200, json=self._recording.description)
        if endpoint in self._recording.rows:
            rows = self._ports if endpoint == _PORTS else self._recording.rows[endpoint]
            ids = request.url.params.get_list("id")
            self.rows[endpoint] = [row for row in rows if not ids or str(row["id"]) in ids]
        return super().respond(request)
