"""Find the person who resumed a run, so that they are credited with the writes that follow.

For example, a run stops after its first write, and rhoda resumes it::

    11  run.started         Sam has submitted the plan.
    12  operation.applied   Only Sam is behind this write.
    14  run.resumed         Rhoda resumes the run, for INC-9.
    15  operation.applied   Sam and Rhoda are behind this write.
    17  run.resumed         The writer takes over after a crash.
    18  operation.applied   The writer is still carrying out Rhoda's command, so she is behind this write too.

A write belongs to the latest resumption before it. An approval also queues its run with a resume command, which does
not count, because the approver is credited with the whole run.
"""

import heapq
from collections.abc import Collection, Sequence
from itertools import groupby, zip_longest
from typing import NamedTuple

from ledger.audit.history.signoff import Signoff
from ledger.core.principal import WRITER, read_principal
from ledger.events.catalog import START_KINDS, EventKind
from ledger.store.changes import LoggedRun, Period, ResumedPeriod, StartEvent
from ledger.store.history import END_OF_LOG
from ledger.store.ledger import Ledger


class RunStart(NamedTuple):
    """A point at which a run has started or continued.

    Attributes:
        resumption: The latest resumption up to this point.
        is_checked: Whether the run has passed a freshness check here.
        check_turned_off_by: ``resumption``, if its command has asked for no freshness check.
    """

    position: int
    resumption: Signoff | None
    is_checked: bool
    check_turned_off_by: Signoff | None


async def read_starts(ledger: Ledger, runs: Collection[LoggedRun]) -> dict[LoggedRun, list[RunStart]]:
    """Return the starts of each of some runs, oldest first."""
    events = await ledger.changes.read_start_events(runs)
    return {run: _fold_starts(run, events[run]) for run in runs}


def find_resumption(starts: Sequence[RunStart], position: int) -> Signoff | None:
    """Return the resumption behind the outcome at a position of the run's log, if there is one."""
    for start in reversed(starts):
        if start.position < position:
            return start.resumption
    return None


def list_resumptions(starts: Sequence[RunStart]) -> list[Signoff]:
    """Return the resumptions of a run, oldest first."""
    resumptions = [start.resumption for start in starts if start.resumption]
    return [resumption for resumption, _ in groupby(resumptions)]  # A continuation repeats its resumption.


async def list_resumed_periods(ledger: Ledger, actor: str | None, reason_pattern: str | None) -> list[ResumedPeriod]:
    """Return the parts of runs whose resumption may match the person or the reason of a ``Selection``."""
    if actor is None and reason_pattern is None:
        return []
    runs = await ledger.changes.list_resumed_runs(actor, reason_pattern)
    periods = []
    for run, starts in (await read_starts(ledger, runs)).items():
        for start, following in zip_longest(starts, starts[1:]):
            if resumption := start.resumption:
                end = following.position if following else END_OF_LOG
                periods.append(ResumedPeriod(run, Period(start.position, end), resumption.actor, resumption.reason))
    return periods


def _fold_starts(run: LoggedRun, events: Sequence[StartEvent]) -> list[RunStart]:
    # A proposed run is resumed on the default branch, and writes to its own. Only times can order the two logs.
    own_events = [event for event in events if event.log_id == run.log_id]
    default_branch_events = [event for event in events if event.log_id != run.log_id]
    ordered = heapq.merge(default_branch_events, own_events, key=lambda event: event.recorded_at)

    starts = []
    resumption = check_turned_off_by = None
    previous = None
    for event in ordered:
        if _is_resumption(event, previous):
            principal, reason = read_principal(event.body), event.body.get("reason") or ""
            resumption = Signoff(principal=principal, actor=principal.name, reason=reason, at=event.recorded_at)
            check_turned_off_by = resumption if event.body["policy"].get("freshness") == "none" else None
        if event.kind in START_KINDS and event.log_id == run.log_id:
            freshness = event.body.get("freshness") or {}
            is_checked = freshness.get("result") == "fresh"
            starts.append(RunStart(event.position, resumption, is_checked, check_turned_off_by))
        previous = event
    return starts


def _is_resumption(event: StartEvent, previous: StartEvent | None) -> bool:
    """Return whether an event is a start for which somebody has given a resume command."""
    actor = event.body.get("actor")
    if event.kind not in START_KINDS or not actor:
        return False
    if _is_by_writer(event):
        return False
    follows_own_approval = (
        previous is not None and previous.kind == EventKind.PLAN_APPROVED and previous.body.get("actor") == actor
    )
    return not follows_own_approval


def _is_by_writer(event: StartEvent) -> bool:
    """Return whether the writer has resumed a run by itself. Version 0.3.0 recorded no proof, so the name decides."""
    proof = event.body.get("proof", WRITER.proof)
    return event.body.get("actor") == WRITER.name and proof == WRITER.proof
