"""Guards hold the changes that are valid, but look like an accident at the source (ADR 0036).

A guard compares the plan with what the ledger knows about this destination, and keeps no state of its own.

* :func:`find_holds` judges a finished plan, above all its deletes.
* :func:`hold_similar_keys` judges new keys while rows are matched. So does the guard in ``renames``.
* After a change of the address, the token, a filter or a key, a row can be missing merely because it is hidden. Every
  plan of a sync therefore records *fingerprints* of those settings, to be compared with those of the last applied plan.
"""

from __future__ import annotations

import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Sized
from typing import Any

from diffsync.enum import DiffSyncFlags

from ledger.core.text import remove_invisible
from ledger.plan.canonical import canonical_json_text, config_version
from ledger.plan.manifest import Hold
from ledger.plan.model import PlannedOperation
from ledger.plan.split import PlanContent
from producers.config.loader import LoadedConfiguration
from producers.config.model import EntryTable, SyncConfiguration
from producers.config.settings import find_secret_settings, list_secrets
from producers.errors import PlanningError
from producers.planner.extract.mapping import CompiledMapping
from producers.planner.extract.records import ObjectRef
from producers.planner.model import Context, Matches, Row
from producers.planner.problems import Problems
from producers.planner.request import LedgerState
from producers.sources.http import PAGING_SETTINGS

_FINGERPRINT_BYTES = 4
_CONNECTION_SETTINGS = ("timeout", "attempts", "page_size", "verify_ssl", "ca_file", *PAGING_SETTINGS)
"""The settings that change how rows are fetched, but not which."""


def find_holds(context: Context, content: PlanContent) -> list[tuple[str, Hold]]:
    """Return the target of each change that a guard doubts, with the hold. A target can have several."""
    holds = []
    deletes = [operation for operation in content.operations if operation.is_executed_delete]
    if deletes:
        holds += _find_mass_deletes(context, content, deletes)
        for hold in _doubt_all_deletes(context):
            holds += [(delete.target, hold) for delete in deletes]
    if lost_run := context.ledger.lost_run:
        reason = f"the ledger does not know the applied run {lost_run}, so its owners and row ids may be out of date"
        hold = Hold(cause="ledger_behind", reason=reason)
        holds += [(target, hold) for target in content.targets]
    return holds


def _doubt_all_deletes(context: Context) -> Iterator[Hold]:
    if not context.options.prune_mode:
        yield Hold(cause="unconfirmed_delete", reason="it deletes without --prune")
    if context.sync.incomplete_read:
        yield Hold(cause="incomplete_source", reason=f"{context.sync.incomplete_read}, so missing rows may still exist")
    if change := _describe_changed_settings(context):
        yield Hold(cause="source_changed", reason=f"{change}, so missing rows may only be hidden")


def _find_mass_deletes(
    context: Context, content: PlanContent, deletes: Sequence[PlannedOperation]
) -> list[tuple[str, Hold]]:
    """Hold the deletes of each kind of which the source has lost more than half, and its creates.

    New rows do not make up for missing ones: a wrong export or a wrong key replaces every object with another.
    """
    is_prune = context.is_sync and context.options.prune_mode  # A document spells out what it deletes.
    if not is_prune or context.options.allow_rowcount_drop:
        return []
    lost, known = _count_lost_objects(context, content, deletes)
    holds_by_kind = {}
    for kind, count in known.items():
        if 2 * lost[kind] > count:
            reason = f"the source has lost more than half of its {kind} objects ({lost[kind]:,} of {count:,})"
            holds_by_kind[kind] = Hold(cause="mass_delete", reason=reason)
    holds = []
    for operation in content.operations:
        if operation.action == "create" or operation.is_executed_delete:
            doubted_kinds = sorted(operation.affected_kinds & holds_by_kind.keys())
            holds += [(operation.target, holds_by_kind[kind]) for kind in doubted_kinds]
    return holds


def _count_lost_objects(
    context: Context, content: PlanContent, deletes: Sequence[PlannedOperation]
) -> tuple[Counter[str], Counter[str]]:
    """Return how many objects the source loses and how many it had, for each kind that has a delete.

    An object is lost if the plan deletes it, or only releases it because its delete is blocked. Without the latter, an
    empty export could stay below the limit and delete all the others. An object whose delete was rejected or blocked
    in an earlier pass is in neither count.
    """
    removed = {item.id: item.kind for delete in deletes for item in delete.cascade or ()}
    kinds = set(removed.values())
    # A claim without an identity has only links to the object, so the source no longer maps that either.
    released = {change.node for change in content.claims or () if change.claim is None or change.claim.identity is None}
    rejected = {item.id for change in context.ledger.rejected for item in change.operation.cascade or ()}
    lost: Counter[str] = Counter()
    known: Counter[str] = Counter()
    for node in context.destination.nodes.values():
        if node.kind not in kinds:
            continue
        claim = context.claims.get_own_claim(node.id)
        is_mapped = claim is not None and claim.identity is not None
        if node.id in removed or (is_mapped and node.id in released):
            lost[node.kind] += 1
            known[node.kind] += 1
        elif is_mapped and node.id not in rejected:
            known[node.kind] += 1
    return lost, known


# Changed settings


def select_fingerprints(context: Context, matches: Matches, holds: Iterable[Hold]) -> Mapping[str, str] | None:
    """Return the fingerprints that count as confirmed once a plan with these holds has been applied.

    New settings are confirmed by a pass that sees every known row with them, or by the person who approves the
    deletes that they caused. Any other plan carries the old ones forward, so that the guard keeps holding.
    """
    if not context.claims.is_known:  # Without the ledger, there is no telling which rows are missing.
        return None
    is_confirmed_by_approval = any(hold.cause == "source_changed" for hold in holds)
    if is_confirmed_by_approval or _describe_changed_settings(context) is None:
        return context.sync.fingerprints
    may_hide_rows = any(context.claims.get_last_claimant(node.id) == context.source for node in matches.unmatched)
    return context.ledger.fingerprints if may_hide_rows else context.sync.fingerprints


def _describe_changed_settings(context: Context) -> str | None:
    """Return a clause on how the source's settings differ from the confirmed ones, or None if they do not."""
    current, confirmed = context.sync.fingerprints, context.ledger.fingerprints
    if current is None or confirmed is None:  # There is nothing to compare, which differs from an empty record.
        return None
    if not confirmed:  # For example, the source got its objects by a transfer.
        return f"the ledger does not know the earlier settings of {context.source}"
    changed = [name for name in current if current[name] != confirmed.get(name)]
    return f"the {' and the '.join(changed)} of {context.source} changed" if changed else None


# Options that cannot be honoured


def require_prunable(ledger: LedgerState, config: SyncConfiguration) -> None:
    """Raise ``PlanningError`` if there is no way to tell which objects a source has dropped."""
    refusal = f"Cannot prune {config.name}"
    if ledger.ownership is None:
        message = f"{refusal}: the ledger cannot be reached to find out what it owns."
        raise PlanningError(message, next_action="plan again later, or without --prune")
    if config.flags & DiffSyncFlags.SKIP_UNMATCHED_DST:
        message = f"{refusal}: diffsync_flags tells it to ignore objects without a row."
        raise PlanningError(message, next_action="remove that flag, or --prune")


# Keys that look alike


def hold_similar_keys(context: Context, rows: Iterable[Row], problems: Problems) -> None:
    """Hold each of the created or renamed ``rows`` whose key looks like another, and the delete of that other node.

    Keys that differ only in invisible characters, such as a space at the end, are nearly always pasting errors.
    """
    by_kind: dict[str, list[Row]] = defaultdict(list)
    for row in rows:
        if not context.destination.find(row.ref):  # Otherwise the key only passes to another object.
            by_kind[row.kind].append(row)
    for kind, new_rows in by_kind.items():
        _hold_in_kind(context, kind, new_rows, problems)


def _hold_in_kind(context: Context, kind: str, rows: Sequence[Row], problems: Problems) -> None:
    existing = [node.ref for node in context.destination.get_nodes(kind) if node.ref is not None]
    spellings: dict[str, set[ObjectRef]] = defaultdict(set)  # By the text of the key as it looks.
    for ref in (*existing, *(row.ref for row in rows)):
        spellings[_get_visible_text(ref)].add(ref)

    reason = f"a new key of {kind} differs from another one only in invisible characters"
    hold = Hold(cause="similar_key", reason=reason)
    for row in rows:
        visible = _get_visible_text(row.ref)
        others = spellings[visible] - {row.ref}
        nodes = [node for ref in others for node in context.destination.find(ref)]
        # Of two new keys that look alike, the one without invisible characters is taken to be right.
        has_invisible = visible != row.ref.text
        if nodes or (others and has_invisible):
            problems.hold(row.record, hold)
        for node in nodes:
            problems.hold_delete(node.id, hold)


def _get_visible_text(ref: ObjectRef) -> str:
    """Return the text of an identity without invisible characters in its attributes. Peers have their own check."""
    visible = {name: remove_invisible(part) if isinstance(part, str) else part for name, part in ref.identity.items()}
    return ref.text if visible == ref.identity else canonical_json_text(visible)


# Fingerprints of the settings


def compute_fingerprints(
    loaded: LoadedConfiguration, settings: Mapping[str, Any], mapping: CompiledMapping
) -> dict[str, str]:
    """Return the fingerprints, each under the name by which messages refer to it.

    Changing a name, or how a fingerprint is computed, counts as a change of every sync.

    Args:
        loaded: The sync's configuration.
        settings: The source's settings, including those that come from the environment.
        mapping: The compiled mapping, which knows the identifiers that the file leaves to the schema.
    """
    config = loaded.config
    address = _select_address_settings(settings)
    if "directory" in address:
        # Exports often arrive in dated folders, which each run names with --source-setting or a variable. They are
        # still the same source, so only an edit of the file is a new address.
        written = loaded.document["source"].get("settings") or {}
        address["directory"] = str(written.get("directory"))
    kinds = sorted(f"{entry.name} {entry.mapping}" for entry in config.schema_mapping)
    keys = sorted(_describe_key(entry, mapping) for entry in config.schema_mapping)
    return {
        "address": _hash_value([config.source.name, address]),
        "filters": _hash_value(_list_filters(config, settings)),
        "key mapping": _hash_value(keys),
        "mapped kinds": _hash_value(kinds),
        "token": _hash_token(settings, salt=config.name),
        "user": _hash_value(str(settings.get("username") or "")),
    }


def compute_issuer(location: str) -> str:
    """Return the fingerprint of the URL or directory that was actually read, which is recorded with row ids."""
    return _hash_value(location)


def _select_address_settings(settings: Mapping[str, Any]) -> dict[str, str]:
    """Return the settings that say where the rows are. A plug-in's unknown setting counts, to be safe."""
    ignored = {*_CONNECTION_SETTINGS, *find_secret_settings(settings), "username", "params"}
    return {name: str(value) for name, value in settings.items() if _is_set(value) and name not in ignored}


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


def _describe_key(entry: EntryTable, mapping: CompiledMapping) -> list[str]:
    """Return the identifiers of an entry with the columns and constants behind them, and the transforms of those."""
    identifiers = mapping.kinds[entry.name].identifiers
    fields = [field for field in entry.fields if field.name in identifiers]
    description = [entry.name, *sorted(f"{field.name} {field.mapping} {field.static!r}" for field in fields)]
    inputs = [field.mapping or "" for field in fields]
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
    tokens = sorted(list_secrets({name: value for name, value in settings.items() if name != "password"}))
    key = hashlib.scrypt(repr(tokens).encode(), salt=salt.encode(), n=2**12, r=8, p=1, dklen=_FINGERPRINT_BYTES)
    return key.hex()
