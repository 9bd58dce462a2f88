"""Rejecting a revert decides only about that revert."""

import pytest
from pydantic import SecretStr

from ledger import Policy
from ledger.app.tokens import Role, create_token
from tests.support.harness.installation import Installation

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("corrected_by", ["source", "partial revert"])
async def test_rejected_revert_does_not_block_the_same_correction(site: Installation, corrected_by: str) -> None:
    site.write("a", "up")
    await site.sync()
    site.write("ab", "shut")
    run_id = str((await site.sync()).last_run)
    plan = await site.app.revert(run_id)
    waiting = await site.app.apply(plan.run, expected_checksum=None, policy=Policy(allow_deletes=True))
    assert (await site.get_status()).waiting_titles[waiting.run_id].startswith("Revert: ")
    token = await create_token(site.context, "grace", Role.APPROVER)
    await site.app.reject(waiting.run_id, reason="b must stay", token=SecretStr(token.text))

    if corrected_by == "source":
        site.cli.source({"name": "a", "description": "up"}, {"name": "b", "description": "shut"})
        assert (await site.sync()).state == "in_sync"
    else:
        await site.app.apply((await site.app.revert(run_id, only=["a"])).run, expected_checksum=None)

    assert site.read() == {"a": "up", "b": "shut"}
