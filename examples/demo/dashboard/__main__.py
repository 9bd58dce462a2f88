"""Run a sandbox, a worker and the dashboard, with a delete, a conflict and a manual edit to decide.

This is an ordinary ``apply-ledger up`` in which deletes and large plans need approval. Only Infrahub and the identity
provider are stand-ins.
"""

import asyncio
import logging
import os
import secrets
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import httpx
from pydantic import SecretStr

from examples.demo.dashboard import scenario
from examples.demo.environment import (
    CLI,
    Sandbox,
    console,
    create_parser,
    lock_state,
    print_line,
    print_step,
    require,
    sign_in,
    start_installation,
)
from ledger import ApplyLedgerError
from ledger.app.context import Context
from ledger.app.tokens import Role, create_token
from ledger.core.http_server import open_listener
from scripts.servers.identity_provider import CLIENT_ID, run_provider

HOST = "127.0.0.1"
GROUPS = {"grace": ["operators", "approvers"], "ada": ["operators"]}
SETTINGS = """\
dashboard_url = "{url}"

[oidc]
issuer = "{issuer}"
client_id = "{client_id}"
roles.operator = ["operators"]
roles.approver = ["approvers"]

[[destination]]
url = "{sandbox}"

[destination.require_approval]
deletes = true
more_than = 200
fields."DcimInterface.enabled" = {{ more_than = 5 }}

[[sync]]
config_file = "netbox.yml"
schedule = "* * * * *"
prune = true

[[sync]]
config_file = "assets.yml"
schedule = "* * * * *"

[[sync]]
config_file = "discovery.yml"
schedule = "* * * * *"
"""


@dataclass(frozen=True)
class Dashboard:
    """A running ``apply-ledger up``."""

    url: str
    approver_token: SecretStr
    process: asyncio.subprocess.Process
    log: Path


def choose_port(port: int) -> int:
    """Return ``port``, or a free one for 0. Exit if it is in use."""
    try:
        with open_listener(HOST, port) as listener:
            return int(listener.getsockname()[1])
    except ApplyLedgerError as error:
        sys.exit(f"{error.message} Run `make dashboard PORT=0` to use a free port.")


@asynccontextmanager
async def start_dashboard(sandbox: Sandbox, state: Path, port: int) -> AsyncIterator[Dashboard]:
    """Record the scenario in a new installation, and serve it during the block."""
    url = f"http://{HOST}:{port}"
    client_secret = secrets.token_urlsafe()
    async with run_provider(GROUPS, client_secret) as issuer:
        settings = SETTINGS.format(url=url, issuer=issuer, client_id=CLIENT_ID, sandbox=sandbox.url)
        (state / "apply-ledger.toml").write_text(settings, encoding="utf-8")
        scenario.copy_sources(state)
        async with Context.open() as context:
            ada = await sign_in(context, "ada")
            token = await create_token(context, "linus", Role.APPROVER)
            approver_token = SecretStr(token.text)
            await scenario.record_scenario(ada, sandbox, state, approver_token)

        command = [*CLI, "up", "--host", HOST, "--port", str(port)]
        environment = os.environ | {"APPLY_LEDGER_OIDC_CLIENT_SECRET": client_secret}
        log = state / "up.log"
        with log.open("wb") as output:
            process = await asyncio.create_subprocess_exec(*command, env=environment, stdout=output, stderr=output)
        try:
            dashboard = Dashboard(url, approver_token, process, log)
            await _wait_until_served(dashboard)
            yield dashboard
        finally:
            with suppress(ProcessLookupError):
                process.terminate()
            await process.wait()


async def _wait_until_served(dashboard: Dashboard) -> None:
    """Wait until the API answers, and the worker has taken on every schedule."""
    headers = {"Authorization": f"Bearer {dashboard.approver_token.get_secret_value()}"}
    async with httpx.AsyncClient(base_url=dashboard.url, headers=headers) as client:
        while True:
            require(dashboard.process.returncode is None, f"the dashboard did not start. See {dashboard.log}.")
            with suppress(httpx.TransportError):
                response = await client.get("/api/v1/syncs")
                if response.is_success and all(sync["served"] for sync in response.json()):
                    return
            await asyncio.sleep(0.2)


async def serve(sandbox: Sandbox, state: Path, port: int) -> None:
    async with start_dashboard(sandbox, state, port) as dashboard:
        print_step(f"Open {dashboard.url}/ and choose single sign-on. As grace, you can decide all of these:")
        print_line(f"NetBox no longer has {scenario.RETIRED_ROUTER}. Its delete waits for an approver.")
        print_line(f"Somebody has edited the asset tag of {scenario.EDITED_SWITCH} in Infrahub.")
        print_line(f"Two sources disagree about the serial number of {scenario.DISPUTED_SWITCH}.")
        console.print("\nFor the API, or through a forwarded port, use this approver's token:")
        print_line(dashboard.approver_token.get_secret_value())
        console.print("\nPress Ctrl-C to stop. The next start begins afresh.")
        require(await dashboard.process.wait() == 0, f"the dashboard has stopped. See {dashboard.log}.")


def main() -> None:
    parser = create_parser(__doc__)
    parser.add_argument("--port", type=int, default=8400, help="0 picks a free port")
    options = parser.parse_args()
    state = options.state.resolve()

    # Being terminated, or losing the terminal, must stop the servers as Ctrl-C does.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: signal.raise_signal(signal.SIGINT))

    with suppress(KeyboardInterrupt), lock_state(state):
        port = choose_port(options.port)
        console.print("Starting a sandbox Infrahub and an embedded PostgreSQL, and syncing three sources.")
        logging.basicConfig(filename=state / "demo.log", filemode="w")
        with start_installation(state) as sandbox:
            try:
                asyncio.run(serve(sandbox, state, port))
            finally:
                signal.signal(signal.SIGINT, signal.SIG_IGN)  # A second Ctrl-C would leave the database running.


if __name__ == "__main__":
    main()
