"""Commits to send through Kafka, and the check that the inbox has received them."""

from ledger.events.commit import PlanCommit
from ledger.store.ledger import Ledger
from tests.support.ledgers.store import BINDING
from tests.support.servers.topics import make_commits
from tests.support.waiting import until_true

COMMITS = make_commits(BINDING, 8)


async def list_received(ledger: Ledger) -> list[str]:
    commands = await ledger.inbox.list_open_commands(await ledger.bindings.register(BINDING))
    return [command.run_id for command in commands]


async def expect_commits(ledger: Ledger, commits: list[PlanCommit]) -> None:
    """Wait for the last commit, and check that all arrived once and in order."""

    async def has_last() -> bool:
        return commits[-1].run_id in await list_received(ledger)

    await until_true(has_last)
    assert await list_received(ledger) == [commit.run_id for commit in commits]
