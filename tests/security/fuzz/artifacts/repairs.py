"""Repairs that hide a mutation from the checksum, so that deeper checks are exercised."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Any

from tests.security.fuzz.artifacts.files import (
    Artifact,
    coverage_order,
    decode_lines,
    encode_lines,
    operation_id,
    seal,
    with_ids,
)

_OPERATION_ACTION = {"create": "create", "update": "update", "remove": "delete"}


def no_repair(artifact: Artifact, rng: Random) -> Artifact:
    """Return the artifact unchanged."""
    return artifact


def reseal(artifact: Artifact, rng: Random) -> Artifact:
    """Recompute the counts, digests and checksum."""
    return seal(artifact)


def fix_checksum(artifact: Artifact, rng: Random) -> Artifact:
    """Recompute the checksum but keep the operation count."""
    return seal(artifact, operations_count=artifact.document.get("operations_count"))


def rewrite(artifact: Artifact, rng: Random) -> Artifact:
    """Fix the encoding, id and order of every decodable line, then reseal."""
    operations = encode_lines(with_ids(decode_lines(artifact.operations)))
    coverage = artifact.coverage
    if coverage is not None:
        coverage = encode_lines(sorted(map(_with_id, decode_lines(coverage)), key=coverage_order))
    return seal(replace(artifact, operations=operations, coverage=coverage))


def _with_id(line: Any) -> Any:
    if not isinstance(line, dict) or "operation_id" not in line:
        return line
    action = _OPERATION_ACTION.get(line["action"]) if isinstance(line.get("action"), str) else None
    return {**line, "operation_id": operation_id(action, line.get("kind"), line.get("identity"))}


def fix_payloads(artifact: Artifact, rng: Random) -> Artifact:
    """Copy each identity into its payload, then rewrite."""
    records = []
    for record in decode_lines(artifact.operations):
        if isinstance(record, dict) and isinstance(record.get("identity"), dict):
            references = record.get("relationships")
            fields = (
                {r.get("field") for r in references if isinstance(r, dict) and isinstance(r.get("field"), str)}
                if isinstance(references, list)
                else set()
            )
            own = {name: value for name, value in record["identity"].items() if name not in fields}
            if isinstance(record.get("payload"), dict):
                record["payload"] = {**record["payload"], **own}
        records.append(record)
    return rewrite(replace(artifact, operations=encode_lines(records)), rng)


def drop_coverage(artifact: Artifact, rng: Random) -> Artifact:
    """Drop the coverage report, then rewrite."""
    bare = rewrite(replace(artifact, coverage=None), rng)
    return seal(bare, coverage=...)


REPAIRS = (no_repair, reseal, reseal, fix_checksum, rewrite, rewrite, fix_payloads, drop_coverage)
