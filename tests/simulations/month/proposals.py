"""The month with delivery by Proposed Change. A merge must satisfy all the invariants of a direct write."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from ledger.lifecycle.held_changes import HeldChange
from ledger.lifecycle.proposals import BRANCH_PREFIX
from scripts.servers.sandbox.store.proposed_changes import ProposedChange
from tests.simulations.month.delivery import PassReport
from tests.simulations.month.history import Writes
from tests.simulations.month.invariants import (
    a_blank_takes_back_only_its_own_value,
    a_spared_node_keeps_its_links,
    require,
)
from tests.simulations.month.model import SOURCES
from tests.simulations.month.nodes import Nodes
from tests.simulations.month.person import Held, describe_change
from tests.simulations.month.reports import build_writes
from tests.simulations.month.reviewer import REVIEWER, Reviewer
from tests.simulations.month.simulation import Month
from tests.support.entered_values import Entry

MAX_MERGES_IN_A_ROW = 5
"""An open proposal can be followed by approved runs, by the changes that have waited, and by those that need them."""


@dataclass(frozen=True)
class OpenedProposal:
    """A Proposed Change that the ledger has yet to show as ended.

    Attributes:
        held: The source's changes that were waiting or rejected before it opened.
        targets: The ids of the existing nodes that it changes or deletes.
    """

    change: ProposedChange
    source: str
    held: Sequence[Held]
    targets: set[str]

    @property
    def run_id(self) -> str:
        return self.change.source_branch.removeprefix(BRANCH_PREFIX)

    @property
    def expected_state(self) -> str:
        """The state that the ledger must show."""
        if self.change.state != "closed":
            return self.change.state
        return "rejected" if self.change.updated_by == REVIEWER else "withdrawn"


@dataclass
class MonthWithProposals(Month):
    """A month in which the reviewer looks at the open proposals every evening."""

    _proposals: dict[str, OpenedProposal] = field(default_factory=dict)  # By branch.
    _approved: list[Held] = field(default_factory=list)
    _closed_runs: set[str] = field(default_factory=set)
    _seen_entries: dict[str, set[Entry]] = field(default_factory=dict)  # What the last pass of each source has found.

    @cached_property
    def _reviewer(self) -> Reviewer:
        return Reviewer(self.rng, self.servers, self.log)

    # What happens

    async def run_day(self, source: str) -> None:
        await super().run_day(source)
        for name in SOURCES:
            for change in self._reviewer.list_open(name):
                await self._consider(self._proposals[change.source_branch])

    async def _consider(self, proposal: OpenedProposal) -> None:
        [decision] = self.rng.choices(["merge", "close", "leave"], [4, 1, 7])
        if decision == "leave":
            return
        if decision == "close":
            self._close_proposal(proposal)
        else:
            if self.rng.random() < 0.3:
                self._edit_proposed_object(proposal)
            await self._merge(proposal)
        self._reviewer.tidy_up()
        if self.rng.random() < 0.4:  # Otherwise a pass of another source, or an approval, may notice it first.
            await self.run_pass(proposal.source)

    def _edit_proposed_object(self, proposal: OpenedProposal) -> None:
        """Describe an object by hand that a proposal changes or deletes, when no pass can notice it any more."""
        for node in self.servers.read_nodes().values():
            if node.id in proposal.targets:
                self.note(self.build_scene(proposal.source).edit(node, "description", self.model.invent("manual")))
                return

    async def deliver(self, source: str) -> None:
        for _ in range(MAX_MERGES_IN_A_ROW):
            await self.run_pass(source)
            if not await self._merge_open_proposal(source):
                return
        raise AssertionError(f"{source} does not stop proposing.")

    async def _settle(self, source: str) -> None:
        await self.deliver(source)
        await super()._settle(source)
        await self._merge_open_proposal(source)

    async def finish_open_work(self, source: str) -> None:
        await self._merge_open_proposal(source)
        await self.review(source)
        await self.deliver(source)

    async def _has_open_work(self, source: str) -> bool:
        return bool(self._reviewer.list_open(source)) or await super()._has_open_work(source)

    async def _apply_revert(self, source: str, run_id: str) -> None:
        before = self.servers.read_nodes()
        await super()._apply_revert(source, run_id)
        assert self.servers.read_nodes() == before, "The default branch has changed without a merge."
        for change in self._reviewer.list_open(source):
            assert self._reviewer.merge(change), "Infrahub cannot merge the revert."

    async def _close(self) -> None:
        await super()._close()
        before = self._list_created()
        for source in SOURCES:
            await self.run_pass(source)
        assert self._list_created() == before, "An idle pass created something."

    async def _merge_open_proposal(self, source: str) -> bool:
        """Have the reviewer end a source's open proposal, and return whether there was one."""
        changes = self._reviewer.list_open(source)
        for change in changes:
            await self._merge(self._proposals[change.source_branch])
        return bool(changes)

    async def _merge(self, proposal: OpenedProposal) -> None:
        """Merge a proposal, or close it if Infrahub refuses."""
        before = self.servers.read_nodes()
        if not self._reviewer.merge(proposal.change):
            self._close_proposal(proposal)
            return
        held = [*proposal.held, *await self.list_held(proposal.source)]
        held = [change for change in held if not self._is_accepted_rename(change)]
        approved = [change for change in self._approved if change.approval.run_id == proposal.run_id]
        writes = build_writes(proposal.source, before, self.servers.read_nodes(), held, approved)
        unseen = self.history.entered.present - self._seen_entries[proposal.source]
        self._check_writes(replace(writes, is_complete=False, is_merge=True, unseen=unseen))

    def _is_accepted_rename(self, change: Held) -> bool:
        """Return whether the person has accepted this very rename. If its run has failed, a later one may make it."""
        accepted = {(item.approval.run_id, item.target) for item in self._approved if item.is_doubted_rename}
        return change.approval.state == "approved" and (change.approval.run_id, change.target) in accepted

    def _close_proposal(self, proposal: OpenedProposal) -> None:
        self._reviewer.close(proposal.change)
        self._closed_runs.add(proposal.run_id)

    # The invariants that proposals add

    async def run_pass(self, source: str) -> PassReport:
        branches = set(self.servers.infrahub.store.branches)
        self._seen_entries[source] = set(self.history.entered.present)
        report = await super().run_pass(source)
        shown = [report.status.proposal.id] if report.status.proposal else []
        assert shown == [change.id for change in self._reviewer.list_open(source)], "The status hides a proposal."

        new_branches = self.servers.infrahub.store.branches.keys() - branches
        if new_branches - self._proposals.keys():
            assert self.servers.infrahub.faults.active(), "A branch has no proposal, although no write has failed."
        await self._check_endings()
        await self._check_rejections(source, report.proposed)

        if report.status.proposal is not None and self.rng.random() < 0.15:
            before = self._list_created()
            await super().run_pass(source)
            assert self._list_created() == before, "The proposal did not stay, although nothing has changed."
        return report

    def _list_created(self) -> list[str]:
        """Return Infrahub's branches, and its Proposed Changes with their states."""
        store = self.servers.infrahub.store
        return [*store.branches, *(f"{change.name} is {change.state}" for change in store.proposed_changes.items)]

    async def _check_step(self, source: str, before: Nodes, held: Sequence[Held]) -> None:
        writes = build_writes(source, before, self.servers.read_nodes(), held, self.person.approved)
        assert writes.after == before, "The default branch has changed without a merge."
        changes = self._reviewer.list_open(source)
        assert len(changes) <= 1, f"{source} has several open proposals."
        self._approved += self.person.approved
        for change in changes:
            if change.source_branch not in self._proposals:
                proposed = self.servers.read_nodes(change.source_branch)
                targets = {node.id for node in before.values() if proposed.get(node.id) != node}
                self._proposals[change.source_branch] = OpenedProposal(change, source, held, targets)
                self.log.append(f"    opened {change.name}")
                self.log_changes(before, proposed)
                renames_cable = self.servers.read_cable_names(change.source_branch) != self.servers.read_cable_names()
                assert proposed != before or renames_cable, f"{change.name} has no changes."
                on_branch = Writes(source, before, proposed, spared=await self._find_spared(source))
                require([a_blank_takes_back_only_its_own_value, a_spared_node_keeps_its_links], self.history, on_branch)
        self._check_writes(replace(writes, is_complete=not changes))

    async def _check_endings(self) -> None:
        """Check that a pass has noticed the end of every proposal, and that it knows who ended it."""
        for branch, proposal in list(self._proposals.items()):
            if proposal.change.state != "open":
                state = proposal.expected_state
                self.log.append(f"    {state}: {proposal.change.name}")
                assert await self.person.get_ending(proposal.run_id) == (state, state == "merged")
                del self._proposals[branch]

    async def _check_rejections(self, source: str, proposed: Sequence[HeldChange]) -> None:
        """Check that only people have rejected changes, and that those of a closed proposal are not proposed again."""
        for change in await self.person.list_rejected(source):
            if change.approval.run_id in self._closed_runs:
                if not isinstance(change, HeldChange):  # A claim writes nothing that could be proposed.
                    continue
                is_repeated = any(other.change.fingerprint == change.change.fingerprint for other in proposed)
                assert not is_repeated, f"{describe_change(change)} was rejected, but is proposed again."
            else:
                assert change.approval.run_id in self.person.rejected_runs, (
                    f"Nobody rejected {describe_change(change)}."
                )
