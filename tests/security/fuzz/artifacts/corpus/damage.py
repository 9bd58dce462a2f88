"""Functions that damage a valid run directory."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from tests.security.fuzz.artifacts.files import Artifact, decode_lines, encode, encode_lines, seal
from tests.security.fuzz.artifacts.plans import operations, record
from tests.security.fuzz.artifacts.repairs import rewrite

Damage = Callable[[Path], None]


@dataclass(frozen=True, slots=True)
class DamageCase:
    """One kind of damage, with the finding and error that it must cause."""

    name: str
    damage: Damage
    finding: str
    refusal: str = "RunRefusedError"


def on_bytes(file: str, change: Callable[[bytes], bytes]) -> Damage:
    """Change the bytes of one file and nothing else."""

    def damage(run_dir: Path) -> None:
        (run_dir / file).write_bytes(change((run_dir / file).read_bytes()))

    return damage


def on_artifact(change: Callable[[Artifact], Artifact]) -> Damage:
    """Change the artifact as a whole."""

    def damage(run_dir: Path) -> None:
        change(Artifact.load(run_dir)).write(run_dir)

    return damage


def with_operations(data: bytes, **changes: Any) -> Damage:
    """Replace the operations, drop the coverage and fix the manifest."""
    return on_artifact(lambda start: seal(replace(start, operations=data, coverage=None), coverage=..., **changes))


def with_records(*records: Any, **changes: Any) -> Damage:
    """Replace the operations with these records."""
    return with_operations(encode_lines(list(records)), **changes)


def with_line(text: bytes) -> Damage:
    """Replace the operations with one raw line."""
    return with_operations(text + b"\n")


def with_value(value: bytes) -> Damage:
    """Replace the operations with one create whose description is this raw JSON."""
    return with_line(TAG_LINE.replace(b'"@"', value))


def with_manifest(**changes: Any) -> Damage:
    """Change manifest keys and fix the checksum. A value of ``...`` removes a key."""
    return on_artifact(lambda start: seal(start, **changes))


def with_coverage(change: Callable[[list[Any]], list[Any]]) -> Damage:
    """Change the coverage records and fix the manifest."""
    return on_artifact(lambda start: seal(replace(start, coverage=encode_lines(change(decode_lines(start.coverage))))))


def with_coverage_bytes(change: Callable[[bytes], bytes]) -> Damage:
    """Change the coverage bytes and fix the manifest."""
    return on_artifact(lambda start: seal(replace(start, coverage=change(start.coverage or b""))))


def with_changes(index: int, **changes: Any) -> Damage:
    """Change keys of one operation and fix its id and position."""

    def change(start: Artifact) -> Artifact:
        records = operations()
        merged = {**records[index], **changes}
        records[index] = {name: value for name, value in merged.items() if value is not ...}
        return rewrite(replace(start, operations=encode_lines(records), coverage=None), rng=_NO_RNG)

    return on_artifact(lambda start: seal(replace(change(start), coverage=None), coverage=...))


_NO_RNG: Any = None
TAG_LINE = encode(record("create", "BuiltinTag", {"name": "a"}, payload={"description": "@"}))
"""A create with a placeholder description."""
