"""Corpus cases for corrupt, replaced and oversized snapshots."""

from __future__ import annotations

import io
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tests.security.fuzz.artifacts.corpus.damage import Damage, DamageCase, on_artifact, on_bytes
from tests.security.fuzz.artifacts.corpus.files import (
    dangling_link,
    link_to,
    listening_socket,
    loop,
    pipe,
    replace_with,
    sparse,
)
from tests.security.fuzz.artifacts.files import Artifact, seal
from tests.security.fuzz.artifacts.plans import SNAPSHOT

_UNREADABLE = "PlanArtifactUnreadableError"


def _bytes(change: Callable[[bytes], bytes]) -> Damage:
    return on_bytes(SNAPSHOT, change)


def with_record(**changes: Any) -> Damage:
    """Change the snapshot's manifest record and fix the checksum."""

    def change(start: Artifact) -> Artifact:
        (record,) = start.document["source_snapshot"]
        return seal(start, source_snapshot=[{**record, **changes}])

    return on_artifact(change)


def with_table(table: Callable[[], pa.Table], **options: Any) -> Damage:
    """Replace the snapshot with another Parquet table."""

    def change(start: Artifact) -> Artifact:
        file = io.BytesIO()
        pq.write_table(table(), file, **options)
        return replace(start, snapshots={SNAPSHOT: file.getvalue()})

    return on_artifact(change)


def _duplicate_columns() -> pa.Table:
    return pa.Table.from_arrays([pa.array([1])] * 2, names=["a", "a"])


def _invalid_utf8() -> pa.Array:
    return pa.array([b"\xff"]).view(pa.string())


def _one_column(values: Any) -> Callable[[], pa.Table]:
    return lambda: pa.table({"name": values() if callable(values) else values})


def _nested(depth: int) -> pa.Array:
    array = pa.array([1])
    for _ in range(depth):
        array = pa.ListArray.from_arrays(pa.array([0, 1], pa.int32()), array)
    return array


def _eight_gibibytes() -> pa.Array:
    """Return 1,000 rows that share one 8 MiB string."""
    text = pa.array(["x" * (8 * 1024 * 1024)])
    return pa.DictionaryArray.from_arrays(pa.array([0] * 1_000, pa.int32()), text)


_BOMB = with_table(
    _one_column(_eight_gibibytes),
    compression="zstd",
    dictionary_pagesize_limit=64 * 1024 * 1024,
    store_schema=False,
    write_statistics=False,
)
_FINDING = "source_snapshot"

SNAPSHOTS = (
    DamageCase("half a snapshot", _bytes(lambda data: data[: len(data) // 2]), _FINDING),
    DamageCase("a snapshot without a byte", _bytes(lambda data: b""), _FINDING),
    DamageCase("a snapshot of zeros", _bytes(lambda data: b"\x00" * 4096), _FINDING),
    DamageCase("a footer without a table", _bytes(lambda data: b"PAR1" + b"\xff" * 8 + b"PAR1"), "source_snapshot"),
    DamageCase(
        "a footer of four GiB",
        _bytes(lambda data: data[:-8] + b"\xff\xff\xff\xff" + b"PAR1"),
        "source_snapshot",
    ),
    DamageCase("no snapshot", lambda run: (run / SNAPSHOT).unlink(), _FINDING),
    DamageCase("another digest", with_record(digest="0" * 64), _FINDING),
    DamageCase("another number of rows", with_record(row_count=3), _FINDING),
    DamageCase("true as the number of rows", with_record(row_count=True), _FINDING),
    DamageCase("an unknown key of a snapshot", with_record(note="x"), "manifest"),
    DamageCase("a path upwards", with_record(path="A/../../../etc/passwd"), _FINDING),
    DamageCase("an absolute path", with_record(path="/etc/passwd"), _FINDING),
    DamageCase("a path with a zero byte", with_record(path="A/x\u0000y"), "format_version"),
    DamageCase("a path of the other side", with_record(path="B/BuiltinTag.parquet"), _FINDING),
    DamageCase("a path of a hundred thousand parts", with_record(path="A/" + "a/" * 100_000 + "a"), _FINDING),
    DamageCase("a path of escapes", with_record(path="A/\x1b[2J\u202e"), _FINDING),
    DamageCase("a directory as snapshot", replace_with(SNAPSHOT, Path.mkdir), _UNREADABLE, _UNREADABLE),
    DamageCase("a pipe as snapshot", replace_with(SNAPSHOT, pipe), _UNREADABLE, _UNREADABLE),
    DamageCase("a socket as snapshot", replace_with(SNAPSHOT, listening_socket), _UNREADABLE, _UNREADABLE),
    DamageCase("a loop as snapshot", replace_with(SNAPSHOT, loop), _UNREADABLE, _UNREADABLE),
    DamageCase("a link to nothing as snapshot", replace_with(SNAPSHOT, dangling_link), _UNREADABLE, _UNREADABLE),
    DamageCase("a device as snapshot", replace_with(SNAPSHOT, link_to("/dev/zero")), _FINDING),
    DamageCase("a snapshot of one TiB", replace_with(SNAPSHOT, sparse), _FINDING),
    DamageCase("other columns", with_table(_one_column(pa.array(["prod", "é"]))), _FINDING),
    DamageCase(
        "two columns of one name",
        with_table(_duplicate_columns),
        "source_snapshot",
    ),
    DamageCase("a time out of range", with_table(_one_column(pa.array([2**62], pa.timestamp("us")))), _FINDING),
    DamageCase("a day out of range", with_table(_one_column(pa.array([2**31 - 1], pa.date32()))), _FINDING),
    DamageCase(
        "a zone that is unknown", with_table(_one_column(pa.array([1], pa.timestamp("us", "Foo/Bar")))), _FINDING
    ),
    DamageCase("NaN in a snapshot", with_table(_one_column(pa.array([float("nan")]))), _FINDING),
    DamageCase("bytes in a snapshot", with_table(_one_column(pa.array([b"\xff"]))), _FINDING),
    DamageCase(
        "text that is not UTF-8",
        with_table(_one_column(_invalid_utf8)),
        "source_snapshot",
    ),
    DamageCase("sixty levels of lists", with_table(_one_column(lambda: _nested(60))), _FINDING),
    DamageCase("three hundred levels of lists", with_table(_one_column(lambda: _nested(300))), _FINDING),
    DamageCase(
        "25 million rows in a few bytes",
        with_table(_one_column(lambda: pa.nulls(25_000_000, pa.int8()))),
        "source_snapshot",
    ),
    DamageCase("eight GiB in 512 bytes", _BOMB, _FINDING),
)
