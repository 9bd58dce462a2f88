"""Command lines, settings and environment of the processes of a local Infrahub."""

import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import httpx

from scripts.paths import ROOT
from scripts.servers.infrahub.bolt import is_ready
from scripts.servers.infrahub.installation import find_java

TOKEN = "06438eb2-8019-4776-878c-0941b1f1d1ec"
"""Admin token of the disposable server, which listens only on loopback."""
_AGENT_TOKEN = "44af444d-3b26-410d-9546-b758657e026c"
_HEAP = ("-Xms512m", "-Xmx2g", "-XX:+UseParallelGC")
_OPEN_PACKAGES = ("java.nio", "java.io", "sun.nio.ch", "java.util.concurrent")
_EXCLUDED_PREFIXES = ("INFRAHUB", "PREFECT_", "APPLY_LEDGER_", "PYTHON", "PIP_")
_TLS_CONTEXT = httpx.create_ssl_context(trust_env=False)
"""Shared, because httpx would load all certificates for each poll, which takes a quarter of a core."""

_NEO4J = """\
server.default_listen_address=127.0.0.1
server.bolt.listen_address=127.0.0.1:{port}
server.bolt.advertised_address=127.0.0.1:{port}
server.http.enabled=false
server.https.enabled=false
dbms.security.auth_enabled=false
dbms.usage_report.enabled=false
server.memory.pagecache.size=256m
db.tx_log.preallocate=false
db.logs.query.enabled=OFF
server.logs.gc.enabled=false
"""


@dataclass(frozen=True)
class Ports:
    """Listening ports. They survive restarts, so that clients can reconnect."""

    bolt: int
    prefect: int
    api: int
    redis: int
    amqp: int
    epmd: int
    erlang: int
    postgres: int

    @property
    def url(self) -> str:
        """The address of the API."""
        return f"http://127.0.0.1:{self.api}"


@dataclass(frozen=True)
class Process:
    """A part of the server, its command line, and how to tell that it has started."""

    name: str
    command: list[str]
    is_ready: Callable[[], bool]


@dataclass(frozen=True)
class Commands:
    """The processes of a server without background tasks, installed in ``home`` and with its data in ``run``."""

    home: Path
    venv: Path
    run: Path
    ports: Ports

    @property
    def _python(self) -> str:
        return str(self.venv / "bin/python")

    def list_stages(self) -> list[list[Process]]:
        """Return the processes in groups that start together, once the group before them is ready."""
        return [[self.neo4j(), self.prefect(), self.api()]]  # This API waits for the database itself.

    def write_settings(self) -> None:
        """Create the data directories and Neo4j's configuration file."""
        for name in ("conf", "data", "logs", "plugins", "run", "import", "licenses"):
            (self.run / "neo4j" / name).mkdir(parents=True, exist_ok=True)
        for name in ("prefect", "storage", "repositories"):
            (self.run / name).mkdir(parents=True, exist_ok=True)
        (self.run / "neo4j/conf/neo4j.conf").write_text(_NEO4J.format(port=self.ports.bolt), encoding="ascii")

    def neo4j(self) -> Process:
        """Return the process of the database."""
        folder = self.run / "neo4j"
        flags = [*_HEAP, "-Dio.netty.tryReflectionSetAccessible=true", "-Dlog4j2.disable.jmx=true"]
        opened = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in _OPEN_PACKAGES]
        main = ["-cp", f"{self.home / 'jars'}/*", "org.neo4j.server.CommunityEntryPoint"]
        folders = [f"--home-dir={folder}", f"--config-dir={folder / 'conf'}", "--console-mode"]
        return Process("neo4j", [find_java(), *flags, *opened, *main, *folders], lambda: is_ready(self.ports.bolt))

    def prefect(self) -> Process:
        """Return the process of Prefect. If the API started Prefect itself, it would leave it running."""
        app = "infrahub.prefect_server.app:create_infrahub_prefect()"
        worker = ["-k", "uvicorn.workers.UvicornWorker", "-b", f"127.0.0.1:{self.ports.prefect}"]
        command = [self._python, "-m", "gunicorn", *worker, "--timeout", "900", app]
        return Process("prefect", command, lambda: _is_healthy(f"http://127.0.0.1:{self.ports.prefect}/api/health"))

    def api(self) -> Process:
        """Return the process of the API."""
        ports = [str(self.ports.api), str(self.ports.bolt)]
        command = [self._python, "-m", "scripts.servers.infrahub.api_process", *ports]
        return Process("api", command, lambda: _is_healthy(f"{self.ports.url}/api/config"))

    def environment(self) -> dict[str, str]:
        """Return the environment of the processes, without the user's settings and proxies."""
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(_EXCLUDED_PREFIXES) and not name.lower().endswith("_proxy")
        }
        return (
            inherited
            | self._prefect_variables()
            | self._infrahub_variables()
            | {
                "PATH": f"{self.venv / 'bin'}:{os.environ['PATH']}",
                "PYTHONPATH": str(ROOT),
                "DO_NOT_TRACK": "1",
            }
        )

    def _prefect_variables(self) -> dict[str, str]:
        return {
            "PREFECT_HOME": str(self.run / "prefect"),
            "PREFECT_API_URL": f"http://127.0.0.1:{self.ports.prefect}/api",
            "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
            "PREFECT_UI_ENABLED": "false",
            "PREFECT_LOGGING_SERVER_LEVEL": "ERROR",
            "PREFECT_SERVER_API_MAX_PARAMETER_SIZE": "0",  # Infrahub's image has no limit either.
        }

    def _infrahub_variables(self) -> dict[str, str]:
        return {
            "INFRAHUB_ADDRESS": self.ports.url,
            "INFRAHUB_INTERNAL_ADDRESS": self.ports.url,
            "INFRAHUB_API_TOKEN": _AGENT_TOKEN,
            "INFRAHUB_INITIAL_ADMIN_TOKEN": TOKEN,
            "INFRAHUB_INITIAL_ADMIN_PASSWORD": TOKEN,
            "INFRAHUB_INITIAL_AGENT_TOKEN": _AGENT_TOKEN,
            "INFRAHUB_SECURITY_SECRET_KEY": "327f747f-efac-42be-9e73-999f08f86b92",
            "INFRAHUB_TELEMETRY_OPTOUT": "true",
            "INFRAHUB_WORKFLOW_DRIVER": "local",
            "INFRAHUB_WORKFLOW_ADDRESS": "127.0.0.1",
            "INFRAHUB_WORKFLOW_PORT": str(self.ports.prefect),
            "INFRAHUB_STORAGE_LOCAL_PATH": str(self.run / "storage"),
            "INFRAHUB_GIT_REPOSITORIES_DIRECTORY": str(self.run / "repositories"),
            "INFRAHUB_GIT_GLOBAL_CONFIG_FILE": str(self.run / "gitconfig"),
            "INFRAHUB_DB_ADDRESS": "127.0.0.1",
            "INFRAHUB_DB_PORT": str(self.ports.bolt),
            "INFRAHUB_DB_USERNAME": "neo4j",
            "INFRAHUB_DB_PASSWORD": "admin",
        }


def _is_healthy(url: str) -> bool:
    try:
        return httpx.get(url, verify=_TLS_CONTEXT, trust_env=False, timeout=5).status_code == 200
    except httpx.TransportError:
        return False
