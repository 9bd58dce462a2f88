"""The shortcut of passes that deliver by Proposed Change."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from ledger import Policy
from ledger.app.sync.passes import SyncResult
from tests.support.harness.cli import SCHEMA, TOKEN, CommandLine
from tests.support.harness.installation import Installation
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    """Yield a command line for the default branch of a sandbox of its own."""
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


async def propose(site: Installation) -> SyncResult:
    return await site.app.sync("config.yml", policy=Policy(deliver="proposed_change"))


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["merge", "close"])
async def test_open_proposal_is_repeated_until_it_ends(site: Installation, ending: str) -> None:
    _, planned, repeated = [await propose(site) for _ in range(3)]
    assert (repeated.shortcut, repeated.outcome) == (True, "duplicate")
    assert repeated.model_dump(exclude={"shortcut"}) == planned.model_dump(exclude={"shortcut"})

    changes = site.cli.sandbox.store.proposed_changes
    getattr(changes, ending)(changes.items[0].id, by="grace")

    assert not (await propose(site)).shortcut
