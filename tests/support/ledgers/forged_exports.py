"""Forgeries of an export by an attacker who also updates its manifest."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from ledger.audit.export.layout import describe_file, list_files, read_manifest, write_manifest
from ledger.audit.model.report import Level

Row = dict[str, Any]
Forgery = Callable[[Path, Random], None]


def rewrite_manifest(root: Path, **changes: Any) -> None:
    """Rewrite the manifest to match the current files."""
    manifest = read_manifest(root)
    files = [describe_file(root, path) for path in list_files(root)]
    write_manifest(root, manifest.model_copy(update={"files": files, **changes}))


def edit_rows(path: Path, change: Callable[[list[Row]], Sequence[Mapping[str, Any]]], *, group: int = 10) -> None:
    """Rewrite a Parquet file with changed rows and the same schema."""
    schema = pq.read_schema(path)
    rows = change(pq.read_table(path).to_pylist())
    pq.write_table(pa.Table.from_pylist(list(rows), schema=schema), path, row_group_size=group)


@dataclass(frozen=True, slots=True)
class ForgedExport:
    """A forgery and the level that must detect it."""

    description: str
    forge: Forgery
    level: Level


def _forge_event(row: Row, position: int) -> Row:
    """Return a forged ``operation.applied`` row."""
    return {
        **row,
        "position": position,
        "kind": "operation.applied",
        "event_id": "00000000-0000-4000-8000-000000000000",
    }


def _edit_events(change: Callable[[list[Row], Random], Sequence[Row]]) -> Forgery:
    """Return a forgery that edits the events table and removes the optional NDJSON copy."""

    def forge(root: Path, random: Random) -> None:
        (root / "events.ndjson").unlink(missing_ok=True)
        edit_rows(root / "events.parquet", lambda rows: change(rows, random))

    return forge


def _edit_runs(change: Callable[[list[Row], Random], Sequence[Row]]) -> Forgery:
    return lambda root, random: edit_rows(root / "runs.parquet", lambda rows: change(rows, random))


def _forge_run(row: Row, **changes: str) -> Row:
    """Return a run's row with the same changes in its columns and its commit."""
    commit = {**json.loads(row["commit"]), **changes}
    text = json.dumps(commit, separators=(",", ":"), sort_keys=True, ensure_ascii=False)
    return {**row, **{name: value for name, value in changes.items() if name in row}, "commit": text}


def _add_plan(root: Path, random: Random) -> None:
    """Add a plan that belongs to no run."""
    manifest = read_manifest(root)
    checksum = f"{random.getrandbits(256):064x}"
    shutil.copytree(root / "plans" / random.choice(manifest.plans), root / "plans" / checksum)
    rewrite_manifest(root, plans=sorted([*manifest.plans, checksum]))


def _add_file(root: Path, random: Random) -> None:
    name = random.choice(("notes.txt", "details/0", "plans/readme.md", "events.parquet.bak"))
    path = root / name
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(b"x")


def _prepend_event(rows: list[Row], random: Random) -> list[Row]:
    return [_forge_event(random.choice(rows), -random.randint(0, 10**6)), *rows]


def _insert_negative_position(rows: list[Row], random: Random) -> list[Row]:
    index = random.randint(1, len(rows) - 1)
    return [*rows[:index], _forge_event(rows[index], -random.randint(0, 10**6)), *rows[index:]]


def _duplicate_position(rows: list[Row], random: Random) -> list[Row]:
    index = random.randrange(len(rows))
    return [*rows[: index + 1], _forge_event(rows[index], rows[index]["position"]), *rows[index + 1 :]]


def _append_event(rows: list[Row], random: Random) -> list[Row]:
    return [*rows, _forge_event(rows[-1], rows[-1]["position"] + random.randint(1, 10))]


def _remove_event(rows: list[Row], random: Random) -> list[Row]:
    index = random.randrange(len(rows) - 1)  # Keep the head event.
    return rows[:index] + rows[index + 1 :]


def _change_body(rows: list[Row], random: Random) -> list[Row]:
    index = random.randrange(len(rows))
    return [*rows[:index], {**rows[index], "body": rows[index]["body"] + " "}, *rows[index + 1 :]]


def _duplicate_run(rows: list[Row], random: Random) -> list[Row]:
    index = random.randrange(len(rows))
    return [_forge_run(rows[index], actor="mallory", reason="made up"), *rows]


def _add_run(rows: list[Row], random: Random) -> list[Row]:
    return [*rows, _forge_run(random.choice(rows), run_id="run-made-up")]


def _swap_runs(rows: list[Row], random: Random) -> list[Row]:
    index = random.randrange(len(rows) - 1)
    return [*rows[:index], rows[index + 1], rows[index], *rows[index + 2 :]]


def _move_run(rows: list[Row], random: Random) -> list[Row]:
    index = random.randrange(len(rows))
    return [
        *rows[:index],
        {**rows[index], "committed_position": rows[index]["committed_position"] + 1},
        *rows[index + 1 :],
    ]


FORGERIES = (
    ForgedExport("an event before the first", _edit_events(_prepend_event), Level.POSITIONS),
    ForgedExport("an event with a negative position", _edit_events(_insert_negative_position), Level.POSITIONS),
    ForgedExport("a duplicate position", _edit_events(_duplicate_position), Level.POSITIONS),
    ForgedExport("an event after the head", _edit_events(_append_event), Level.HEAD),
    ForgedExport("a removed event", _edit_events(_remove_event), Level.CHAIN),
    ForgedExport("a changed body", _edit_events(_change_body), Level.CHAIN),
    ForgedExport("a second row of a run", _edit_runs(_duplicate_run), Level.TABLES),
    ForgedExport("an extra run", _edit_runs(_add_run), Level.TABLES),
    ForgedExport("swapped runs", _edit_runs(_swap_runs), Level.TABLES),
    ForgedExport("a changed commit position", _edit_runs(_move_run), Level.TABLES),
    ForgedExport("an extra plan", _add_plan, Level.FILES),
    ForgedExport("an extra file", _add_file, Level.FILES),
)


def forge(root: Path, random: Random) -> ForgedExport:
    """Apply a random forgery and update the manifest."""
    forgery = random.choice(FORGERIES)
    forgery.forge(root, random)
    rewrite_manifest(root)
    return forgery
