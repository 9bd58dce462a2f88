"""The processes of a complete Infrahub, which also runs background tasks, clones repositories and renders artifacts."""

import os
import socket
from dataclasses import replace

from scripts.servers.infrahub.commands import Commands, Process

_POSTGRES_BIN = "/usr/lib/postgresql/15/bin"
"""Debian's PostgreSQL, unless ``PG_BIN`` names another. Prefect needs the extension pg_trgm."""

# With little data, planning queries is most of Neo4j's work. These settings make it plan once, and briefly.
_NEO4J = """\
dbms.cypher.min_replan_interval=6h
internal.cypher.idp_solver_table_threshold=16
internal.cypher.idp_solver_duration_threshold=10
"""

_RABBITMQ = """\
listeners.tcp.1 = 127.0.0.1:{port}
distribution.listener.interface = 127.0.0.1
default_user = infrahub
default_pass = infrahub
"""

# The data is in a temporary folder, because the account "nobody" cannot reach most checkouts.
_POSTGRES = """\
set -e
cd /
data=$(mktemp -d -t infrahub-prefect-XXXXXX)
trap 'rm -rf "$data"' EXIT TERM
"$1/initdb" -D "$data" -U prefect -A trust -E UTF8 --no-sync
"$1/postgres" -D "$data" -h 127.0.0.1 -p "$2" -k '' -c fsync=off -c jit=off
"""

# The worker's metrics have no setting for their address, and would be served on every interface.
_WORKER = """\
import prometheus_client, runpy
prometheus_client.start_http_server = lambda port: None
runpy.run_module("prefect", run_name="__main__")
"""


class CompleteCommands(Commands):
    """The processes of an unmodified server with two API workers and one task worker."""

    def list_stages(self) -> list[list[Process]]:
        """Return the processes in groups that start together, once the group before them is ready."""
        return [
            [self._epmd(), self._redis(), self._postgres()],
            [self.neo4j(), self._rabbitmq(), self.prefect()],
            [self.api()],
            [self._worker()],
        ]

    def write_settings(self) -> None:
        """Create the data directories, and the configuration files of Neo4j and RabbitMQ."""
        super().write_settings()
        with (self.run / "neo4j/conf/neo4j.conf").open("a", encoding="ascii") as file:
            file.write(_NEO4J)
        (self.run / "rabbitmq").mkdir()
        (self.run / "rabbitmq/rabbitmq.conf").write_text(_RABBITMQ.format(port=self.ports.amqp), encoding="ascii")

    def api(self) -> Process:
        """Return the process of the API, as Infrahub's own image starts it."""
        command = [self._python, "-m", "gunicorn", "--config", "python:infrahub.serve.gunicorn_config"]
        command += ["--bind", f"127.0.0.1:{self.ports.api}", "--workers", "2", "--timeout", "900"]
        command += ["--logger-class", "infrahub.serve.log.GunicornLogger", "infrahub.server:app"]
        return replace(super().api(), command=command)

    def environment(self) -> dict[str, str]:
        """Return the environment of the processes, without the user's settings and proxies."""
        variables = super().environment()
        database_url = f"postgresql+asyncpg://prefect@127.0.0.1:{self.ports.postgres}/postgres"
        return variables | {
            "PATH": f"{variables['PATH']}:{self.home / 'services/bin'}",
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(self.ports.epmd),
            "GIT_CONFIG_GLOBAL": str(self.run / "gitconfig"),
            "INFRAHUB_BROKER_ADDRESS": "127.0.0.1",
            "INFRAHUB_BROKER_PORT": str(self.ports.amqp),
            "INFRAHUB_CACHE_ADDRESS": "127.0.0.1",
            "INFRAHUB_CACHE_PORT": str(self.ports.redis),
            "INFRAHUB_WORKFLOW_DRIVER": "worker",
            "PREFECT_API_DATABASE_CONNECTION_URL": database_url,
            "PREFECT_API_DATABASE_CONNECTION_TIMEOUT": "60",
            "PREFECT_API_DATABASE_TIMEOUT": "120",
        }

    def _epmd(self) -> Process:
        """Return Erlang's port mapper. If RabbitMQ started it itself, it would leave it running."""
        return Process("epmd", ["epmd"], lambda: _is_listening(self.ports.epmd))

    def _redis(self) -> Process:
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(self.ports.redis), "--save", ""]
        return Process("redis", command, lambda: _is_listening(self.ports.redis))

    def _postgres(self) -> Process:
        command = ["sh", "-c", _POSTGRES, "sh", os.environ.get("PG_BIN", _POSTGRES_BIN), str(self.ports.postgres)]
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root.
            command = ["setpriv", "--reuid", "nobody", "--regid", "nogroup", "--clear-groups", *command]
        return Process("postgres", command, lambda: _is_listening(self.ports.postgres))

    def _rabbitmq(self) -> Process:
        folder = self.run / "rabbitmq"
        variables = [
            f"HOME={folder}",
            "RABBITMQ_NODENAME=infrahub@localhost",
            f"RABBITMQ_DIST_PORT={self.ports.erlang}",
            f"RABBITMQ_CONFIG_FILE={folder}/rabbitmq.conf",
            f"RABBITMQ_ENABLED_PLUGINS_FILE={folder}/plugins",
            f"RABBITMQ_LOG_BASE={folder}",
            f"RABBITMQ_MNESIA_BASE={folder}",
        ]
        return Process("rabbitmq", ["env", *variables, "rabbitmq-server"], lambda: _is_listening(self.ports.amqp))

    def _worker(self) -> Process:
        arguments = ["worker", "start", "--type", "infrahubasync", "--pool", "infrahub-worker"]
        log = self.run / "worker.log"
        return Process("worker", [self._python, "-uc", _WORKER, *arguments], lambda: b"started!" in log.read_bytes())


def _is_listening(port: int) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0
