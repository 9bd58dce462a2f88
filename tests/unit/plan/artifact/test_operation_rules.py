# mypy: ignore-errors
"""The parser enforces the rules of operation records."""

from __future__ import annotations

import json
from collections import Counter
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from ledger.plan.artifact.operations import parse_operations
from ledger.plan.format.duplicates import find_duplicates, new_uint64_array

from ledger.plan.canonical import object_key, operation_id
from ledger.plan.errors import PlanArtifactError
from ledger.plan.model import StoredOperations, get_object_keys, iter_operation_ids
from tests.support.plans.artifacts import line, record

DEVICE = {"identity": {"name": "sw1", "site": {"identity": {"name": "a"}, "peer_kind": "Site"}}, "peer_kind": "Device"}


def _reference(**changes: Any) -> dict[str, Any]:
    defaults = {"cardinality": "one", "field": "device", "peer_kind": "Device", "peers": [DEVICE["identity"]]}
    return {**defaults, **changes}


def _crossing(action: str = "create") -> dict[str, Any]:
    identity = {"device": DEVICE, "name": "eth0"}
    many = _reference(cardinality="many", field="tags", peer_kind="Tag", peers=[{"name": "a"}, {"name": "b"}])
    return record(
        action, "Interface", identity=identity, payload={"kind": "x", "name": "eth0", "mtu": 1.5},
        relationships=[_reference(), many],
    )  # fmt: skip


VALID = {
    "create": record(),
    "update": record("update"),
    "delete": record("delete"),
    "crossing create": _crossing(),
    "crossing update": _crossing("update"),
    "numbers in the identity": record(identity={"a": 1, "b": -0.0, "c": True, "d": None}),
    "a kind in the identity": record(identity={"a": "x", "kind": "y"}),
}

INVALID = {
    "1 for 1.0": record(identity={"n": 1.0}, payload={"n": 1}),
    "1 for true": record(identity={"n": True}, payload={"n": 1}),
    "0.0 for -0.0": record(identity={"n": -0.0}, payload={"n": 0.0}),
    "1 for true in a peer": {**_crossing(), "relationships": [_reference(peers=[{"name": True}])]},
    "a tier that is true": record(tier=True),
    "a tier that is 0.0": record(tier=0.0),
    "no payload": {name: value for name, value in record().items() if name != "payload"},
    "a null payload": record(payload=None),
    "a blank destination_id": record("update", destination_id=" "),
    "a destination_id of a create": record(destination_id="x"),
    "a payload of a delete": record("delete", payload={}),
    "an empty list of relationships": record(relationships=[]),
    "one peer too many": {**_crossing(), "relationships": [_reference(peers=[DEVICE["identity"]] * 2)]},
    "peers out of order": record(relationships=[_reference(cardinality="many", peers=[{"n": "b"}, {"n": "a"}])]),
    "one peer twice": record(relationships=[_reference(cardinality="many", peers=[{"n": "a"}, {"n": "a"}])]),
    "a peer without identity": record(relationships=[_reference(peers=[{}])]),
    "one field twice": record(relationships=[_reference(), _reference()]),
    "a field in both": record(payload={"name": "prod", "device": 1}, relationships=[_reference()]),
    "an identity that is not written": record(payload={}),
    "another id": record(operation_id="op_" + "0" * 16),
    "an id in capitals": record(operation_id=record()["operation_id"].upper().replace("OP_", "op_")),
    "an empty kind": record(kind="", operation_id=operation_id("create", "", {"name": "prod"})),
    "an empty identity": record(identity={}),
    "an unknown key": record(zone="x"),
    "an unknown action": {**record(), "action": "purge"},
}


@pytest.mark.parametrize("values", VALID.values(), ids=VALID)
def test_valid_operation_is_parsed(values: dict[str, Any]) -> None:
    operations, _ = parse_operations(line(values), format_version=3)
    assert isinstance(operations, StoredOperations)
    assert operations[0].record() == json.loads(line(values))
    assert list(iter_operation_ids(operations)) == [values["operation_id"]]
    assert list(get_object_keys(operations)) == [object_key(values["kind"], values["identity"])]


@pytest.mark.rules("A26", "A28", "A29", "A34", "A39", "A41", "A46", "A56")
@pytest.mark.parametrize("values", INVALID.values(), ids=INVALID)
def test_invalid_operation_is_rejected(values: dict[str, Any]) -> None:
    with pytest.raises(PlanArtifactError):
        parse_operations(line(values), format_version=3)


@pytest.mark.parametrize("part", [1, 3, 1000])
@given(values=st.lists(st.integers(0, 30) | st.integers(2**64 - 3, 2**64 - 1), max_size=40))
def test_duplicates_are_found_across_batches(part: int, values: list[int]) -> None:
    numbers = new_uint64_array()
    numbers.extend(values)
    assert find_duplicates(numbers, batch_size=part) == {value for value, times in Counter(values).items() if times > 1}
