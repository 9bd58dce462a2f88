"""What the planner, the writer and the fold make of a person's choice. ``test_short_histories`` tries the rule."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ledger.app.context import Context
from ledger.app.ownership.resolve import SelectedValue, resolve_conflicts
from ledger.app.settings import Settings
from ledger.audit.history.changes import ChangeFilter, list_changes, resolve_filter
from ledger.core.errors import ConflictError
from ledger.core.exit_codes import ExitCode
from ledger.core.principal import Principal
from ledger.database.errors import CommandRefusedError
from ledger.events.bodies.ownership import ChosenValue, ConflictResolved
from ledger.events.bodies.policy import Precedence
from ledger.ownership.disputes import record_choice
from ledger.store.choices import AlreadyResolvedError
from tests.support.harness.lab import Inventory, Lab, is_settled
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.renamed_fields import build_schema, change_schema
from tests.support.plans.reviewed import render_text
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

PLACES: Inventory = {"Campus": {"a": {}, "b": {}}}


def host(**fields: Any) -> Inventory:
    return {"Host": {"h": fields}}


async def choose(lab: Lab, source: str, field: str = "note", name: str = "h", *, actor: str = "ada") -> None:
    selected = SelectedValue(node_id=lab.find(name).id, field=field, source=source)
    async with lab.pipeline.open_ledger() as ledger:
        row = await ledger.bindings.get(lab.pipeline.binding)
        assert row is not None
        context = Context(Settings(), ledger=ledger).acting_as(actor)
        await resolve_conflicts(context, row, [selected], shown_at=row.head_position, reason="checked")


async def list_choosers(lab: Lab, reason: str | None = None) -> list[tuple[str, str | None, str]]:
    """Return the object, the field and the person of each write that the history shows with a choice."""
    async with lab.pipeline.open_ledger() as ledger:
        row = await ledger.bindings.get(lab.pipeline.binding)
        assert row is not None
        [selection] = await resolve_filter(ledger, [row], ChangeFilter(reason=reason))
        changes = await list_changes(ledger, selection)
    return [(change.name, change.field, change.choice.actor) for change in changes if change.choice]


async def disagree(lab: Lab, sources: str = "ab") -> None:
    for source in sources:
        await lab.sync(source, host(note=source))


async def test_choice_among_three_sources_overrules_each_until_it_says_something_else(lab: Lab) -> None:
    await disagree(lab, "abc")
    await choose(lab, "b")
    assert (await lab.plan("c", host(note="c"))).conflicts == {"overruled": 1}

    text = render_text((await lab.sync("b", host(note="b"))).run_dir)
    assert "this source wins by a person's choice (1)" in text
    assert "--force-conflicts" not in text
    assert (lab.find("h").read("note"), (await lab.get_state("h")).owners["note"]) == ("b", "b")

    assert (await lab.sync("c", host(note="new"))).conflicts == {"open": 1}
    assert (await lab.plan("a", host(note="a"), force_conflicts=True)).conflicts == {"overruled": 1}


@pytest.mark.long
@pytest.mark.parametrize("update_only", [True, False], ids=["missing row", "missing columns"])
async def test_gaps_in_either_export_change_nothing(lab: Lab, update_only: bool) -> None:
    await lab.sync("inventory", PLACES | {"Host": {"h": {}, "other": {}}})

    async def sync(source: str, *, has_gap: bool = False) -> dict[str, int]:
        rows: dict[str, Any] = {"other": {"note": "same", "place": "a"}}
        if not has_gap:
            rows["h"] = {"note": source, "place": source}
        elif not update_only:
            rows["h"] = {}
        entries = {"Host": {"update_only": update_only}}
        return dict(
            (await lab.sync(source, PLACES | {"Host": rows}, entries=entries, allow_rowcount_drop=True)).conflicts
        )

    await sync("a")
    await sync("b")
    await choose(lab, "b", "note")
    await choose(lab, "b", "place")
    await sync("b", has_gap=True)
    assert await sync("b") == {"chosen": 2}
    for silent in "ab":
        await sync(silent, has_gap=True)
        assert await sync("a") == {"overruled": 2}
    assert (lab.find("h").read("note"), lab.get_peers("h", "place")) == ("b", {"b"})


@pytest.mark.long
async def test_chosen_value_stays_while_an_ordinary_entry_lacks_its_row(lab: Lab) -> None:
    rows = {source: PLACES | host(note=source, place=source) for source in "ab"}
    for source in "ab":
        await lab.sync(source, rows[source])
    await choose(lab, "a", "note")
    await choose(lab, "a", "place")
    for dropping in "ba":
        await lab.sync(dropping, PLACES | {"Host": {}}, allow_rowcount_drop=True)
        assert (await lab.sync("b", rows["b"])).conflicts == {"overruled": 2}

    unaware = dict((await lab.read_ownership()).objects)
    unaware[lab.find("h").id].choices = {}
    forged = await lab.plan("b", rows["b"], ownership=replace(await lab.read_ownership(), objects=unaware))
    assert await lab.apply(forged) is ExitCode.STALE

    await lab.sync("b", PLACES | host(note="new", place="b"))
    assert (lab.find("h").read("note"), lab.get_peers("h", "place")) == ("new", {"a"})
    assert (await lab.sync("a", rows["a"])).conflicts == {"open": 1}


async def test_link_is_chosen_on_its_single_end_whichever_row_sets_it(lab: Lab) -> None:
    listing: Inventory = {"Campus": {"b": {"hosts": ["h"]}}, "Host": {"h": {}}}
    await lab.sync("b", listing)
    await lab.sync("a", PLACES | host(place="a"))
    await choose(lab, "a", "place")
    await lab.sync("a", PLACES | host(place="a"))
    assert (await lab.sync("b", listing)).conflicts == {"overruled": 1}
    assert lab.get_peers("h", "place") == {"a"}

    await choose(lab, "b", "place", actor="bob")
    await lab.sync("b", listing | {"Campus": {"a": {"hosts": []}, "b": {"hosts": ["h"]}}})
    assert await list_choosers(lab, reason="checked") == [("h", "place", "ada"), ("b", "hosts", "bob")]


async def test_link_that_is_disputed_on_both_ends_waits_for_both_choices(lab: Lab) -> None:
    crossed: Inventory = {"Host": {"h": {"twin": "j"}, "j": {"twin": "h"}}}
    await lab.sync("a", {"Host": {"h": {"twin": "i"}, "i": {}, "j": {"twin": "k"}, "k": {}}})
    await lab.sync("b", crossed)
    await choose(lab, "b", "twin", "h")
    assert is_settled(await lab.plan("b", crossed))
    await choose(lab, "b", "twin", "j")
    await lab.sync("b", crossed)
    assert lab.get_peers("h", "twin") == {"j"}


async def test_choice_follows_a_renamed_field(tmp_path: Path) -> None:
    with RunningSandbox(build_schema(note="1"), token="rename-token") as sandbox:
        lab = Lab(Pipeline(tmp_path, sandbox, "main"))
        await disagree(lab)
        await choose(lab, "b")
        change_schema(lab, community="1")
        lab.edit("h", community="a")  # A real rename takes the value along.
        assert (await lab.sync("b", host(community="b"))).conflicts == {"chosen": 1}
        assert (await lab.plan("a", host(community="a"))).conflicts == {"overruled": 1}
        assert await list_choosers(lab) == [("h", "community", "ada")]


async def test_writer_refuses_a_plan_that_invents_a_choice(lab: Lab) -> None:
    await disagree(lab)
    forged = await lab.get_state("h")
    record_choice(forged, "note", "b", Principal(name="ada"))
    ownership = replace(await lab.read_ownership(), objects={lab.find("h").id: forged})
    assert await lab.apply(await lab.plan("b", host(note="b"), ownership=ownership)) is ExitCode.STALE
    assert lab.find("h").read("note") == "a"


async def test_writer_refuses_to_force_an_overruled_value(lab: Lab) -> None:
    await disagree(lab)
    early = await lab.plan("b", host(note="b"), force_conflicts=True)
    await choose(lab, "a")
    assert await lab.apply(early) is ExitCode.STALE


async def test_choice_has_no_effect_if_a_run_changes_its_values_just_before_it_is_recorded(lab: Lab) -> None:
    await disagree(lab)
    async with lab.pipeline.open_ledger() as ledger:
        shown_at = (await ledger.ownership.read(lab.pipeline.binding_id)).position
    await lab.sync("b", host(note="unseen"))
    chosen = ChosenValue(kind="LabHost", node_id=lab.find("h").id, field="note", source="b")
    async with lab.pipeline.open_ledger() as ledger:
        await ledger.choices.record(
            lab.pipeline.binding_id, ConflictResolved(choices=[chosen], shown_at=shown_at, actor="ada", reason="x")
        )
    assert (await lab.plan("b", host(note="unseen"))).conflicts == {"open": 1}


def decide(lab: Lab, actor: str, shown_at: int, *fields: str) -> ConflictResolved:
    choices = [ChosenValue(kind="LabHost", node_id=lab.find("h").id, field=field, source="b") for field in fields]
    return ConflictResolved(choices=choices, shown_at=shown_at, actor=actor, reason="checked")


async def test_only_one_of_several_simultaneous_choices_is_recorded(lab: Lab) -> None:
    await disagree(lab)
    binding_id = lab.pipeline.binding_id
    async with lab.pipeline.open_ledger() as ledger:
        shown_at = (await ledger.ownership.read(binding_id)).position
        attempts = [ledger.choices.record(binding_id, decide(lab, actor, shown_at, "note")) for actor in "uvwxyz"]

        results = await asyncio.gather(*attempts, return_exceptions=True)

        [recorded] = await ledger.changes.list_resolutions([binding_id])
    refusals = [result for result in results if isinstance(result, AlreadyResolvedError)]
    assert [refusal.resolution for refusal in refusals] == [recorded] * 5


async def test_repeated_choice_is_recorded_once(lab: Lab) -> None:
    await disagree(lab)
    binding_id = lab.pipeline.binding_id
    async with lab.pipeline.open_ledger() as ledger:
        body = decide(lab, "ada", (await ledger.ownership.read(binding_id)).position, "note")
        position = await ledger.choices.record(binding_id, body)
        assert await ledger.choices.record(binding_id, body) == position


async def test_unseen_choice_refuses_only_the_decisions_that_include_its_field(lab: Lab) -> None:
    await disagree(lab)
    binding_id = lab.pipeline.binding_id
    async with lab.pipeline.open_ledger() as ledger:
        shown_at = (await ledger.ownership.read(binding_id)).position
        await ledger.choices.record(binding_id, decide(lab, "ada", shown_at, "note"))
        with pytest.raises(AlreadyResolvedError):
            await ledger.choices.record(binding_id, decide(lab, "bob", shown_at, "size", "note"))
        await ledger.choices.record(binding_id, decide(lab, "grace", shown_at, "size"))
        resolutions = await ledger.changes.list_resolutions([binding_id])
    assert [resolution.body.actor for resolution in resolutions] == ["ada", "grace"]


async def test_write_is_credited_to_the_last_effective_choice_before_it(lab: Lab) -> None:
    await disagree(lab)
    await choose(lab, "b", actor="replaced")
    await choose(lab, "b", actor="grace")
    chosen = ChosenValue(kind="LabHost", node_id=lab.find("h").id, field="note", source="b")
    async with lab.pipeline.open_ledger() as ledger:
        stale = ConflictResolved(choices=[chosen], shown_at=1, actor="stale", reason="x")
        # Earlier versions recorded such a choice, which is now refused.
        await ledger._session.fetch_value("record_choices", lab.pipeline.binding_id, stale.canonical_bytes().decode())
    await lab.sync("b", host(note="b"))
    await choose(lab, "b", actor="afterwards")
    lab.edit("h", note="by hand")
    await lab.sync("b", host(note="b"), config={"on_drift": "overwrite"})

    assert await list_choosers(lab) == [("h", "note", "grace")]


async def test_choice_gets_around_neither_scope_nor_precedence_nor_authentication(lab: Lab) -> None:
    await disagree(lab)
    await choose(lab, "b")
    lab.pipeline.scopes = {"b": ["LabTag"]}
    assert await lab.apply(await lab.plan("b", host(note="b"))) is not ExitCode.DONE

    lab.pipeline.scopes, lab.pipeline.precedence = {}, Precedence(sources=["a"])
    assert await lab.apply(await lab.plan("b", host(note="b"))) is ExitCode.STALE
    assert (await lab.plan("b", host(note="b"))).conflicts == {"overruled": 1}
    with pytest.raises(ConflictError, match="give 'a' precedence over 'b'"):
        await choose(lab, "b")

    lab.pipeline.require_authentication = True
    await lab.apply(await lab.plan("a", host(note="a")))
    with pytest.raises(CommandRefusedError, match="proven name"):
        await choose(lab, "a")
