"""Auditing: ask who wrote what and when, prove that the record is what was appended, take the proof elsewhere.

``history``, ``state`` and ``replay`` answer questions; ``verify``, ``checkpoint`` and ``publish`` make and check the
evidence; ``export`` and ``proof`` are evidence that needs neither this database nor this service.
"""

from ledger.audit.checkpoints.heads import TrustedCheckpoint, load_trusted_checkpoint
from ledger.audit.checkpoints.publish import PublishedCheckpoint, publish_checkpoint
from ledger.audit.history.objects import ObjectHistory, load_history
from ledger.audit.history.state import ObjectState, StateChange, iter_state_changes, iter_states
from ledger.audit.model.errors import LedgerTamperedError, UnknownBindingToVerifyError
from ledger.audit.model.records import event_to_dict
from ledger.audit.model.report import Break, Level, LevelReport, Status, VerifyReport
from ledger.audit.verification.verify import verify_binding

__all__ = [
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
    "UnknownBindingToVerifyError",
    "VerifyReport",
    "event_to_dict",
    "iter_state_changes",
    "iter_states",
    "load_history",
    "load_trusted_checkpoint",
    "publish_checkpoint",
    "verify_binding",
]
