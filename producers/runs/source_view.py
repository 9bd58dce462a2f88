"""Fingerprints of what decides which rows a source returns. After a change, a missing row may only be hidden."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from typing import Any

from ledger.plan.canonical import config_version
from ledger.plan.manifest import PlanManifest
from producers.config.model import SyncConfiguration
from producers.config.settings import find_secret_settings, list_secrets

_FINGERPRINT_BYTES = 4
_TUNING = ("timeout", "attempts", "page_size", "verify_ssl", "ca_file")


def compute_view(config: SyncConfiguration, settings: Mapping[str, Any]) -> dict[str, str]:
    """Return a fingerprint of the address, the user, the filters and the mapped kinds, given the effective settings.

    A token stands for its user. Its fingerprint is salted, slow to compute and too short to identify it (G12).
    """
    user = [str(settings.get("username") or ""), *sorted(list_secrets({**settings, "password": None}))]
    elsewhere = {*_TUNING, *find_secret_settings(settings), "username", "params"}
    address = {name: str(value) for name, value in settings.items() if value and name not in elsewhere}
    filters = [f"{name}={value}" for name, value in dict(settings.get("params") or {}).items()]
    for entry in config.schema_mapping:
        filters += [f"{entry.name} {entry.mapping} {condition}" for condition in entry.filters]
    parts = {
        "address": [config.source.name, address],
        "filters": sorted(filters),
        "mapped kinds": sorted(f"{entry.name} {entry.mapping}" for entry in config.schema_mapping),
    }
    view = {name: config_version({name: part})[: 2 * _FINGERPRINT_BYTES] for name, part in parts.items()}
    key = hashlib.scrypt(repr(user).encode(), salt=config.name.encode(), n=2**12, r=8, p=1, dklen=_FINGERPRINT_BYTES)
    return view | {"user": key.hex()}


def find_view_changes(view: Mapping[str, str], history: Iterable[PlanManifest]) -> list[str]:
    """Return the parts of a view that were different in a run since the last prune. ``history`` is newest first."""
    changes: set[str] = set()
    reverted = set()
    for manifest in history:
        if manifest.reverts:
            reverted.add(manifest.reverts)
            continue
        changes.update(name for name in view if view[name] != (manifest.source_view or {}).get(name))
        if manifest.prune and manifest.run_id not in reverted:
            break
    return sorted(changes)
