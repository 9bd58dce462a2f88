"""The stages of planning, in order. Syncs, documents and reverts all pass through :func:`compute_plan`.

Every stage can add to ``problems``, and reads there which rows the earlier stages have skipped. So their order matters
even where one does not take the result of another.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from producers.planner.checks import (
    check_drafts,
    warn_about_kind_order,
    warn_about_untracked_renames,
    warn_about_unwritable,
)
from producers.planner.coverage import build_coverage
from producers.planner.declared import Declaration, match_declared_objects
from producers.planner.diff import Diff, compute_diff
from producers.planner.extract.records import SourceRecord
from producers.planner.match.duplicates import merge_identical_rows, skip_duplicate_rows
from producers.planner.match.matcher import match_rows
from producers.planner.match.missing_nodes import block_default_only_rows, block_renames_to_taken_keys
from producers.planner.match.references import resolve_references
from producers.planner.match.row_ids import update_ids_of_skipped_rows
from producers.planner.model import ComputedPlan, Context, Matches
from producers.planner.order.changes import order_changes
from producers.planner.order.needs import list_first_delete_needs
from producers.planner.ownership.claims import build_claim_changes
from producers.planner.ownership.drift import keep_edits, report_undone_edits
from producers.planner.ownership.resolution import Resolution, resolve_ownership
from producers.planner.problems import Problems
from producers.planner.skipped import drop_unreachable_peers
from producers.planner.templates import check_templated_creates, check_unlisted_copies
from producers.planner.triage.rejected_values import drop_rejected_values


def compute_plan(context: Context, extracted: Sequence[SourceRecord] | Declaration) -> ComputedPlan:
    """Return the plan that takes the destination to what a source wants. This blocks, so call it in a thread.

    Objects that cannot be planned are left out, with everything that needs them. Check the plan's ``findings``.

    Args:
        context: The destination, the mapping, the claims and the options.
        extracted: The records of a sync, or the objects of a document or a revert.
    """
    problems = Problems()

    source_matches = _match(context, extracted, problems)  # Which node does each row describe?
    block_default_only_rows(context, source_matches, problems)
    while True:
        resolution, diff = _find_differences(context, source_matches, problems)
        check_drafts(context, diff.drafts, problems)  # Does the schema accept them?
        block_renames_to_taken_keys(context, diff.drafts, problems)
        check_templated_creates(context, diff.matches, diff.drafts, problems)  # Can their templates be copied yet?
        ordered = order_changes(context, diff, problems)  # In which order, and with which deletes?
        # Only now is it known which rows are skipped. Plan again without the optional links to those, if there are any.
        # ``diff.matches`` will not do for this: there, a row that may not change its key has the name of its node.
        reduced = drop_unreachable_peers(context, source_matches, problems)
        if reduced is None:
            break
        source_matches = reduced

    if isinstance(extracted, Declaration):
        other_needs = list_first_delete_needs(context, diff, extracted.deleted_first)
    else:
        other_needs = report_undone_edits(context, diff.matches, ordered.drafts, problems)
        check_unlisted_copies(context, ordered.drafts, context.mapping.kinds, problems)
    claims = build_claim_changes(context, resolution, ordered.untouched, problems)
    if context.is_sync and claims is not None:
        claims = update_ids_of_skipped_rows(context, diff.matches, claims, problems)
    warnings = [
        *problems.warnings,
        *ordered.warnings,
        *warn_about_kind_order(context.mapping),
        *warn_about_unwritable(resolution.written.values(), problems),
        *warn_about_untracked_renames(context, diff.matches, ordered.drafts),
    ]
    coverage, unchanged = build_coverage(context, diff, ordered, problems)
    return ComputedPlan(
        operations=ordered.operations,
        claims=claims,
        coverage=coverage,
        unchanged=unchanged,
        findings=problems.list_errors(),
        warnings=warnings,
        needs=[*ordered.needs, *other_needs],
        matches=diff.matches,
        drafts=ordered.drafts,
        problems=problems,
    )


def _find_differences(context: Context, matches: Matches, problems: Problems) -> tuple[Resolution, Diff]:
    allowed = resolve_ownership(context, matches, problems)  # Which values of a row may this source write?
    diff = compute_diff(context, allowed, problems)  # Which of those differ from the destination?

    resolution = allowed
    if kept := keep_edits(context, diff.matches, diff.drafts):  # Which differences are people's edits that stay?
        resolution = replace(resolution, written={**resolution.written, **kept})
    resolution = drop_rejected_values(context, resolution)  # Which has somebody rejected?
    if resolution is allowed:  # Nothing was taken out, so save a second comparison.
        return resolution, diff
    return resolution, compute_diff(context, resolution, problems)


def _match(context: Context, extracted: Sequence[SourceRecord] | Declaration, problems: Problems) -> Matches:
    if isinstance(extracted, Declaration):
        return match_declared_objects(context, extracted)
    source = resolve_references(context, extracted, problems)
    source = replace(source, rows=merge_identical_rows(source.rows, problems))
    skip_duplicate_rows(context, source.rows, problems)
    return match_rows(context, source, problems)
