"""A source's waiting and rejected claims, read in the same way as for its next plan."""

from ledger.store.ledger import Ledger


async def read_waiting_claims(ledger: Ledger, binding_id: int, source: str):
    pending = await ledger.approvals.list_pending(binding_id, source)
    return (await ledger.approvals.read_waiting_work(binding_id, pending)).claims


async def read_rejected_claims(ledger: Ledger, binding_id: int, source: str):
    rejections = await ledger.approvals.list_rejections(binding_id, source)
    return (await ledger.approvals.read_rejected_work(binding_id, rejections)).claims
