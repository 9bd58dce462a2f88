"""A running ``apply-ledger serve``, and the cost of requests to it."""

import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import psutil

from benchmarks.features.installation import Installation, Output
from benchmarks.features.model import Cost, MissingFeatureError, WrongResultError, repeat_briefly

_POLL_SECONDS = 0.02
_START_SECONDS = 120


@dataclass(frozen=True)
class Server:
    """A server that needs no token. Its peak memory covers all requests so far."""

    client: httpx.Client
    process: psutil.Process

    def get(self, path: str) -> Output:
        """Return a response with the mean cost of repeating it. The first request, which compiles, is not timed."""
        text = self._request("GET", path)
        cpu_before = self._read_cpu_seconds()
        seconds, calls = repeat_briefly(lambda: self._request("GET", path))
        cpu_seconds = self._read_cpu_seconds() - cpu_before
        return Output(text, Cost(seconds / calls, cpu_seconds / calls, self._read_peak_mib()))

    def send_once(self, method: str, path: str) -> Output:
        """Time a single request. This suits one that is slow, or whose result the server remembers."""
        cpu_before, started = self._read_cpu_seconds(), time.perf_counter()
        text = self._request(method, path)
        seconds = time.perf_counter() - started
        return Output(text, Cost(seconds, self._read_cpu_seconds() - cpu_before, self._read_peak_mib()))

    def fetch_json(self, path: str) -> Any:
        """Read from the API, without timing it."""
        return self.client.get(path).raise_for_status().json()

    def require_parameter(self, method: str, route: str, name: str) -> None:
        """Raise ``MissingFeatureError`` unless a route has a parameter. An older version might ignore it."""
        operation = self.fetch_json("/api/v1/openapi.json")["paths"][route][method.lower()]
        if name not in [parameter["name"] for parameter in operation["parameters"]]:
            raise MissingFeatureError(f"{method} {route} has no parameter {name}.")

    def _request(self, method: str, path: str) -> str:
        response = self.client.request(method, path)
        if not response.is_success:
            raise WrongResultError(f"{method} {path} has status {response.status_code}: {response.text[:300]}")
        return response.text

    def _read_cpu_seconds(self) -> float:
        times = self.process.cpu_times()
        return times.user + times.system

    def _read_peak_mib(self) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text(encoding="ascii")
        line = next(line for line in status.splitlines() if line.startswith("VmHWM:"))
        peak_kib = int(line.split()[1])
        return peak_kib / 1024


@contextmanager
def run_server(installation: Installation) -> Iterator[Server]:
    """Yield a server that accepts requests."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    command = [str(installation.executable), "serve", "--local", "--port", str(port)]
    log = installation.folder / "server.log"
    with (
        log.open("w") as output,
        subprocess.Popen(
            command, cwd=installation.folder, env=installation.environment, stdout=output, stderr=output
        ) as process,
        httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=None, trust_env=False) as client,
    ):
        try:
            deadline = time.monotonic() + _START_SECONDS
            while not _is_ready(client):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise WrongResultError(f"The server did not start: {log.read_text()}")
                time.sleep(_POLL_SECONDS)
            yield Server(client, psutil.Process(process.pid))
        finally:
            process.terminate()


def _is_ready(client: httpx.Client) -> bool:
    try:
        return client.get("/readyz").is_success
    except httpx.ConnectError:
        return False
