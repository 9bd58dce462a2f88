"""The effects that a dry run predicts."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from consumers.simulation import destination
from consumers.simulation.destination import open_dry_run
from consumers.simulation.dry_run import DryRun, DryRunSummary, Effect
from consumers.simulation.observed import collect_kinds, restrict_schema
from ledger.core.binding import DestinationBinding
from ledger.core.schema import parse_schema
from ledger.infrahub.destination import ObservedObject, PeerPointer
from ledger.infrahub.write_surface import InfrahubWriteSurface
from ledger.plan.format.model import PlannedOperation
from scripts.servers.sandbox.store.seeding import Seeded
from tests.support.plans.lab_schema import attribute, lab_document, node
from tests.support.plans.operations import create, delete, many, one, step, update

BINDING = DestinationBinding(url="http://real.example:8000", branch="main")
SITE, OTHER, TAG, RACK = (f"00000000-0000-4000-8000-00000000000{n}" for n in range(1, 5))


def _site(node_id: str, name: str, description: str | None = None) -> ObservedObject:
    return ObservedObject("LabSite", node_id, {"name": name, "description": description}, {}, {})


async def _dry_run(
    operations: Sequence[PlannedOperation],
    observed: Sequence[ObservedObject] = (),
    *,
    document: dict[str, Any] | None = None,
) -> tuple[list[Effect], Seeded]:
    effects: list[Effect] = []
    schema = document or lab_document()
    async with open_dry_run(schema, observed, run_id="20261130T1200-0a1b2c3d", on_effect=effects.append) as opened:
        await DryRun(
            operations, opened.destination, binding=BINDING, run_id="r", on_skip=opened.destination.report_skip
        ).run()
    return effects, opened.seeded


def _outcomes(effects: Sequence[Effect]) -> list[tuple[str, str]]:
    return [(str(effect.operation.identity.get("name")), effect.outcome) for effect in effects]


@pytest.mark.rules("P17", "P40", "P41")
async def test_effects_have_outcome_and_old_and_new_values() -> None:
    observed = [_site(SITE, "dc1", "old"), _site(OTHER, "dc2", "as it is")]
    effects, _ = await _dry_run(
        [
            create("LabSite", {"name": "dc3"}, {"name": "dc3", "description": "new"}),
            update("LabSite", {"name": "dc1"}, {"name": "dc1", "description": "changed"}, destination_id=SITE),
            update("LabSite", {"name": "dc2"}, {"name": "dc2", "description": "as it is"}, destination_id=OTHER),
        ],
        observed,
    )
    assert _outcomes(effects) == [("dc3", "created"), ("dc1", "updated"), ("dc2", "unchanged")]
    assert [item.to_dict() for item in effects[1].fields] == [
        {"field": "description", "before": "old", "after": "changed"}
    ]
    assert {item.field: item.after for item in effects[0].fields} == {"name": "dc3", "description": "new"}
    assert not any(item.has_before for item in effects[0].fields)
    assert effects[1].node_id == SITE
    assert effects[2].fields == ()


@pytest.mark.rules("P36")
async def test_create_of_existing_object_is_an_update() -> None:
    effects, _ = await _dry_run(
        [create("LabSite", {"name": "dc1"}, {"name": "dc1", "description": "mine"})], [_site(SITE, "dc1", "theirs")]
    )
    assert _outcomes(effects) == [("dc1", "updated")]
    assert [item.to_dict() for item in effects[0].fields] == [
        {"field": "description", "before": "theirs", "after": "mine"}
    ]


@pytest.mark.rules("P98", "G11")
async def test_empty_relationship_keeps_peer_kind_in_schema() -> None:
    operations = [
        create(
            "LabDevice", {"name": "d1"}, {"name": "d1"}, one("site", "LabSite", name="dc1"), many("tags", "BuiltinTag")
        )
    ]
    document = lab_document()
    kinds = collect_kinds(parse_schema(document), operations)
    assert kinds == {"LabDevice", "LabSite", "BuiltinTag"}
    effects, _ = await _dry_run(operations, [_site(SITE, "dc1")], document=dict(restrict_schema(document, kinds)))
    assert _outcomes(effects) == [("d1", "created")]


@pytest.mark.rules("P83", "P93", "G11")
async def test_continues_after_refusal_and_links_dependents() -> None:
    missing = create("LabDevice", {"name": "d1"}, {"name": "d1"}, one("site", "LabSite", name="nowhere"))
    stale = update("LabSite", {"name": "gone"}, {"name": "gone", "description": "x"}, destination_id=OTHER)
    nowhere = {"peer_kind": "LabSite", "identity": {"name": "nowhere"}}
    rack = create("LabRack", {"name": "r1", "site": nowhere}, {"name": "r1"}, one("site", "LabSite", name="nowhere"))
    follower = create(
        "LabDevice",
        {"name": "d2"},
        {"name": "d2"},
        one("site", "LabSite", name="dc1"),
        one("rack", "LabRack", **rack.identity),
    )
    fine = create("LabSite", {"name": "later"}, {"name": "later"})
    effects, _ = await _dry_run([missing, stale, rack, follower, fine], [_site(SITE, "dc1")])
    assert [effect.outcome for effect in effects] == ["refused", "refused", "refused", "refused", "created"]
    refusals = [effect.refusal.code for effect in effects if effect.refusal is not None]
    assert refusals == ["PeerNotFoundError", "StaleDestinationIdError", "PeerNotFoundError", "PeerNotFoundError"]
    assert [effect.follows for effect in effects] == [None, None, None, rack.operation_id, None]
    assert [effect.after_stop for effect in effects] == [False, True, True, True, True]
    assert {effect.recorded_as for effect in effects[:4]} == {"operation.failed"}


@pytest.mark.rules("G5", "P59")
async def test_destination_rejection_would_be_recorded_as_unknown() -> None:
    effects, _ = await _dry_run(
        [update("LabSite", {"name": "dc2"}, {"name": "dc2"}, destination_id=SITE)],
        [_site(SITE, "dc1"), _site(OTHER, "dc2")],
    )
    assert [effect.refusal.code for effect in effects if effect.refusal is not None] == ["UniquenessConflictError"]
    assert effects[0].recorded_as == "operation.unknown"


@pytest.mark.rules("P111", "P145")
async def test_deletes_are_skipped_in_plan_order() -> None:
    effects, _ = await _dry_run(
        [
            delete("LabSite", {"name": "a"}),
            create("LabSite", {"name": "b"}, {"name": "b"}),
            delete("LabSite", {"name": "c"}),
        ]
    )
    assert _outcomes(effects) == [("a", "skipped"), ("b", "created"), ("c", "skipped")]


@pytest.mark.rules("P94", "P98")
async def test_relationship_change_lists_old_and_new_peers() -> None:
    device = ObservedObject(
        "LabDevice",
        RACK,
        {"name": "d1"},
        {"site": PeerPointer("LabSite", SITE)},
        {"tags": (PeerPointer("BuiltinTag", TAG),)},
    )
    tag = ObservedObject("BuiltinTag", TAG, {"name": "red"}, {}, {})
    fresh = create("BuiltinTag", {"name": "blue"}, {"name": "blue"})
    both = update(
        "LabDevice",
        {"name": "d1"},
        {"name": "d1"},
        many("tags", "BuiltinTag", {"name": "blue"}),
        destination_id=RACK,
    )
    effects, seeded = await _dry_run([fresh, both], [_site(SITE, "dc1"), device, tag])
    assert [item.to_dict() for item in effects[1].fields] == [
        {
            "field": "tags",
            "before": [{"kind": "BuiltinTag", "hfid": ["red"], "id": TAG}],
            # A new object has no id at the destination yet.
            "after": [{"kind": "BuiltinTag", "hfid": ["blue"]}],
        }
    ]
    assert seeded.dangling == {}


async def test_unobserved_field_has_no_old_value_and_no_conflict() -> None:
    document = lab_document()
    document["nodes"].append(
        node(
            "Lab",
            "Asset",
            attributes=[attribute("name", unique=True), attribute("serial", unique=True, optional=True)],
            hfid=["name__value"],
        )
    )
    observed = [
        ObservedObject("LabAsset", node_id, {"name": name}, {}, {}) for node_id, name in ((SITE, "a"), (TAG, "b"))
    ]
    effects, _ = await _dry_run(
        [
            update("LabAsset", {"name": "a2"}, {"name": "a2"}, destination_id=SITE),
            update("LabAsset", {"name": "b"}, {"name": "b", "serial": "s"}, destination_id=TAG),
        ],
        observed,
        document=document,
    )
    assert [effect.outcome for effect in effects] == ["updated", "updated"]
    assert effects[1].fields[0].to_dict() == {"field": "serial", "after": "s"}


async def test_unknown_kinds_fields_and_peers_are_reported() -> None:
    gone = ObservedObject("LabGone", "x", {}, {}, {})
    odd = ObservedObject(
        "LabDevice", RACK, {"name": "d1", "colour": "red"}, {"site": PeerPointer("LabSite", OTHER)}, {}
    )
    _, seeded = await _dry_run([create("LabSite", {"name": "dc1"}, {"name": "dc1"})], [gone, odd])
    assert seeded.unknown == {"LabGone", "LabDevice.colour"}
    assert seeded.dangling == {"LabDevice.site": 1}
    assert seeded.objects == 1


@pytest.mark.rules("P140")
async def test_unexpected_exception_propagates(monkeypatch: pytest.MonkeyPatch) -> None:
    async def broken(self: object, *, operation: PlannedOperation, peers: object) -> str:
        raise ZeroDivisionError

    monkeypatch.setattr(InfrahubWriteSurface, "apply_planned_operation", broken)
    with pytest.raises(ZeroDivisionError):
        await _dry_run([create("LabSite", {"name": "dc1"}, {"name": "dc1"})])


def test_summary_counts_all_effects_and_first_refusal() -> None:
    summary = DryRunSummary()
    operations = [create("LabSite", {"name": name}, {"name": name}) for name in ("a", "b", "c")]
    for operation, outcome in zip(operations, ("created", "refused", "created"), strict=True):
        summary.add(Effect(operation, outcome))  # type: ignore[arg-type] # a literal in a tuple
    assert summary.counts == {"created": 2, "updated": 0, "unchanged": 0, "refused": 1, "skipped": 0}
    assert (summary.operations, summary.reached, summary.stopped_at) == (3, 2, operations[1].operation_id)


def test_sandbox_url_never_resolves() -> None:
    assert destination._SANDBOX_URL.endswith(".invalid")


async def test_step_follows_the_outcome_of_its_create() -> None:
    good = create("LabSite", {"name": "good"}, {"name": "good"})
    bad = create("LabSite", {"name": "bad"}, {"name": "bad", "no_such_field": 1})
    effects, _ = await _dry_run([good, bad, step(good, {"description": "x"}), step(bad, {"description": "x"})])
    assert [effect.outcome for effect in effects] == ["created", "refused", "updated", "refused"]
    assert effects[3].follows == bad.operation_id
