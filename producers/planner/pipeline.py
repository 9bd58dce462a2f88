"""The stages of planning, in order. Syncs, documents and reverts all pass through :func:`compute_plan`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from producers.planner.checks import check_drafts, check_rows, warn_about_untracked_renames, warn_about_unwritable
from producers.planner.claims import build_claim_changes
from producers.planner.coverage import build_coverage
from producers.planner.declared import Declaration, match_declared_objects
from producers.planner.diff import compute_diff
from producers.planner.extract.records import SourceRecord
from producers.planner.match import match_rows
from producers.planner.merge import merge_identical_rows
from producers.planner.model import ComputedPlan, Context, Matches
from producers.planner.needs import list_first_delete_needs
from producers.planner.order import order_changes
from producers.planner.ownership import resolve_ownership
from producers.planner.problems import Problems
from producers.planner.references import resolve_references
from producers.planner.rejected_values import drop_rejected_values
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
    resolution = resolve_ownership(context, matches, problems)  # Which of its values may this source write?
    resolution = drop_rejected_values(context, resolution)  # Which of those has nobody rejected?
    diff = compute_diff(context, resolution, problems)  # Which of those differ from the destination?
    check_drafts(context, diff.drafts, problems)  # Does the schema accept them?
    check_templated_creates(context, diff.matches, diff.drafts, problems)  # Can their templates be copied yet?
    ordered = order_changes(context, diff, problems)  # In which order, and with which deletes?

    problems.warnings += warn_about_unwritable(resolution.objects.values())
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


def _match(context: Context, extracted: Sequence[SourceRecord] | Declaration, problems: Problems) -> Matches:
    if isinstance(extracted, Declaration):
        return match_declared_objects(context, extracted)
    source = resolve_references(context, extracted, problems)
    source = replace(source, rows=merge_identical_rows(source.rows, problems))
    check_rows(context, source.rows, problems)
    return match_rows(context, source, problems)
