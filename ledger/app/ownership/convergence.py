"""Fields that do not converge: a source writes the same value run after run, because the value does not stay."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping
from pathlib import Path

from ledger.app.ownership.views import WriteView
from ledger.plan import read_saved_plan
from ledger.plan.format.canonical import canonical_json_text, same_bytes
from ledger.plan.format.describe import format_object
from ledger.projections.ownership.documents import ObjectWrites
from ledger.store.ledger import Ledger
from ledger.store.queries.records import BindingRow

MIN_REPEATS = 3
"""Two equal writes are normal: the second one reverts a manual edit."""


async def list_not_converging(ledger: Ledger, row: BindingRow) -> list[WriteView]:
    """Return the fields to which the last :data:`MIN_REPEATS` or more runs of a source wrote the same value."""
    objects = await ledger.read_repeated_writes(row.id, MIN_REPEATS)
    views = [describe_write(row, node_id, item, name) for node_id, item in objects.items() for name in item.fields]
    return sorted(views, key=lambda view: (view.kind, canonical_json_text(view.identity)))


def describe_write(row: BindingRow, node_id: str, writes: ObjectWrites, field: str) -> WriteView:
    """Return the last write of one field."""
    write = writes.fields[field]
    return WriteView(
        url=row.url,
        branch=row.branch,
        node_id=node_id,
        kind=writes.kind,
        identity=writes.identity,
        field=field,
        written=write.value,
        source=write.source,
        run_id=write.run_id,
        position=write.position,
        repeats=write.repeats,
    )


async def check_convergence(ledger: Ledger, binding_id: int, run_dir: Path) -> list[str]:
    """Return a warning for each kind and field that a saved plan would rewrite once too often."""
    objects = await ledger.read_repeated_writes(binding_id, MIN_REPEATS - 1)
    return await asyncio.to_thread(_build_warnings, objects, run_dir) if objects else []


def _build_warnings(objects: Mapping[str, ObjectWrites], run_dir: Path) -> list[str]:
    plan = read_saved_plan(run_dir)
    counts: Counter[str] = Counter()
    examples: dict[str, tuple[str, int]] = {}
    for operation in plan.operations:
        writes, values = objects.get(operation.destination_id or ""), operation.field_values
        # An update lists its key even if it does not write it.
        values = {name: value for name, value in values.items() if name not in operation.identity} or values
        for name, write in writes.fields.items() if writes else ():
            if write.source == plan.manifest.source and name in values and same_bytes(values[name], write.value):
                path = f"{operation.kind}.{name}"
                counts[path] += 1
                examples.setdefault(path, (format_object(operation.kind, operation.identity), write.repeats))
    return [
        f"{path} is not converging on {example}{f' and {counts[path] - 1:,} more' if counts[path] > 1 else ''}: the"
        f" last {repeats} runs already wrote this value. Something changes it back, or Infrahub stores it in another"
        " form. Compare the values with `apply-ledger drift`."
        for path, (example, repeats) in sorted(examples.items())
    ]
