"""The events with which a branch begins and ends, recorded without an Infrahub."""

from ledger.events.bodies.branches import BranchClosed, BranchOpened
from tests.support.ledgers.recorded_runs import Recorder

MERGED_AT = "2026-03-01T12:00:00Z"


async def get_head(recording: Recorder) -> tuple[int, str]:
    """Return the position and the hash of a log's last event."""
    row = await recording.ledger.bindings.get(recording.binding)
    assert row is not None
    return row.head_position, row.head_hash.hex()


async def open_branch(branch: Recorder, main: Recorder) -> None:
    """Begin a new life of a branch, whose runs build on the present head of ``main``."""
    position, _ = await get_head(branch)
    body = BranchOpened(branch_id=f"{branch.binding_id}-{position + 1}", base=main.binding.branch)
    await branch.writer.append(branch.lease, [branch.build_event("branch.opened", body, key=position)])
    branch.base_position, _ = await get_head(main)


async def close_branch(branch: Recorder, main: Recorder, *, merged: bool = True) -> int:
    """Record the end of a branch's present life, and return its position in the log of ``main``."""
    events = [event async for event in branch.ledger.events.iter_all(branch.binding_id)]
    opened = max(event.position for event in events if event.kind == "branch.opened")
    details = {"merged_at": MERGED_AT, "merged_by": "grace", "proposal_id": "proposal-1"} if merged else {}
    body = BranchClosed(
        branch=branch.binding.branch,
        branch_id=f"{branch.binding_id}-{opened}",
        opened_position=opened,
        head_position=events[-1].position,
        head_hash=events[-1].hash.hex(),
        merged=merged,
        **details,
    )
    appended = await main.writer.append(main.lease, [main.build_event("branch.closed", body, key=body.branch_id)])
    return appended.last_position
