"""A disposable NetBox or Nautobot, and a client for it that shares no code with the sources under test."""

import json
import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx

from scripts.paths import ROOT

Row = dict[str, Any]

SOURCES_HOME = ROOT / ".state/sources"
_LAUNCHER = ROOT / "scripts/servers/source.sh"


@dataclass(frozen=True)
class SourceServer:
    """A running server. ``name`` is ``netbox`` or ``nautobot``, and endpoints are spelt like ``dcim.sites``."""

    name: str
    url: str
    token: str

    @property
    def variables(self) -> dict[str, str]:
        """The environment variables that point a sync at this server."""
        return {f"{self.name.upper()}_ADDRESS": self.url, f"{self.name.upper()}_TOKEN": self.token}

    def list_endpoints(self) -> list[str]:
        """Return the endpoints that the API lists, without those of plug-ins."""
        apps = self._send("GET", "").json().keys() - {"status", "graphql", "plugins"}
        return sorted(f"{app}.{name}" for app in apps for name in self._send("GET", app).json())

    def read(self, endpoint: str, **params: Any) -> list[Row]:
        """Return all rows that match the query."""
        rows: list[Row] = []
        while True:
            page = self._send("GET", endpoint, params={"limit": 1000, "offset": len(rows), **params}).json()
            rows += page["results"]
            if page["next"] is None:
                return rows

    def create(self, endpoint: str, rows: Sequence[Row]) -> list[Any]:
        """Create rows and return their ids."""
        return [row["id"] for row in self._send("POST", endpoint, json=rows).json()] if rows else []

    def create_token(self, user_id: int) -> str:
        """Create a read-only token for a user of NetBox, and return it."""
        token = self._send("POST", "users.tokens", json={"user": user_id, "write_enabled": False}).json()
        return f"nbt_{token['key']}.{token['token']}"

    def update(self, endpoint: str, *rows: Row) -> None:
        """Change the given fields of rows, which are identified by ``id``."""
        if rows:
            self._send("PATCH", endpoint, json=rows)

    def delete(self, endpoint: str, *rows: Row) -> None:
        """Delete rows."""
        if rows:
            self._send("DELETE", endpoint, json=[{"id": row["id"]} for row in rows])

    def _send(self, method: str, endpoint: str, **options: Any) -> httpx.Response:
        path = f"api/{endpoint.replace('.', '/')}".rstrip("/")
        url, headers = f"{self.url}/{path}/", {"Authorization": f"Token {self.token}"}
        response = httpx.request(method, url, headers=headers, timeout=1800, trust_env=False, **options)
        if not response.is_success:
            raise RuntimeError(f"{method} {url} returned {response.status_code}: {response.text[:2000]}")
        return response


@contextmanager
def run_source(
    name: str, home: Path, *, keep: bool = False, reuse: bool = False, data: Path | None = None
) -> Iterator[SourceServer]:
    """Start an installed server with an empty database, or the SQL dump ``data``. Stop it afterwards, unless ``keep``.

    With ``reuse``, a server that was kept is used as it is.
    """
    kept, command = home / name / "run/server.json", ("bash", _LAUNCHER, "start", name, home)
    environment = os.environ | {"SOURCE_DATA": str(data or "")}
    started = kept.read_bytes() if reuse and kept.exists() else subprocess.check_output(command, env=environment)
    try:
        yield SourceServer(name, **json.loads(started))
    finally:
        if not keep:
            subprocess.run(["bash", _LAUNCHER, "stop", name, home], check=True)
