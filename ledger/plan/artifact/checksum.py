"""Digests of a plan artifact (A66 to A70)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ledger.plan.format.canonical import canonical_json_bytes
from ledger.plan.format.model import CHECKSUM_EXCLUDED
from ledger.plan.storage.private_copy import PrivateCopy


def encode_checksum_body(manifest_document: Mapping[str, Any]) -> bytes:
    """Return the canonical manifest without ``plan_checksum``, ``run_id`` and ``created_at`` (A68).

    Unknown keys are kept (A67). Two plans of unchanged data have the same body, so the ledger stores it once.
    """
    return canonical_json_bytes({k: v for k, v in manifest_document.items() if k not in CHECKSUM_EXCLUDED})


def plan_checksum(manifest_document: Mapping[str, Any], operations_bytes: bytes | PrivateCopy) -> str:
    """Return the SHA-256 hex digest of the checksum body followed by the raw operations (A69)."""
    return _as_copy(operations_bytes).digest(encode_checksum_body(manifest_document))


def artifact_digest(manifest_bytes: bytes, operations_bytes: bytes | PrivateCopy) -> str:
    """Return the SHA-256 hex digest of the raw manifest followed by the raw operations (G1)."""
    return _as_copy(operations_bytes).digest(manifest_bytes)


def _as_copy(operations_bytes: bytes | PrivateCopy) -> PrivateCopy:
    return operations_bytes if isinstance(operations_bytes, PrivateCopy) else PrivateCopy(operations_bytes)
