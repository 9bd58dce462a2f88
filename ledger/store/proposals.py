"""Queries for proposals. They read events, because other roles can write to projections."""

from __future__ import annotations

from ledger.projections.page import parse_body
from ledger.proposals import Proposal, advance_proposal
from ledger.store.database import Session
from ledger.store.log import parse_event


class ProposalQueries:
    """The proposal methods of ``Ledger``. ``binding_id`` is always that of a default branch."""

    _session: Session

    async def list_proposals(self, binding_id: int, source: str | None = None) -> list[Proposal]:
        """Return the proposals whose branches have not been removed, oldest first."""
        proposals: dict[str, Proposal] = {}
        for row in await self._session.fetch_all("proposal_events", binding_id, source):
            event = parse_event(row)
            proposal = advance_proposal(proposals.get(row["run_id"]), event, parse_body(event))
            if proposal is not None:
                proposals[proposal.run_id] = proposal
        return list(proposals.values())

    async def get_open_proposal(self, binding_id: int, source: str) -> Proposal | None:
        """Return the open proposal of a source, or None. A source has at most one."""
        proposals = await self.list_proposals(binding_id, source)
        return next((proposal for proposal in proposals if proposal.is_open), None)
