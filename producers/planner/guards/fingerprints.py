"""Detect changes to the settings that determine which rows a sync can see (ADR 0035).

Changing the source's address, its token, a filter or a key can hide rows that still exist. For example, if a new filter
selects only the devices of one site, all other devices appear to have been deleted from the source.

Every plan of a sync therefore records a *fingerprint*, or short hash, of each such setting. The fingerprints in the
last applied plan are called *confirmed*. As long as the *current* fingerprints differ from the confirmed fingerprints,
deletes wait for confirmation.

Adding a new kind of object to the mapping is an exception. For example, starting to sync wireless LANs cannot hide a
device. So if the new kinds are the only change to the settings, this check applies only to the deletes of those kinds.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sized
from typing import Any

from ledger.core.connection_settings import ConnectionSettings
from ledger.core.text import format_sources
from ledger.plan.canonical import config_version
from ledger.plan.holds import Hold
from producers.config.markers import FILE_SOURCES
from producers.config.model import EntryTable, LoadedConfiguration, SyncConfiguration
from producers.config.settings import find_secret_settings, list_secrets
from producers.planner.extract.mapping import CompiledMapping, format_row_set
from producers.planner.model import Matches, PlanningContext
from producers.planner.request import LedgerState
from producers.sources.files.age import MAX_AGE_SETTING
from producers.sources.http import PAGING_SETTINGS

LIST_FILTER_FINGERPRINT = {"reach of the filters": "lists"}
"""An extra fingerprint for a filter whose path leads through a list. Only the rows reveal such a filter.

Versions up to 0.5.0 read such a path as null. So ``tags.slug != no-sync`` starts to hide rows, although nobody has
edited it.
"""

_SETTING_NAMES = {"key mapping": "mapping", "mapped kinds": "mapping", "reach of the filters": "filters"}
"""What messages call a fingerprint, if not by its recorded name."""

_FINGERPRINT_BYTES = 4
_CONNECTION_SETTINGS = (
    "timeout",
    "attempts",
    "page_size",
    "verify_ssl",
    *ConnectionSettings.model_fields,
    *PAGING_SETTINGS,
)
"""The settings that affect how rows are fetched, but not which rows are fetched."""


def describe_changed_settings(context: PlanningContext) -> str | None:
    """Return why the source's settings could explain missing objects, as a clause, or None if they are confirmed."""
    current, confirmed = context.sync.fingerprints, context.ledger.fingerprints
    if current is None or confirmed is None:  # A document or a revert has no such settings.
        return None
    if not confirmed:  # For example, the source got its objects by a transfer.
        return f"some objects are missing from {format_sources(context.source)}"
    changed = [_SETTING_NAMES.get(name, name) for name in current if current[name] != confirmed.get(name)]
    if not changed:
        return None
    if "mapping" in changed:  # A new entry brings its own filters, so naming them too would say nothing.
        changed = [name for name in changed if name != "filters"]
    names = list(dict.fromkeys(changed))
    verb = "have" if len(names) > 1 or names == ["filters"] else "has"
    settings = f"the {' and the '.join(names)} of {format_sources(context.source)}"
    return f"{settings} {verb} changed, and some objects are missing from that source"


def can_hide_kind(context: PlanningContext, kind: str) -> bool:
    """Return whether the change that :func:`describe_changed_settings` reports can hide rows of a kind."""
    added_kinds = context.sync.added_kinds
    # An added kind can still have objects from an earlier entry, which was removed and had a wider filter.
    return not added_kinds or kind in added_kinds


def select_fingerprints(context: PlanningContext, matches: Matches, holds: Iterable[Hold]) -> Mapping[str, str] | None:
    """Return the fingerprints that count as confirmed once a plan with these holds has been applied.

    New settings are confirmed by a full pass that still sees every known row, or by the person who approves the
    resulting deletes. Any other plan keeps the old fingerprints, so that the guard continues to hold deletes.
    """
    current, confirmed = context.sync.fingerprints, context.ledger.fingerprints
    if context.options.only:  # A partial pass confirms nothing. Its manifest omits an empty record.
        return confirmed or None
    is_confirmed_by_approval = any(hold.cause == "source_changed" for hold in holds)
    are_unchanged = describe_changed_settings(context) is None
    if is_confirmed_by_approval or are_unchanged:
        return current
    missing_nodes = [node for node in matches.unmatched if can_hide_kind(context, node.kind)]
    may_hide_rows = any(context.claims.get_last_claimant(node.id) == context.source for node in missing_nodes)
    return confirmed if may_hide_rows else current


def find_added_kinds(
    config: SyncConfiguration,
    settings: Mapping[str, Any],
    mapping: CompiledMapping,
    current: Mapping[str, str],
    ledger: LedgerState,
) -> frozenset[str]:
    """Return the kinds that the mapping has gained since its settings were confirmed, if nothing else has changed.

    The result is empty unless the remaining entries reproduce the confirmed fingerprints exactly.
    """
    confirmed = ledger.fingerprints or {}
    kinds = dict.fromkeys([*mapping.kinds, *mapping.peer_identifiers])
    unrecorded = [kind for kind in kinds if kind not in ledger.mapped_kinds]
    # A plan does not record the kinds that a sync only updates or refers to, so those may be old or new.
    uncertain = [kind for kind in unrecorded if kind not in mapping.kinds or mapping.kinds[kind].update_only]
    for old_count in range(len(uncertain) + 1):  # New entries usually come after the old ones.
        added = frozenset(unrecorded).difference(uncertain[:old_count])
        without_added = {**current, **_fingerprint_entries(config, settings, mapping, ignored_kinds=added)}
        if without_added.items() <= confirmed.items():
            return added
    return frozenset()


# Computing the fingerprints


def compute_fingerprints(
    loaded: LoadedConfiguration, settings: Mapping[str, Any], mapping: CompiledMapping
) -> dict[str, str]:
    """Return the fingerprints, each under the name that plans record.

    Changing a name, or how a fingerprint is computed, counts as a change of every sync.

    Args:
        loaded: The sync's configuration.
        settings: The source's settings, including those that come from the environment.
        mapping: The compiled mapping, which knows the identifiers that the file leaves to the schema.
    """
    config = loaded.config
    address = _select_address_settings(settings)
    if config.source.name in FILE_SOURCES:  # An old file is still read. A plug-in's setting may mean anything.
        address.pop(MAX_AGE_SETTING, None)
    if "directory" in address:
        # Exports often arrive in dated folders, which each run names with --source-setting or a variable. They are
        # still the same source, so only an edit of the file is a new address.
        written = loaded.document["source"].get("settings") or {}
        address["directory"] = str(written.get("directory"))
    return {
        "address": _hash_value([config.source.name, address]),
        **_fingerprint_entries(config, settings, mapping),
        "token": _hash_token(settings, salt=config.name),
        "user": _hash_value(str(settings.get("username") or "")),
    }


def _fingerprint_entries(
    config: SyncConfiguration,
    settings: Mapping[str, Any],
    mapping: CompiledMapping,
    ignored_kinds: frozenset[str] = frozenset(),
) -> dict[str, str]:
    entries = [entry for entry in config.mapped_entries if entry.name not in ignored_kinds]
    kinds = sorted(_describe_rows(entry) for entry in entries)
    keys = sorted(_describe_key(entry, mapping) for entry in entries)
    keys += sorted([kind, *names] for kind, names in mapping.peer_identifiers.items() if kind not in ignored_kinds)
    return {
        "filters": _hash_value(_list_filters(entries, settings)),
        "key mapping": _hash_value(keys),
        "mapped kinds": _hash_value(kinds),
    }


def compute_issuer(location: str, mapping: CompiledMapping) -> str:
    """Return what is recorded with row ids: a hash of the URL or directory that was read, and of the id columns."""
    id_columns = {f"{entry.row_set} {entry.id_column}" for entry in mapping.entries if entry.id_column}
    return _hash_value([location, *sorted(id_columns)] if id_columns else location)


def _describe_rows(entry: EntryTable) -> str:
    return f"{entry.name} {format_row_set(str(entry.mapping), entry.for_each)}"


def _select_address_settings(settings: Mapping[str, Any]) -> dict[str, str]:
    """Return the settings that say where the rows are. A plug-in's unknown setting counts, to be safe."""
    ignored = {*_CONNECTION_SETTINGS, *find_secret_settings(settings), "username", "params"}
    return {name: str(value) for name, value in settings.items() if _is_set(value) and name not in ignored}


def _is_set(value: Any) -> bool:
    """Return whether a setting is neither null nor empty. False and 0 are values, and can hide rows."""
    if isinstance(value, Sized):
        return len(value) > 0
    return value is not None


def _list_filters(entries: Iterable[EntryTable], settings: Mapping[str, Any]) -> list[str]:
    """Return the query parameters of the source and the filters of the mapping, as sorted text."""
    params = dict(settings.get("params") or {})
    filters = [f"{name}={value}" for name, value in params.items()]
    for entry in entries:  # The text of a condition is part of the fingerprint, so it must not change.
        filters += [f"{_describe_rows(entry)} {condition}" for condition in entry.filters]
    return sorted(filters)


def _describe_key(entry: EntryTable, mapping: CompiledMapping) -> list[str]:
    """Return the identifiers of an entry, with the columns, constants and transforms that produce them."""
    identifiers = mapping.kinds[entry.name].identifiers
    fields = [field for field in entry.fields if field.name in identifiers]
    description = [entry.name, *sorted(f"{field.name} {field.mapping} {field.static!r}" for field in fields)]
    description += sorted(f"{field.name} by {field.reference_by}" for field in fields if field.reference_by)
    description += sorted(f"{field.name} translates {field.values!r}" for field in fields if field.values)
    inputs = [path for field in fields for path in field.paths]
    for transform in reversed(entry.transforms):  # A transform can use the result of an earlier one.
        may_feed_key = any(transform.field in text for text in inputs)  # A search in the text, which is not parsed.
        if may_feed_key:
            inputs.append(transform.expression)
            description.append(f"{transform.field} {transform.expression}")
    return description


def _hash_value(value: Any) -> str:
    return config_version({"value": value})[: 2 * _FINGERPRINT_BYTES]  # Two hex digits for each byte.


def _hash_token(settings: Mapping[str, Any], *, salt: str) -> str:
    """Return a fingerprint of the tokens. A new token may see other rows, whereas a new password sees the same.

    Plans are stored and shown, so the hash is salted, slow to compute and too short to identify a token (G12).
    """
    candidates = {name: value for name, value in settings.items() if name not in ("password", "proxy")}
    tokens = sorted(list_secrets(candidates))
    key = hashlib.scrypt(repr(tokens).encode(), salt=salt.encode(), n=2**12, r=8, p=1, dklen=_FINGERPRINT_BYTES)
    return key.hex()
