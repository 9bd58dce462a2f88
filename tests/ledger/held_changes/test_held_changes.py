"""Guards and earlier decisions over several passes, with a real ledger and the sandbox."""

import json
import uuid
from unittest.mock import AsyncMock

import pytest
from pydantic import SecretStr

from ledger import PlanOptions
from ledger.app.tokens import Role, create_token
from ledger.core.exit_codes import ExitCode
from ledger.lifecycle.held_changes import HeldChange
from ledger.lifecycle.servers import ServerChange
from ledger.store.servers import ServerQueries
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import CONFIGURATION, SYNC, make_tags
from tests.support.harness.held_claims import read_waiting_claims
from tests.support.harness.installation import Installation


def write_filtered(site: Installation, names: str, *, hidden: str, description: str = "old") -> None:
    """Give the source a tag for each letter, and a filter that excludes one name."""
    site.write(names, description)
    filters = f'    filters: [{{field: name, operation: "!=", value: {hidden}}}]\n'
    (site.cli.folder / "config.yml").write_text(CONFIGURATION + filters)


def write_tracked(site: Installation, *rows: dict[str, object]) -> None:
    """Give the source rows whose ids count. By default, an id is the position of its row."""
    site.cli.source(*rows)
    (site.cli.folder / "config.yml").write_text(f"{CONFIGURATION}track_renames: true")


async def list_waiting(site: Installation) -> list[HeldChange]:
    return await (await site.context.get_ledger()).approvals.list_waiting_changes(1, "tags")


async def describe_waiting(site: Installation) -> dict[str, str | None]:
    """Return the cause for which each waiting change is held, by name."""
    changes = await list_waiting(site)
    return {item.operation.identity["name"]: item.hold.cause if item.hold else None for item in changes}


async def list_rejected(site: Installation) -> list[str]:
    changes = await (await site.context.get_ledger()).approvals.list_rejected_changes(1, "tags")
    return [change.operation.identity["name"] for change in changes]


async def decide(site: Installation, *, approve: bool) -> None:
    """Decide on the only request as an approver."""
    [run] = {change.approval.run_id for change in await list_waiting(site)}
    token = SecretStr((await create_token(site.context, f"grace-{uuid.uuid4().hex[:6]}", Role.APPROVER)).text)
    if approve:
        await site.app.approve(run, reason="checked", token=token)
        assert (await site.app.wait(run)).state == "applied"
    else:
        await site.app.reject(run, reason="in use", token=token)


# Guards


@pytest.mark.slow
async def test_filter_that_starts_to_see_into_a_list_counts_as_changed(site: Installation) -> None:
    async def sync(**labels: list[dict[str, str]]) -> None:
        site.cli.source(*({"name": name, "description": "old", "labels": labels.get(name)} for name in "abcde"))
        filters = '    filters: [{field: labels.slug, operation: "!=", value: no-sync}]\n'
        (site.cli.folder / "config.yml").write_text(CONFIGURATION + filters)
        await site.sync(deletes_need_approval=False)

    excluded = [{"slug": "no-sync"}]
    await sync()  # The filter sees only nulls, as it did with any rows in version 0.5.0.
    await sync(e=excluded)
    assert await describe_waiting(site) == {"e": "source_changed"}

    await decide(site, approve=True)
    await sync(d=excluded, e=excluded)
    assert sorted(site.read()) == ["a", "b", "c"]


@pytest.mark.slow
async def test_changed_settings_hold_only_deletes_until_they_are_approved(site: Installation) -> None:
    site.write("abcde")
    await site.sync(deletes_need_approval=False)
    write_filtered(site, "abcde", hidden="e", description="new")
    await site.sync(deletes_need_approval=False, prune=False)  # This releases the hidden row, and must confirm nothing.
    assert (site.read()["a"], await describe_waiting(site)) == ("new", {})

    await site.sync(deletes_need_approval=False)
    assert await describe_waiting(site) == {"e": "source_changed"}
    await decide(site, approve=True)
    write_filtered(site, "abc", hidden="e", description="new")
    await site.sync(deletes_need_approval=False)
    assert sorted(site.read()) == ["a", "b", "c"]


@pytest.mark.slow
async def test_pass_that_sees_every_known_row_confirms_new_settings(site: Installation) -> None:
    await site.sync(deletes_need_approval=False)
    for names in ("abc", "ab"):
        write_filtered(site, names, hidden="z")
        await site.sync(deletes_need_approval=False)
    assert sorted(site.read()) == ["a", "b"]


def add_platforms(site: Installation, **options: object) -> None:
    """Add an entry for a second kind to the mapping, with the rows eos, ios and junos."""
    rows = [json.dumps({"name": name}) for name in ("eos", "ios", "junos")]
    (site.cli.folder / "data/platforms.jsonl").write_text("\n".join(rows))
    fields = [{"name": "name", "mapping": "name"}]
    entry = {"name": "DcimPlatform", "mapping": "platforms", "identifiers": ["name"], "fields": fields, **options}
    with (site.cli.folder / "config.yml").open("a") as file:
        file.write(f"  - {json.dumps(entry)}\n")


@pytest.mark.parametrize("update_only", [False, True])
async def test_entry_for_a_new_kind_holds_no_other_delete(site: Installation, update_only: bool) -> None:
    await site.sync(deletes_need_approval=False)
    for names in ("ab", "a"):  # The second pass shows that the first has confirmed the new entry.
        site.write(names)
        add_platforms(site, update_only=update_only)
        await site.sync(deletes_need_approval=False)
        assert sorted(site.read()) == list(names)


async def test_entry_for_a_new_kind_does_not_confirm_a_narrower_filter(site: Installation) -> None:
    await site.sync(deletes_need_approval=False)
    write_filtered(site, "abc", hidden="c")
    add_platforms(site)
    for _ in range(2):
        await site.sync(deletes_need_approval=False)
        assert await describe_waiting(site) == {"c": "source_changed"}


@pytest.mark.long
async def test_kind_that_returns_with_a_narrower_filter_holds_only_its_own_deletes(site: Installation) -> None:
    add_platforms(site)
    await site.sync(deletes_need_approval=False)
    site.write("abc")
    site.cli.sync("--allow-rowcount-drop")

    site.write("ab")
    add_platforms(site, filters=[{"field": "name", "operation": "!=", "value": "ios"}])
    await site.sync(deletes_need_approval=False)
    assert await describe_waiting(site) == {"ios": "source_changed"}


@pytest.mark.slow
async def test_no_option_takes_a_delete_past_the_rule_of_a_schedule(site: Installation) -> None:
    await site.sync()
    write_filtered(site, "abc", hidden="c")
    await site.sync()
    site.cli.expect(ExitCode.APPROVAL_MISSING, *SYNC, "--prune", "--allow-rowcount-drop")
    [change] = await list_waiting(site)
    assert {hold.cause for hold in change.approval.request.holds} == {"approval_rule", "source_changed"}
    assert len(site.read()) == 3


@pytest.mark.slow
@pytest.mark.main_scenario
async def test_wrong_export_is_held_and_withdrawn_when_the_right_one_is_back(site: Installation) -> None:
    await site.sync(deletes_need_approval=False)
    site.write("xyz")
    await site.sync(deletes_need_approval=False)
    assert await describe_waiting(site) == dict.fromkeys("abcxyz", "mass_delete")
    site.write("abc")
    status = await site.sync(deletes_need_approval=False)
    assert (status.state, await describe_waiting(site), sorted(site.read())) == ("in_sync", {}, ["a", "b", "c"])


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.rules("C55")
async def test_mass_delete_stays_held_below_the_threshold_until_the_option_releases_it(site: Installation) -> None:
    await site.sync(deletes_need_approval=False)
    site.write("a")
    await site.sync(deletes_need_approval=False)
    site.write("ab")
    await site.sync(deletes_need_approval=False)
    assert await describe_waiting(site) == {"c": "mass_delete"}
    await site.app.sync(site.cli.folder / "config.yml", PlanOptions(prune=True, allow_rowcount_drop=True))
    assert (await describe_waiting(site), sorted(site.read())) == ({}, ["a", "b"])


@pytest.mark.long
@pytest.mark.rules("S35")
@pytest.mark.slow
async def test_delete_of_a_document_is_held_without_prune(site: Installation) -> None:
    await site.sync(deletes_need_approval=False)
    document = site.cli.folder / "tags.ndjson"
    document.write_text(json.dumps({"@type": "destroy", "object": "BuiltinTag", "value": {"name": "c"}}))
    command = ("sync", "--document", document.name, "--name", "tags", "--yes")
    site.cli.expect(ExitCode.APPROVAL_MISSING, *command)
    assert await describe_waiting(site) == {"c": "unconfirmed_delete"}
    site.cli.expect(ExitCode.DONE, *command, "--prune")
    assert (await describe_waiting(site), sorted(site.read())) == ({}, ["a", "b"])


@pytest.mark.long
@pytest.mark.slow
async def test_request_of_claims_follows_the_source(
    site: Installation, ledger_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    other_installation = {"APPLY_LEDGER_DSN": ledger_dsns["writer"], "INFRAHUB_SYNC_CACHE_DIR": "other"}
    site.cli.expect(ExitCode.DONE, *SYNC, **other_installation)
    change = ServerChange("Infrahub was replaced", None, None)  # This holds a pass although it only claims objects.
    monkeypatch.setattr(ServerQueries, "find_unrepaired_change", AsyncMock(return_value=change))
    claims_only = await site.sync()
    assert claims_only.state == "waiting"
    assert (await site.sync()).last_run == claims_only.last_run

    site.write("ab")
    await site.sync(prune=False)
    waiting = await read_waiting_claims(await site.context.get_ledger(), 1, "tags")
    assert sorted(claim.target for claim in waiting) == sorted(map(site.find, "ab"))


@pytest.mark.long
@pytest.mark.slow
async def test_waiting_repair_gains_the_claim_on_an_object_that_needs_no_write(
    site: Installation, monkeypatch: pytest.MonkeyPatch
) -> None:
    await site.sync()
    change = ServerChange("Infrahub was restored", None, None)
    monkeypatch.setattr(ServerQueries, "find_unrepaired_change", AsyncMock(return_value=change))
    site.cli.source(*make_tags("a", "new"), *make_tags("bc"))
    await site.sync()

    site.cli.sandbox.store.create("BuiltinTag", {"name": "d", "description": "old"}, branch=site.cli.branch)
    site.cli.source(*make_tags("a", "new"), *make_tags("bcd"))
    request = (await site.sync()).waiting_run
    assert (await site.sync()).waiting_run == request
    await decide(site, approve=True)

    ownership = await (await site.context.get_ledger()).ownership.read(1, [site.find("d")])
    assert [state.claimants for state in ownership.objects.values()] == [["tags"]]


@pytest.mark.long
@pytest.mark.parametrize("deletes_need_approval", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_forbidden_deletes_are_a_problem_while_updates_flow(
    site: Installation, deletes_need_approval: bool
) -> None:
    site.cli.declare("max_deletes = 0")
    site.cli.expect(ExitCode.DONE, *SYNC)  # This records the limit.
    site.write("abcde")
    await site.sync(deletes_need_approval=deletes_need_approval)
    site.write("abc", description="new")
    status = await site.sync(deletes_need_approval=deletes_need_approval)
    assert (status.state, [(problem.key, problem.count) for problem in status.problems]) == (
        "problems",
        [("max_deletes", 2)],
    )
    assert site.read() == {"a": "new", "b": "new", "c": "new", "d": "old", "e": "old"}
    assert (await site.sync(deletes_need_approval=deletes_need_approval)).last_run == status.last_run

    site.write("abcde", description="new")
    status = await site.sync(deletes_need_approval=deletes_need_approval)
    assert (status.problems, status.state) == ((), "in_sync")


@pytest.mark.slow
async def test_creates_of_a_wrong_export_stay_held_if_its_deletes_are_forbidden(site: Installation) -> None:
    site.cli.declare("max_deletes = 0")
    site.cli.expect(ExitCode.DONE, *SYNC)
    site.write("xyz")
    status = await site.sync(deletes_need_approval=False)
    assert [problem.key for problem in status.problems] == ["max_deletes"]
    assert await describe_waiting(site) == dict.fromkeys("xyz", "mass_delete")


@pytest.mark.slow
async def test_guards_ignore_what_was_applied_to_another_destination(
    site: Installation, ledger_dsns: dict[str, str]
) -> None:
    other = f"{site.cli.branch}-other"
    site.cli.sandbox.store.create_branch(other)
    site.cli.expect(ExitCode.DONE, *SYNC, APPLY_LEDGER_DSN=ledger_dsns["writer"], INFRAHUB_DEFAULT_BRANCH=other)
    site.write("a")
    assert ((await site.sync()).state, list(site.read())) == ("in_sync", ["a"])


# Earlier decisions


@pytest.mark.long
@pytest.mark.slow
async def test_updates_flow_while_a_delete_waits_and_after_it_is_rejected(site: Installation) -> None:
    await site.sync()
    site.write("ab")
    request = (await site.sync()).waiting_run
    site.write("ab", description="urgent")
    assert ((await site.sync()).waiting_run, site.read()["a"]) == (request, "urgent")

    await decide(site, approve=False)
    site.edit("c", "still in service")
    site.write("ab", description="later")
    assert (await site.sync()).state == "in_sync"
    assert site.read() == {"a": "later", "b": "later", "c": "still in service"}


@pytest.mark.slow
async def test_request_is_withdrawn_when_its_row_is_back_beside_a_bad_one(site: Installation) -> None:
    await site.sync()
    site.write("ab")
    await site.sync()
    await site.sync(prune=False)
    assert list(await describe_waiting(site)) == ["c"]
    site.cli.source(*make_tags("abc"), {"name": None})
    await site.sync()
    assert await describe_waiting(site) == {}


@pytest.mark.slow
async def test_bad_row_that_takes_the_name_of_a_kept_object_ends_no_rejection(site: Installation) -> None:
    for names in ("abc", "ab"):
        write_tracked(site, *make_tags(names))
        await site.sync()
    await decide(site, approve=False)
    write_tracked(site, *make_tags("a"), {"name": "c", "description": ["not", "text"]})
    assert ((await site.sync()).state, await list_rejected(site)) == ("problems", ["c"])


@pytest.mark.long
@pytest.mark.slow
async def test_hold_survives_a_failed_run_that_withdraws_what_it_needed(site: Installation) -> None:
    for names in ("abcde", "abced"):
        write_tracked(site, *make_tags(names))
        await site.sync(deletes_need_approval=False)
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, contains="poison", count=None))
    write_tracked(site, *make_tags("a", "poison"), *make_tags("bce"))  # Half of the swap is gone.
    await site.sync(deletes_need_approval=False)
    assert (await describe_waiting(site)).get("e") == "reassigned_ids"


async def reject_swapped_ids_while_a_write_fails(site: Installation) -> None:
    """Let the rows a and b exchange their ids, and reject that. Infrahub refuses the new description of b."""
    write_tracked(site, *make_tags("ab"))
    await site.sync()
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, contains="poison", count=None))
    write_tracked(site, *make_tags("ba"))
    await site.sync()
    await decide(site, approve=False)
    write_tracked(site, *make_tags("b", "poison"), *make_tags("a"))


@pytest.mark.long
@pytest.mark.slow
async def test_reassigned_id_is_not_trusted_until_it_is_replaced(site: Installation) -> None:
    await reject_swapped_ids_while_a_write_fails(site)
    await site.app.sync("config.yml")  # The run fails, so b keeps the id that a now has.
    node_of_b = site.find("b")
    site.cli.sandbox.store.delete(site.find("a"), branch=site.cli.branch)
    with (site.cli.folder / "config.yml").open("a") as file:
        file.write("\non_drift: overwrite\n")  # The deletion is to be undone in the pass whose write fails.
    await site.app.sync("config.yml")
    assert site.find("b") == node_of_b != site.find("a")


@pytest.mark.slow
async def test_rejected_rename_is_held_again_if_other_ids_lead_to_it(site: Installation) -> None:
    for names in ("ab", "ba"):
        write_tracked(site, *make_tags(names))
        await site.sync()
    await decide(site, approve=False)
    await site.sync()  # This records the new ids.
    write_tracked(site, *make_tags("ab"))
    assert (await site.sync()).state == "waiting"
    assert await describe_waiting(site) == dict.fromkeys("ab", "reassigned_ids")


@pytest.mark.long
@pytest.mark.slow
async def test_row_whose_write_keeps_failing_gets_its_new_id(site: Installation) -> None:
    await reject_swapped_ids_while_a_write_fails(site)
    node_of_b = site.find("b")
    await site.sync()
    write_tracked(site, *make_tags("za"))
    await site.sync()
    assert (site.find("z"), await list_rejected(site)) == (node_of_b, [])


def write_described(site: Installation, names: str, objects: str) -> None:
    """Give the source a row for each name. Its description says which object it is."""
    write_tracked(site, *(make_tags(name, item)[0] for name, item in zip(names, objects, strict=True)))


@pytest.mark.long
@pytest.mark.slow
async def test_rejected_rename_to_a_new_name_lasts_until_its_id_is_replaced(site: Installation) -> None:
    for names in ("abc", "bzc"):
        write_described(site, names, names.upper())
        await site.sync()
    await decide(site, approve=False)
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, contains="Z", count=1))
    await site.app.sync("config.yml")  # The run fails, so b keeps the id that z now has.
    assert sorted(await list_rejected(site)) == ["b", "z"]


async def reject_exchanged_ids(site: Installation) -> None:
    for names in ("abc", "bac"):
        write_described(site, names, names.upper())
        await site.sync()
    await decide(site, approve=False)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("names", ["cab", "abc", "zac", "zab"], ids=["with another", "together", "new", "chain"])
async def test_rows_that_are_renamed_before_their_new_ids_are_recorded_keep_their_nodes(
    site: Installation, names: str
) -> None:
    await reject_exchanged_ids(site)
    nodes = [site.find(name) for name in "bac"]
    write_described(site, names, "BAC")
    for _ in range(2):
        await site.sync()
        assert site.read() == {"a": "A", "b": "B", "c": "C"}
    await decide(site, approve=True)
    assert [site.find(name) for name in names] == nodes
    assert ((await site.sync()).state, await list_rejected(site)) == ("in_sync", [])


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("names", ["cab", "abc"])
async def test_ids_that_are_reassigned_twice_before_they_are_recorded_can_be_rejected_twice(
    site: Installation, names: str
) -> None:
    await reject_exchanged_ids(site)
    nodes = [site.find(name) for name in "abc"]
    write_described(site, names, names.upper())
    await site.sync()
    await decide(site, approve=False)
    for _ in range(2):
        assert (await site.sync()).state == "in_sync"
    assert ([site.find(name) for name in "abc"], await list_rejected(site)) == (nodes, [])


@pytest.mark.long
@pytest.mark.slow
async def test_new_row_with_a_rejected_id_does_not_take_the_node_whose_name_it_gets(site: Installation) -> None:
    write_described(site, "ab", "AB")
    await site.sync()
    node_of_a = site.find("a")
    write_described(site, "a", "A")
    await site.sync(prune=False)
    write_described(site, "an", "AN")  # A new object has the id of b.
    await site.sync(prune=False)
    await decide(site, approve=False)

    write_described(site, "za", "AN")
    await site.sync(prune=False)
    assert (site.read(), site.find("z")) == ({"z": "A", "a": "N", "b": "B"}, node_of_a)


@pytest.mark.slow
async def test_waiting_create_is_withdrawn_if_its_row_is_renamed_beside_a_bad_one(site: Installation) -> None:
    write_tracked(site, *make_tags("a"))
    site.cli.declare('require_approval = "always"')
    site.cli.expect(ExitCode.APPROVAL_MISSING, *SYNC)  # This records the rule.
    for name in "xy":
        write_tracked(site, *make_tags(name), {"name": None})
        await site.sync()
    assert list(await describe_waiting(site)) == ["y"]


async def reject_swapped_ids_while_a_write_is_held(site: Installation) -> None:
    """Let the rows a and b exchange their ids, and reject that. The update of b then waits, as it undoes an edit."""
    for names in ("abc", "bac"):
        write_tracked(site, *make_tags(names))
        await site.sync()
    await decide(site, approve=False)
    (site.cli.folder / "config.yml").write_text(f"{CONFIGURATION}track_renames: true\non_drift: hold")
    site.edit("b", "by hand")
    await site.sync()
    assert await describe_waiting(site) == {"b": "manual_edit"}


@pytest.mark.slow
async def test_row_whose_write_is_held_gets_its_new_id(site: Installation) -> None:
    await reject_swapped_ids_while_a_write_is_held(site)
    before = site.read()
    write_tracked(site, *make_tags("c", "about b"), *make_tags("ab"))  # Now b and c really swap their names.
    await site.sync()
    assert site.read() == before
    assert await describe_waiting(site) == dict.fromkeys("bc", "reassigned_ids")


@pytest.mark.long
@pytest.mark.slow
async def test_held_write_can_be_approved_after_its_row_got_a_new_id(site: Installation) -> None:
    await reject_swapped_ids_while_a_write_is_held(site)
    await decide(site, approve=True)
    assert site.read()["b"] == site.read()["a"]
    assert (await site.sync()).state == "in_sync"


@pytest.mark.long
@pytest.mark.slow
async def test_rejection_ends_only_when_a_pass_sees_the_row_again(site: Installation) -> None:
    await site.sync()
    site.write("ab")
    await site.sync()
    await decide(site, approve=False)
    await site.sync(prune=False)
    site.cli.source(*make_tags("ab"), {"name": None})
    await site.sync()
    assert await list_rejected(site) == ["c"]

    site.write("abc")
    await site.sync()
    assert await list_rejected(site) == []
    site.write("ab")
    await site.sync()
    assert list(await describe_waiting(site)) == ["c"]


@pytest.mark.slow
async def test_waiting_swap_is_replaced_if_its_rows_get_names_that_cannot_be_written(site: Installation) -> None:
    for names in ("abcde", "bacde"):
        write_tracked(site, *make_tags(names))
        await site.sync()
    assert await describe_waiting(site) == dict.fromkeys("ab", "reassigned_ids")
    site.cli.sandbox.store.create("BuiltinTag", {"name": "z"}, branch=site.cli.branch)
    write_tracked(site, *make_tags("zacde"))
    for _ in range(2):
        assert (await site.sync()).state == "waiting"
    claims = await read_waiting_claims(await site.context.get_ledger(), 1, "tags")
    assert await describe_waiting(site) == {}
    assert sorted(claim.target for claim in claims if claim.is_doubted_rename) == sorted(map(site.find, "ab"))
