"""An independent implementation of the plan format, for forging plans as an attacker would."""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

MANIFEST = "plan/manifest.json"
OPERATIONS = "plan/operations.jsonl"
COVERAGE = "plan/coverage.jsonl"
MAX_READ = 2**28
EXCLUDED = ("plan_checksum", "run_id", "created_at")
ACTIONS = ("create", "update", "remove", "skip", "none")


@dataclass(frozen=True, slots=True)
class Artifact:
    """The files of a run, with None for a missing file."""

    manifest: bytes | None
    operations: bytes | None
    coverage: bytes | None
    snapshots: Mapping[str, bytes]

    @classmethod
    def load(cls, run_dir: Path) -> Artifact:
        """Read a run directory, treating special and oversized files as missing."""

        def read(name: str) -> bytes | None:
            path = run_dir / name
            plain = path.is_file() and not path.is_symlink() and path.stat().st_size < MAX_READ
            return path.read_bytes() if plain else None

        names = [path.relative_to(run_dir).as_posix() for path in (run_dir / "A").glob("*")]
        snapshots = {name: data for name in names if (data := read(name)) is not None}
        return cls(read(MANIFEST), read(OPERATIONS), read(COVERAGE), snapshots)

    def write(self, run_dir: Path) -> None:
        """Write the files, replacing existing ones."""
        (run_dir / "plan").mkdir(parents=True, exist_ok=True)
        for name, data in ((MANIFEST, self.manifest), (OPERATIONS, self.operations), (COVERAGE, self.coverage)):
            if data is None:
                (run_dir / name).unlink(missing_ok=True)
            else:
                with open(run_dir / name, "wb", buffering=0) as file:
                    file.write(data)
        for name, data in self.snapshots.items():
            path = run_dir / name
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(data)

    @property
    def document(self) -> dict[str, Any]:
        """The decoded manifest, or an empty dict if it is invalid."""
        try:
            result = json.loads(self.manifest or b"")
        except (ValueError, RecursionError):
            return {}
        return result if isinstance(result, dict) else {}


def encode(value: Any) -> bytes:
    """Encode canonically, but allow lone surrogates, NaN and infinities."""
    text = json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return text.encode("utf-8", "surrogatepass")


def encode_lines(records: list[Any]) -> bytes:
    """Encode records as canonical lines."""
    return b"".join(encode(record) + b"\n" for record in records)


def decode_lines(data: bytes | None) -> list[Any]:
    """Decode the lines that are valid JSON and skip the others."""
    result = []
    for line in (data or b"").split(b"\n"):
        try:
            result.append(json.loads(line))
        except (ValueError, RecursionError):
            continue
    return result


def operation_id(action: Any, kind: Any, identity: Any) -> str:
    """Compute an operation id."""
    return "op_" + hashlib.sha256(encode([action, kind, identity])).hexdigest()[:16]


def checksum(document: Mapping[str, Any], operations: bytes) -> str:
    """Compute a plan checksum."""
    body = encode({name: value for name, value in document.items() if name not in EXCLUDED})
    return hashlib.sha256(body + operations).hexdigest()


def stored_order(record: Any) -> tuple[int, str]:
    """Return the sort key of an operation. Malformed records sort last."""
    tier = record.get("tier") if isinstance(record, dict) else None
    name = record.get("operation_id") if isinstance(record, dict) else None
    return (tier if type(tier) is int else 2**70, name if isinstance(name, str) else "~")


def with_ids(records: list[Any]) -> list[Any]:
    """Recompute ids, drop duplicates and sort."""
    repaired: dict[str, Any] = {}
    for record in records:
        if isinstance(record, dict) and "identity" in record:
            name = operation_id(record.get("action"), record.get("kind"), record["identity"])
            repaired[name] = {**record, "operation_id": name}
        else:
            repaired[f"?{len(repaired)}"] = record
    return sorted(repaired.values(), key=stored_order)


def coverage_order(record: Any) -> tuple[int, str, int]:
    """Return the sort key of a coverage record."""
    if not isinstance(record, dict):
        return (2**70, "", 0)
    tier, entry = record.get("tier"), record.get("entry")
    line_id: Any = record.get("operation_id") or operation_id(
        record.get("action"), record.get("kind"), record.get("identity")
    )
    index = entry.get("index") if isinstance(entry, dict) else -1
    return (tier if type(tier) is int else 2**70, str(line_id), index if type(index) is int else -1)


def count_actions(coverage: bytes) -> dict[str, int]:
    """Count coverage lines by action."""
    result = Counter(str(record.get("action")) for record in decode_lines(coverage) if isinstance(record, dict))
    return {action: result[action] for action in ACTIONS}


def seal(artifact: Artifact, **changes: Any) -> Artifact:
    """Recompute the manifest's counts, digests and checksum. A value of ``...`` removes a key."""
    document = {**artifact.document, **changes}
    operations = artifact.operations or b""
    document["operations_count"] = changes.get("operations_count", operations.count(b"\n"))
    if artifact.coverage is not None and "coverage" not in changes:
        digest = hashlib.sha256(artifact.coverage).hexdigest()
        document["coverage"] = {"digest": digest, "counts": count_actions(artifact.coverage)}
    document = {name: value for name, value in document.items() if value is not ...}
    if "plan_checksum" not in changes:
        document["plan_checksum"] = checksum(document, operations)
    return replace(artifact, manifest=encode(document))
