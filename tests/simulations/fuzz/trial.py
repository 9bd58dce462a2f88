"""One run of some steps through the real scheduler, planner and writer, with the checks after each."""

import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence, Set
from functools import partial

from ledger import Application
from ledger.app.admin.freezes import freeze_destination, unfreeze_destination
from ledger.app.context import Context
from ledger.app.reports import history
from ledger.app.sync.status import get_sync
from ledger.app.worker.scheduler import run_pass
from ledger.audit.history.found_values import read_found_values
from ledger.audit.history.object_history import get_blame
from ledger.core.errors import ApplyLedgerError, UsageError, WiderSelectionError
from ledger.core.exit_codes import ExitCode
from ledger.core.principal import Principal
from ledger.events.commit import Policy
from ledger.lifecycle.approvals import Approval
from ledger.lifecycle.run import Run
from ledger.review.document import build_review_document
from producers.planner.result import Plan
from scripts.servers.sandbox.faults import ActiveFault, FaultAnswer, FaultRule
from tests.simulations.fuzz.checks import Allowance, Checks, Requests
from tests.simulations.fuzz.installation import APPROVER, Installation
from tests.simulations.fuzz.inventory import CABLE, IDS_PER_SITE, SOURCES, Inventory, export_rows
from tests.simulations.fuzz.manual_edits import ManualEditor
from tests.simulations.fuzz.nodes import Nodes, list_node_facts
from tests.simulations.fuzz.parts import list_changes_of_site
from tests.simulations.fuzz.reviews import Review, describe_changes, read_review
from tests.simulations.fuzz.serials import SERIAL_RULE
from tests.simulations.fuzz.steps import BY_HAND, Step
from tests.support.harness.held_claims import read_rejected_claims, read_waiting_claims
from tests.support.removal_reasons import list_reasons, record_verdicts

_BINDING_ID = 1
_MAX_ROUNDS = 6
"""How often the person approves at the end. One approval can make way for the next request."""


def _has_passed_to_approver(answered: Approval, run: Run) -> bool:
    """Return whether a request that needed only a confirmation now waits because of the rule on serial numbers."""
    if answered.request.needs_approver or run.state != "waiting":
        return False
    return run.approval is not None and SERIAL_RULE in run.approval.field_rules


class Trial:
    """Runs steps in a fresh copy of an installation.

    Attributes:
        situations: How often passes, decisions and accidents have occurred, by their outcome.
    """

    def __init__(
        self, installation: Installation, context: Context, checks: Checks, log: Callable[[str], None]
    ) -> None:
        self.situations: Counter[str] = Counter()
        self._installation, self._context, self._checks, self._log = installation, context, checks, log
        self._app = Application(context)
        self._person = Application(context.on_behalf_of(Principal(name=APPROVER, proof="database_login")))
        self._inventories = [Inventory(site) for site in range(installation.sites)]
        self._faults: list[ActiveFault] = []
        self._reviews: dict[str, Review] = {}
        self._current_requests: set[str] = set()  # Nobody has edited Infrahub since a pass left these waiting.
        self._is_frozen = False
        self._before_last_write: Nodes | None = None

    async def run(self, steps: Sequence[Step]) -> None:
        """Take the steps, let the person approve everything, and check the end."""
        for step in steps:
            self._log(str(step))
            was_frozen, writes = self._is_frozen, self._count_writes()
            await self._take(step)
            if was_frozen and self._count_writes() > writes:
                self._checks.fail("nothing is written during a freeze", step)

        self._log("The person lifts and approves everything.")
        await self._unfreeze()
        await self._settle()
        self._installation.sandbox.faults.clear()
        await self._check_idle_passes()
        await self._check_ledger()
        await self._check_drift()
        await self._check_revert()
        self.situations["serial changed without an approver"] += len(self._checks.serials.unapproved)

    async def _take(self, step: Step) -> None:
        match step.action:
            case "pass":
                await self._sync(step.source)
            case "approve" | "approve_oldest" | "approve_newest":
                await self._approve(await self._choose_requests(step.action))
            case "reject" | "reject_oldest" | "reject_newest":
                await self._reject(await self._choose_requests(step.action))
            case "approve_both":
                await self._approve_both()
            case "approve_part":
                await self._approve_part(step.ids[0])
            case "keep":
                await self._keep(step.ids[0])
            case "freeze":
                await freeze_destination(self._context, reason="A change window.")
                self._is_frozen = True
            case "unfreeze":
                await self._unfreeze()
            case "lose_response" | "lose_request":
                self._lose_answer(step.ids[0], is_written=step.action == "lose_response")
            case "exempt_cables" | "limit_deletes" | "limit_serials" | "limit_changes" | "more_sites":
                pass  # The installation was opened that way.
            case "add_switch_twice":
                self._add_switch_twice(step)
            case edit if edit.startswith(BY_HAND):
                self._edit_by_hand(step)
            case edit:
                assert step.site is not None, f"The step '{step}' is unknown."
                self._edit_source(step.site, edit, step.ids)

    # Edits

    def _edit_source(self, site: int, edit: str, ids: Sequence[int]) -> None:
        before = self._inventories[site]
        self._inventories[site] = before.edit(edit, *ids)
        if edit == "restore" and self._inventories[site] is not before:
            has_node = any(node.row_id == ids[1] for node in self._installation.read_nodes().values())
            self._count("row returns to its node" if has_node else "row returns after its delete")

    def _edit_by_hand(self, step: Step) -> None:
        before = self._installation.read_nodes()
        ManualEditor(self._installation.sandbox.store, before).edit(step.action.removeprefix(BY_HAND), *step.ids)
        self._note_manual_edit(step.action.removeprefix(BY_HAND), before)

    def _note_manual_edit(self, edit: str, before: Nodes) -> None:
        after = self._installation.read_nodes()
        if after != before:
            self._checks.note_manual_edit(before, after)
            self._current_requests.clear()
            self._before_last_write = None  # A revert would leave this edit alone.
            self._count(f"{edit} by hand")

    def _add_switch_twice(self, step: Step) -> None:
        """Let a person enter a new switch in Infrahub, and then in the source."""
        assert step.site is not None
        self._edit_source(step.site, "add_switch", step.ids)
        row = self._inventories[step.site].rows.get(step.ids[0])
        if row is not None:
            self._checks.note_new_row(step.ids[0], row.source)
            self._edit_by_hand(step._replace(action="add_switch"))

    def _unlink_dropped_peers(self) -> None:
        """Follow the advice on a delete that is blocked by a link which a person has added."""
        rows = export_rows(self._inventories)
        for node_id, name, value in self._checks.manual_work.list_kept_values(rows, self._installation.read_nodes()):
            before = self._installation.read_nodes()
            if name in before[node_id].links and before[value].row_id not in rows:
                ManualEditor(self._installation.sandbox.store, before).unlink(node_id, name, value)
                self._note_manual_edit("unlink", before)

    # Passes and accidents

    async def _sync(self, source: str) -> bool:
        """Run and check a pass. Return whether it ends in sync."""
        rows, before = export_rows(self._inventories), self._installation.read_nodes()
        self._installation.publish(source, rows)
        older_requests = await self._list_requests("waiting", [source])
        with record_verdicts() as plans:
            await self._run_pass(source)
        after, status = self._note_writes(before), await get_sync(self._context, source)
        if self._is_frozen:  # The pass has not started, so the status is that of an earlier one.
            self._count("pass while frozen")
            return False

        self._count(f"pass {status.state}", f"of {source}", *(problem.message for problem in status.problems))
        if status.error:
            self._checks.fail("a pass completes", status.error)
        self._checks.check_pass(source, rows, before, after)
        await self._check_requests(source, older_requests.keys(), before, after)
        waiting, rejected = await self._read_deletes("waiting", source), await self._read_deletes("rejected", source)
        self._checks.check_verdicts(source, plans, before, after, Requests(waiting, rejected, bool(older_requests)))
        self.situations.update(list_reasons(plans))
        if status.state == "in_sync":
            self._checks.check_in_sync(source, rows, after)
            self._checks.check_kept_count(status, after)
        return status.state == "in_sync" and not status.waiting_runs

    async def _check_requests(self, source: str, older_ids: Set[str], before: Nodes, after: Nodes) -> None:
        """Check the requests that a pass has left waiting."""
        waiting = await self._list_requests("waiting", [source])
        reviews = {run_id: await self._read_review(run_id) for run_id in waiting}
        new_ids = [run_id for run_id in waiting if run_id not in older_ids]
        for run_id in new_ids:
            review = reviews[run_id]
            self._log(f"    request for {describe_changes(review, after)}")
            self._checks.check_questions(review, before)
            self._checks.check_new_request(review, after)
            if SERIAL_RULE in waiting[run_id].field_rules:
                self._count("asked about serial numbers")
            for node_id in review.about_edits:
                self._count(f"asked about {'an entered value' if node_id in review.deletes else 'a manual edit'}")
        confirmable = [reviews[run_id] for run_id in new_ids if not waiting[run_id].request.needs_approver]
        self._checks.check_delete_limit(list(reviews.values()), confirmable, before, after)

        self._current_requests.update(waiting)
        self.situations.update(self._checks.kept_edits.list_situations(after))
        if len(new_ids) > 1:
            self._count("several requests from one pass")
        if sum(bool(review.deletes) for review in reviews.values()) > 1:
            self._count("deletes in several requests")

    async def _run_pass(self, source: str) -> None:
        [entry] = [entry for entry in self._context.settings.sync if entry.name == source]
        await run_pass(self._context, entry)

    def _lose_answer(self, row_id: int, *, is_written: bool) -> None:
        """Drop the connection of the next write that has the row's node id or, if it is new, its marker or label."""
        texts = [node_id for node_id, node in self._installation.read_nodes().items() if node.row_id == row_id]
        row = export_rows(self._inventories).get(row_id)
        if row is not None:
            texts.append(json.dumps(row.fields["label"] if row.kind == CABLE else str(row_id)))
        if texts:
            rule = FaultRule(answer=FaultAnswer.DROP, write=is_written, contains=texts[0])
            self._faults.append(self._installation.sandbox.faults.add(rule))

    async def _unfreeze(self) -> None:
        if self._is_frozen:
            await unfreeze_destination(self._context, reason="The window is over.")
            self._is_frozen = False

    # The person

    async def _choose_requests(self, action: str) -> dict[str, Approval]:
        """Return the waiting requests that a step answers: all of them, or the oldest or the newest of each source."""
        _, _, which = action.partition("_")
        if not which:
            return await self._list_requests("waiting")
        chosen = {}
        for source in SOURCES:
            waiting = await self._list_requests("waiting", [source])
            by_age = sorted(waiting.values(), key=lambda approval: approval.seniority)
            if by_age:
                approval = by_age[0] if which == "oldest" else by_age[-1]
                chosen[approval.run_id] = approval
            if len(by_age) > 1:
                self._count(f"only the {which} request answered")
        return chosen

    async def _approve(self, requests: Mapping[str, Approval]) -> None:
        for run_id, approval in requests.items():
            review, before = await self._read_review(run_id), self._installation.read_nodes()
            if self._checks.needs_taken_port(review, before):
                self._checks.allow(Allowance.TAKEN_PORT)
                continue
            try:
                await self._person.approve(run_id, reason="Yes.", token=self._installation.token)
            except ApplyLedgerError as error:
                if not (self._is_frozen and error.exit_code == ExitCode.BUSY):
                    raise
                self._count("approval refused while frozen")
                continue
            if self._is_frozen:
                self._checks.fail("an approval is refused during a freeze", "it was accepted")
                continue
            await self._apply_approved(approval, before)

    async def _apply_approved(self, approval: Approval, before: Nodes) -> None:
        """Let the writer apply a request that has just been approved, and check what that changes."""
        run_id = approval.run_id
        review = await self._read_review(run_id)
        others = [await self._read_review(other_id) for other_id in await self._list_requests("waiting")]
        if approval.request.needs_approver:
            self._checks.serials.note_approval(review)
        run = await self._app.wait(run_id)
        after = self._note_writes(before)
        self._checks.check_other_requests(review, others, before, after)
        self._checks.check_approval(review, before, after)
        if _has_passed_to_approver(approval, run):
            self._checks.allow(Allowance.CONFIRMED_SERIAL)
        elif run_id in self._current_requests and run.state == "refused":
            self._checks.check_refusal(review, before, run.message)
        elif run_id in self._current_requests and run.state != "applied":
            self._checks.fail("requests can be answered in any order", f"a run is {run.state}: {run.message}")
        self._count(f"approved and {run.state}", run.message)

    async def _approve_part(self, number: int) -> None:
        """Approve one waiting change of a site in each request that has any."""
        if self._is_frozen:
            return
        for run_id in await self._list_requests("waiting"):
            approval = (await self._list_requests("waiting")).get(run_id)  # A pass may have replaced it since.
            review, nodes = await self._read_review(run_id), self._installation.read_nodes()
            subjects = list_changes_of_site(review, nodes, number // IDS_PER_SITE)
            if approval and subjects and not self._checks.needs_taken_port(review, nodes):
                await self._approve_changes(approval, [review.change_ids[subjects[number % len(subjects)]]])

    async def _approve_changes(self, whole: Approval, only: Sequence[str]) -> None:
        before = self._installation.read_nodes()
        approve = partial(self._person.approve, whole.run_id, reason="This one.", token=self._installation.token)
        try:
            part = await approve(only=only)
        except WiderSelectionError as error:
            self._count("part needs further changes", error.message)
            only = error.only
            if not only:  # She would have to approve the whole request.
                return
            part = await approve(only=only)
        if part.remainder is None:
            await self._apply_approved(part, before)
            return

        self._count("request split")
        reviews = [await self._read_review(run_id) for run_id in (whole.run_id, part.run_id, part.remainder)]
        self._checks.check_split(*reviews, only, before)
        rest = (await self._list_requests("waiting"))[part.remainder]
        if whole.request.needs_approver and not rest.request.needs_approver:
            self._checks.fail("the rest needs the same authority", "a confirmation would do")
        is_current = whole.run_id in self._current_requests
        if is_current:
            self._current_requests.update([part.run_id, rest.run_id])
        await self._apply_approved(part, before)
        if is_current and whole.request.needs_approver:
            await self._sync_beside_rest(rest)

    async def _sync_beside_rest(self, rest: Approval) -> None:
        before, source = self._installation.read_nodes(), rest.request.source
        await self._sync(source)
        confirmable = []
        for run_id, approval in (await self._list_requests("waiting", [source])).items():
            if not approval.request.needs_approver:
                confirmable.append(await self._read_review(run_id))
        after = self._installation.read_nodes()
        self._checks.check_rest(await self._read_review(rest.run_id), confirmable, before, after)
        self._count("pass beside the rest of a request")

    async def _approve_both(self) -> None:
        """Let each source make its requests before any is approved, so that no plan knows of the other's changes."""
        for source in SOURCES:
            await self._sync(source)
        requests = await self._list_requests("waiting")
        if {approval.request.source for approval in requests.values()} == set(SOURCES):
            self._count("requests of both sources approved")
        await self._approve(requests)

    async def _reject(self, requests: Mapping[str, Approval]) -> None:
        for run_id, approval in requests.items():
            doubts_ids = any(hold.cause == "reassigned_ids" for hold in approval.request.holds)
            if doubts_ids and not approval.request.spares_renames:
                self._checks.allow(Allowance.DOUBTED_IDS)
                continue
            await self._reject_request(run_id)
            self._count("rejected apart from renames" if doubts_ids else "rejected")

    async def _keep(self, row_id: int) -> None:
        """Reject the delete of one object by name, if a request has that delete."""
        node_ids = [node_id for node_id, node in self._installation.read_nodes().items() if node.row_id == row_id]
        for run_id in await self._list_requests("waiting"):
            review = await self._read_review(run_id)
            if node_ids and node_ids[0] in review.deletes.keys() - review.cascaded:
                await self._reject_request(run_id, only=node_ids)
                self._count("rejected by name")

    async def _reject_request(self, run_id: str, only: Sequence[str] = ()) -> None:
        review, before = await self._read_review(run_id), self._installation.read_nodes()
        approval = await self._person.reject(run_id, reason="No.", only=only, token=self._installation.token)
        remainder = await self._read_review(approval.remainder) if approval.remainder else Review()
        after = self._installation.read_nodes()
        self._checks.check_rejection(run_id, review, before, after, only=only, remainder=remainder)

    async def _lift_rejections(self) -> None:
        for run_id in await self._list_requests("rejected"):
            token = self._installation.token
            await self._person.reopen(run_id, reason="Ask again.", token=token)
            self._count("lifted")
        self._checks.note_lifted_rejections()

    async def _read_review(self, run_id: str) -> Review:
        if run_id not in self._reviews:  # A plan never changes.
            shown = await self._person.review(run_id)
            self._reviews[run_id] = read_review(build_review_document(shown.plan), APPROVER)
        return self._reviews[run_id]

    async def _read_deletes(self, state: str, source: str) -> set[str]:
        """Return the nodes that the reviews of a source's ``waiting`` or ``rejected`` requests list as deleted."""
        node_ids: set[str] = set()
        for run_id in await self._list_requests(state, [source]):
            node_ids.update((await self._read_review(run_id)).deletes)
        return node_ids

    async def _list_requests(self, state: str, sources: Sequence[str] = SOURCES) -> dict[str, Approval]:
        """Return the requests of some sources that are ``waiting`` or ``rejected``, by run id."""
        ledger = await self._context.get_ledger()
        requests = {}
        for source in sources:
            if state == "waiting":
                changes = await ledger.approvals.list_waiting_changes(_BINDING_ID, source)
                claims = await read_waiting_claims(ledger, _BINDING_ID, source)
            else:
                changes = await ledger.approvals.list_rejected_changes(_BINDING_ID, source)
                claims = await read_rejected_claims(ledger, _BINDING_ID, source)
            for approval in [*(change.approval for change in changes), *(claim.approval for claim in claims)]:
                if state == "rejected" or approval.state == "waiting":
                    requests[approval.run_id] = approval
        return requests

    # The end of every history

    async def _settle(self) -> None:
        await self._lift_rejections()
        unsettled = list(SOURCES)
        for _ in range(_MAX_ROUNDS):
            self._unlink_dropped_peers()
            unsettled = [source for source in unsettled if not await self._sync(source)]
            if not unsettled:
                break
            await self._approve(await self._list_requests("waiting"))
        check = "approving everything ends in sync"
        rows, nodes = export_rows(self._inventories), self._installation.read_nodes()
        self._checks.require_equal(
            check, list_node_facts(nodes), self._checks.manual_work.list_wanted_facts(rows, nodes)
        )
        for source in unsettled:
            status = await get_sync(self._context, source)
            self._checks.fail(check, f"{source} is {status.state}: {[item.message for item in status.problems]}")

    async def _check_idle_passes(self) -> None:
        writes = self._count_writes()
        for source in SOURCES:
            await self._sync(source)
        for entry in self._installation.sandbox.journal.entries()[writes:]:
            self._checks.fail("a further pass writes nothing", entry)

    async def _check_ledger(self) -> None:
        self.situations["lost answer"] += sum(fault.fired for fault in self._faults)
        self._checks.check_runs(await self._app.list_runs(limit=1000))
        states = {item.state.node.key: item.to_dict() async for item in history.state(self._context, branch="main")}
        nodes = self._installation.read_nodes()
        self._checks.check_replay(states, nodes)
        ledger = await self._context.get_ledger()
        [binding] = [row for row in await ledger.bindings.list_all() if row.branch == "main"]
        found = await read_found_values(ledger, binding.id, nodes.keys())
        self._checks.check_found_links(found, nodes)
        with_found_values = [node_id for node_id in found if found[node_id].current]
        for node in await ledger.history.list_nodes([binding.id], with_found_values):
            self._checks.check_blame(await get_blame(ledger, node), states.get(node.key))
        for report in (await self._app.verify()).reports:
            if not report.is_intact:
                self._checks.fail("the ledger verifies", report.problems)

    async def _check_drift(self) -> None:
        """Check that ``drift`` and ``status`` report the kept values, and nothing else."""
        nodes = self._installation.read_nodes()
        entries = self._checks.manual_work.list_kept_values(export_rows(self._inventories), nodes)
        kept = {(entry.node_id, entry.field) for entry in entries}
        self.situations["kept value"] += len(kept)
        drifted = {(drift.node_id, drift.field): drift for drift in await self._app.drift()}
        for key, drift in drifted.items():
            if key not in kept:
                self._checks.fail("only kept values have drifted", drift)
        for node_id, name in sorted(kept.difference(drifted)):
            self._checks.fail("drift lists each kept value", name, nodes[node_id].row_id)

        counted = 0
        for source in SOURCES:
            counted += (await get_sync(self._context, source)).kept_edits
        if counted != len(kept):
            self._checks.fail("status counts the kept values", f"it counts {counted} instead of {len(kept)}")

    async def _check_revert(self) -> None:
        if self._before_last_write is None:
            return
        started = {run.started_at: run for run in await self._app.list_runs() if run.applied and run.started_at}
        run_id = started[max(started)].run_id
        before_revert = self._installation.read_nodes()
        await self._revert_one_kind(run_id, self._before_last_write)
        await self._apply_revert(await self._app.revert(run_id))
        found, wanted = list_node_facts(self._installation.read_nodes()), list_node_facts(self._before_last_write)
        self._checks.require_equal("a revert of the last run restores what was before it", found, wanted)
        await self._check_repeat(started[max(started)].source, before_revert)

    async def _check_repeat(self, source: str, before_revert: Nodes) -> None:
        """Check that the uncorrected source repeats nothing of the reverted run until the person approves that."""
        reverted = list_node_facts(self._installation.read_nodes())
        await self._run_pass(source)
        found = list_node_facts(self._installation.read_nodes())
        self._checks.require_equal("no sync repeats a reverted change without a decision", found, reverted)
        for _ in range(_MAX_ROUNDS):
            for run_id in await self._list_requests("waiting", [source]):
                await self._person.approve(run_id, reason="It was right.", token=self._installation.token)
                run = await self._app.wait(run_id)
                self._count(f"repeat {run.state}", run.message)
            if list_node_facts(self._installation.read_nodes()) == list_node_facts(before_revert):
                return
            await self._run_pass(source)
        found, wanted = list_node_facts(self._installation.read_nodes()), list_node_facts(before_revert)
        self._checks.require_equal("an approval repeats a reverted run", found, wanted)

    async def _revert_one_kind(self, run_id: str, before: Nodes) -> None:
        """Undo a part of a run that has changed several kinds, so that the whole revert must complete it."""
        after = self._installation.read_nodes()
        kinds = {node.kind for key, node in {**before, **after}.items() if before.get(key) != after.get(key)}
        if len(kinds) < 2:
            return
        try:
            plan = await self._app.revert(run_id, only=[sorted(kinds)[len(after) % len(kinds)]])
        except UsageError as error:  # The kind has only lost links, or its changes cannot be undone alone.
            self._count("partial revert refused", error.message)
            return
        self._count("partial revert")
        await self._apply_revert(plan)

    async def _apply_revert(self, plan: Plan) -> None:
        before = self._installation.read_nodes()
        run = await self._app.apply(plan.run, expected_checksum=plan.plan_checksum, policy=Policy(allow_deletes=True))
        self._checks.check_serial_limit(before, self._installation.read_nodes())
        if run.state == "waiting":
            await self._person.approve(run.run_id, reason="Undo it.", token=self._installation.token)
            run = await self._app.wait(run.run_id)
        self._count(f"revert {run.state}", run.message)
        if run.state != "applied":
            self._checks.fail("a revert is applied", f"it is {run.state}: {run.message}")
        status = await get_sync(self._context, run.source)
        if run.applied and status.state == "in_sync":
            self._checks.fail("a reverted source is not in_sync", f"{run.source} is in_sync")

    def _note_writes(self, before: Nodes) -> Nodes:
        """Return what Infrahub has now. If that has changed, keep ``before`` for the revert."""
        after = self._installation.read_nodes()
        if after != before:
            self._before_last_write = before
        return after

    def _count_writes(self) -> int:
        return len(self._installation.sandbox.journal.entries())

    def _count(self, situation: str, *details: str | None) -> None:
        self.situations[situation] += 1
        self._log("\n        ".join([f"    {situation}", *filter(None, details)]))
