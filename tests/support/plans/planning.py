"""Helpers for planning against an in-memory destination."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import yaml

from ledger.plan.model import PlannedOperation
from ledger.plan.read import load_plan_artifact
from producers.config.model import LoadedConfiguration
from producers.config_loader import load_configuration
from producers.planner.decisions import Decisions
from producers.planner.request import LedgerState, PlanOptions, PlanRequest
from producers.planner.result import Plan
from producers.planner.sync import make_plan
from tests.support.fakes.reader import DATA, FakeDestination

Rows = dict[str, list[dict[str, Any]]]
"""Source rows by endpoint."""

NETBOX = DATA / "configs" / "netbox-demo.config.yml"
LIBRARY = DATA / "configs" / "devicetype-library.config.yml"


class SteppingClock:
    """A clock that advances one second per call."""

    def __init__(self) -> None:
        self._now = datetime(2026, 7, 26, 18, 4, tzinfo=UTC)

    def __call__(self) -> datetime:
        self._now += timedelta(seconds=1)
        return self._now


CLOCK = SteppingClock()


def build_request(reader: Any, root: Path, *, ledger_position: int = 0, **options: Any) -> PlanRequest:
    """Build a request from the fields of ``PlanOptions``, ``LedgerState`` and ``Decisions``."""
    decided = {name: options.pop(name) for name in (field.name for field in fields(Decisions)) if name in options}
    options.setdefault("decisions", Decisions(**decided))
    known = {name: options.pop(name) for name in (field.name for field in fields(LedgerState)) if name in options}
    return PlanRequest(reader, root, PlanOptions(**options), LedgerState(position=ledger_position, **known), CLOCK)


async def plan(loaded: LoadedConfiguration, destination: FakeDestination, root: Path, **options: Any) -> Plan:
    """Make a plan with these options."""
    return await make_plan(loaded, build_request(destination, root, **options), environ={})


def netbox(day: str = "day0") -> LoadedConfiguration:
    """Load the NetBox demo configuration for ``day0`` or ``day1``."""
    loaded = load_configuration(NETBOX, source_settings={"directory": f"../netbox-demo-data/{day}"})
    if day == "day0":
        return loaded
    # These plans have no ledger to say that the values which day 1 clears came from day 0.
    return replace(loaded, config=loaded.config.model_copy(update={"on_drift": "overwrite"}))


def library() -> LoadedConfiguration:
    """Load the device-type library configuration."""
    return load_configuration(LIBRARY)


def edit_config(
    path: Path, folder: Path, edit: Callable[[dict[str, Any]], None], *, day: str = "day0"
) -> LoadedConfiguration:
    """Load an edited copy of a real configuration that still reads the real data."""
    document = yaml.safe_load(path.read_text())
    # Copy deeply, because YAML anchors make entries share lists.
    document["schema_mapping"] = json.loads(json.dumps(document["schema_mapping"]))
    directory = "devicetype-library/day1" if path == LIBRARY else f"netbox-demo-data/{day}"
    document["source"]["settings"]["directory"] = str(DATA / directory)
    edit(document)
    copy = folder / path.name
    copy.write_text(yaml.safe_dump(document, sort_keys=False, allow_unicode=True))
    return load_configuration(copy)


def entries(document: Mapping[str, Any], kind: str) -> list[dict[str, Any]]:
    """Return the mapping entries of a kind."""
    return [entry for entry in document["schema_mapping"] if entry["name"] == kind]


def operations(run: Plan) -> tuple[PlannedOperation, ...]:
    """Return the stored operations of a plan."""
    return tuple(load_plan_artifact(run.run_dir).operations)


def write_config(
    folder: Path,
    rows: Mapping[str, Sequence[Mapping[str, Any]]],
    mapping: Sequence[Mapping[str, Any]],
    *,
    name: str = "small",
    **keys: Any,
) -> LoadedConfiguration:
    """Write source rows and a configuration for them, and load it."""
    data = folder / "rows"
    data.mkdir(parents=True, exist_ok=True)
    for endpoint, items in rows.items():
        lines = [json.dumps(item, ensure_ascii=False) for item in items]
        (data / f"{endpoint}.jsonl").write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
    document = {
        "name": name,
        "source": {"name": "jsonl", "settings": {"directory": "rows"}},
        "destination": {"name": "infrahub", "settings": {"url": "http://infrahub.example:8000"}},
        "schema_mapping": list(mapping),
        **keys,
    }
    path = folder / f"{name}.yml"
    path.write_text(yaml.safe_dump(document, sort_keys=False, allow_unicode=True), encoding="utf-8")
    return load_configuration(path)


def entry(
    kind: str, endpoint: str, identifiers: Sequence[str], *fields: Mapping[str, Any], **keys: Any
) -> dict[str, Any]:
    """Return a mapping entry."""
    return {"name": kind, "mapping": endpoint, "identifiers": list(identifiers), "fields": list(fields), **keys}


def mapped(name: str, path: str | None = None, reference: str | None = None) -> dict[str, Any]:
    """Return a field mapping."""
    field = {"name": name, "mapping": path or name}
    return field if reference is None else {**field, "reference": reference}
