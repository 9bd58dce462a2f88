"""Guards refuse a plan whose rows are valid, but which looks like an accident at the source.

Each of them has an option by which the user confirms that the change is intended.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from diffsync.enum import DiffSyncFlags

from ledger.core.errors import Finding
from ledger.plan.model import PlannedOperation
from producers.config.model import SyncConfiguration
from producers.errors import PlanningError, PlanRefusedError
from producers.planner.extract.mapping import CompiledMapping
from producers.planner.extract.records import Node
from producers.planner.extract.source import SourceSide
from producers.planner.fingerprints import find_changed_fingerprints
from producers.planner.model import Context, Matches, Row
from producers.planner.request import PlanOptions, PlanRequest
from producers.planner.row_counts import require_no_rowcount_drop
from producers.run_directory import read_rowcounts

MIN_MASS_RENAMES = 10
"""The number of renames from which renaming most objects of a kind needs confirmation."""

_RENAME_ADVICE = "use --confirm-renames if the objects were renamed, or --rebind-rows if the rows have new ids"
_PRUNE_ADVICE = "check that the missing rows are deleted and not only hidden, and add --confirm-prune"


# Reassigned row ids


@dataclass(frozen=True, slots=True)
class Rename:
    """A row whose key differs from that of its node.

    ``taker`` is another row that has the node's current key: if sw1 becomes sw2, it is the row that is now called sw1.
    """

    row: Row
    node: Node
    taker: Row | None


def require_stable_row_ids(context: Context, matches: Matches, renames: Sequence[Rename]) -> None:
    """Raise ``PlanRefusedError`` if the renames suggest that the source has given its ids to other rows.

    That happens when a source is rebuilt or imported again. Each node would then take another object's identity.
    """
    by_kind: dict[str, list[Rename]] = defaultdict(list)
    for rename in renames:
        is_matched_by_id = rename.node.id in context.get_tracked_ids(rename.row.record)
        # If the row still has the key that it claimed, the node was renamed by hand or by another source.
        has_new_key = rename.node.id not in context.claims.find_renamed(rename.row.ref)
        if is_matched_by_id and has_new_key:
            by_kind[rename.row.kind].append(rename)
    if not by_kind:
        return
    records = [*(row.record for row in matches.rows), *matches.unidentified]
    tracked = Counter(record.kind for record in records if context.get_tracked_ids(record))
    findings: list[Finding] = []
    for kind, group in by_kind.items():
        findings += _check_renames(group, tracked[kind])
    if findings:
        message = f"The row ids of {context.source} seem to have been reassigned."
        raise PlanRefusedError(message, findings=findings, next_action=_RENAME_ADVICE)


def _check_renames(renames: Sequence[Rename], tracked: int) -> list[Finding]:
    """Return the findings about the renames of one kind, which has ``tracked`` rows with a known id."""
    is_mass_rename = len(renames) >= MIN_MASS_RENAMES and 2 * len(renames) > tracked
    findings = []
    for rename in renames:
        change = f"{rename.node.label} would become {rename.row.label}"
        if rename.taker is not None:
            findings.append(_build_finding(f"{change}, while {rename.taker.label} takes its key.", _RENAME_ADVICE))
        elif is_mass_rename:
            message = f"{change}, while {len(renames):,} of {tracked:,} objects of this kind change their key."
            findings.append(_build_finding(message, _RENAME_ADVICE))
            break  # One example is enough.
    return findings


# Row counts


def require_complete_source(request: PlanRequest, sync_dir: Path, source: SourceSide, mapping: CompiledMapping) -> None:
    """Raise ``PlanRefusedError`` if a kind has lost most of its rows, as it does in a truncated export."""
    if request.options.allow_rowcount_drop:
        return
    baseline = request.ledger.baseline
    if baseline is None:
        baseline = read_rowcounts(sync_dir)
    causes = {
        entry.kind: f"Its filter uses '{path}', which no row of {entry.endpoint} has."
        for entry, path in source.list_missing_filter_paths(mapping)
    }
    rows = source.count_rows(mapping.kinds)
    require_no_rowcount_drop(rows, baseline, allowed=request.options.allow_rowcount_drop_of, causes=causes)


def require_moderate_prune(
    options: PlanOptions, rows: Mapping[str, int], operations: Iterable[PlannedOperation]
) -> None:
    """Raise ``PlanRefusedError`` if a plan deletes most objects of a kind.

    :func:`require_complete_source` misses that if the rows were dropped over several passes.
    """
    if options.allow_rowcount_drop:
        return
    # Before the plan, there is an object for each row that is not created, and there are those that are deleted.
    before = Counter(rows)
    for operation in operations:
        if operation.action == "create":
            before[operation.kind] -= 1
        before.update(item.kind for item in operation.cascade or ())
    require_no_rowcount_drop(rows, before, allowed=options.allow_rowcount_drop_of, since="prune")


# Pruning


def require_safe_prune(request: PlanRequest, config: SyncConfiguration, fingerprints: Mapping[str, str]) -> None:
    """Raise ``PlanningError`` unless a missing row is evidence that its object was deleted in the source.

    ``fingerprints`` are those of the source's address, user, filters and mapped kinds. After a change of any of
    them, a row may only be hidden.
    """
    ledger, refusal = request.ledger, f"Cannot prune {config.name}"
    if ledger.ownership is None:
        message = f"{refusal}: the ledger cannot be reached to find out what it owns."
        raise PlanningError(message, next_action="plan again later, or without --prune")
    if config.flags & DiffSyncFlags.SKIP_UNMATCHED_DST:
        message = f"{refusal}: diffsync_flags tells it to ignore objects without a row."
        raise PlanningError(message, next_action="remove that flag, or --prune")
    if request.options.confirm_prune:
        return
    states = ledger.ownership.objects.values()
    # A source that got its objects by a transfer has no runs to compare with.
    if not ledger.history and any(state.orphan_of == config.name or config.name in state.claims for state in states):
        message = f"{refusal}: its earlier address, user, filters and mapped kinds are not known here."
        raise PlanningError(message, next_action=_PRUNE_ADVICE)
    if changes := find_changed_fingerprints(fingerprints, ledger.history):
        message = f"{refusal}: a change of its {' and '.join(changes)} has not been confirmed."
        raise PlanningError(message, next_action=_PRUNE_ADVICE)


def _build_finding(message: str, next_action: str) -> Finding:
    return Finding(code=PlanningError.code, message=message, next_action=next_action)
