"""Sample operation lines, and classification of the errors that invalid lines cause."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ledger.core.errors import Finding
from ledger.plan.errors import InvalidPlanError
from ledger.plan.read import load_plan_artifact
from tests.support.plans.artifacts import line, manifest_document, raw_run, record

A, B, C = sorted((line(record(identity={"name": name})) for name in "abc"), key=lambda raw: raw.split(b"op_")[1])
"""Three creates, in stored order."""

_REASONS = {
    ("JsonDocumentError", "UTF-8 without a byte order mark"): "byte-order-mark",
    ("JsonDocumentError", "UTF-8"): "invalid-utf8",
    ("JsonDocumentError", "one JSON value"): "malformed-json",
    ("JsonDocumentError", "unique keys"): "duplicate-json-key",
    ("JsonDocumentError", "finite numbers"): "non-finite-number",
    ("JsonDocumentError", "at most 640 digits"): "integer-too-long",
    ("JsonDocumentError", "at most 100 levels of nesting"): "nesting-too-deep",
    ("JsonDocumentError", "at most 500,000 values"): "too-many-values",
    ("JsonDocumentError", "valid Unicode"): "lone-surrogate",
    ("JsonDocumentError", "text without U+0000"): "null-character",
    ("InvalidLineError", "one record"): "blank-line",
    ("InvalidLineError", "an LF line ending"): "carriage-return",
    ("InvalidLineError", "a line feed at the end"): "unterminated-line",
    ("InvalidLineError", "at most 16777216 bytes"): "line-too-long",
}


def classify(finding: Finding) -> str:
    """Return the specific reason of a JSON or line finding, or the code of any other finding."""
    return _REASONS.get((finding.code, finding.expected), finding.code)


def load_faults(root: Path, operations: bytes, **manifest: Any) -> list[str]:
    """Load a plan that must be torn, and classify its findings."""
    run_dir = raw_run(root, operations, manifest_document(operations, **manifest))
    with pytest.raises(InvalidPlanError) as caught:
        load_plan_artifact(run_dir)
    assert len(str(caught.value)) < 2000
    return [classify(finding) for finding in caught.value.findings]
