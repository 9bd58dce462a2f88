"""Random edits of spreadsheets with a mapping from ``init`` and a filter. ``SHEET_SEEDS=1-300`` runs more of them.

Each history makes four rounds of edits, and decides about the requests at random. The seed selects the filter, whether
the sync prunes, and the approval rules. Each seed has a second history, in which the first removal is rejected and
related objects are removed later. ``-k later_removals`` selects those.
"""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import pytest
from pydantic import SecretStr

from ledger.app.context import Context
from ledger.app.tokens import Role, create_token
from tests.producers.renames.folder_history import FolderHistory, build_switches, write_sheets
from tests.support.harness.cli import CommandLine
from tests.support.harness.folder_histories import cli, schema, settings_toml
from tests.support.harness.scaffold import Trial
from tests.support.seeds import list_seeds

__all__ = ["cli", "schema", "settings_toml"]

pytestmark = pytest.mark.slow

_ALL_DELETES = "require_approval = { deletes = true }"
_SOME_DELETES = 'require_approval = { deletes = { except = ["IpamIPAddress", "LocationSite"] } }'


@pytest.fixture(scope="module")
def mapping(schema: dict[str, Any], tmp_path_factory: pytest.TempPathFactory) -> str:
    """Run ``init`` once for all histories, and return the mapping that it writes."""
    with ExitStack() as stack:
        trial = Trial(tmp_path_factory.mktemp("inventory"), stack)
        trial.serve_schema(schema)
        write_sheets(trial.folder / "data", build_switches())
        trial.run("init", "data")
        return trial.read()


# The default seeds retire a switch, approve a rename, reject another, and approve a replacement.
# The last one changes the model of a switch whose vendor is unknown.
@pytest.mark.long
@pytest.mark.parametrize("rules", [("", _ALL_DELETES)], ids=["edits"])
@pytest.mark.parametrize("seed", list_seeds("SHEET_SEEDS", "1,3,7,33,38,242"))
async def test_edits_change_only_the_objects_that_they_concern(
    context: Context, cli: CommandLine, mapping: str, seed: int, record_property: Callable[[str, object], None]
) -> None:
    approver = await create_token(context, "grace", Role.APPROVER)
    history = FolderHistory(context, cli, mapping, seed, SecretStr(approver.text), prunes=seed % 4 > 0)
    await history.sync()
    for _ in range(4):
        for _ in range(history.random.randint(1, 3)):
            history.edit()
        await history.sync()
        await history.sync_again()
        while history.random.random() < 0.7 and await history.decide():
            pass
    record_property("situations", dict(history.situations))


# The first default seed drops a device that the other sheets refer to. The others keep a port, and remove its switch.
@pytest.mark.parametrize("rules", [(_SOME_DELETES, _ALL_DELETES)], ids=["removals"])
@pytest.mark.parametrize("seed", list_seeds("SHEET_SEEDS", "6,8,9"))
async def test_later_removals_neither_hide_behind_a_kept_object_nor_delete_it(
    context: Context, cli: CommandLine, mapping: str, seed: int, record_property: Callable[[str, object], None]
) -> None:
    approver = await create_token(context, "grace", Role.APPROVER)
    history = FolderHistory(context, cli, mapping, seed, SecretStr(approver.text), prunes=True)
    history.gather_switches()
    await history.sync()
    for chance_of_approval in (0, 0.4, 0.4, 0.6):
        history.remove()
        if history.random.random() < 0.25:
            history.edit()
        await history.sync()
        while await history.decide(chance_of_approval, chance_of_naming=0.4):
            pass
    await history.sync_again()
    record_property("situations", dict(history.situations))
