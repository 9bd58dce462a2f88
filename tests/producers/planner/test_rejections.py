"""Plans skip rejected changes and what depends on them, with the real planner and writer."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.lifecycle.held_changes import HeldChange
from ledger.plan import read_saved_plan
from producers.planner.result import Plan
from tests.support.harness.documents import SCHEMA, DocumentLab, Operation, create, destroy, reconcile, upsert
from tests.support.harness.lab import REFERENCES, Inventory, is_settled
from tests.support.harness.pipeline import open_branch, operations
from tests.support.servers.sandbox import RunningSandbox

PRUNE: dict[str, Any] = {"prune": True, "allow_rowcount_drop": True}
HOST: Inventory = {"Site": {"s": {}}, "Host": {"h": {"site": "s"}}, "Port": {"p": {"host": "h"}}}
EMPTY: Inventory = {"Site": {}, "Host": {"x": {"site": None}}, "Port": {"y": {"host": "x"}}}
BASE = [upsert("Site", "s"), upsert("Host", h={"site": "#s"}), upsert("Port", p={"host": "#h"})]


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="rejections-token") as running:
        yield running


@pytest.fixture
def lab(sandbox: RunningSandbox, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> DocumentLab:
    monkeypatch.setitem(REFERENCES, "site", "LabSite")
    return DocumentLab(open_branch(sandbox, tmp_path))


def extend(**rows: dict[str, dict[str, Any]]) -> Inventory:
    return {kind: items | rows.get(kind, {}) for kind, items in EMPTY.items()}


async def reject(lab: DocumentLab, run: Plan) -> list[HeldChange]:
    """Reject a plan, and return all rejected changes."""
    policy = Policy(allow_deletes=True)
    outcome = await lab.pipeline.request_approval(run, policy=policy, ledger_position=len(lab.pipeline.log))
    assert outcome.exit_code is ExitCode.APPROVAL_MISSING
    await lab.pipeline.decide("plan.rejected", run.run_id)
    async with lab.pipeline.open_ledger() as ledger:
        return await ledger.approvals.list_rejected_changes(lab.pipeline.binding_id, "git")


def get_skips(run: Plan) -> dict[str, str]:
    """Check that a plan is idle, and return the reason for each skipped object."""
    assert (operations(run), is_settled(run)) == ([], True)
    lines = read_saved_plan(run.run_dir).coverage or ()
    return {line.identity["name"]: line.reason or "" for line in lines if line.action == "skip"}


async def test_only_the_rejected_change_of_an_object_is_skipped(lab: DocumentLab) -> None:
    await lab.sync("git", {"Host": {"a": {"note": "1"}, "b": {"note": "1"}}})
    hosts = {"a": {"note": "2"}, "b": {"note": "2"}}
    first = await lab.plan("git", {"Host": hosts})
    run = await lab.sync("git", {"Host": hosts | {"b": {"note": "3"}}}, rejected=await reject(lab, first))
    assert run.counts["skip"] == 1
    assert [lab.find(name).values["note"] for name in "ab"] == ["1", "3"]
    assert [(await lab.get_state(name)).claims["git"].values["note"] for name in "ab"] == ["1", "3"]


@pytest.mark.slow
async def test_rejected_value_stays_rejected_while_other_fields_flow(lab: DocumentLab) -> None:
    sites: Inventory = {"Site": {"s": {}}}
    await lab.sync("git", sites | {"Host": {"h": {"note": "1", "site": None}}})
    rejected = await reject(lab, await lab.plan("git", sites | {"Host": {"h": {"note": "2", "site": None}}}))
    moved = sites | {"Host": {"h": {"note": "2", "site": "s"}}}
    unaware = await lab.pipeline.apply(await lab.plan("git", moved), ledger_position=len(lab.pipeline.log))
    assert (unaware.exit_code, lab.find("h").values["note"]) == (ExitCode.REFUSED, "1")

    run = await lab.sync("git", moved, rejected=rejected)
    claim = (await lab.get_state("h")).claims["git"]
    assert (lab.find("h").values["note"], claim.values["note"], lab.get_peers("h", "site")) == ("1", "1", {"s"})
    assert run.manifest.withdraws is None


@pytest.mark.long
@pytest.mark.slow
async def test_rejected_link_stays_while_other_fields_flow(lab: DocumentLab) -> None:
    await lab.sync("git", {"Site": {"s": {}}, "Host": {"h": {"note": "1", "site": "s"}}})
    sites: Inventory = {"Site": {"s": {}, "t": {}}}
    rejected = await reject(lab, await lab.plan("git", sites | {"Host": {"h": {"note": "1", "site": "t"}}}))
    await lab.sync("git", sites | {"Host": {"h": {"note": "2", "site": "t"}}}, rejected=rejected)
    assert (lab.find("h").values["note"], lab.get_peers("h", "site")) == ("2", {"s"})
    assert (await lab.get_state("h")).claims["git"].links == {"site": lab.find("s").id}


async def test_rejected_repair_does_not_hold_other_fields(lab: DocumentLab) -> None:
    config = {"on_drift": "hold"}
    hosts: Inventory = {"Site": {"s": {}}, "Host": {"h": {"note": "1", "site": None}}}
    await lab.sync("git", hosts, config=config)
    lab.edit("h", note="by hand")
    rejected = await reject(lab, await lab.plan("git", hosts, config=config))
    await lab.sync("git", hosts | {"Host": {"h": {"note": "1", "site": "s"}}}, config=config, rejected=rejected)
    assert (lab.find("h").values["note"], lab.get_peers("h", "site")) == ("by hand", {"s"})


@pytest.mark.slow
async def test_waiting_update_outlasts_a_conflict_only_if_it_is_forced(lab: DocumentLab) -> None:
    async def request(**options: Any) -> list[HeldChange]:
        run = await lab.plan("git", ours, **options)
        await lab.pipeline.request_approval(run, ledger_position=len(lab.pipeline.log))
        async with lab.pipeline.open_ledger() as ledger:
            return await ledger.approvals.list_waiting_changes(lab.pipeline.binding_id, "git")

    ours: Inventory = {"Host": {"h": {"note": "ours"}}}
    await lab.sync("git", {"Host": {"h": {"note": None}}})
    waiting = await request()
    await lab.sync("other", {"Host": {"h": {"note": "theirs"}}})
    assert (await lab.plan("git", ours, waiting=waiting)).manifest.withdraws

    forced = await request(waiting=waiting, force_conflicts=True)
    assert [change.forced for change in forced] == [{(lab.find("h").id, "note")}]
    assert (await lab.plan("git", ours, waiting=forced)).manifest.withdraws is None


async def test_rejected_create_with_other_values_is_held_again(lab: DocumentLab) -> None:
    first = await lab.plan("git", {"Host": {"h": {"note": "typo"}}})
    run = await lab.plan("git", {"Host": {"h": {"note": "corrected"}}}, rejected=await reject(lab, first))
    assert [hold.cause for hold in run.manifest.holds or ()] == ["approval_rule"]
    assert list(run.manifest.withdraws or ()) == [first.run_id]


async def test_create_stays_rejected_while_its_row_is_missing(lab: DocumentLab) -> None:
    rejected = await reject(lab, await lab.plan("git", {"Host": {"h": {}}}))
    run = await lab.plan("git", {"Host": {"other": {}}}, rejected=rejected)
    assert run.manifest.withdraws is None


async def test_rejection_of_a_create_ends_when_its_row_gets_another_name(lab: DocumentLab) -> None:
    tracked = {"track_renames": True}
    first = await lab.plan("git", {"Host": {"typo": {"id": 1}}}, config=tracked)
    run = await lab.plan("git", {"Host": {"h": {"id": 1}}}, config=tracked, rejected=await reject(lab, first))
    assert list(run.manifest.withdraws or ()) == [first.run_id]


async def test_create_that_was_rejected_with_blank_text_stays_rejected(lab: DocumentLab) -> None:
    inventory: Inventory = {"Host": {"h": {"note": ""}}}
    with pytest.MonkeyPatch.context() as patch:  # Version 0.4.0 sent the blank.
        patch.setattr("producers.planner.extract.cells.convert_blank", lambda _, value: value)
        first = await lab.plan("git", inventory)
    assert operations(first)[0].payload == {"name": "h", "note": ""}
    run = await lab.plan("git", inventory, rejected=await reject(lab, first))
    assert list(get_skips(run)) == ["h"]


async def test_dependents_of_a_rejected_create_are_skipped(lab: DocumentLab) -> None:
    rejected = await reject(lab, await lab.plan("git", {"Site": {"s": {}}}))
    assert get_skips(await lab.plan("git", HOST, rejected=rejected)).keys() == {"s", "h", "p"}


@pytest.mark.slow
async def test_site_of_a_rejected_mass_delete_waits_and_names_a_kept_host(lab: DocumentLab) -> None:
    rest: Inventory = {"Site": {"s": {}}, "Host": {"i": {"site": None}}}
    await lab.sync("git", {"Site": {"s": {}}, "Host": {"g": {"site": "s"}, "h": {"site": "s"}} | rest["Host"]})
    rejected = await reject(lab, await lab.plan("git", rest, prune=True))
    run = await lab.plan("git", rest | {"Site": {}}, rejected=rejected, **PRUNE)
    [hold] = [hold for hold in run.holds if hold.kept_by]
    assert "LabHost 'g'" in hold.reason


@pytest.mark.slow
async def test_rejected_prune_keeps_claims(lab: DocumentLab) -> None:
    await lab.sync("git", extend(**HOST))
    rejected = await reject(lab, await lab.plan("git", extend(), **PRUNE))
    skips = get_skips(await lab.plan("git", EMPTY, rejected=rejected, **PRUNE))
    assert skips.keys() == {"s", "h"}  # The port is part of the host's delete.
    assert "rejected by grace" in skips["h"]


@pytest.mark.slow
async def test_larger_delete_of_a_kept_port_waits_for_an_approver_without_any_rule(lab: DocumentLab) -> None:
    await lab.sync("git", extend(**HOST))
    rejected = await reject(lab, await lab.plan("git", extend(Site=HOST["Site"], Host=HOST["Host"]), **PRUNE))
    run = await lab.plan("git", EMPTY, rejected=rejected, **PRUNE)
    assert [item.identity for item in operations(run)] == [{"name": "h"}, {"name": "s"}]
    [hold] = run.holds
    assert hold.cause == "approval_rule"
    assert str(hold.kept_by).startswith("grace")


@pytest.mark.slow
async def test_rejected_move_blocks_the_prune_of_the_old_peer(lab: DocumentLab) -> None:
    await lab.sync("git", {"Site": {"s": {}, "t": {}}, "Host": {"h": {"site": "s"}}})
    moved: Inventory = {"Site": {"s": {}, "t": {}}, "Host": {"h": {"site": "t"}}}
    rejected = await reject(lab, await lab.plan("git", moved))
    run = await lab.plan("git", moved | {"Site": {"t": {}}}, rejected=rejected, **PRUNE)
    assert get_skips(run).keys() == {"s", "h"}


DOCUMENTS = {
    "destroy": [destroy("Host", name="h"), BASE[0]],
    "replace": [destroy("Host", name="h"), BASE[0], create("Host", h={"note": "new"})],
    "reconcile": [reconcile("Site", "t"), upsert("Host", h={"site": "#t"}), BASE[2]],
    "unlink": [destroy("Site", name="s"), upsert("Host", h={"site": None}), BASE[2]],
    "cycle": [
        *BASE,
        upsert("Host", "k"),
        upsert("Port", q={"host": "#k"}),
        upsert("Host", k2={"name": "k", "uplink": "#q"}),
    ],
    "keyless": [*BASE, create("Cable", c={"ends": ["#h"]})],
}


@pytest.mark.slow
@pytest.mark.parametrize("document", DOCUMENTS.values(), ids=DOCUMENTS)
async def test_rejected_document_is_idle_and_additions_are_applied(lab: DocumentLab, document: list[Operation]) -> None:
    await lab.run(*BASE)
    rejected = await reject(lab, await lab.compile(*document))
    idle = await lab.compile(*document, rejected=rejected)
    assert (operations(idle), is_settled(idle), bool(idle.counts["skip"])) == ([], True, True)
    run = await lab.run(*document, upsert("Host", "new"), rejected=rejected)
    assert [item.identity for item in operations(run)] == [{"name": "new"}]


@pytest.mark.slow
async def test_create_in_the_place_of_a_kept_object_waits_for_an_approver_with_the_destroy(lab: DocumentLab) -> None:
    await lab.run(*BASE)
    rejected = await reject(lab, await lab.compile(*DOCUMENTS["destroy"]))
    run = await lab.compile(*DOCUMENTS["replace"], rejected=rejected)
    assert [operation.action for operation in operations(run)] == ["delete", "create"]
    [hold] = read_saved_plan(run.run_dir).manifest.holds or []
    assert (hold.cause, hold.kept_by is not None) == ("approval_rule", True)


@pytest.mark.slow
async def test_destroy_that_needs_a_rejected_update_is_skipped(lab: DocumentLab) -> None:
    await lab.run(*BASE)
    rejected = await reject(lab, await lab.compile(BASE[0], *DOCUMENTS["unlink"][1:]))
    assert get_skips(await lab.compile(*DOCUMENTS["unlink"], rejected=rejected)).keys() == {"s", "h"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hosts", "is_ended"),
    [
        ({"h": {"note": "1"}}, True),
        ({"h": {"note": ["invalid"]}, "new": {"note": ["invalid"]}}, False),
        ({"h": {"name": None, "note": "2"}}, False),
    ],
)
async def test_bad_row_ends_no_rejection(lab: DocumentLab, hosts: dict[str, Any], is_ended: bool) -> None:
    await lab.sync("git", {"Host": {"h": {"note": "1"}}})
    first = await lab.plan("git", {"Host": {"h": {"note": "2"}, "new": {"note": "2"}}})
    rejected = await reject(lab, first)
    run = await lab.plan("git", {"Host": hosts}, rejected=rejected, continue_on_error=True)
    ended = {first.run_id: [lab.find("h").id]}
    assert run.manifest.withdraws == (ended if is_ended else None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("row", "is_ended"),
    [
        ({"site": "s"}, False),
        ({"note": "1"}, False),
        ({"note": "1", "site": "s"}, True),
        ({"note": None, "site": None}, True),
    ],
    ids=["no value", "no link", "former values", "blanks"],
)
async def test_missing_column_ends_no_rejection(lab: DocumentLab, row: dict[str, Any], is_ended: bool) -> None:
    sites: Inventory = {"Site": {"s": {}, "t": {}}}
    await lab.sync("git", sites | {"Host": {"h": {"note": "1", "site": "s"}}})
    rejected = await reject(lab, await lab.plan("git", sites | {"Host": {"h": {"note": "2", "site": "t"}}}))

    run = await lab.plan("git", sites | {"Host": {"h": row}}, rejected=rejected)

    assert bool(run.manifest.withdraws) is is_ended
