"""Fingerprints of the settings that decide which rows a source returns.

A prune deletes the objects whose rows are gone. After a change of the address, the user or a filter, rows can be
missing merely because they are hidden. So every plan records these fingerprints, and a prune first compares them.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sized
from typing import Any

from ledger.plan.canonical import config_version
from ledger.plan.manifest import PlanManifest
from producers.config.model import SyncConfiguration
from producers.config.settings import find_secret_settings, list_secrets

_FINGERPRINT_BYTES = 4
_CONNECTION_SETTINGS = ("timeout", "attempts", "page_size", "verify_ssl", "ca_file")
"""The settings that change how rows are fetched, but not which."""


def compute_fingerprints(config: SyncConfiguration, settings: Mapping[str, Any]) -> dict[str, str]:
    """Return four fingerprints, each under the name by which messages refer to it.

    Changing a name, or how a fingerprint is computed, makes the next prune of every sync ask for confirmation.

    Args:
        config: The sync's configuration.
        settings: The source's settings, including those that come from the environment.
    """
    kinds = sorted(f"{entry.name} {entry.mapping}" for entry in config.schema_mapping)
    return {
        "address": _hash_value("address", [config.source.name, _select_address_settings(settings)]),
        "filters": _hash_value("filters", _list_filters(config, settings)),
        "mapped kinds": _hash_value("mapped kinds", kinds),
        "user": _hash_user(settings, salt=config.name),
    }


def find_changed_fingerprints(current: Mapping[str, str], history: Iterable[PlanManifest]) -> list[str]:
    """Return the names of the fingerprints that had another value in the last prune, or in any run since.

    The last run alone is not enough: a sync without a prune leaves the objects of hidden rows in place.

    Args:
        current: The fingerprints of the plan that is being made.
        history: The manifests of the source's applied plans, newest first.
    """
    changed: set[str] = set()
    reverted_runs: set[str] = set()
    for manifest in history:
        if manifest.reverts:  # A revert does not read the source, so it has no fingerprints.
            reverted_runs.add(manifest.reverts)
            continue
        earlier = manifest.source_fingerprints or {}
        changed.update(name for name in current if current[name] != earlier.get(name))
        if manifest.prune and manifest.run_id not in reverted_runs:
            break  # This prune has removed whatever older settings left behind.
    return sorted(changed)


def _select_address_settings(settings: Mapping[str, Any]) -> dict[str, str]:
    """Return the settings that say where the rows are. A plug-in's unknown setting counts, to be safe."""
    others = {*_CONNECTION_SETTINGS, *find_secret_settings(settings), "username", "params"}
    return {name: str(value) for name, value in settings.items() if _is_set(value) and name not in others}


def _is_set(value: Any) -> bool:
    """Return whether a setting is neither null nor empty. False and 0 are values, and can hide rows."""
    if isinstance(value, Sized):
        return len(value) > 0
    return value is not None


def _list_filters(config: SyncConfiguration, settings: Mapping[str, Any]) -> list[str]:
    """Return the query parameters of the source and the filters of the mapping, as sorted text."""
    params = dict(settings.get("params") or {})
    filters = [f"{name}={value}" for name, value in params.items()]
    for entry in config.schema_mapping:
        filters += [f"{entry.name} {entry.mapping} {condition}" for condition in entry.filters]
    return sorted(filters)


def _hash_value(name: str, value: Any) -> str:
    hex_digest = config_version({name: value})
    return hex_digest[: 2 * _FINGERPRINT_BYTES]


def _hash_user(settings: Mapping[str, Any], *, salt: str) -> str:
    """Return a fingerprint of who reads the source.

    A token stands for its user, whereas a new password is still the same user. Plans are stored and shown, so the hash
    is salted, slow to compute and too short to identify a token (G12).
    """
    tokens = list_secrets({name: value for name, value in settings.items() if name != "password"})
    user = [str(settings.get("username") or ""), *sorted(tokens)]
    key = hashlib.scrypt(repr(user).encode(), salt=salt.encode(), n=2**12, r=8, p=1, dklen=_FINGERPRINT_BYTES)
    return key.hex()
