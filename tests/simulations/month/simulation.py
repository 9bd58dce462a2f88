"""The month: each day, something happens to one source, its pass runs, and the person may look at the result."""

import random
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

from ledger.events.run_state import RunState
from ledger.infrahub.errors import WriteDeniedError
from ledger.lifecycle.held_changes import HeldChange
from producers.planner.match.duplicates import OUTGOING_KEY
from producers.planner.problems import get_blocked_delete_cause
from scripts.servers.sandbox.faults import FaultAnswer
from tests.simulations.month.actions import (
    Event,
    Scene,
    act,
    allow_writes,
    avoid_mistakable_names,
    correct_source,
    fill_gap,
)
from tests.simulations.month.delivery import Delivery, PassReport
from tests.simulations.month.history import Handover, History, Outcome, Reversal, Writes
from tests.simulations.month.invariants import (
    AFTER_A_PASS,
    AFTER_A_REVERT,
    AFTER_A_TRANSFER,
    AT_THE_END,
    ON_WRITES,
    require,
)
from tests.simulations.month.model import ASSETS, DEVICE_SOURCES, GRACE_DAYS, SOURCES, Model
from tests.simulations.month.nodes import Nodes, find_pinned
from tests.simulations.month.person import Held, Person, describe_change, group_by_request
from tests.simulations.month.reports import (
    Explanations,
    build_writes,
    describe_decisions,
    find_leaving,
    find_spared,
    find_unwritten_renames,
    list_held_for_edits,
    list_requests,
    shows_loss,
)
from tests.simulations.month.servers import Servers
from tests.simulations.month.verdicts import require_true_verdicts
from tests.support.ledgers.clock import LedgerClock
from tests.support.removal_reasons import list_reasons, record_verdicts

DAYS = 30
MAX_CLOSING_ROUNDS = 6
"""One source can wait for another, which waits for a rejection to be lifted and then for an approval."""
_STORY_DAYS = {*range(1, DAYS, 2), 6, 10, 20, 30}
_PATIENT_ROUNDS = 2
_ATTEMPTS_AT_A_WRITE = 3
_SOURCE_WEIGHTS = (3, 3, 3, 1, 3)

Story = Callable[["Month"], Awaitable[bool]]
"""A day with several steps. It returns False if it is not possible now."""


@dataclass
class Clock:
    """A clock that starts in the past, and moves on by a second whenever it is read."""

    time: datetime = field(default_factory=lambda: datetime.now(UTC) - timedelta(days=DAYS + 1))

    def read(self) -> datetime:
        self.time += timedelta(seconds=1)
        return self.time


@dataclass
class Month:
    """One simulation. ``log`` receives a line for everything that happens, and ``counts`` its situations."""

    rng: random.Random
    model: Model
    servers: Servers
    delivery: Delivery
    person: Person
    history: History
    clock: Clock
    ledger_clock: LedgerClock
    log: list[str]
    counts: Counter[str] = field(default_factory=Counter)
    reports: dict[str, PassReport] = field(default_factory=dict)  # The last one of each source.
    _leaving: dict[str, set[str]] = field(default_factory=dict)  # By source, for ``Scene.leaving``.
    _seen_nodes: set[str] = field(default_factory=set)
    _unrepaired: set[str] = field(default_factory=set)  # The sources whose claims wait with the repair of a restore.
    _recreated: set[str] = field(default_factory=set)  # The ids of the nodes that reverts have brought back.
    _faults_before_step: int = 0

    async def run(self, stories: Sequence[Story]) -> None:
        """Run the month, and raise ``AssertionError`` at the first invariant that does not hold."""
        self.log += [str(source) for source in self.model.sources.values()]
        await self._run_first_syncs()
        pending = self.rng.sample(stories, len(stories))
        for day in range(1, DAYS + 1):
            self.clock.time += timedelta(days=1)
            self._advance_grace_periods(days=1)
            self.log.append(f"Day {day}")
            if day not in _STORY_DAYS or not await self._tell_one(pending):
                await self.run_day(self.rng.choices(SOURCES, _SOURCE_WEIGHTS)[0])
        self.log.append("The end of the month")
        await self._close()

    async def _run_first_syncs(self) -> None:
        """Load the sources. Before the sheet is added, people fill in the fields of a device that it has too."""
        for source in SOURCES:
            if source != ASSETS:
                await self.deliver(source)
        row = next(row for row in self.model.sheet if all(row.values.values()))
        scene = self.build_scene(ASSETS)
        for name in row.values:
            node = scene.find_synced_node(row.item)
            assert node is not None
            self.note(scene.edit(node, name, f"typed {name}"))
        await self.deliver(ASSETS)
        await self.review(ASSETS)
        await self.deliver(ASSETS)

    def _advance_grace_periods(self, *, days: int) -> None:
        self.ledger_clock.advance(days=days)
        self.history.grace.today += days

    def note(self, event: Event | None) -> None:
        if event is not None:
            self.log.append(f"  {event.description}")

    async def _tell_one(self, pending: list[Story]) -> bool:
        for story in pending:
            if await story(self):
                pending.remove(story)
                self.counts[story.__name__] += 1
                return True
        return False

    def _act(self, source: str) -> Event:
        name, event = act(self.build_scene(source))
        self.counts[name] += 1
        self.note(event)
        return event

    async def run_day(self, source: str) -> None:
        """Let one to three random things happen to a source, and run its pass."""
        events = [self._act(source)]
        settings = self.model.sources[source]
        while len(events) < 3 and not events[-1].needs_review and not settings.has_gap and self.rng.random() < 0.6:
            events.append(self._act(source))

        sources = sorted({source, *(event.other_source for event in events if event.other_source)})
        self.rng.shuffle(sources)
        for name in sources:
            await self.run_pass(name)

        if any(event.needs_review for event in events):
            await self.review(source)
            await self.deliver(source)
        elif self.rng.random() < 0.4:
            if self.rng.random() < 0.3:
                await self.person.lift_rejections(source, self.servers.read_nodes())
            await self.review(source, is_hesitant=self.rng.random() < 0.4)
        if settings.has_gap:
            await self.end_gap(source, events[-1].rival)

    async def end_gap(self, source: str, rival: str | None) -> None:
        """Run the source that could erase what another has missed, and then let that one return."""
        if rival is not None:
            await self.deliver(rival)
        self.note(fill_gap(self.build_scene(source)))
        await self.deliver(source)

    async def transfer(self, source: str) -> bool:
        """Rename a sync, and return whether she could. After a refusal, she decides what is open, or gives up."""
        if await self._try_transfer(source):
            return True
        self.counts["refused_transfer"] += 1
        if self.rng.random() < 0.2:
            return False
        await self.finish_open_work(source)
        return await self._try_transfer(source)

    async def finish_open_work(self, source: str) -> None:
        await self.review(source)

    async def _try_transfer(self, source: str) -> bool:
        settings = self.model.sources[source]
        new_name = self.model.invent(source)
        is_open = await self._has_open_work(source)
        before = describe_decisions(await self.list_held(source))
        refusal = await self.person.transfer(settings.sync_name, new_name)
        self.log.append(f"  she transfers {settings.sync_name} to {new_name}: {refusal or 'done'}")
        if refusal is None:
            settings.sync_name = new_name
            self.counts["transfer_with_decisions"] += bool(before)
        after = describe_decisions(await self.list_held(source))
        require(AFTER_A_TRANSFER, self.history, Handover(source, is_open, refusal, before, after))
        return refusal is None

    async def _has_open_work(self, source: str) -> bool:
        return bool(await self.person.list_waiting(source))

    async def _close(self) -> None:
        """Correct the sources, let them prune and overwrite, and decide on all held changes."""
        for source, settings in self.model.sources.items():
            self.note(correct_source(self.build_scene(source)))
            self.note(allow_writes(self.build_scene(source)))
            del self.reports[source]
            settings.former_on_drift, settings.on_drift, settings.prune = settings.on_drift, "overwrite", True
        for number in range(MAX_CLOSING_ROUNDS):
            self._remove_leftovers()
            for source in SOURCES:
                if number >= _PATIENT_ROUNDS and source in DEVICE_SOURCES:
                    await self._force_lasting_conflicts(source)
                if number >= _PATIENT_ROUNDS:
                    self._free_taken_keys(source)
                    await self.person.lift_mixed_rejections(source, self.servers.read_nodes())
                await self._settle(source)
                await self._wait_out_grace_period(source)
                is_equal = not any(any(rule(self.history, self.servers.read_nodes())) for rule in AT_THE_END)
                if is_equal and len(self.reports) == len(SOURCES) and all(map(self._is_settled, SOURCES)):
                    return
        require(AT_THE_END, self.history, self.servers.read_nodes())
        raise AssertionError(f"These syncs do not settle: {[name for name in SOURCES if not self._is_settled(name)]}")

    def _remove_leftovers(self) -> None:
        """Remove by hand the values whose suppliers have dropped their rows for good."""
        for node, name in self.history.list_leftovers(self.servers.read_nodes()):
            current = self.servers.read_nodes()[node.id]  # An edit of a tag writes the whole list.
            self.note(self.build_scene(ASSETS).edit(current, name, None))
            self.counts["removed_leftover"] += 1

    async def _settle(self, source: str) -> None:
        """Run a pass with the person's full attention."""
        await self.person.lift_rejections(source, self.servers.read_nodes())
        await self.person.trigger(source)
        await self.run_pass(source)
        await self.review(source)

    async def _wait_out_grace_period(self, source: str) -> None:
        if any(line.due_at for line in self.reports[source].coverage):
            self.log.append(f"  {GRACE_DAYS} days pass")
            self._advance_grace_periods(days=GRACE_DAYS)
            await self._settle(source)

    async def _force_lasting_conflicts(self, source: str) -> None:
        """Follow the advice on a conflict that cannot end by itself, if both sources mean the same object.

        Either two names are swapped, and have two owners. Or an object has moved here and changed, and its row waits
        for the other source's delete, which she has rightly rejected. Or the sheet still owns a value of an object that
        none of its rows describes any more.
        """
        report = self.reports[source]
        conflicts = {conflict.field for line in report.coverage for conflict in line.conflicts}
        waits_for_key = any(problem.key.endswith(OUTGOING_KEY) for problem in report.status.problems)
        is_lasting = "name" in conflicts or waits_for_key or self._has_conflict_with_former_row(report)
        if is_lasting and "serial" not in conflicts:
            self.log.append(f"  she forces the conflicts of {source}")
            self.counts["forced_conflict"] += 1
            async with self._checking_writes(source):
                await self.delivery.force_conflicts(self.model.sources[source])
            await self.review(source)

    def _has_conflict_with_former_row(self, report: PassReport) -> bool:
        sheet = self.model.sources[ASSETS].sync_name
        described = {node.id for node in self.history.sheet.matches.certain.values()}
        for line in report.coverage:
            if line.destination_id not in described and any(conflict.owner == sheet for conflict in line.conflicts):
                return True
        return False

    def _free_taken_keys(self, source: str) -> None:
        """Follow the advice on a retired object whose name another has taken.

        Two known limits keep such an object: links by that name, and a revert that could not restore its row id.
        """
        report = self.reports[source]
        blocked: set[str | None] = {line.destination_id for line in report.coverage if line.blocker}
        for problem in report.status.problems:
            blocked.update(node_id for node_id in self._recreated if node_id in problem.message)
        names = {(item.kind, item.name) for item in self.model.export(source)}
        for node in self.servers.read_nodes().values():
            is_retired = self.model.find(node.identity) is None
            if is_retired and node.id in blocked and (node.kind, node.name) in names:
                self.note(self.build_scene(source).edit(node, "name", self.model.invent("retired")))
                self.counts["freed_key"] += 1

    def _is_settled(self, source: str) -> bool:
        """Return whether a sync has nothing left but the deletes that hand-made objects block."""
        report, pinned = self.reports[source], find_pinned(self.servers.read_nodes())
        lines = [line for line in report.coverage if line.blocker and line.destination_id in pinned]
        blocked = {line.problem or get_blocked_delete_cause(line.kind).key for line in lines}
        has_other_problem = any(problem.key not in blocked for problem in report.status.problems)
        return report.status.state in ("in_sync", "problems") and not has_other_problem

    async def deliver(self, source: str) -> None:
        """Bring a source's safe changes into Infrahub before anything else happens."""
        await self.run_pass(source)

    async def run_pass(self, source: str) -> PassReport:
        if event := avoid_mistakable_names(self.build_scene(source)):
            self.note(event)
            self.counts["avoided_mistakable_name"] += 1
        self.servers.publish(self.model, source)
        before = self.servers.read_nodes()
        self.history.note_rows(source, before)
        already_deleted = self._seen_nodes - before.keys()
        earlier_requests = list_requests(await self.person.list_waiting(source))
        async with self._checking_writes(source):
            with record_verdicts() as plans:
                if self.delivery.outage is not None:  # Its writes are judged, and so is the result of the next pass.
                    await self._run_pass_into_outage(source)
                report, had_fault = await self._run_pass_through_faults(source)
            self.reports[source] = report
            status, held = report.status, await self.list_held(source)
            self._leaving[source] = find_leaving([*held, *report.proposed])
            self._unrepaired.discard(source)
            if _has_repair(await self.person.list_waiting(source)):
                self._unrepaired.add(source)
            self._note_pass(source, report, held)
        nodes = self.servers.read_nodes()
        self._seen_nodes.update(nodes)
        outcome = Outcome(
            source,
            nodes,
            status.state,
            status.error,
            had_fault=had_fault or any(problem.code == WriteDeniedError.code for problem in status.problems),
            has_problems=bool(status.problems),
            unmatched_rows=status.unmatched_rows,
            held_for_edits=list_held_for_edits(held, prunes=self.model.sources[source].prune),
            postponed={line.destination_id for line in report.coverage if line.destination_id and line.due_at},
            already_deleted=already_deleted,
            report=Explanations(source, report, held, self.history, nodes, self.servers.list_open_runs()),
            earlier_requests=earlier_requests,
            requests=list_requests(held),
        )
        new_runs = {request.run_id for request in outcome.requests} - {request.run_id for request in earlier_requests}
        self.counts["pass_with_several_new_requests"] += len(new_runs) > 1
        require(AFTER_A_PASS, self.history, outcome)
        require_true_verdicts(self.history, outcome, plans, before=before, held=held, proposed=report.proposed)
        self.counts.update(list_reasons(plans))
        self.history.note_outcome(outcome)
        return report

    async def _run_pass_into_outage(self, source: str) -> None:
        has_met_outage = await self.delivery.run_pass_into_outage(self.model.sources[source])
        self.log.append(f"  pass of {source}, which {'meets' if has_met_outage else 'escapes'} the outage")
        self.counts["pass_without_database"] += has_met_outage

    async def _run_pass_through_faults(self, source: str) -> tuple[PassReport, bool]:
        """Run a pass, and also return whether Infrahub has failed one of its writes.

        If every attempt at a write is lost, the pass must fail, and the next one is judged instead.
        """
        faults_before = self._count_fired_faults()
        faults = self.servers.infrahub.faults.active()
        drops = [fault for fault in faults if fault.rule.answer is FaultAnswer.DROP and not fault.fired]
        report = await self.delivery.run_pass(self.model.sources[source])
        if report.status.state == "failing" and sum(fault.fired for fault in drops) >= _ATTEMPTS_AT_A_WRITE:
            self.counts["outage"] += 1
            return await self._run_pass_through_faults(source)
        return report, self._count_fired_faults() > faults_before

    def _note_pass(self, source: str, report: PassReport, held: Sequence[Held]) -> None:
        status = report.status
        shortcut = " by the shortcut" if report.took_shortcut else ""
        self.log.append(f"  pass of {source}{shortcut}: {status.state} {status.error or ''}")
        for changes in group_by_request(held).values():
            self.log.append(f"    {changes[0].approval.state}: {', '.join(map(describe_change, changes))}")
        self.log += [f"    problem: {problem.message} {problem.extent}" for problem in status.problems]
        self.counts["pass"] += 1
        self.counts["pass_by_shortcut"] += report.took_shortcut
        self.counts["pass_with_further_request"] += len(status.waiting_runs) > 1
        self.counts["pass_without_prune"] += not self.model.sources[source].prune
        self.counts["pass_with_conflict"] += any(line.conflicts for line in report.coverage)
        self.counts["pass_with_blocked_delete"] += any(line.blocker for line in report.coverage)
        self.counts["pass_with_postponed_delete"] += any(line.due_at for line in report.coverage)
        cabled = {node.id for node in self.servers.read_nodes().values() if node.cable}
        self.counts["pass_with_spared_cable"] += not cabled.isdisjoint(find_spared(held, report))
        if source == ASSETS:
            self.counts["pass_with_duplicate_rows"] += bool(self.history.sheet.matches.disputed)
            self.counts["pass_with_lagging_row"] += bool(self.history.sheet.matches.lagging)
        self.counts.update({f"pass_with_{change.hold.cause}" for change in held if change.hold})

    async def review(self, source: str, *, is_hesitant: bool = False) -> None:
        """Let the person decide. If she is hesitant, she also rejects one change that may be right."""
        waiting = await self.person.list_waiting(source)
        if not waiting:
            return
        # To reject a doubted rename is to say that the row ids are wrong, which is more than hesitation.
        targets = [
            change.target for change in waiting if isinstance(change, HeldChange) and not change.is_doubted_rename
        ]
        doubted = [self.rng.choice(targets)] if is_hesitant and targets else []
        self.log.append(f"  review of {source}")
        async with self._checking_writes(source):
            await self.person.review(source, self.servers.read_nodes(), doubted=doubted)
            self._note_decisions(source)
            await self.delivery.apply_queued_runs()
        for node_id, name in find_unwritten_renames(self.person.approved).items():
            self.history.note_approved_name(node_id, name)
        self._leaving[source] = find_leaving(await self.list_held(source))

    def _note_decisions(self, source: str) -> None:
        """Record which entered values the person has just agreed to lose."""
        entered = self.history.entered
        for change in self.person.approved:
            entered.note_decision(entry for entry in entered.present if shows_loss(change, entry))
        if _has_repair(self.person.approved):
            self._unrepaired.discard(source)
            self.history.note_repair(source)

    async def revert(self, run_id: str, run: Writes, *, is_immediate: bool) -> None:
        """Revert the run that has made some writes."""
        self.log.append(f"  she reverts the last run of {run.source}")
        self.counts["revert"] += 1
        before = self.servers.read_nodes()
        await self._apply_revert(run.source, run_id)
        reversal = Reversal(run, Writes(run.source, before, self.servers.read_nodes()), is_immediate)
        self.log_changes(before, reversal.revert.after)
        require(AFTER_A_REVERT, self.history, reversal)
        self.history.note_revert(reversal)
        self._recreated.update(node.id for node in reversal.revert.created)

    async def _apply_revert(self, source: str, run_id: str) -> None:
        run = await self.delivery.revert(run_id)
        self.log.append(f"    the revert is {run.state} {run.message or ''}")
        if run.state is RunState.WAITING:
            await self.person.approve_revert(run.run_id)
            await self.delivery.apply_queued_runs()

    @asynccontextmanager
    async def _checking_writes(self, source: str) -> AsyncIterator[None]:
        before, held = self.servers.read_nodes(), await self.list_held(source)
        self.person.approved.clear()
        self._faults_before_step = self._count_fired_faults()
        yield
        await self._check_step(source, before, held)

    async def _check_step(self, source: str, before: Nodes, held: Sequence[Held]) -> None:
        writes = build_writes(source, before, self.servers.read_nodes(), held, self.person.approved)
        had_fault = self._count_fired_faults() > self._faults_before_step
        self._check_writes(replace(writes, had_fault=had_fault, spared=await self._find_spared(source)))

    async def _find_spared(self, source: str) -> set[str]:
        return find_spared(await self.list_held(source), self.reports[source])

    def _count_fired_faults(self) -> int:
        return sum(fault.fired for fault in self.servers.infrahub.faults.active())

    def _check_writes(self, writes: Writes) -> None:
        self.log_changes(writes.before, writes.after)
        require(ON_WRITES, self.history, writes)
        self.history.note_writes(replace(writes, is_complete=False) if writes.source in self._unrepaired else writes)

    def log_changes(self, before: Nodes, after: Nodes) -> None:
        self.log += [f"    - {node}" for node in before.values() if node.id not in after]
        for node in after.values():
            old = before.get(node.id)
            if not node.is_same(old):
                old_values = old.values if old else {}
                changes = {name: value for name, value in node.values.items() if value != old_values.get(name)}
                parent = f" in {node.parent_id[4:8]}" if node.parent_id else ""
                self.log.append(f"    {'~' if old else '+'} {old or node}{parent} {changes}")

    async def list_held(self, source: str) -> list[Held]:
        return [*await self.person.list_waiting(source), *await self.person.list_rejected(source)]

    def build_scene(self, source: str) -> Scene:
        return Scene(
            self.rng,
            self.model,
            self.servers,
            self.delivery,
            self.history,
            source,
            set().union(*self._leaving.values()),
        )


def _has_repair(changes: Sequence[Held]) -> bool:
    return any(hold.cause == "destination_changed" for change in changes for hold in change.approval.request.holds)
