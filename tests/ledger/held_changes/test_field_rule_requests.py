"""What an approver meets when a rule on a field holds changes: the requests, their reviews and the notifications."""

import pytest

from ledger.core.exit_codes import ExitCode
from tests.support.harness.approval_team import NEW, ApprovalTeam, cli, find_request, list_questions, team
from tests.support.harness.notifications import poll, webhook
from tests.support.harness.serial_changes import list_changed, start, sync
from tests.support.servers.webhook import Webhook

__all__ = ["cli", "team", "webhook"]
pytestmark = pytest.mark.slow

EVERY_SERIAL = '{ deletes = true, fields = { "LabTag.serial" = true } }'


async def list_announced(team, webhook):
    """Return the runs about which the receiver is told now."""
    await poll(team.site.context)
    return [sent["message"].split("/")[-2] for sent in webhook.drain()]


@pytest.mark.long
async def test_edit_that_was_undone_does_not_hold_up_other_changes(team: ApprovalTeam) -> None:
    await start(team)
    store = team.site.cli.sandbox.store
    store.update(team.site.find("h"), {"serial": "typed"})
    await sync(team, "")
    await sync(team, "ab")
    store.update(team.site.find("h"), {"serial": "0"})

    await sync(team, "abh", d=NEW)
    assert team.site.read()["d"] == "new"
    assert await list_questions(team) == {"h": True}


@pytest.mark.long
async def test_change_within_its_own_allowance_does_not_wait_for_another_rule(team: ApprovalTeam) -> None:
    rules = '{ fields = { "LabTag.serial" = { more_than = 2 }, "LabTag.description" = { more_than = 1 } } }'
    await start(team, rules=rules)
    await sync(team, "abc", a=NEW)

    await sync(team, "bc", a=NEW)
    assert team.site.read()["a"] == "new"
    assert await list_questions(team) == {"bc": True}


async def test_review_shows_the_protected_values_beside_other_fields_and_edits(team: ApprovalTeam) -> None:
    await start(team, rules=EVERY_SERIAL)
    team.site.edit("b", "mine")
    await sync(team, "ab", a=NEW)

    for name in "ab":
        review = team.site.cli.expect(ExitCode.DONE, "show", await find_request(team, name))
        assert '`serial`: "0" → "1"' in " ".join(review.split())


@pytest.mark.long
async def test_request_that_only_grows_is_announced_once(team: ApprovalTeam, webhook: Webhook) -> None:
    await start(team, rules=EVERY_SERIAL)
    for changed in ("a", "ab"):
        await sync(team, changed)
        assert await list_announced(team, webhook) == [await find_request(team, changed[-1])]

    await sync(team, "abc")
    assert await list_announced(team, webhook) == []
    await sync(team, "abcd")
    await sync(team, "abcde")
    assert await list_announced(team, webhook) == []

    await team.approve(await find_request(team, "bcde"))
    await sync(team, "abcdef")
    assert list_changed(team) == "bcde"
    assert await list_announced(team, webhook) == [await find_request(team, "f")]


@pytest.mark.long
async def test_grown_request_is_announced_if_the_earlier_message_never_arrived(
    team: ApprovalTeam, webhook: Webhook
) -> None:
    await start(team, rules=EVERY_SERIAL)
    await sync(team, "a")
    await list_announced(team, webhook)
    webhook.status = 503
    await sync(team, "ab")
    await list_announced(team, webhook)

    webhook.status = 200
    await sync(team, "abc")
    assert await list_announced(team, webhook) == [await find_request(team, "bc")]
