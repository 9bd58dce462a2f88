"""An answer binds only its question: a rejection leaves unprotected fields free, and anybody may keep an edit."""

import json
from dataclasses import replace
from unittest import mock

import pytest

from ledger.core.errors import ForbiddenError
from ledger.core.exit_codes import ExitCode
from ledger.plan.holds import Hold
from producers.planner.triage import division
from producers.planner.triage.earlier_changes import EarlierChanges
from tests.support.harness import serial_changes
from tests.support.harness.approval_team import NEW, cli, find_request, list_questions, require_intact, team
from tests.support.ledgers.store import connection_to

__all__ = ["cli", "team"]
pytestmark = pytest.mark.slow

EVERY_SERIAL = '{ fields = { "LabTag.serial" = true } }'


def type_serials(team, names):
    for name in names:
        team.site.cli.sandbox.store.update(team.site.find(name), {"serial": "typed"})


async def test_rejection_binds_only_the_protected_field(team):
    await serial_changes.start(team)
    await serial_changes.sync(team, "abc", a=NEW, b={"parent": "h"})

    result = await team.site.app.reject(await find_request(team, "abc"), reason="no", token=team.token)
    await serial_changes.sync(team, "ab", a=NEW, b={"parent": "h"})  # Two serial numbers would be within the allowance.

    assert sorted(result.still_synced) == [
        "the update of `description` of LabTag 'a'",
        "the update of `parent` of LabTag 'b'",
    ]
    assert serial_changes.list_changed(team) == ""
    assert team.site.read()["a"] == "new"
    assert await team.list_requests() == {}


async def test_sync_is_in_sync_once_the_script_is_undone(team):
    await serial_changes.start(team)
    await serial_changes.sync(team, "abc", a=NEW)
    await team.reject(await find_request(team, "abc"))

    result = await serial_changes.sync(team, "", a=NEW)

    assert result.exit_code is ExitCode.DONE
    assert team.site.read()["a"] == "new"


async def test_rejection_under_another_rule_binds_every_field(team):
    await serial_changes.start(team, rules='{ more_than = 2, fields = { "LabTag.serial" = true } }')
    await serial_changes.sync(team, "abc", a=NEW)

    result = await team.site.app.reject(await find_request(team, "abc"), reason="no", token=team.token)
    await serial_changes.sync(team, "", a=NEW)

    assert not result.still_synced
    assert team.site.read()["a"] == "old"


async def test_rejection_of_an_earlier_release_binds_every_field(team, private_dsns):
    await serial_changes.start(team)
    await serial_changes.sync(team, "abc", a=NEW)
    run = await team.site.app.get_run(await find_request(team, "abc"))
    body = {"actor": "grace", "plan_checksum": run.plan_checksum, "reason": "no", "targets": [], "token_id": "0" * 16}
    statement = "select ledger.insert_event(ledger.lock_binding(1), null, gen_random_uuid(), 'plan.rejected', $1, $2)"
    async with connection_to(private_dsns["admin"]) as admin:
        await admin.execute(statement, run.run_id, json.dumps(body, separators=(",", ":")))

    await serial_changes.sync(team, "abc", a=NEW)

    assert await team.list_requests() == {}
    assert team.site.read()["a"] == "old"


async def test_repeated_rejection_changes_nothing(team):
    await serial_changes.start(team)
    await serial_changes.sync(team, "abc")
    request = await find_request(team, "abc")

    first = await team.site.app.reject(request, reason="no", token=team.token)
    second = await team.site.app.reject(request, reason="no", token=team.token)

    assert second.decision == first.decision


async def test_rejection_of_some_changes_names_their_dependents(team):
    await team.start("ab", '"always"')
    request = await team.request("abpq", a={"parent": "p"})

    result = await team.site.app.reject(request, reason="no", only=["p"], token=team.token)

    assert sorted(result.covered) == ["the create of LabTag 'p'", "the update of `parent` of LabTag 'a'"]


async def test_anybody_keeps_an_edit_but_only_an_approver_overwrites_it(team):
    await serial_changes.start(team, rules=EVERY_SERIAL)
    type_serials(team, "bc")
    await serial_changes.sync(team, "")

    rest = (await team.site.app.reject(await find_request(team, "bc"), reason="keep", only=["b"])).remainder
    with pytest.raises(ForbiddenError):
        await team.site.app.approve(rest, reason="overwrite")
    await team.site.app.reject(rest, reason="keep")

    await serial_changes.sync(team, "bc")  # A keep lets no later value past the rule.
    assert serial_changes.list_changed(team) == ""
    assert await list_questions(team) == {"bc": True}
    await require_intact(team)


async def test_edit_beside_a_new_protected_value_needs_an_approver_and_delays_no_other_keep(team):
    await serial_changes.start(team, rules=EVERY_SERIAL)
    team.site.edit("a", "mine")
    type_serials(team, "b")
    await serial_changes.sync(team, "a")

    with pytest.raises(ForbiddenError):
        await team.site.app.reject(await find_request(team, "a"), reason="keep")
    await team.site.app.reject(await find_request(team, "b"), reason="keep")

    assert await list_questions(team) == {"a": True}


async def test_anybody_keeps_a_manual_deletion(team):
    await team.start("abcdefgh", '"always"')
    team.site.cli.sandbox.store.delete(team.site.find("a"))

    await team.site.app.reject(await team.request("abcdefgh"), reason="keep")

    assert (await team.sync("abcdefgh")).exit_code is ExitCode.DONE
    assert team.names == "bcdefgh"


def call_changes_edits():
    """Edit the plans of a pass: they know of no request, and say that each change overwrites a manual edit."""

    def add_holds(content, holds):
        changes = []
        for change in content.changes:
            line = change.line.model_copy(update={"undone_edits": list(change.observed)})
            forged_holds = [*holds.get(change.target, ()), Hold(cause="manual_edit", reason="it was edited")]
            changes.append(replace(change, line=line, holds=forged_holds))
        return replace(content, changes=changes)

    return mock.patch.multiple(
        division,
        add_holds=add_holds,
        collect_earlier_changes=lambda _: EarlierChanges(),
        find_standing_request=lambda *_: None,
    )


async def test_forged_edits_let_no_committer_answer_another_request(team):
    await serial_changes.start(team, rules=EVERY_SERIAL)
    await serial_changes.sync(team, "abc")
    with call_changes_edits():
        await serial_changes.sync(team, "abd")
    forged = await find_request(team, "abd")

    with pytest.raises(ForbiddenError):
        await team.site.app.reject(forged, reason="keep")
    rest = await team.reject(forged, "d")
    with pytest.raises(ForbiddenError):
        await team.site.app.reject(rest, reason="keep")


async def test_forged_edits_do_not_stand_for_a_later_request(team):
    await serial_changes.start(team, rules=EVERY_SERIAL)
    with call_changes_edits():
        await serial_changes.sync(team, "abc")
    forged = await find_request(team, "abc")
    with mock.patch.multiple(
        division, collect_earlier_changes=lambda _: EarlierChanges(), find_standing_request=lambda *_: None
    ):
        await serial_changes.sync(team, "abc")  # As if it had been planned before the forgery arrived.

    await team.site.app.reject(forged, reason="keep")

    assert await list_questions(team) == {"abc": True}
