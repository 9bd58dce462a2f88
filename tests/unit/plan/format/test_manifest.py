# mypy: ignore-errors
"""Manifest fields and what the checksum covers."""

from __future__ import annotations

import json
from typing import Any

import pytest

from ledger.plan.canonical import decode_json
from ledger.plan.errors import InvalidPlanError, PlanArtifactError
from ledger.plan.manifest import (
    READABLE_FORMATS,
    artifact_digest,
    decode_manifest,
    encode_checksum_body,
    parse_manifest,
    plan_checksum,
)
from tests.support.plans.artifacts import manifest_document

SNAPSHOT = {"path": "A/BuiltinTag.parquet", "digest": "0" * 64, "row_count": 3}
REGISTRY = {
    "config_id": "config-001",
    "registry_version": 1,
    "package_checksum": "a" * 64,
    "schema_fingerprint": "b" * 64,
}
BINDING = {"branch": "main", "url": "http://infrahub.example:8000"}


@pytest.mark.rules("A57", "A58", "A59", "A60", "A61", "A62", "A63", "A66")
@pytest.mark.parametrize(
    "key",
    ["run_id", "created_at", "config_version", "source_snapshot", "operations_count", "delete_operations_computed",
     "plan_checksum"],
)  # fmt: skip
def test_missing_field_is_reported(key: str) -> None:
    document = manifest_document(b"")
    del document[key]

    with pytest.raises(InvalidPlanError, match=key):
        parse_manifest(document)


WRONG: dict[str, dict[str, Any]] = {
    "a count as text": {"operations_count": "1"},
    "a count as a boolean": {"operations_count": True},
    "a negative count": {"operations_count": -1},
    "deletes as a number": {"delete_operations_computed": 1},
    "an upper-case checksum": {"plan_checksum": "A" * 64},
    "a short checksum": {"plan_checksum": "a" * 63},
    "an empty configuration version": {"config_version": ""},
    "a configuration version beyond ASCII": {"config_version": "é"},
    "a configuration version with a line break": {"config_version": "a\n"},
    "a time without a zone": {"created_at": "2026-07-26T18:04:11"},
    "a time in another zone": {"created_at": "2026-07-26T18:04:11+02:00"},
    "no time": {"created_at": "yesterday"},
    "snapshots in another order": {"source_snapshot": [{**SNAPSHOT, "path": "A/b"}, {**SNAPSHOT, "path": "A/a"}]},
    "one snapshot twice": {"source_snapshot": [SNAPSHOT, SNAPSHOT]},
    "a snapshot with an unknown key": {"source_snapshot": [{**SNAPSHOT, "size": 1}]},
    "a row count as text": {"source_snapshot": [{**SNAPSHOT, "row_count": "3"}]},
    "an empty path": {"source_snapshot": [{**SNAPSHOT, "path": ""}]},
    "a binding with a token": {"destination_binding": {**BINDING, "token": "hunter2"}},
    "a binding with a password": {"destination_binding": {**BINDING, "url": "http://admin:hunter2@infrahub"}},
    "a binding with a user": {"destination_binding": {**BINDING, "url": "http://hunter2@infrahub"}},
    "a binding with a raw query": {"destination_binding": {**BINDING, "url": "http://infrahub/?token=hunter2"}},
    "a binding with a fragment": {"destination_binding": {**BINDING, "url": "http://infrahub/#hunter2"}},
    "a binding with an invalid URL": {"destination_binding": {**BINDING, "url": "hunter2"}},
    "a binding with a broken address": {"destination_binding": {**BINDING, "url": "http://[hunter2"}},
    "coverage without counts": {"coverage": {"digest": "0" * 64}},
    "coverage with a negative count": {"coverage": {"digest": "0" * 64, "counts": {"create": -1}}},
}


@pytest.mark.rules("A59", "A60", "A61", "A62", "A63", "A64", "A66", "C24", "G12")
@pytest.mark.parametrize("change", WRONG.values(), ids=WRONG)
def test_g12_invalid_field_is_reported_without_value(change: dict[str, Any]) -> None:
    with pytest.raises(InvalidPlanError) as caught:
        parse_manifest({**manifest_document(b""), **change})

    assert next(iter(change)) in str(caught.value)
    assert "hunter2" not in str(caught.value)


@pytest.mark.rules("G11")
def test_g11_all_invalid_fields_are_reported() -> None:
    with pytest.raises(InvalidPlanError) as caught:
        parse_manifest({**manifest_document(b""), "operations_count": "1", "config_version": "", "created_at": 1})

    assert all(name in caught.value.found for name in ("operations_count", "config_version", "created_at"))


@pytest.mark.rules("A60")
def test_configuration_version_is_opaque() -> None:
    for version in ("1", "a b", "sha256:abc", "~!@#$%^&*()"):
        assert parse_manifest(manifest_document(b"", config_version=version)).config_version == version


@pytest.mark.rules("A64", "A65", "C25", "C26")
def test_binding_may_be_absent_or_hold_the_fingerprint_of_a_query() -> None:
    assert parse_manifest(manifest_document(b"", destination_binding=...)).destination_binding is None
    url = "http://infrahub/?query-sha256=" + "0" * 64
    binding = parse_manifest(manifest_document(b"", destination_binding={**BINDING, "url": url})).destination_binding
    assert binding is not None
    assert binding.normalised().url == binding.normalised().normalised().url
    assert url.split("?")[1] in binding.normalised().url


REGISTRY_FAULTS = {
    **{f"without {name}": {k: v for k, v in REGISTRY.items() if k != name} for name in REGISTRY},
    "config_id alone": {"config_id": "config-001"},
    "a short fingerprint": {**REGISTRY, "schema_fingerprint": "b" * 63},
    "a lone fingerprint that is not a digest": {"schema_fingerprint": "x"},
    "a version as text": {**REGISTRY, "registry_version": "1"},
}


@pytest.mark.rules("A67", "A92")
@pytest.mark.parametrize("keys", REGISTRY_FAULTS.values(), ids=REGISTRY_FAULTS)
def test_incomplete_registry_keys_are_rejected(keys: dict[str, Any]) -> None:
    with pytest.raises(InvalidPlanError):
        parse_manifest(manifest_document(b"", **keys))


@pytest.mark.rules("A67", "A92")
@pytest.mark.parametrize("keys", [REGISTRY, {"schema_fingerprint": "b" * 64}, {}])
def test_complete_registry_keys_are_accepted(keys: dict[str, Any]) -> None:
    assert parse_manifest(manifest_document(b"", **keys)).config_id == keys.get("config_id")


@pytest.mark.rules("A67", "C30")
def test_unknown_key_is_kept_and_inside_the_checksum() -> None:
    document = manifest_document(b"", note={"by": ["me"]})
    manifest = parse_manifest(document)

    assert manifest.model_extra == {"note": {"by": ["me"]}}
    assert plan_checksum(document, b"") != plan_checksum({**document, "note": {"by": ["you"]}}, b"")
    assert b'"note":{"by":["me"]}' in encode_checksum_body(document)


@pytest.mark.rules("A58", "A59", "A66", "A68", "C29")
def test_checksum_excludes_exactly_three_keys() -> None:
    document = manifest_document(b"x\n", source="netbox", coverage={"digest": "0" * 64, "counts": {}}, **REGISTRY)
    checksum = plan_checksum(document, b"x\n")

    for key in document:
        without = {name: value for name, value in document.items() if name != key}
        excluded = key in ("plan_checksum", "run_id", "created_at")
        assert (plan_checksum(without, b"x\n") == checksum) is excluded, key
        assert (plan_checksum({**document, key: None}, b"x\n") == checksum) is excluded, key


@pytest.mark.rules("A66", "A69")
def test_there_is_no_separator_between_body_and_operations() -> None:
    document = manifest_document(b"")
    body = encode_checksum_body(document)

    assert plan_checksum(document, b"tail") == artifact_digest(body, b"tail") == artifact_digest(body + b"ta", b"il")


@pytest.mark.rules("A8", "A86")
@pytest.mark.parametrize(
    "data", [None, b"", b"{", b"[]", b"1", b"{}", b'{"a":1}', b'{"format_version":3,"format_version":3}']
)
def test_absent_or_malformed_manifest_is_torn(data: bytes | None) -> None:
    with pytest.raises(InvalidPlanError) as caught:
        decode_manifest(data)

    assert len(str(caught.value)) < 500


@pytest.mark.rules("A3", "A11", "C21")
@pytest.mark.parametrize("version", ["1", "5", "0", "-3", "3.0", "true", "null", '"3"', "[3]", "{}", "9" * 640])
def test_unknown_format_version_is_rejected(version: str) -> None:
    with pytest.raises(PlanArtifactError) as caught:
        decode_manifest(f'{{"format_version":{version}}}'.encode())

    assert "2, 3 or 4" in str(caught.value)
    assert "plan.parquet" not in str(caught.value)
    assert len(str(caught.value)) < 500


@pytest.mark.rules("A3", "A57")
def test_formats_2_to_4_are_read() -> None:
    assert {2, 3, 4} == READABLE_FORMATS
    for version in (2, 3, 4):
        assert decode_manifest(f'{{"format_version":{version}}}'.encode()) == {"format_version": version}


@pytest.mark.rules("A66")
def test_checksum_ignores_manifest_formatting() -> None:
    document = manifest_document(b"")
    reformatted = json.dumps(dict(reversed(document.items())), indent=3).encode() + b"\n"

    assert plan_checksum(decode_json(reformatted, label="manifest"), b"") == document["plan_checksum"]
