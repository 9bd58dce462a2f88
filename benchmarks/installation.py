"""An installation of apply-ledger that keeps an inventory of any size in sync with a sandbox.

Creating 100,000 objects one request at a time would take very long. So the sandbox starts with the objects, and the
first sync only claims them. The inventory has manufacturers, their device types, and 24 ports for each of those.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import count, islice
from pathlib import Path
from typing import Any, Literal

import yaml

from benchmarks.destination import run_sandbox
from scripts.servers.sandbox.store.store import SandboxStore
from tests.support.harness.real_writer import TOKEN

THIS_EXECUTABLE = Path(sys.executable).with_name("apply-ledger")

_MAKER, _TYPE, _PORT = "OrganizationManufacturer", "DcimDeviceType", "DcimInterfaceTemplate"
_TYPES_PER_MAKER, _PORTS_PER_TYPE = 40, 24
_EDITED_FIELDS = {"device type": (2, "comments"), "port": (3, "description"), "ports in turn": (3, "description")}
"""The row id and the field that an edit changes."""
_PEER_KINDS = {"manufacturer": _MAKER, "device_type": _TYPE}
_IDENTIFIERS = {_MAKER: ["name"], _TYPE: ["manufacturer", "name"], _PORT: ["device_type", "name"]}
_MAXRSS_PER_MIB = 1024 * 1024 if sys.platform == "darwin" else 1024


@dataclass(frozen=True)
class Cost:
    """The processor time in seconds and the peak memory in MiB of one command, without those of the servers."""

    seconds: float
    peak_mib: float


@dataclass
class Installation:
    """A source of ``size`` rows, with its sandbox and its embedded ledger."""

    folder: Path
    url: str
    size: int
    edited: Literal["device type", "port", "ports in turn"] = "port"
    edits: int = 0

    @property
    def environment(self) -> dict[str, str]:
        """The variables with which the executable runs in ``folder``."""
        return build_environment(self.folder, self.url)

    def sync(self) -> Cost:
        """Run one pass, without touching the source."""
        return self.run("sync", "--config-file", "config.yml", "--yes")

    def sync_one_change(self) -> Cost:
        """Edit one row, and run a pass."""
        self.edits += 1
        self.write_rows()
        return self.sync()

    def write_rows(self) -> None:
        """Write the source. One field of its first device type, or of that type's ports, depends on ``edits``."""
        edited_id, edited_field = _EDITED_FIELDS[self.edited]
        turns = _PORTS_PER_TYPE if self.edited == "ports in turn" else 1
        latest_edits = range(1, self.edits + 1)[-turns:]
        edit_of_row = {edited_id + edit % turns: edit for edit in latest_edits}
        with ExitStack() as stack:
            files = {kind: stack.enter_context((self.folder / f"{kind}.jsonl").open("w")) for kind in _IDENTIFIERS}
            for kind, row_id, fields in islice(_iter_objects(), self.size):
                row = {"id": row_id, **fields}
                if row_id in edit_of_row:
                    row[edited_field] = f"edit {edit_of_row[row_id]}"
                files[kind].write(json.dumps(row) + "\n")

    def run(self, *arguments: str) -> Cost:
        """Run a command.

        Raises:
            RuntimeError: Its exit status was not zero.
        """
        cost, _ = run_command(arguments, self.folder, self.environment)
        return cost


def build_environment(folder: Path, url: str) -> dict[str, str]:
    """Return the variables of an installation that has its ledger in ``folder``, and its sandbox at ``url``."""
    return {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "INFRAHUB_ADDRESS": url,
        "INFRAHUB_API_TOKEN": TOKEN,
        "APPLY_LEDGER_DATA_DIR": str(folder / "ledger"),
    }


def run_command(
    arguments: Sequence[str],
    folder: Path,
    environment: Mapping[str, str],
    *,
    executable: Path = THIS_EXECUTABLE,
    expected: Container[int] = (0,),
) -> tuple[Cost, str]:
    """Run apply-ledger in a folder, and return its cost and its standard output.

    Raises:
        RuntimeError: Its exit status was not among the ``expected`` ones.
    """
    command = [str(executable), *arguments]
    output, errors = folder / "output.txt", folder / "errors.txt"
    with output.open("w") as stdout, errors.open("w") as stderr:
        process = subprocess.Popen(command, cwd=folder, env=environment, stdout=stdout, stderr=stderr)
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode not in expected:
        printed = output.read_text() + errors.read_text()
        raise RuntimeError(f"{' '.join(command)} ended with status {process.returncode}:\n{printed}")
    return Cost(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / _MAXRSS_PER_MIB), output.read_text()


@contextmanager
def open_installation(size: int) -> Iterator[Installation]:
    """Yield an installation whose source claims ``size`` objects, at least 3. Its caches are filled."""
    with open_new_installation(size, existing=size) as installation:
        installation.sync()
        yield installation


@contextmanager
def open_new_installation(size: int, *, existing: int) -> Iterator[Installation]:
    """Yield an installation that has never synced its ``size`` rows. Its sandbox has the first ``existing`` objects."""
    with tempfile.TemporaryDirectory() as name, run_sandbox(fill=partial(_fill_sandbox, existing)) as url:
        folder = Path(name)
        folder.chmod(0o755)  # For root, PostgreSQL runs under another account.
        (folder / "config.yml").write_text(yaml.safe_dump(_build_configuration()))
        installation = Installation(folder, url, size)
        installation.write_rows()
        try:
            yield installation
        finally:
            installation.run("down")


def _iter_objects() -> Iterator[tuple[str, int, dict[str, Any]]]:
    """Yield the kind, row id and fields of an endless inventory. Ids start at 1."""
    ids = count(1)
    while True:
        maker = next(ids)
        yield _MAKER, maker, {"name": f"Maker {maker}", "description": "A manufacturer"}
        for _ in range(_TYPES_PER_MAKER):
            model = next(ids)
            fields = {"name": f"Model {model}", "part_number": f"P-{model}", "height": 1, "comments": "A switch"}
            yield _TYPE, model, {"manufacturer": {"id": maker}, **fields}
            for port in range(_PORTS_PER_TYPE):
                fields = {"name": f"Ethernet{port}", "label": str(port), "mgmt_only": False, "description": "A port"}
                yield _PORT, next(ids), {"device_type": {"id": model}, **fields}


def _fill_sandbox(size: int, store: SandboxStore) -> None:
    node_ids: dict[int, str] = {}
    for kind, row_id, fields in islice(_iter_objects(), size):
        peers = {name: node_ids[fields[name]["id"]] for name in fields.keys() & _PEER_KINDS.keys()}
        node_ids[row_id] = store.create(kind, fields | peers)


def _build_configuration() -> dict[str, Any]:
    entries = []
    for kind, _, example in islice(_iter_objects(), len(_IDENTIFIERS)):
        fields = [{"name": name, "mapping": name} for name in example]
        for field in fields:
            if field["name"] in _PEER_KINDS:
                field["reference"] = _PEER_KINDS[field["name"]]
        entries.append({"name": kind, "mapping": kind, "identifiers": _IDENTIFIERS[kind], "fields": fields})
    return {
        "name": "inventory",
        "source": {"name": "jsonl", "settings": {"directory": "."}},
        "destination": {"name": "infrahub"},
        "incremental": {"full_resync_every": 0},  # Otherwise some rounds would measure a full read.
        "schema_mapping": entries,
    }
