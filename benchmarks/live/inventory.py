"""Inputs for the comparison: a real inventory, renamed for each round.

Both programs use the same mapping. infrahub-sync reads the rows through ``jsonl_adapter.py``.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from benchmarks.live.sizes import Sizes
from tests.support.fakes.reader import DATA
from tests.support.plans.inventories import read_rows, sample_library, write_rows
from tests.support.plans.planning import LIBRARY

ADAPTER = Path(__file__).with_name("jsonl_adapter.py")
_NAME_FIELDS = ("name", "slug", "model")


@dataclass(frozen=True, slots=True)
class Inventory:
    """A sync configuration and its rows. ``extract`` takes a scratch folder and returns the folder with the rows."""

    name: str
    configuration: dict[str, Any]
    extract: Callable[[Path], Path]

    @property
    def mapping(self) -> list[dict[str, Any]]:
        """Entries of the mapping."""
        entries: list[dict[str, Any]] = self.configuration["schema_mapping"]
        return entries

    def prepare_rows(self, folder: Path, prefix: str) -> Path:
        """Write the rows under ``folder`` with ``prefix`` added to each name, and return their directory."""
        folder.mkdir(parents=True)
        source_dir, renamed = self.extract(folder), folder / prefix
        renamed.mkdir()
        for endpoint in {entry["mapping"] for entry in self.mapping}:
            rows = read_rows(source_dir / f"{endpoint}.jsonl")
            write_rows(renamed / f"{endpoint}.jsonl", [_add_prefix(row, prefix) for row in rows])
        return renamed

    def write_ledger_config(self, path: Path, rows: Path) -> Path:
        """Write the configuration for apply-ledger."""
        return self._write_config(path, {"name": "jsonl", "settings": {"directory": str(rows)}}, self.configuration)

    def write_sync_config(self, path: Path, rows: Path, *, url: str, token: str) -> Path:
        """Write the configuration for infrahub-sync."""
        source = {"name": "jsonl", "adapter": str(ADAPTER), "settings": {"directory": str(rows)}}
        destination = {"name": "infrahub", "settings": {"url": url, "token": token}}
        return self._write_config(path, source, self.configuration | {"destination": destination})

    @staticmethod
    def _write_config(path: Path, source: dict[str, Any], document: dict[str, Any]) -> Path:
        path.write_text(
            yaml.safe_dump(document | {"source": source}, sort_keys=False, allow_unicode=True), encoding="utf-8"
        )
        return path


def load_device_types(sizes: Sizes) -> Inventory:
    """Return a sample of the device-type library."""
    source_dir = DATA / "devicetype-library/day1"
    return Inventory(
        "device types",
        _load_yaml(LIBRARY),
        lambda folder: sample_library(source_dir, folder / "cut", sizes.device_types),
    )


def _load_yaml(path: Path) -> dict[str, Any]:
    document: dict[str, Any] = yaml.safe_load(path.read_text(encoding="utf-8"))
    return document


def _add_prefix(row: dict[str, Any], prefix: str) -> dict[str, Any]:
    names = [name for name in _NAME_FIELDS if isinstance(row.get(name), str) and row[name]]
    return row | {name: f"{prefix}{row[name]}" for name in names}
