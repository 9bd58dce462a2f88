"""Plan artifacts: their format, storage, verification and validation.

The names below are the public API (A80). They load lazily, so that importing one submodule stays cheap.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ledger.plan.artifact.saved_plan import PlanSummary, SavedPlan, read_saved_plan
    from ledger.plan.artifact.verify import VerificationFailure
    from ledger.plan.format.model import PlanManifest, PlannedOperation, RelationshipReference, SourceSnapshotRecord

__all__ = [
    "PlanManifest",
    "PlanSummary",
    "PlannedOperation",
    "RelationshipReference",
    "SavedPlan",
    "SourceSnapshotRecord",
    "VerificationFailure",
    "read_saved_plan",
]

_MODULES = {
    "PlanManifest": "format.model",
    "PlanSummary": "artifact.saved_plan",
    "PlannedOperation": "format.model",
    "RelationshipReference": "format.model",
    "SavedPlan": "artifact.saved_plan",
    "SourceSnapshotRecord": "format.model",
    "VerificationFailure": "artifact.verify",
    "read_saved_plan": "artifact.saved_plan",
}


def __getattr__(name: str) -> Any:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
