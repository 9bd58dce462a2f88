"""Decoding and validation of ``plan/manifest.json``."""

from __future__ import annotations

from typing import Any

from pydantic import ValidationError

from ledger.plan.format.canonical import canonical_json_bytes
from ledger.plan.format.decode import decode_json, format_validation_error
from ledger.plan.format.errors import (
    JsonDocumentError,
    ManifestInvalidError,
    TornPlanArtifactError,
    UnrecognisedPlanFormatError,
)
from ledger.plan.format.layout import MANIFEST_FILE, REPLAN, short_repr
from ledger.plan.format.model import READABLE_FORMATS, PlanManifest

MAX_MANIFEST_BYTES = 16 * 1024 * 1024
"""The maximum size of a manifest. Each snapshot takes about 150 bytes."""


def describe_readable_formats() -> str:
    """Return the readable format versions as text, such as ``2, 3 or 4``."""
    *older, newest = sorted(READABLE_FORMATS)
    return f"{', '.join(map(str, older))} or {newest}"


def decode_manifest(manifest_bytes: bytes | None) -> dict[str, Any]:
    """Decode a manifest and check its format version. Pass None if the file is missing.

    Raises:
        TornPlanArtifactError: The file is missing, is not a JSON object or has no format version (A8).
        UnrecognisedPlanFormatError: The format version is unknown (A11, A86).
    """
    if manifest_bytes is None:
        raise _torn_error("is missing", "a manifest", "none: the plan was never completed, or the file was removed")
    try:
        document = decode_json(manifest_bytes, label=MANIFEST_FILE)
    except JsonDocumentError as exc:
        raise TornPlanArtifactError.from_error(exc) from exc
    if not isinstance(document, dict):
        raise _torn_error("is not a JSON object", "a JSON object", short_repr(document))
    if "format_version" not in document:
        raise _torn_error("has no format_version", "a format_version", "no such key")
    version = document["format_version"]
    if type(version) is not int or version not in READABLE_FORMATS:
        raise UnrecognisedPlanFormatError(
            f"Plan format {short_repr(version)} is not supported.",
            checked=f"format_version of {MANIFEST_FILE}",
            expected=f"plan format {describe_readable_formats()}",
            found=short_repr(version),
            next_action="use a version of apply-ledger that supports this format, or make a fresh plan",
        )
    return document


def _torn_error(problem: str, expected: str, found: str) -> TornPlanArtifactError:
    message = f"The file {MANIFEST_FILE} {problem}."
    return TornPlanArtifactError(message, checked=MANIFEST_FILE, expected=expected, found=found, next_action=REPLAN)


def require_canonical_manifest(manifest_bytes: bytes, document: dict[str, Any]) -> None:
    """Check that a manifest's bytes are the canonical encoding of its decoded ``document`` (A14, G1).

    The plan checksum covers decoded values, so it cannot detect reformatting. This check is separate from decoding
    because version 0.1.0 accepted reformatted manifests, and those stored in a ledger must stay readable.

    Raises:
        ManifestInvalidError: The manifest was reformatted.
    """
    if manifest_bytes != canonical_json_bytes(document):
        raise ManifestInvalidError(
            f"The file {MANIFEST_FILE} was reformatted after the plan was saved.",
            checked=MANIFEST_FILE,
            expected="canonical JSON without a trailing newline",
            found="different whitespace, key order, escapes or number format",
            next_action="restore the original file, or make a fresh plan",
        )


def parse_manifest(document: dict[str, Any]) -> PlanManifest:
    """Validate a decoded manifest.

    Raises:
        ManifestInvalidError: Fields are missing or invalid. The error names them without their values.
    """
    try:
        return PlanManifest.model_validate(document)
    except ValidationError as exc:
        problems = format_validation_error(exc)
        raise ManifestInvalidError(
            f"The manifest is invalid: {problems}.",
            checked=MANIFEST_FILE,
            expected="valid fields",
            found=problems,
            next_action=REPLAN,
        ) from None
