"""An independent validator that checks every plan that admission accepts."""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from typing import Any

from tests.security.fuzz.artifacts.files import ACTIONS, Artifact, checksum, encode, operation_id

_KEYS = {
    "action", "destination_id", "identity", "kind", "operation_id", "payload", "relationships", "tier",
}  # fmt: skip
_OPERATION_ACTION = {"create": "create", "update": "update", "remove": "delete"}


def find_violations(artifact: Artifact, *, run_id: str, config_version: str) -> list[str]:
    """Return the reasons why an artifact must not be admitted."""
    if artifact.manifest is None or artifact.operations is None:
        return ["a file is missing"]
    try:
        document = json.loads(
            artifact.manifest.decode("utf-8"), object_pairs_hook=_reject_duplicates, parse_constant=_reject_constant
        )
        operations = _parse_lines(artifact.operations)
        coverage = None if artifact.coverage is None else _parse_lines(artifact.coverage)
    except (ValueError, RecursionError) as exc:
        return [f"not strict JSON: {exc}"]
    problems = [*_check_manifest(document, artifact, run_id, config_version), *_check_operations(operations)]
    if encode(document) != artifact.manifest:
        problems.append("the manifest is not canonical")
    if (coverage is None) != ("coverage" not in document):
        problems.append("coverage recorded and not there, or the reverse")
    if coverage is not None:
        problems += _check_coverage(coverage, operations, document, artifact.coverage or b"")
    if artifact.operations.count(b"\n") != document.get("operations_count"):
        problems.append("another number of operations")
    return problems


def _reject_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len({name for name, _ in pairs}) != len(pairs):
        raise ValueError("a key twice")
    return dict(pairs)


def _reject_constant(text: str) -> Any:
    raise ValueError(f"{text} is not JSON")


def _parse_lines(data: bytes) -> list[Any]:
    if data and not data.endswith(b"\n"):
        raise ValueError("the last line has no end")
    records = []
    for line in data.split(b"\n")[:-1]:
        record = json.loads(line.decode("utf-8"), object_pairs_hook=_reject_duplicates, parse_constant=_reject_constant)
        if json.dumps(record, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode("utf-8") != line:
            raise ValueError("a line that is not canonical")
        if "\\u0000" in json.dumps(record):
            raise ValueError("U+0000")
        records.append(record)
    return records


def _check_manifest(document: Any, artifact: Artifact, run_id: str, config_version: str) -> list[str]:
    expected = {
        "run_id": run_id,
        "config_version": config_version,
        "plan_checksum": checksum(document, artifact.operations or b""),
    }
    problems = [f"{name} differs" for name, value in expected.items() if document.get(name) != value]
    if document.get("format_version") not in (3, 4):
        problems.append("a format that cannot be applied")
    paths = [record["path"] for record in document["source_snapshot"]]
    if any(".." in path.split("/") or not path.startswith("A/") for path in paths) or paths != sorted(set(paths)):
        problems.append("snapshots elsewhere or out of order")
    return problems


def _check_operations(records: list[Any]) -> list[str]:
    problems: list[str] = []
    order = [(record["tier"], record["operation_id"]) for record in records]
    if order != sorted(set(order)) or len({name for _, name in order}) != len(order):
        problems.append("operations out of order or twice")
    for record in records:
        if not record.keys() <= _KEYS or record["action"] not in _OPERATION_ACTION.values():
            problems.append("an unknown key or action")
            continue
        if type(record["tier"]) is not int or record["tier"] < 0:
            problems.append("an invalid tier")
        if record["operation_id"] != operation_id(record["action"], record["kind"], record["identity"]):
            problems.append("an identifier of something else")
        if (record["action"] == "update") != ("destination_id" in record):
            problems.append("a recorded id where none belongs, or none where one does")
        problems += _check_identity(record)
    return problems


def _check_identity(record: Any) -> list[str]:
    """Check that each identity field is written once, with the same value."""
    if record["action"] == "delete":
        return ["a delete that writes"] if "payload" in record else []
    written = {name: encode(value) for name, value in record["payload"].items()}
    for reference in record.get("relationships", ()):
        pairs = [{"identity": peer, "peer_kind": reference["peer_kind"]} for peer in reference["peers"]]
        if reference["field"] in written:
            return ["a field with two sources"]
        written[reference["field"]] = encode(pairs[0] if reference["cardinality"] == "one" else pairs)
    same = all(written.get(name) == encode(value) for name, value in record["identity"].items())
    return [] if same and record["identity"] else ["an identity that is not what would be written"]


def _check_coverage(lines: list[Any], operations: list[Any], document: Any, data: bytes) -> list[str]:
    problems = []
    if document["coverage"]["digest"] != hashlib.sha256(data).hexdigest():
        problems.append("another coverage")
    counted = Counter(line["action"] for line in lines)
    if document["coverage"]["counts"] != {action: counted[action] for action in ACTIONS}:
        problems.append("other counts")
    covered = Counter(
        (line["operation_id"], _OPERATION_ACTION[line["action"]]) for line in lines if "operation_id" in line
    )
    planned = Counter((record["operation_id"], record["action"]) for record in operations)
    if covered != planned:
        problems.append("coverage and operations disagree")
    if len({encode([(line.get("entry") or {}).get("index"), line["kind"], line["identity"]]) for line in lines}) < len(
        lines
    ):
        problems.append("one resource with two actions")
    return problems
