"""The values that an operation writes, and the values that its plan observed before.

Audits call these functions on records that may be corrupt, so malformed input gives an empty result, not an error.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pydantic import ValidationError

from ledger.core.errors import ApplyLedgerError
from ledger.plan.canonical import canonical_json_text, operation_id
from ledger.plan.model import NODE_ID, RemovedObject


def asserted_fields(record: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values that an operation record writes, sorted by field name.

    A relationship is ``{"identity": ..., "peer_kind": ...}`` or None, or a list of peers for cardinality many, as
    in the coverage report.
    """
    payload = record.get("payload")
    fields: dict[str, Any] = dict(payload) if isinstance(payload, Mapping) else {}
    relationships = record.get("relationships")
    for reference in relationships if isinstance(relationships, list) else ():
        if isinstance(reference, Mapping) and isinstance(reference.get("field"), str):
            fields[reference["field"]] = _get_peers(reference)
    return dict(sorted(fields.items()))


def parse_cascade(record: Mapping[str, Any]) -> list[RemovedObject]:
    """Return the objects that an operation record removes. Only an executed delete has any."""
    try:
        return [RemovedObject.model_validate(item) for item in record.get("cascade", ())]
    except (ValidationError, TypeError):
        return []


def get_removed_fields(item: RemovedObject) -> dict[str, Any]:
    """Return the last values and peers of an object. A peer without a key is named by its node id."""
    identities = item.peer_identities
    links = {
        name: [{"identity": identities.get(node, {NODE_ID: node}), "peer_kind": kind} for node, kind in peers.items()]
        for name, peers in item.links.items()
    }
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


def get_sort_key(record: Mapping[str, Any]) -> tuple[int, str] | None:
    """Return the tier and id by which operations and coverage lines are sorted, or None if malformed."""
    tier, record_id = record.get("tier"), record.get("operation_id")
    action, kind, identity = record.get("action"), record.get("kind"), record.get("identity")
    if record_id is None and isinstance(action, str) and isinstance(kind, str) and isinstance(identity, Mapping):
        try:
            record_id = operation_id(action, kind, identity)
        except ApplyLedgerError:
            return None
    return (tier, record_id) if type(tier) is int and isinstance(record_id, str) else None


def join_coverage(
    lines: Iterable[bytes], coverage: Iterable[bytes]
) -> Iterator[tuple[dict[str, Any], dict[str, Any] | None]]:
    """Yield each operation record with its coverage record, reading both sorted files once."""
    coverage_lines = iter(coverage)
    candidate: dict[str, Any] | None = None
    for line in lines:
        record = _parse_record(line)
        order = get_sort_key(record)
        while order is not None and (candidate is None or (get_sort_key(candidate) or order) < order):
            next_line = next(coverage_lines, None)
            if next_line is None:
                break
            candidate = _parse_record(next_line)
        matches = candidate is not None and candidate.get("operation_id") == record.get("operation_id") is not None
        yield record, candidate if matches else None


def encode_old_and_new(record: Mapping[str, Any], coverage: Mapping[str, Any] | None) -> tuple[str, str]:
    """Return the observed and the written values of an operation as JSON, each empty if there are none."""
    if "cascade" in record:
        return _encode({"cascade": record["cascade"]}), ""
    action = record.get("action")
    old, new = observed_values(coverage) if action == "update" else {}, asserted_fields(record)
    return _encode(old), _encode(new) if action in ("create", "update") else ""


def _parse_record(line: bytes) -> dict[str, Any]:
    try:
        value = json.loads(line)
    except (ValueError, RecursionError):
        return {}
    return value if isinstance(value, dict) else {}


def _get_peers(reference: Mapping[str, Any]) -> Any:
    peers, kinds = reference.get("peers"), reference.get("peer_kinds")
    remaining_kinds = iter(kinds if isinstance(kinds, list) else ())
    references = [
        {"identity": peer, "peer_kind": next(remaining_kinds, reference.get("peer_kind"))}
        for peer in (peers if isinstance(peers, list) else ())
    ]
    return next(iter(references), None) if reference.get("cardinality") == "one" else references


def _encode(values: Mapping[str, Any]) -> str:
    return canonical_json_text(dict(values)) if values else ""
