"""Random edits of spreadsheets with cables, VLANs and a renamed site. ``SHEET_SEEDS=1-60`` runs more of them."""

import random
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import pytest
from pydantic import SecretStr

from ledger.app.context import Context
from ledger.app.tokens import Role, create_token
from tests.producers.renames.campus_history import Campus, CampusHistory, build_campus_switches
from tests.support.harness.cli import CommandLine
from tests.support.harness.folder_histories import KINDS, cli, settings_toml
from tests.support.harness.scaffold import Trial
from tests.support.plans.schema_library import select_library_kinds
from tests.support.seeds import list_seeds

__all__ = ["cli", "settings_toml"]

pytestmark = pytest.mark.slow

_CABLES_EXEMPT = 'require_approval = { deletes = { except = ["DcimCable"] }, more_than = 200 }'


@pytest.fixture(scope="module")
def schema() -> dict[str, Any]:
    return select_library_kinds(KINDS | {"DcimCable", "IpamVLAN", "IpamVLANGroup"})


@pytest.fixture(scope="module")
def mapping(schema: dict[str, Any], tmp_path_factory: pytest.TempPathFactory) -> str:
    """Run ``init`` once for all histories, and return the mapping that it writes."""
    with ExitStack() as stack:
        trial = Trial(tmp_path_factory.mktemp("inventory"), stack)
        trial.serve_schema(schema)
        Campus().write(trial.folder / "data", build_campus_switches())
        trial.run("init", "data")
        assert "id_column: [VLAN ID]" in trial.read()
        return trial.read()


# The first seed renames the site and VLANs, and pastes a row. The second re-patches the cable of a retired switch.
# The third changes the label and the status of a cable in one edit.
@pytest.mark.long
@pytest.mark.parametrize("rules", [("", _CABLES_EXEMPT, _CABLES_EXEMPT)], ids=["campus"])
@pytest.mark.parametrize("seed", list_seeds("SHEET_SEEDS", "7,28,1"))
async def test_sites_vlans_and_cables_keep_their_ids(
    context: Context, cli: CommandLine, mapping: str, seed: int, record_property: Callable[[str, object], None]
) -> None:
    approver = await create_token(context, "grace", Role.APPROVER)
    history = CampusHistory(context, cli, mapping, seed, SecretStr(approver.text), prunes=seed % 5 > 0)
    chance_of_approval = 1 if seed % 2 else 0.6
    typos = random.Random(seed)
    await history.sync()
    for _ in range(3):
        if history.random.random() < 0.4 and history.rename_site():
            await history.sync()
        for _ in range(history.random.randint(1, 4)):
            history.edit()
        history.mistype_cable(typos)
        await history.sync()
        while history.random.random() < 0.7 and await history.decide(chance_of_approval):
            pass
    history.tidy()
    await history.sync()
    while await history.decide(chance_of_approval):
        pass
    await history.sync_again()
    print(dict(history.situations))
    record_property("situations", dict(history.situations))
