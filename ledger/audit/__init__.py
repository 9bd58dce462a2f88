"""Query and verify the ledger.

``history`` reports who wrote what and when, and ``verification`` detects tampering. ``checkpoints`` and ``export``
produce evidence that can be checked without the database.
"""

from ledger.audit.checkpoints.publish import PublishedCheckpoint, publish_checkpoint
from ledger.audit.checkpoints.verifier import TrustedCheckpoint, load_trusted_checkpoint
from ledger.audit.history.objects import ObjectHistory, load_history
from ledger.audit.history.state import ObjectState, StateChange, iter_state_changes, iter_states
from ledger.audit.model.errors import BindingNotFoundError, LedgerTamperedError
from ledger.audit.model.records import event_to_dict
from ledger.audit.model.report import Break, Level, LevelReport, Status, VerifyReport
from ledger.audit.verification.verify import verify_binding

__all__ = [
    "BindingNotFoundError",
    "Break",
    "LedgerTamperedError",
    "Level",
    "LevelReport",
    "ObjectHistory",
    "ObjectState",
    "PublishedCheckpoint",
    "StateChange",
    "Status",
    "TrustedCheckpoint",
    "VerifyReport",
    "event_to_dict",
    "iter_state_changes",
    "iter_states",
    "load_history",
    "load_trusted_checkpoint",
    "publish_checkpoint",
    "verify_binding",
]
