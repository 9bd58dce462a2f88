"""Extract the old and new field values from the JSON records of a plan.

The old values were read from Infrahub during planning. The new values are the ones that an operation writes.

Audits call these functions on records that may be corrupt, so malformed input gives an empty result, not an error.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pydantic import ValidationError

from ledger.plan.canonical import canonical_json_text
from ledger.plan.describe import is_reference
from ledger.plan.model import NODE_ID, RemovedObject

Reference = Mapping[str, Any]
"""A peer, as ``{"identity": ..., "peer_kind": ...}``."""


def list_references(value: Any) -> list[Reference]:
    """Return the peers in the value of a relationship of either cardinality."""
    items = value if isinstance(value, list) else [value]
    return [item for item in items if is_reference(item)]


def asserted_fields(record: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values that an operation record writes, sorted by field name.

    A relationship is ``{"identity": ..., "peer_kind": ...}`` or None, or a list of peers for cardinality many, as
    in the coverage report.
    """
    payload = record.get("payload")
    fields: dict[str, Any] = dict(payload) if isinstance(payload, Mapping) else {}
    relationships = record.get("relationships")
    if not isinstance(relationships, list):
        relationships = []
    for reference in relationships:
        if isinstance(reference, Mapping) and isinstance(reference.get("field"), str):
            fields[reference["field"]] = _get_peers(reference)
    return dict(sorted(fields.items()))


def parse_cascade(record: Mapping[str, Any]) -> list[RemovedObject]:
    """Return the objects that an operation record removes. Only an executed delete has any."""
    try:
        return [RemovedObject.model_validate(item) for item in record.get("cascade", ())]
    except ValidationError, TypeError:
        return []


def get_removed_fields(item: RemovedObject) -> dict[str, Any]:
    """Return the last values and peers of an object. A peer without a key is named by its node id."""
    identities = item.peer_identities
    links = {}
    for name, peers in item.links.items():
        links[name] = [
            {"identity": identities.get(node, {NODE_ID: node}), "peer_kind": kind} for node, kind in peers.items()
        ]
    return dict(sorted((item.values | links).items()))


def observed_values(coverage: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return the observed values of the changed fields in a coverage record."""
    differences = (coverage or {}).get("differences")
    if not isinstance(differences, Mapping):
        return {}
    return {
        name: difference["observed"]
        for name, difference in differences.items()
        if isinstance(difference, Mapping) and "observed" in difference
    }


def join_coverage(
    lines: Iterable[bytes], coverage: Iterable[bytes]
) -> Iterator[tuple[dict[str, Any], dict[str, Any] | None]]:
    """Yield each operation record with its coverage record, if it has one."""
    lines_by_id = {}  # A line is parsed again when it is needed, because its record takes several times the memory.
    for line in coverage:
        record = _parse_record(line) if b'"operation_id":' in line else {}
        if "operation_id" in record:
            lines_by_id[str(record["operation_id"])] = line
    for operation in map(_parse_record, lines):
        coverage_line = lines_by_id.get(str(operation.get("operation_id")))
        yield operation, None if coverage_line is None else _parse_record(coverage_line)


def encode_old_and_new(record: Mapping[str, Any], coverage: Mapping[str, Any] | None) -> tuple[str, str]:
    """Return the observed and the written values of an operation as JSON, each empty if there are none."""
    if "cascade" in record:
        return _encode({"cascade": record["cascade"]}), ""
    action = record.get("action")
    old = observed_values(coverage) if action == "update" else {}
    new = asserted_fields(record) if action in ("create", "update") else {}
    return _encode(old), _encode(new)


def _parse_record(line: bytes) -> dict[str, Any]:
    try:
        value = json.loads(line)
    except ValueError, RecursionError:
        return {}
    return value if isinstance(value, dict) else {}


def _get_peers(reference: Mapping[str, Any]) -> Any:
    peers, kinds = reference.get("peers"), reference.get("peer_kinds")
    if not isinstance(peers, list):
        peers = []
    if not isinstance(kinds, list):
        kinds = [reference.get("peer_kind")] * len(peers)
    references = [{"identity": peer, "peer_kind": kind} for peer, kind in zip(peers, kinds, strict=False)]
    return next(iter(references), None) if reference.get("cardinality") == "one" else references


def _encode(values: Mapping[str, Any]) -> str:
    return canonical_json_text(dict(values)) if values else ""
