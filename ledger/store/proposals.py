"""Query the Proposed Changes that apply-ledger opens in Infrahub.

The state of a Proposed Change is read directly from the event log. The derived tables are not trusted for this purpose,
because other database roles can modify those tables.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from ledger.database.connections import Session
from ledger.database.log import parse_event
from ledger.database.plans import PlanQueries
from ledger.events.bodies.branches import DeliveryStarted
from ledger.events.commit import PlanCommit, Policy
from ledger.events.loaded import parse_body
from ledger.lifecycle.field_rules import Marks
from ledger.lifecycle.proposals import Proposal, advance_proposal, collect_claimed_nodes, get_branch_name
from ledger.store.servers import ServerQueries


@dataclass(frozen=True, slots=True)
class RecordedDelivery:
    """The latest attempt to deliver a run, as the log of the default branch ``binding_id`` records it."""

    binding_id: int
    policy: Policy
    is_running: bool
    unapproved: Marks


class ProposalQueries:
    """The Proposed Changes of runs. ``binding_id`` always refers to a default branch."""

    def __init__(self, session: Session, plans: PlanQueries, servers: ServerQueries) -> None:
        self._session = session
        self._plans = plans
        self._servers = servers

    async def list_latest(self, binding_id: int, source: str | None = None) -> list[Proposal]:
        """Return the latest proposal of one source or of each, oldest first.

        Every open proposal is among them, because admission refuses a delivery while its source has an open proposal.
        """
        run_ids = await self._session.fetch_value("latest_deliveries", binding_id)
        return [item for item in await self.read(binding_id, run_ids) if source in (None, item.source)]

    async def list_expiring(self, binding_id: int, retention_days: float) -> list[Proposal]:
        """Return the proposals whose branches may be due for removal, and the latest ones, oldest first.

        The projections say where to look. If they are behind or wrong, a branch only stays longer.
        """
        expiring, latest = await self._session.fetch_one("expiring_and_latest_deliveries", binding_id, retention_days)
        proposals = await self.read(binding_id, {*expiring, *latest})
        return [proposal for proposal in proposals if not proposal.is_branch_removed]

    async def read(self, binding_id: int, run_ids: Collection[str]) -> list[Proposal]:
        """Return the proposals of some distinct runs, in the order in which the log has their latest starts."""
        if not run_ids:
            return []
        proposals: dict[str, Proposal] = {}
        for row in await self._session.fetch_all("proposal_events", binding_id, list(run_ids)):
            event = parse_event(row)
            body = parse_body(event)
            if isinstance(body, DeliveryStarted):  # A delivery that starts again moves to the end.
                proposals.pop(row["run_id"], None)
            proposal = advance_proposal(proposals.get(row["run_id"]), event, body)
            if proposal is not None:
                proposals[proposal.run_id] = proposal
        return [await self._servers.locate_proposal(item) if item.is_open else item for item in proposals.values()]

    async def get_open(self, binding_id: int, source: str) -> Proposal | None:
        """Return the open proposal of a source, or None. A source has at most one."""
        proposals = await self.list_latest(binding_id, source)
        return next((proposal for proposal in proposals if proposal.is_open), None)

    async def list_rivals(self, binding_id: int, source: str) -> list[Proposal]:
        """Return the open proposals of all sources except ``source``."""
        proposals = await self.list_latest(binding_id)
        return [item for item in proposals if item.is_open and item.source != source]

    async def find_proposed_claims(self, binding_id: int, source: str) -> dict[str, Proposal]:
        """Return the nodes that the other sources will claim after a merge, each with such a proposal."""
        return await self.read_claims(binding_id, await self.list_rivals(binding_id, source))

    async def read_claims(self, binding_id: int, rivals: Iterable[Proposal]) -> dict[str, Proposal]:
        """Return the nodes that some proposals will claim after a merge, each with such a proposal."""
        proposals = {}
        for proposal in rivals:
            plan = await self._plans.read(binding_id, proposal.run_id)
            proposals.update(dict.fromkeys(collect_claimed_nodes(plan), proposal))
        return proposals

    async def list_open(self, url: str) -> list[Proposal]:
        """Return the open proposals of all sources of a server."""
        proposals = []
        for row in await self._session.fetch_all("proposing_bindings", url):
            proposals += await self.list_latest(row["id"])
        return [proposal for proposal in proposals if proposal.is_open]

    async def was_branch_merged(self, proposal: Proposal) -> bool | None:
        """Return whether the branch of a proposal was merged, or None if the ledger has not recorded its end."""
        merged: bool | None = await self._session.fetch_value("was_branch_merged", proposal.server_url, proposal.branch)
        return merged

    async def find_delivery(self, commit: PlanCommit) -> RecordedDelivery | None:
        """Return the delivery that a commit to a branch belongs to, or None if it is any other commit.

        Anybody can forge a commit. Only the default branch's writer can record that it has admitted this plan of this
        source for this branch.
        """
        binding = commit.binding
        if binding.branch != get_branch_name(commit.run_id):
            return None
        row = await self._session.fetch_optional("last_delivery", binding.url, binding.branch, commit.run_id)
        if row is None:
            return None
        started = DeliveryStarted.model_validate_json(row["body"])
        if (started.plan_checksum, started.source) != (commit.plan_checksum, commit.source):
            return None
        return RecordedDelivery(row["binding_id"], started.policy, row["is_running"], started.unapproved)
