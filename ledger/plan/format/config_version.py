"""The digest that identifies the configuration of a plan (A60, A71 to A73)."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any

from ledger.plan.format.canonical import canonical_json_bytes, canonical_value

LOCATION_KEY = "directory"
"""The top-level key that holds the location of a configuration. The digest excludes it (A71)."""


def config_version(document: Mapping[str, Any]) -> str:
    """Return the SHA-256 hex digest of a parsed configuration, including its overrides.

    Only the top-level ``directory`` is excluded, so that a plan made in one checkout applies from another. Credentials
    are included, so rotating one invalidates saved plans (A72).

    Raises:
        UnserializablePayloadValueError: A value has no canonical form.
    """
    body = {
        key: canonical_value(value, kind="configuration", field=str(key))
        for key, value in document.items()
        if key != LOCATION_KEY
    }
    return hashlib.sha256(canonical_json_bytes(canonical_value(body, kind="configuration", field="key"))).hexdigest()
