"""An isolated installation for the demos: settings, an embedded ledger and a sandbox Infrahub."""

import argparse
import fcntl
import hashlib
import os
import secrets
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import httpx
from rich.console import Console

from ledger import Application
from ledger.app.context import Context
from ledger.app.tokens import Role, create_token, verify_token
from scripts.paths import ROOT

DATA = Path(__file__).resolve().parents[1] / "data"
CONFIGS = DATA / "configs"
CLI = (sys.executable, "-m", "ledger.cli.main")
CREATE_BRANCH = "mutation($name: String!) { BranchCreate(data: {name: $name}) { ok } }"
console = Console(highlight=False, markup=False, emoji=False, soft_wrap=True)


def print_step(title: str) -> None:
    console.print(f"\n{title}", style="bold")


def print_line(text: str, style: str | None = None) -> None:
    console.print(f"   {text}", style=style)


def require(condition: object, problem: str) -> None:
    """Exit with code 1 unless the condition holds."""
    if not condition:
        sys.exit(f"The demo failed: {problem}")


def create_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--state", type=Path, required=True, help="directory for the demo's files")
    return parser


def run_cli(*arguments: str) -> str:
    """Run an apply-ledger command that must succeed, and return its output."""
    result = subprocess.run([*CLI, *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    require(result.returncode == 0, f"{arguments[0]} exited with {result.returncode}.\n{result.stdout}{result.stderr}")
    return result.stdout


def get_ledger_directory(state: Path) -> Path:
    """Return the data directory of the demo's database."""
    if os.geteuid() != 0:
        return state.resolve() / "ledger"
    # For root, PostgreSQL runs under a separate account, which may be unable to enter the checkout.
    digest = hashlib.sha256(bytes(state.resolve())).hexdigest()[:8]
    return Path(f"/var/lib/apply-ledger-demo-{digest}")


def configure(state: Path) -> None:
    """Replace the user's settings with the demo's, in this process and its children."""
    for name in list(os.environ):
        if name.startswith(("INFRAHUB", "APPLY_LEDGER_")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ.update(
        APPLY_LEDGER_CONFIG=str(state.resolve() / "apply-ledger.toml"),
        APPLY_LEDGER_DATA_DIR=str(get_ledger_directory(state)),
        APPLY_LEDGER_CHECKPOINT_KEYS=str(state.resolve() / "keys"),
        INFRAHUB_SYNC_CACHE_DIR=str(state.resolve() / "runs"),
        INFRAHUB_API_TOKEN=secrets.token_urlsafe(24),
    )


async def sign_in(context: Context, name: str) -> Application:
    """Return an application that acts with a new operator's token, so that the ledger records a proven name.

    A team would run ``apply-ledger token create``, and let ``apply-ledger serve`` check the token.
    """
    token = await create_token(context, name, Role.OPERATOR)
    caller = await verify_token((await context.get_ledger()).tokens, token.text)
    if caller is None:
        raise SystemExit(f"The demo failed: the token of {name} is not valid.")
    signed_in = context.acting_as(name)
    signed_in.principal = caller.principal
    return Application(signed_in)


class Sandbox:
    """A client that inspects the sandbox Infrahub without going through apply-ledger."""

    def __init__(self, url: str) -> None:
        self.url = url
        self._headers = {"X-INFRAHUB-KEY": os.environ["INFRAHUB_API_TOKEN"]}

    def query(self, query: str, branch: str = "main", **variables: str) -> Any:
        body = {"query": query, "variables": variables}
        response = httpx.post(f"{self.url}/graphql/{branch}", headers=self._headers, json=body, timeout=60).json()
        require(not response.get("errors"), f"the sandbox returned {response}")
        return response["data"]

    def count_objects(self, kind: str, branch: str = "main") -> int:
        return int(self.query(f"query {{ {kind} {{ count }} }}", branch)[kind]["count"])

    def count_writes(self, branch: str = "main") -> int:
        journal = httpx.get(f"{self.url}/sandbox/journal", headers=self._headers, timeout=60).json()
        return sum(entry["branch"] == branch for entry in journal)

    def withhold_response(self, branch: str, nth: int) -> AbstractContextManager[None]:
        """Execute the ``nth`` write to a branch, but do not answer it before the block ends."""
        return self._inject_fault({"branch": branch, "nth": nth, "hold": "before-answer"})

    def reject_writes(self, nth: int) -> AbstractContextManager[None]:
        """Reject the ``nth`` write and all later ones until the block ends, as if the token had expired."""
        return self._inject_fault({"nth": nth, "count": None, "answer": "unauthorised-401"})

    @contextmanager
    def _inject_fault(self, rule: dict[str, Any]) -> Iterator[None]:
        httpx.post(f"{self.url}/sandbox/faults", headers=self._headers, json=rule, timeout=60).raise_for_status()
        yield
        httpx.delete(f"{self.url}/sandbox/faults", headers=self._headers, timeout=60).raise_for_status()


@contextmanager
def lock_state(state: Path) -> Iterator[None]:
    """Exit if another demo uses the folder, because a new installation would delete its ledger."""
    state.mkdir(parents=True, exist_ok=True)
    with (state / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("This demo is already running. Use that one, or stop it with Ctrl-C.")
        yield


@contextmanager
def start_installation(state: Path, branches: Sequence[str] = ("main",)) -> Iterator[Sandbox]:
    """Start a sandbox with an empty ledger. On exit, stop both and keep the ledger's data."""
    configure(state)
    state.mkdir(parents=True, exist_ok=True)
    settings_file = state / "apply-ledger.toml"
    settings_file.write_text("", encoding="utf-8")
    if (ledger := get_ledger_directory(state)).exists():
        # This fails harmlessly if an earlier demo was interrupted while it created the database.
        subprocess.run([*CLI, "down", "--force"], capture_output=True, check=False)
        shutil.rmtree(ledger)
    shutil.rmtree(state / "runs", ignore_errors=True)

    command = [
        sys.executable,
        "-m",
        "scripts.servers.sandbox",
        "--schema",
        str(DATA / "schema-api.json"),
        "--port",
        "0",
    ]
    with (
        (state / "sandbox.log").open("wb") as log,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, cwd=ROOT) as process,
    ):
        try:
            first_line = process.stdout.readline() if process.stdout else ""
            require(first_line, f"the sandbox did not start. See {log.name}.")
            sandbox = Sandbox(first_line.strip())
            os.environ["INFRAHUB_ADDRESS"] = sandbox.url
            tables = [f'[[destination]]\nurl = "{sandbox.url}"\nbranch = "{branch}"\n' for branch in branches]
            settings_file.write_text("\n".join(tables), encoding="utf-8")
            for branch in set(branches) - {"main"}:
                sandbox.query(CREATE_BRANCH, name=branch)
            yield sandbox
        finally:
            process.terminate()
            run_cli("down", "--force")
