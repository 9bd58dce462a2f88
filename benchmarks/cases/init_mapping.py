"""The cost of the mapping that ``init`` writes for NetBox: its first load, and a scheduled pass with one edit.

With ``--baseline``, each version runs its own ``init``, so the ratios compare the code and the mappings together. Each
has its own ledger, its own copy of NetBox, and its own sandbox with the schema library.

A first load is too long to repeat, so both versions make theirs once and at the same time, under the same noise. Its
processor time is that of ``sync``, with the planner and the writer. The versions then take turns at the passes.

By default, the rows are those of the tests. ``BENCH_NETBOX_URL`` and ``BENCH_NETBOX_TOKEN`` copy them from a real
NetBox instead, which is only read.
"""

import json
import os
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import httpx
import psutil

from benchmarks.destination import REQUEST_TIMEOUT, run_sandbox
from benchmarks.generated_mapping import generate_mapping
from benchmarks.installation import THIS_EXECUTABLE, Cost, build_environment, run_command
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved
from benchmarks.netbox_copy import NetBoxCopy, Recording
from benchmarks.worker import Worker, run_worker, sum_descendant_seconds
from producers.config.generated import EXTENSION_FILE
from producers.config_loader import load_configuration
from tests.support.harness.real_writer import TOKEN
from tests.support.servers.rest_source import serve_rows

_OURS, _THEIRS = "this version", "the baseline"


@dataclass(frozen=True)
class _FirstLoad:
    objects: int
    seconds: float
    database_seconds: float


@dataclass
class _Version:
    """An installation that has the files of ``init``, and a sandbox that has its extension."""

    executable: Path
    folder: Path
    environment: dict[str, str]
    netbox: NetBoxCopy
    edits: int = 0

    def run(self, *arguments: str) -> tuple[Cost, str]:
        return run_command(arguments, self.folder, self.environment, executable=self.executable)

    def count_fields(self) -> int:
        config = load_configuration(self.folder / "config.yml").config
        return sum(len(entry.fields) for entry in config.schema_mapping)

    def load(self) -> _FirstLoad:
        (pid_file,) = self.folder.glob("ledger/**/postmaster.pid")
        database = psutil.Process(int(pid_file.read_text().split()[0]))
        before = sum_descendant_seconds(database)
        cost, output = self.run("sync", "--yes", "--output", "json")
        return _FirstLoad(json.loads(output)["run"]["applied"], cost.seconds, sum_descendant_seconds(database) - before)

    def time_edit(self, worker: Worker) -> float:
        worker.time_pass()  # As on a schedule, the edit follows a pass without changes.
        self.edits += 1
        description = f"Edit {self.edits}"
        self.netbox.edit_port(description)
        seconds = worker.time_pass()
        if self._count_ports(description) != 1:
            raise RuntimeError("The pass did not write the edit.")
        return seconds

    def _count_ports(self, description: str) -> int:
        query = f'{{ DcimInterface(description__value: "{description}") {{ count }} }}'
        url, headers = f"{self.environment['INFRAHUB_ADDRESS']}/graphql", {"X-INFRAHUB-KEY": TOKEN}
        response = httpx.post(url, json={"query": query}, headers=headers, timeout=REQUEST_TIMEOUT, trust_env=False)
        return int(response.raise_for_status().json()["data"]["DcimInterface"]["count"])


def measure(options: RunOptions) -> Sequence[Figure]:
    """Run ``init`` and the first load, and then trigger passes with one edited port."""
    recording = _get_recording(options)
    executables = {_OURS: THIS_EXECUTABLE}
    if options.baseline is not None:
        executables[_THEIRS] = options.baseline.absolute()

    with ExitStack() as stack:
        versions = {name: stack.enter_context(_install(path, recording)) for name, path in executables.items()}
        with ThreadPoolExecutor() as pool:
            loads = dict(zip(versions, pool.map(_Version.load, versions.values()), strict=True))

        figures = []
        edits = {}
        for name, version in versions.items():
            figures += _describe_size(name, version, loads[name])
            worker = stack.enter_context(run_worker(version.executable, version.folder, version.environment, "netbox"))
            edits[name] = partial(version.time_edit, worker)
        run_interleaved(1, edits)  # The first edit also reads back the whole first load.
        passes = run_interleaved(options.rounds, edits)

    client = {name: (load.seconds,) for name, load in loads.items()}
    database = {name: (load.database_seconds,) for name, load in loads.items()}
    return [
        *figures,
        _compare("first load", client, Target("at most", 1.2)),
        _compare("first load, in PostgreSQL", database),
        _compare("scheduled pass with one edit", passes, Target("at most", 0.7)),
    ]


def _get_recording(options: RunOptions) -> Recording:
    if url := os.environ.get("BENCH_NETBOX_URL"):
        recording = Recording.fetch(url.rstrip("/"), os.environ["BENCH_NETBOX_TOKEN"])
    else:
        recording = Recording.load()
    return recording.drop_unused_ports() if options.smoke else recording


@contextmanager
def _install(executable: Path, recording: Recording) -> Iterator[_Version]:
    netbox = NetBoxCopy(recording)
    with tempfile.TemporaryDirectory() as name, serve_rows(netbox):
        folder = Path(name)
        folder.chmod(0o755)  # For root, PostgreSQL runs under another account.
        source_variables = {"NETBOX_URL": netbox.url, "NETBOX_TOKEN": netbox.token}
        schema = generate_mapping(folder, source_variables, executable)
        with run_sandbox(schema=schema) as url:
            version = _Version(executable, folder, build_environment(folder, url) | source_variables, netbox)
            try:
                version.run("migrate")  # Creating the database is no part of the first load.
                yield version
            finally:
                version.run("down")


def _describe_size(name: str, version: _Version, load: _FirstLoad) -> list[Figure]:
    extension_kb = (version.folder / EXTENSION_FILE).stat().st_size / 1000
    return [
        Figure(f"{name}: writes of the first load", Series(name, "objects", (load.objects,))),
        Figure(f"{name}: mapped fields", Series(name, "fields", (version.count_fields(),))),
        Figure(f"{name}: size of the extension", Series(name, "kB", (extension_kb,))),
    ]


def _compare(name: str, seconds: Mapping[str, tuple[float, ...]], target: Target | None = None) -> Figure:
    ours = Series(_OURS, "s", seconds[_OURS])
    if _THEIRS not in seconds:
        return Figure(name, ours)
    return compute_ratio(name, ours, Series(_THEIRS, "s", seconds[_THEIRS]), target)


CASE = Case("init-mapping", "a first load and a scheduled edit, with init's mapping of NetBox", measure)
