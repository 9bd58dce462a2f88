"""The entry point of the Python API."""

from __future__ import annotations

from ledger.app import audit, conflicts, decisions, drift, history, planning, plans, runs, submit
from ledger.app.context import Context, Reporter
from ledger.app.destinations import Target
from ledger.app.inputs import ConfigSource, DocumentSource
from ledger.app.revert import plan_revert
from ledger.app.runs import WaitOptions
from ledger.app.settings import Settings, load_settings
from ledger.app.sync import Prompts, run_sync
from ledger.core.errors import ApplyLedgerError
from ledger.events.commit import Policy, PolicyChanges
from producers.planner.request import PlanOptions

__all__ = [
    "Application",
    "ApplyLedgerError",
    "ConfigSource",
    "DocumentSource",
    "PlanOptions",
    "Policy",
    "PolicyChanges",
    "Prompts",
    "Reporter",
    "Settings",
    "Target",
    "WaitOptions",
    "load_settings",
]


class Application(Context):
    """The use cases of one installation. Open it with ``async with Application.open() as app``.

    Most methods are functions of ``ledger.app`` whose first argument is the context. They return typed models and raise
    ``ApplyLedgerError``. They neither print nor handle signals.
    """

    plan = planning.create_plan
    review = plans.review_plan
    commit = submit.commit_plan
    wait = runs.wait_for_run
    apply = runs.apply_plan
    sync = run_sync

    approve = decisions.approve_plan
    reject = decisions.reject_plan
    stop = submit.stop_run
    resume = submit.resume_run
    revert = plan_revert

    get_run = runs.get_run
    list_runs = runs.list_runs
    blame = history.blame
    history = history.history
    verify = audit.verify
    conflicts = conflicts.find_conflicts
    drift = drift.check_drift
