"""One version of apply-ledger with its own ledger, sources and sandbox."""

import json
import lzma
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Container, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx

from benchmarks import child
from benchmarks.destination import REQUEST_TIMEOUT, fetch_row_count, run_sandbox
from benchmarks.features.model import Cost, MissingFeatureError, WrongResultError
from benchmarks.features.sources import Sources
from benchmarks.installation import build_environment
from benchmarks.network.inventory import Shape
from ledger.core.exit_codes import ExitCode
from tests.support.harness.real_writer import TOKEN

_SCHEMA = Path(__file__).parents[2] / "tests/data/schema-library/schema-api.json.xz"
_CLIENT = Path(__file__).with_name("client.py")
_CACHE_FOLDER = ".infrahub-sync-cache"
_SETTINGS = """\
[[destination]]
url = "{url}"
require_approval = {{ deletes = true }}
max_deletes = 100000

[[sync]]
config_file = "netbox.yml"
schedule = "0 0 29 2 *"
prune = true
"""
_MAX_ERROR_LENGTH = 600
_MAX_PASSES_TO_REST = 4


@dataclass(frozen=True)
class Output:
    """What a command has printed, and what it has cost."""

    text: str
    cost: Cost

    @property
    def json(self) -> Any:
        """The text as JSON."""
        return json.loads(self.text)

    def count_records(self) -> int:
        """Return the number of records of NDJSON or CSV, whose first line is a header."""
        return self.text.count("\n") - 1


@dataclass
class Installation:
    """Runs the commands of one version in its folder.

    Attributes:
        first_run: The id of the run that has loaded all objects.
    """

    executable: Path
    folder: Path
    url: str
    environment: dict[str, str]
    sources: Sources
    first_run: str = field(default="", init=False)

    def run(self, command: str, *, expected: Container[int] = (ExitCode.DONE,)) -> Output:
        """Run ``apply-ledger`` with the arguments in ``command``.

        Raises:
            MissingFeatureError: This version does not accept the arguments.
            WrongResultError: The exit code is not among the ``expected`` ones.
        """
        return self._measure([str(self.executable), *shlex.split(command)], expected)

    def run_python(self, *arguments: str) -> Output:
        """Run ``client.py`` with this version's interpreter."""
        python = self.executable.with_name("python")
        return self._measure([str(python), "-P", str(_CLIENT), *arguments], (ExitCode.DONE,))

    def sync(self, source: str = "netbox", options: str = "") -> Output:
        """Run one pass, which may leave a request."""
        command = f"sync --yes --config-file {source}.yml --output json {options}"
        return self.run(command, expected=(ExitCode.DONE, ExitCode.APPROVAL_MISSING))

    def bring_to_rest(self, source: str = "netbox") -> None:
        """Run passes until one makes no plan, as a schedule does between two edits."""
        for _ in range(_MAX_PASSES_TO_REST):
            if self.sync(source).json["shortcut"]:
                return
        raise WrongResultError(f"The sync {source} still plans after {_MAX_PASSES_TO_REST} passes.")

    def measure_disk_mib(self) -> float:
        """Return the size of the database without its write-ahead log, and of the saved plans and caches."""
        command = ["du", "--summarize", "--total", "--block-size=1K", "--exclude=pg_wal", "ledger", _CACHE_FOLDER]
        # The exit code is 1 if PostgreSQL removes a file meanwhile, but the total is still right.
        sizes = subprocess.run(command, cwd=self.folder, stdout=subprocess.PIPE, text=True, check=False).stdout
        total_kib, _ = sizes.splitlines()[-1].split()
        return int(total_kib) / 1024

    def find_device(self, name: str) -> dict[str, Any] | None:
        """Read a device's id and description from the sandbox."""
        query = f'{{ DcimDevice(name__value: "{name}") {{ edges {{ node {{ id description {{ value }} }} }} }} }}'
        edges = self.query_sandbox(query)["DcimDevice"]["edges"]
        return edges[0]["node"] if edges else None

    def query_sandbox(self, query: str) -> Any:
        """Send GraphQL to the sandbox, and return the data of its answer."""
        response = httpx.post(
            f"{self.url}/graphql",
            json={"query": query},
            headers={"X-INFRAHUB-KEY": TOKEN},
            timeout=REQUEST_TIMEOUT,
            trust_env=False,
        )
        answer = response.raise_for_status().json()
        if answer.get("errors"):
            raise WrongResultError(f"The sandbox has refused a query: {answer['errors']}")
        return answer["data"]

    def _measure(self, command: Sequence[str], expected: Container[int]) -> Output:
        usage, stdout, stderr = (self.folder / name for name in ("usage.json", "stdout.txt", "stderr.txt"))
        launcher = [sys.executable, "-I", "-S", child.__file__, str(usage)]
        rows_before = fetch_row_count(self.url)
        # With files instead of pipes, the command never waits for this process.
        with stdout.open("w") as output, stderr.open("w") as errors:
            exit_code = subprocess.call(
                [*launcher, *command],
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
            )
        if exit_code not in expected:
            printed = stderr.read_text() or stdout.read_text()
            message = f"`{shlex.join(command[1:])}` ended with {exit_code}: {printed[-_MAX_ERROR_LENGTH:]}"
            if exit_code == ExitCode.USAGE:
                raise MissingFeatureError(message)
            raise WrongResultError(message)
        rows = fetch_row_count(self.url) - rows_before
        return Output(stdout.read_text(), Cost(**json.loads(usage.read_text()), rows=rows))


def cache_bytecode(executable: Path, cache: Path) -> None:
    """Compile what a version imports, as installing it would. Otherwise a first command would pay for that."""
    python = executable.with_name("python")
    environment = {"PYTHONPYCACHEPREFIX": str(cache)}
    subprocess.run([python, "-P", _CLIENT, "import-all"], env=environment, check=True)


@contextmanager
def open_installation(executable: Path, shape: Shape, bytecode_cache: Path) -> Iterator[Installation]:
    """Yield an installation that has an empty sandbox, and no ledger yet."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        folder.chmod(0o755)  # For root, PostgreSQL runs under another account.
        schema = folder / "schema.json"
        schema.write_bytes(lzma.decompress(_SCHEMA.read_bytes()))
        url = stack.enter_context(run_sandbox(schema=schema, count_rows=True))
        (folder / "apply-ledger.toml").write_text(_SETTINGS.format(url=url))

        environment = build_environment(folder, url)
        environment["APPLY_LEDGER_CHECKPOINT_KEYS"] = str(folder / "keys")
        environment["PYTHONPYCACHEPREFIX"] = str(bytecode_cache)
        try:
            yield Installation(executable, folder, url, environment, Sources(folder, shape))
        finally:
            # `Installation.run` needs the sandbox, which Ctrl-C has stopped too.
            command = [str(executable), "down", "--force"]
            subprocess.run(command, cwd=folder, env=environment, capture_output=True, check=False)
