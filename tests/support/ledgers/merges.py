"""A ledger in which one branch name is used for several proposals."""

from ledger.core.binding import DestinationBinding
from tests.support.ledgers.audit_scenario import changed_tag, tag
from tests.support.ledgers.branches import close_branch, open_branch
from tests.support.ledgers.recorded_runs import BINDING, Recorder
from tests.support.ledgers.tags import Tags, delete_tags

BRANCH = DestinationBinding(
    url=BINDING.url, branch="team/" + "東京" * 20
)  # Too long for a file name once it is quoted.


async def record_merges(recording: Recorder) -> None:
    """Create red and blue. Then use one branch name three times: to recolor red twice, in vain, and to delete blue."""
    await Tags(recording).run("a", tag("red", color="1"), tag("blue"))
    binding_id = await recording.ledger.bindings.register(BRANCH)
    lease = await recording.writer.claim(binding_id, owner="tests", ttl=60, settle=0, host="host")
    branch = Tags(Recorder(recording.ledger, recording.writer, binding_id, lease, BRANCH), runs=10)
    for colors, merged in [(["2", "3"], True), (["never"], False)]:
        await open_branch(branch.recording, recording)
        for color in colors:
            await branch.run("a", changed_tag("red", color=color), observed={"red": {"color": "old"}})
        await close_branch(branch.recording, recording, merged=merged)
    await open_branch(branch.recording, recording)
    await branch.run("a", delete_tags("blue"))
    await close_branch(branch.recording, recording)
    await recording.ledger.projections.catch_up()
