"""Define the format of a plan, and write, read, verify and validate its files.

A plan lists the creates, updates and deletes that bring Infrahub in line with a source.

The names in ``__all__`` are the public API. They are imported on first use, so that importing one submodule does not
load the whole package.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ledger.plan.manifest import PlanManifest, SourceSnapshotRecord
    from ledger.plan.model import PlannedOperation, RelationshipReference
    from ledger.plan.saved import PlanSummary, SavedPlan, read_saved_plan
    from ledger.plan.verify import VerificationFailure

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
    "PlanManifest": "manifest",
    "PlanSummary": "saved",
    "PlannedOperation": "model",
    "RelationshipReference": "model",
    "SavedPlan": "saved",
    "SourceSnapshotRecord": "manifest",
    "VerificationFailure": "verify",
    "read_saved_plan": "saved",
}


def __getattr__(name: str) -> Any:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
