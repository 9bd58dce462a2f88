"""Planning time compared with a plain diffsync diff of the same objects.

The source is several renamed copies of the device-type library, and about a tenth of it differs at the destination. The
baseline loads and maps both sides and calls ``diff_from``. It validates nothing and writes nothing.
"""

import asyncio
import json
import logging
import time
import uuid
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import structlog
import yaml
from diffsync import Adapter, DiffSyncModel

from benchmarks.memory import do_nothing, run_in_subprocess
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved
from ledger.core.binding import DestinationBinding
from ledger.core.schema import DestinationSchema
from ledger.infrahub.authors import Authors, EditedField
from ledger.infrahub.nodes import FieldSelection, ObservedObject, PeerPointer, Protection
from ledger.infrahub.reader import InfrahubReader
from ledger.ownership.rules import Ownership
from ledger.plan.manifest import Account
from ledger.plan.read import load_plan_artifact
from producers.config.model import LoadedConfiguration
from producers.config.paths import get_path_value
from producers.config.transforms import apply_transforms
from producers.config_loader import load_configuration
from producers.planner.extract.mapping import CompiledMapping, compile_mapping
from producers.planner.request import LedgerState, PlanOptions, PlanRequest
from producers.planner.result import Plan
from producers.planner.sync import make_plan
from tests.support.fakes.reader import DATA, real_schema

_LIBRARY = DATA / "devicetype-library" / "day1"
_CONFIGURATION = DATA / "configs" / "devicetype-library.config.yml"
_ROWS, _DESTINATION, _WORK = "rows", "destination", "work"
_NAME_FIELDS = {"id", "name", "model", "slug"}
_CHANGE_EVERY, _OMIT_EVERY = 20, 21


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure the time and peak memory of the planner and the baseline."""
    copies, max_device_types = options.choose_size(6, 1), options.choose_size(1_000_000, 5)
    rows = run_in_subprocess(write_inputs, options.scratch, copies, max_device_types)[0]
    peaks: dict[str, list[float]] = {"plan": [], "bare": []}

    def time_variant(name: str) -> float:
        (seconds, count), peak = run_in_subprocess(_VARIANTS[name], options.scratch)
        if count != rows:
            raise RuntimeError(f"{name} saw {count} of {rows} objects")
        peaks[name].append(peak)
        return seconds

    seconds = run_interleaved(options.rounds, {name: partial(time_variant, name) for name in _VARIANTS})
    _, idle_peak = run_in_subprocess(do_nothing)
    return [
        compute_ratio(
            f"plan of {rows:,} rows ÷ bare diffsync diff of the same objects, both with loading",
            Series("make_plan: both sides read, artifact and snapshots on disk", "s", seconds["plan"]),
            Series("json.loads, DiffSyncModel, Adapter.add of both sides, diff_from", "s", seconds["bare"]),
            Target("at most", 1.5),
        ),
        Figure(
            "peak memory of the planner",
            Series("peak memory", "MiB", tuple(peaks["plan"])),
            details=(
                Series("diffsync baseline", "MiB", tuple(peaks["bare"])),
                Series("idle interpreter", "MiB", (idle_peak,)),
            ),
        ),
    ]


def write_inputs(scratch: Path, copies: int, max_device_types: int) -> int:
    """Write the source rows and the destination's objects, and return the number of rows."""
    (scratch / _ROWS).mkdir()
    types = {row["id"] for row in _read_rows(_LIBRARY / "dcim.device-types.jsonl")[:max_device_types]}
    total = 0
    for path in sorted(_LIBRARY.glob("*.jsonl")):
        rows = [row for row in _read_rows(path) if row.get("device_type", {"id": None})["id"] in {None, *types}]
        if "device-types" in path.name:
            rows = [row for row in rows if row["id"] in types]
        with (scratch / _ROWS / path.name).open("w", encoding="utf-8") as file:
            for copy in range(copies):
                for row in rows:
                    file.write(json.dumps(_copy_row(row, copy), ensure_ascii=False) + "\n")
                    total += 1
    run = asyncio.run(run_planner(scratch, destination="empty"))
    _write_destination(scratch / _DESTINATION, run)
    return total


def _read_rows(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text(encoding="utf-8").split("\n")[:-1]]


def _copy_row(row: dict[str, Any], copy: int) -> dict[str, Any]:
    return {name: _add_suffix(name, value, copy) for name, value in row.items()} if copy else row


def _add_suffix(name: str, value: Any, copy: int) -> Any:
    if name in _NAME_FIELDS and isinstance(value, str):
        return f"{value}-{copy}"
    if name in ("manufacturer", "device_type"):
        return {**value, "id": f"{value['id']}-{copy}"}
    return value


def _write_destination(folder: Path, run: Plan) -> None:
    """Write the objects that ``run`` would create, with about 5% changed and 5% missing."""
    folder.mkdir()
    files: dict[str, list[str]] = {}
    for number, operation in enumerate(load_plan_artifact(run.run_dir).operations):
        leaf = operation.kind.endswith("Template")
        if leaf and number % _OMIT_EVERY == 0:
            continue
        payload = dict(operation.payload or {})
        if leaf and number % _CHANGE_EVERY == 0:
            payload["label"] = "relabelled"
        one = {
            reference.field: [reference.peer_kind, _derive_node_id(reference.peer_kind, reference.peers[0])]
            for reference in operation.relationships or ()
        }
        record = {"id": _derive_node_id(operation.kind, operation.identity), "attributes": payload, "one": one}
        files.setdefault(operation.kind, []).append(json.dumps(record, ensure_ascii=False))
    for kind, lines in files.items():
        (folder / f"{kind}.jsonl").write_text("\n".join(lines) + "\n", encoding="utf-8")


def _derive_node_id(kind: str, identity: Mapping[str, Any]) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_URL, json.dumps([kind, identity], sort_keys=True)))


class FileDestination(InfrahubReader):
    """A destination that streams from files, so that it does not add to the measured memory."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._schema: DestinationSchema = real_schema()
        self._watch = None

    @property
    def binding(self) -> DestinationBinding:
        return DestinationBinding(url="http://infrahub.example:8000", branch="main")

    async def schema(self) -> DestinationSchema:
        return self._schema

    async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
        return {kind: sum(1 for _ in self._read_lines(kind)) for kind in kinds}

    async def find(
        self, kind: str, fields: FieldSelection, filters: Mapping[str, Sequence[Any]]
    ) -> list[ObservedObject]:
        raise NotImplementedError("the benchmark reads in full and plans no deletes")

    async def is_default_branch(self) -> bool:
        return True

    async def read_timestamps(self, kind: str) -> dict[str, str | None]:
        return {item.id: None async for item in self.read(kind, FieldSelection())}

    async def read_revision(self) -> str:
        return "1"  # Measure the cost of filling the cache too.

    async def find_account(self, name: str, *, group: bool) -> Account | None:
        return None

    async def read_authors(self, edits: Sequence[EditedField]) -> Authors:
        return {}

    async def read_protections(
        self, kind: str, fields: Mapping[str, Sequence[str]], *, exclude_owner: str | None
    ) -> list[Protection]:
        return []

    def _read_lines(self, kind: str) -> Iterator[str]:
        path = self._folder / f"{kind}.jsonl"
        if path.exists():
            with path.open(encoding="utf-8") as file:
                yield from file

    def iter_objects(self, kind: str, fields: FieldSelection) -> Iterator[ObservedObject]:
        """Yield the objects of a kind, with defaults for unset attributes."""
        attributes = self._schema.kinds[kind].attributes
        for line in self._read_lines(kind):
            record = json.loads(line)
            stored, one = record["attributes"], record["one"]
            yield ObservedObject(
                kind=kind,
                id=record["id"],
                attributes={name: stored.get(name, attributes[name].default) for name in fields.attributes},
                one={name: PeerPointer(*one[name]) if name in one else None for name in fields.one},
                many=dict.fromkeys(fields.many, ()),
                inherited=tuple(
                    n
                    for n in fields.attributes
                    if n in fields.origins and stored.get(n) is None and attributes[n].default is not None
                ),
            )

    async def read(self, kind: str, fields: FieldSelection) -> AsyncIterator[ObservedObject]:
        for item in self.iter_objects(kind, fields):
            yield item


def time_plan(scratch: Path) -> tuple[float, int]:
    """Return the duration of planning in seconds, and the number of objects."""
    real_schema()  # The baseline does not time parsing it either.
    started = time.perf_counter()
    run = asyncio.run(run_planner(scratch))
    return time.perf_counter() - started, sum(run.counts.values())


async def run_planner(scratch: Path, *, destination: str = _DESTINATION, ownership: Ownership | None = None) -> Plan:
    """Plan the rows in ``scratch`` against the objects in its folder ``destination``."""
    silence_logs()
    return await make_plan(
        _write_configuration(scratch),
        PlanRequest(
            FileDestination(scratch / destination),
            scratch / _WORK,
            PlanOptions(allow_rowcount_drop=True, full_extract=True),
            LedgerState(ownership=ownership or Ownership()),
        ),
        environ={},
    )


def _write_configuration(scratch: Path) -> LoadedConfiguration:
    document = yaml.safe_load(_CONFIGURATION.read_text(encoding="utf-8"))
    document["source"]["settings"]["directory"] = str(scratch / _ROWS)
    path = scratch / "library.yml"
    path.write_text(yaml.safe_dump(document), encoding="utf-8")
    return load_configuration(path)


def time_diff(scratch: Path) -> tuple[float, int]:
    """Return the duration of the baseline diff in seconds, and the number of objects."""
    silence_logs()
    destination = FileDestination(scratch / _DESTINATION)
    started = time.perf_counter()
    mapping = compile_mapping(_write_configuration(scratch).config, real_schema())
    models = {kind: _build_model(mapping, kind) for kind in mapping.kinds}
    desired, observed = (type(name, (Adapter,), {**models, "top_level": list(models)})() for name in ("Wanted", "Seen"))
    rows: dict[str, str] = {}
    nodes: dict[str, str] = {}
    for kind, model in models.items():
        for row_id, fields in _iter_source_fields(scratch, mapping, kind, rows):
            item = model(**fields)
            rows[row_id] = item.get_unique_id()
            desired.add(item)
        for node in destination.iter_objects(kind, mapping.select_fields(kind)):
            one = {name: None if pointer is None else nodes[pointer.id] for name, pointer in node.one.items()}
            item = model(**node.attributes, **one)
            nodes[node.id] = item.get_unique_id()
            observed.add(item)
    diff = observed.diff_from(desired)
    return time.perf_counter() - started, len(list(diff.get_children()))


def _build_model(mapping: CompiledMapping, kind: str) -> type[DiffSyncModel]:
    plan = mapping.kinds[kind]
    attributes = [name for name in plan.fields if name not in plan.identifiers]
    return type(
        kind,
        (DiffSyncModel,),
        {
            "__module__": __name__,
            "__annotations__": {**dict.fromkeys(plan.identifiers, str), **dict.fromkeys(attributes, Any)},
            **dict.fromkeys(attributes),
            "_modelname": kind,
            "_identifiers": plan.identifiers,
            "_attributes": tuple(attributes),
        },
    )


def _iter_source_fields(
    scratch: Path, mapping: CompiledMapping, kind: str, rows: Mapping[str, str]
) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the id and mapped fields of each row. References become diffsync unique ids."""
    (entry,) = mapping.kinds[kind].entries
    attribute_schemas = mapping.schema.kinds[kind].attributes
    with (scratch / _ROWS / f"{entry.endpoint}.jsonl").open(encoding="utf-8") as file:
        for line in file:
            row = json.loads(line)
            changed = apply_transforms(entry.transforms, row) if entry.transforms else row
            fields: dict[str, Any] = {}
            for plan in entry.fields:
                value = get_path_value(changed, plan.path)
                if plan.reference is not None:
                    fields[plan.name] = rows[value["id"]]
                elif isinstance(value, str | int | float | bool):
                    fields[plan.name] = value
                else:
                    fields[plan.name] = attribute_schemas[plan.name].default
            yield row["id"], fields


def silence_logs() -> None:
    """Suppress diffsync's log output, which would distort the timing."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))


_VARIANTS = {"plan": time_plan, "bare": time_diff}

CASE = Case(
    "plan-rows",
    "planning 105,000 rows compared with a plain diffsync diff",
    measure,
)
