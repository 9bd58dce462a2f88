"""Reviewing a saved plan: read it, print it at two depths, or give it out as a document (A80, A85, C39, C49)."""

from __future__ import annotations

from ledger.plan.artifact.saved_plan import PlanSummary, Resource, SavedPlan, read_saved_plan
from ledger.review.context import LastWriter, ReviewContext
from ledger.review.document import build_review_document
from ledger.review.origin import EndpointCount, PlanOrigin
from ledger.review.render import render_review

__all__ = [
    "EndpointCount",
    "LastWriter",
    "PlanOrigin",
    "PlanSummary",
    "Resource",
    "ReviewContext",
    "SavedPlan",
    "build_review_document",
    "read_saved_plan",
    "render_review",
]
