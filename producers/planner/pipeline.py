"""The stages of planning, in order. Syncs, documents and reverts all pass through :func:`compute_plan`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from producers.planner.checks import check_drafts, check_rows, warn_about_untracked_renames, warn_about_unwritable
from producers.planner.claims import build_claim_changes
from producers.planner.coverage import build_coverage
from producers.planner.decisions import drop_rejected_values
from producers.planner.declared import Declaration, match_declared_objects
from producers.planner.diff import Diff, compute_diff
from producers.planner.drift import DriftReviewer
from producers.planner.extract.records import SourceRecord
from producers.planner.match import match_rows
from producers.planner.merge import merge_identical_rows
from producers.planner.model import ComputedPlan, Context, Matches
from producers.planner.needs import list_first_delete_needs
from producers.planner.optional_links import drop_unreachable_peers
from producers.planner.order import OrderedChanges, order_changes
from producers.planner.ownership import Resolution, resolve_ownership
from producers.planner.problems import Problems
from producers.planner.references import resolve_references
from producers.planner.templates import check_complete_kinds, check_templated_creates


def compute_plan(context: Context, extracted: Sequence[SourceRecord] | Declaration) -> ComputedPlan:
    """Return the plan that takes the destination to what a source wants. This blocks, so call it in a thread.

    Objects that cannot be planned are left out, with everything that needs them. Check the plan's ``findings``.

    Args:
        context: The destination, the mapping, the claims and the options.
        extracted: The records of a sync, or the objects of a document or a revert.
    """
    problems = Problems()

    matches = _match(context, extracted, problems)  # Which node does each row describe?
    resolution, diff, ordered = _plan_changes(context, matches, problems)
    # Only now is it known which rows are skipped. An optional link to one of them must not cost its object.
    while reduced := drop_unreachable_peers(context, matches, problems):
        matches = reduced
        resolution, diff, ordered = _plan_changes(context, matches, problems)

    problems.warnings += ordered.warnings
    problems.warnings += warn_about_unwritable(resolution.objects.values(), problems)
    problems.warnings += warn_about_untracked_renames(context, matches, ordered.drafts)
    if not isinstance(extracted, Declaration):
        check_complete_kinds(context, ordered.drafts, context.mapping.kinds, problems)
    deleted_first = extracted.deleted_first if isinstance(extracted, Declaration) else ()
    return ComputedPlan(
        operations=ordered.operations,
        coverage=build_coverage(context, diff, ordered, problems),
        claims=build_claim_changes(context, resolution, ordered.untouched, problems),
        findings=problems.list_errors(),
        warnings=problems.warnings,
        needs=[*ordered.needs, *list_first_delete_needs(context, diff, deleted_first)],
        matches=resolution.matches,
        drafts=ordered.drafts,
        problems=problems,
    )


def _plan_changes(context: Context, matches: Matches, problems: Problems) -> tuple[Resolution, Diff, OrderedChanges]:
    allowed = resolve_ownership(context, matches, problems)  # Which values of a row may this source write?
    diff = compute_diff(context, allowed, problems)  # Which of those differ from the destination?

    resolution = allowed
    drift = DriftReviewer(context, allowed.matches, problems)
    if kept := drift.keep_edits(diff.drafts):  # Which differences are people's edits that stay?
        resolution = replace(resolution, objects={**resolution.objects, **kept})
    resolution = drop_rejected_values(context, resolution)  # Which has somebody rejected?
    if resolution is not allowed:
        diff = compute_diff(context, resolution, problems)
    drift_needs = drift.report_edits(diff.drafts)

    check_drafts(context, diff.drafts, problems)  # Does the schema accept the rest?
    check_templated_creates(context, diff.matches, diff.drafts, problems)  # Can their templates be copied yet?
    ordered = order_changes(context, diff, problems)  # In which order, and with which deletes?
    return resolution, diff, replace(ordered, needs=[*ordered.needs, *drift_needs])


def _match(context: Context, extracted: Sequence[SourceRecord] | Declaration, problems: Problems) -> Matches:
    if isinstance(extracted, Declaration):
        return match_declared_objects(context, extracted)
    source = resolve_references(context, extracted, problems)
    source = replace(source, rows=merge_identical_rows(source.rows, problems))
    check_rows(context, source.rows, problems)
    return match_rows(context, source, problems)
