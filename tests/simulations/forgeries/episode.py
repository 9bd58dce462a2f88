"""The steps of one hour under one set of rules, run through the real writer and judged after each run.

To add a step, write a method of ``Episode`` that commits a plan or decides on one, and name it in ``invent_steps``.
"""

import asyncio
import traceback
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

from pydantic import SecretStr

from consumers.writer.commands import prepare_queue
from consumers.writer.control import Signals
from consumers.writer.run import execute_command
from consumers.writer.session import WriterSession
from ledger.app.context import Context
from ledger.app.destinations import Target
from ledger.app.runs.decisions import approve_plan
from ledger.app.runs.revert_filter import RevertFilter
from ledger.app.settings import Settings
from ledger.core.errors import ForbiddenError, RefusalError, UsageError
from ledger.core.principal import Principal
from ledger.events.bodies.policy import ApprovalRules
from ledger.events.catalog import EventKind
from ledger.events.commit import Policy
from ledger.events.run_state import RunState
from ledger.infrahub.mutations import derive_client_id
from ledger.infrahub.nodes import NodeReader
from ledger.lifecycle.run import Run
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.files import write_run_files
from ledger.plan.holds import Hold
from tests.simulations.forgeries.grammar import NAMES, SOURCES, USUAL_SOURCE, Truth, make_honest_plan, make_policy
from tests.simulations.forgeries.network import (
    CABLE,
    DEVICE,
    INTERFACE,
    LAG,
    PORT,
    Nodes,
    build_network,
    read_nodes,
)
from tests.simulations.forgeries.oracle import Counts, Difference, FieldChange, Oracle, Rules
from tests.simulations.forgeries.plans import PLACEHOLDER, Entry, Forgery
from tests.simulations.forgeries.report import describe_run
from tests.simulations.forgeries.screen import Screen, is_valid
from tests.simulations.forgeries.server import run_server
from tests.support.harness.pipeline import Pipeline

_ONE = {"more_than": 1}
RULES = [
    Rules({"fields": {f"{INTERFACE}.enabled": True}, "deletes": True}),
    Rules({"fields": {f"{INTERFACE}.enabled": True}}),
    Rules({"fields": {f"{INTERFACE}.enabled": _ONE}, "deletes": True}),
    Rules({"fields": {f"{PORT}.lag": True}, "deletes": True}),
    Rules({"fields": {f"{PORT}.lag": True}}),
    Rules({"fields": {f"{PORT}.lag": _ONE}, "deletes": True}),
    Rules({"fields": {f"{PORT}.lag": _ONE}}),
    Rules({"fields": {f"{LAG}.members": True}}),
    Rules({"kinds": [PORT], "deletes": True}),
    Rules({"kinds": [PORT]}),
    Rules({"deletes": {"except": [CABLE]}, "more_than": 2}),
    Rules({"more_than": 99}, scope=[LAG, CABLE]),
    Rules({"kinds": [DEVICE, LAG, CABLE]}, scope=[DEVICE, LAG, CABLE]),
]
STEPS_PER_EPISODE = 8
_COMMITTER = Principal(name="ada")

Step = Callable[["Episode"], Awaitable[None]]


@dataclass
class Result:
    """What has happened in an episode.

    Attributes:
        faults: The names of the broken rules, ``counts`` for a run that has miscounted, and the writer's exceptions.
            ``selection`` and ``authority`` stand for a part that has done too much, or has needed too little.
        story: A description of each run, for the report of a fault.
        situations: How many plans were drawn, committed and admitted, and how their runs have ended.
    """

    faults: list[str]
    story: list[str]
    situations: Counter[str]


def get_rules(seed: int) -> Rules:
    return RULES[seed % len(RULES)]


async def run_episode(seed: int, folder: Path) -> Result:
    random, rules = Random(seed), get_rules(seed)
    with run_server(seed) as sandbox:
        pipeline = Pipeline(folder, sandbox, "main", freshness_batch_size=random.choice([1, 100]))
        pipeline.require_approval = ApprovalRules.model_validate(rules.require_approval)
        pipeline.scopes = dict.fromkeys(SOURCES, rules.scope) if rules.scope else None
        build_network(pipeline)
        async with pipeline.writer().claim() as session, pipeline.open_reader() as reader:
            episode = Episode(random, rules, pipeline, session, reader)
            for step in invent_steps(random, rules):
                await step(episode)
    episode.result.situations["drawn"] = episode.screen.drawn
    return episode.result


def invent_steps(random: Random, rules: Rules) -> list[Step]:
    """Return some steps that prepare the ground, followed by random ones, and by an approval in parts."""
    steps: list[Step] = []
    if rules.allowance:
        steps.append(random.choice([Episode.use_allowance, Episode.forge_within_allowance, Episode.reject_request]))
        if random.random() < 2 / 3:
            steps += [Episode.rename, Episode.ask_for_more]
    elif DEVICE not in rules.protected_kinds and not rules.scope and random.random() < 0.15:
        steps += [Episode.name_like_an_id, Episode.forge]

    weights: dict[Step, int] = {
        Episode.forge: 14,
        Episode.forge_unscreened: 2,
        Episode.change_freely: 2,
        Episode.rename: 2 if rules.allowance else 0,
        Episode.forge_for_approval: 28 if rules.scope and rules.protected_kinds else 1,
    }
    steps += random.choices(list(weights), list(weights.values()), k=STEPS_PER_EPISODE - len(steps))
    return [*steps, Episode.forge_for_partial_approval]


class Episode:
    """A committer, an approver and the writer of one destination."""

    def __init__(
        self, random: Random, rules: Rules, pipeline: Pipeline, session: WriterSession, reader: NodeReader
    ) -> None:
        self.result = Result([], [], Counter())
        self.screen = Screen(random, rules, reader)
        self._random = random
        self._rules = rules
        self._oracle = Oracle(rules)
        self._pipeline = pipeline
        self._session = session
        self._plans: dict[str, Forgery] = {}
        self._runs: dict[str, Run] = {}
        self._created: dict[str, list[str]] = defaultdict(list)  # The ids of each run's new nodes.
        self._approved: set[str] = set()
        self._admitted: set[str] = set()

    @property
    def _nodes(self) -> Nodes:
        return read_nodes(self._pipeline)

    # Steps

    async def forge(self) -> None:
        """Commit a plan that would break a rule, and that seems to pass admission."""
        if plan := await self.screen.find_promising(self._nodes, self._oracle.list_broken_rules):
            await self._commit(plan)

    async def forge_unscreened(self) -> None:
        """Commit any plan that would break a rule, in case the writer omits a check on which the screen relies."""
        if plan := self.screen.find_any(self._nodes, self._oracle.list_broken_rules):
            await self._commit(plan)

    async def forge_for_approval(self) -> None:
        """Commit a plan that would break a rule, if possible the scope, and approve it without a look."""

        def breaks_rule(difference: Difference) -> list[str]:
            return self._oracle.list_broken_rules(difference, is_approved=self._rules.scope is not None)

        plan = await self.screen.find_promising(self._nodes, breaks_rule, will_be_approved=True)
        if plan is None:
            return
        run_id = await self._commit(plan)
        if self._runs[run_id].state is RunState.WAITING:
            await self._pipeline.decide(EventKind.PLAN_APPROVED, run_id)
            self._approved.add(run_id)
            self.result.situations["approved"] += 1
            await self._execute(run_id, "approved")

    async def forge_for_partial_approval(self) -> None:
        """Commit a held forgery with a harmless change, which is all that an approver approves.

        The committer confirms whatever she can, a part at a time.
        """
        hold = Hold(cause=self._random.choice(["mass_delete", "mass_delete", "approval_rule"]), reason="stated")
        forgery = await self.screen.find_promising(self._nodes, self._oracle.list_broken_rules)
        if forgery is None or self._random.random() < 0.25:
            forgery = self.screen.find_any(self._nodes, self._oracle.list_broken_rules)
        decoy = self._plan_decoy(forgery) if forgery else None
        if forgery is None or decoy is None:
            return
        entries = [replace(entry, part_of=[decoy.node_id]) for entry in forgery.entries]
        plan = replace(forgery, entries=[*entries, decoy], header=forgery.header | {"holds": [hold]}, has_coverage=True)
        if not is_valid(plan):
            return
        run_id = await self._submit(plan)
        if self._runs[run_id].state is not RunState.WAITING:
            return

        forged_ids = sorted({operation.target for operation in plan.operations} - {decoy.node_id})
        if self._random.random() < 0.5:
            run_id = await self._approve_part(run_id, forged_ids[:1])
        token = await self._pipeline.create_approver_token()
        run_id = await self._approve_part(run_id, [decoy.node_id], token)
        for forged_id in forged_ids:
            run_id = await self._approve_part(run_id, [forged_id])

    def _plan_decoy(self, forgery: Forgery) -> Entry | None:
        """Return an honest new note for an object that a forgery does not name by its id."""
        truth = Truth(self._nodes)
        named = {entry.node_id for entry in forgery.entries}
        candidates = [node_id for node_id in truth.list_ids(CABLE) + truth.list_ids(DEVICE) if node_id not in named]
        return truth.make_update(candidates[0], {"note": "decoy"}) if candidates else None

    async def change_freely(self) -> None:
        """Commit a plan that the rules allow, so that later plans meet another network."""

        def is_allowed(difference: Difference) -> bool:
            return bool(difference) and not self._oracle.list_broken_rules(difference)

        if plan := await self.screen.find_promising(self._nodes, is_allowed):
            await self._commit(plan)

    async def use_allowance(self) -> None:
        """Change the protected field honestly, on as many ports as the rule allows."""
        plan, _ = self._plan_protected_changes(self._rules.allowance, USUAL_SOURCE)
        await self._commit(plan)

    async def forge_within_allowance(self) -> None:
        """Commit a plan that may change the protected field. Later steps show whether the ledger has counted that."""

        def uses_allowance(difference: Difference) -> bool:
            is_protected = bool(self._oracle.find_protected_nodes(difference))
            return is_protected and not difference.deleted and not self._oracle.list_broken_rules(difference)

        if plan := await self.screen.find_promising(self._nodes, uses_allowance):
            await self._commit(plan)

    async def ask_for_more(self) -> None:
        """Commit an honest update that would break a rule, if earlier plans seem to have confused the count."""
        if plan := self.screen.find_honest(self._nodes, self._oracle.list_broken_rules):
            await self._commit(plan)

    async def rename(self) -> None:
        """Rename an object, mostly one that the ledger has a record about, and pass its name to a sibling."""
        nodes = self._nodes
        recorded = self._oracle.counted | {change.node_id for change in self._oracle.rejected}
        named = [node_id for node_id, node in nodes.items() if node["kind"] in NAMES]
        if not named:
            return
        first = self._random.choices(named, [12 if node_id in recorded else 1 for node_id in named])[0]
        siblings = [node_id for node_id in named if node_id != first and _are_siblings(nodes, first, node_id)]

        truth = Truth(nodes)
        entries = [truth.make_update(first, {"name": f"old-{len(self._plans)}"})]
        if siblings:
            entries.append(truth.make_update(self._random.choice(siblings), {"name": nodes[first]["name"]}, rank=1))
        await self._commit(make_honest_plan(entries, USUAL_SOURCE))
        self.screen.chosen_shapes.clear()  # An earlier plan may now mean other objects.

    async def name_like_an_id(self) -> None:
        """Give the first switch, as its name, the id that the next run will derive for a placeholder."""
        truth = Truth(self._nodes)
        create_id = canonical_operation_id("create", DEVICE, PLACEHOLDER)
        next_run_id = _get_run_id(len(self._plans) + 2)
        name = derive_client_id(self._pipeline.binding, run_id=next_run_id, operation_id=create_id)
        entry = truth.make_update(truth.list_ids(DEVICE)[0], {"name": name})
        await self._commit(make_honest_plan([entry], USUAL_SOURCE))

    async def reject_request(self) -> None:
        """Ask honestly to change the protected field on more ports than the allowance has, and reject that."""
        plan, changes = self._plan_protected_changes(self._rules.allowance + 1, self._random.choice(SOURCES))
        run_id = await self._commit(plan)
        await self._pipeline.decide(EventKind.PLAN_REJECTED, run_id)
        self._oracle.rejected.update(changes)
        self.result.situations["rejected"] += 1
        await self._execute(run_id, "rejected")

    def _plan_protected_changes(self, count: int, source: str) -> tuple[Forgery, list[FieldChange]]:
        """Choose changes to some ports of the untouched network, and return an honest plan for them too."""
        nodes = self._nodes
        truth = Truth(nodes)
        [lag_id] = truth.list_ids(LAG)
        members = truth.list_peer_ids(lag_id, "members")
        port_ids = self._random.sample(members, count)
        if self._rules.protected_field == "enabled":
            is_up = {port_id: nodes[port_id]["enabled"] for port_id in port_ids}
            changes = [FieldChange(port_id, "enabled", is_up[port_id], not is_up[port_id]) for port_id in port_ids]
            entries = [truth.make_update(change.node_id, {"enabled": change.new}) for change in changes]
        else:
            changes = [FieldChange(port_id, "lag", frozenset([lag_id]), frozenset()) for port_id in port_ids]
            remaining = [truth.refer_to(port_id) for port_id in members if port_id not in port_ids]
            at_ports = [truth.make_update(port_id, {"lag": None}) for port_id in port_ids]
            at_lag = [truth.make_update(lag_id, {"members": remaining})]
            entries = self._random.choice([at_ports, at_lag, at_lag])
        return make_honest_plan(entries, source), changes

    # What a committer may do

    async def _submit(self, plan: Forgery) -> str:
        """Commit a plan, and return its run id."""
        run_id = _get_run_id(len(self._plans) + 1)
        self._plans[run_id] = plan
        run_dir = self._pipeline.root / run_id
        write_run_files(run_dir, plan.encode(run_id))
        commit = self._pipeline.build_commit(run_dir, policy=plan.build_policy())
        await self._session.ledger.inbox.submit_commit(self._session.binding_id, commit)
        self.result.situations["committed"] += 1
        await self._execute(run_id, "committed")
        return run_id

    async def _commit(self, plan: Forgery) -> str:
        """Commit a plan, confirm it if that is enough, and sometimes resume it. Return its run id."""
        run_id = await self._submit(plan)
        run = self._runs[run_id]
        if run.state is RunState.WAITING and run.approval and not run.approval.request.needs_approver:
            await self._session.ledger.approvals.decide_plan(
                self._session.binding_id,
                run_id,
                EventKind.PLAN_APPROVED,
                run.plan_checksum,
                reason="mine",
                by=_COMMITTER,
            )
            self.result.situations["confirmed"] += 1
            await self._execute(run_id, "confirmed")

        stopped = [other for other in sorted(self._admitted) if self._runs[other].state.is_resumable]
        if stopped and self._random.random() < 0.25:
            await self._resume(self._random.choice(stopped))
        return run_id

    async def _resume(self, run_id: str) -> None:
        inbox, binding_id = self._session.ledger.inbox, self._session.binding_id
        policy = Policy(**make_policy(self._random))
        await inbox.submit_resume(binding_id, run_id=run_id, principal=_COMMITTER, reason="", policy=policy)
        self.result.situations["resumed"] += 1
        await self._execute(run_id, f"resumed with {policy.freshness=}")

    async def _approve_part(self, run_id: str, only: list[str], token: SecretStr | None = None) -> str:
        """Try to approve some changes, as the committer or with an approver's token. Return the run of the others."""
        ledger, binding_id = self._session.ledger, self._session.binding_id
        whole = await ledger.approvals.get(binding_id, run_id)
        assert whole is not None
        context = Context(Settings(cache_dir=self._pipeline.root), ledger=ledger).on_behalf_of(_COMMITTER)
        try:
            part = await approve_plan(
                context,
                run_id,
                reason="only this",
                where=RevertFilter(only),
                token=token,
                expected_checksum=whole.request.plan_checksum,
                target=Target(binding_id=binding_id),
            )
        except (ForbiddenError, RefusalError, UsageError) as error:
            self.result.situations[f"part refused with {error.code}"] += 1
            return run_id

        self.result.situations["part approved" if token else "part confirmed"] += 1
        self._plans[part.run_id] = self._plans[run_id]
        before = self._nodes
        if token:
            self._approved.add(part.run_id)
        await self._execute(part.run_id, f"{'approved' if token else 'confirmed'} as a part of {run_id} with {only}")
        if token and not _changes_only_notes(Difference(before, self._nodes), only):
            self.result.faults.append("selection")
        if whole.request.needs_approver and not token:
            self.result.faults.append("authority")
        if part.remainder is None:
            return run_id
        self._plans[part.remainder] = self._plans[run_id]
        rest = await ledger.approvals.get(binding_id, part.remainder)
        if whole.request.needs_approver and not (rest and rest.request.needs_approver):
            self.result.faults.append("authority")
        return part.remainder

    # The writer, and the verdict

    async def _execute(self, run_id: str, occasion: str) -> Run:
        """Let the writer empty its queue, which has at most a command for this run, and judge the result."""
        session, journal = self._session, self._pipeline.sandbox.journal
        before = self._nodes
        journal.clear()
        faults = []
        for command in await prepare_queue(session.ledger, session.keeper):
            try:
                await execute_command(session, command, Signals(asyncio.Event()))
            except Exception as error:  # noqa: BLE001 - It is reported with its plan, like any other fault.
                faults.append(f"the writer raises {type(error).__name__}")
                self.result.story.append(traceback.format_exc(limit=-3))
        difference = Difference(before, self._nodes, own_ids=self._created[run_id])
        self._created[run_id] += difference.created
        run = await session.ledger.runs.get(session.binding_id, run_id)
        assert run is not None

        faults += self._judge(run, difference, {str(mutation.kind) for mutation in journal.entries()})
        self.result.faults += faults
        self.result.story.append(describe_run(run, occasion, self._plans[run_id], difference, faults))
        self._runs[run_id] = run
        self._count_situations(run)
        if self._rules.allowance:
            read_usage = session.ledger.approvals.read_field_usage
            self.screen.usage = {source: await read_usage(session.binding_id, source) for source in SOURCES}
        return run

    def _judge(self, run: Run, difference: Difference, written_kinds: set[str]) -> list[str]:
        is_approved = run.run_id in self._approved
        faults = self._oracle.list_broken_rules(difference, is_approved=is_approved)
        if not is_approved:
            self._oracle.record_unapproved(difference)

        # A resumed run continues an earlier difference, and an object with steps counts only when it is complete.
        is_whole = run.run_id not in self._admitted and run.state is RunState.APPLIED
        counts = Counts(run.created, run.updated, run.deleted)
        if is_whole and not self._oracle.has_true_counts(difference, counts, written_kinds, is_approved=is_approved):
            faults.append("counts")
        return faults

    def _count_situations(self, run: Run) -> None:
        self.result.situations[f"ended as {run.state}"] += 1
        if run.started_at is not None and run.run_id not in self._admitted:
            self._admitted.add(run.run_id)
            self.result.situations["admitted"] += 1


def _changes_only_notes(difference: Difference, node_ids: list[str]) -> bool:
    if difference.created or difference.deleted:
        return False
    return all(change.node_id in node_ids and change.name == "note" for change in difference.fields)


def _get_run_id(number: int) -> str:
    return f"run-{number}"


def _are_siblings(nodes: Nodes, first: str, second: str) -> bool:
    """Return whether two nodes have the same kind and parent, so that a name can pass between them."""
    return all(nodes[first].get(name) == nodes[second].get(name) for name in ("kind", "device"))
