"""A review starts with what a person has retired, and counts what goes with it."""

import io
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from ledger.plan import read_saved_plan
from ledger.plan.manifest import PlanHeader
from ledger.plan.model import RemovedObject
from ledger.plan.saved import SavedPlan
from ledger.plan.write import write_plan_artifact
from ledger.review.listing import ChangeList
from ledger.review.render import render_changes, render_markdown, render_review
from tests.support.plans.committed import CREATED_AT
from tests.support.plans.operations import executed_delete

ORDER = ["ams", "pdu", "sw", "legacy", "c1", "uplink"]


def removed(kind: str, name: str, **peer_kinds: str) -> RemovedObject:
    """Return an object whose node id is its name. Each port has a password."""
    links = {peer: {peer: peer_kind} for peer, peer_kind in peer_kinds.items()}
    secrets = ["key"] if kind == "Port" else []
    values = {"name": name, "note": f"note of {name}", "api_token": "hunter2"}
    return RemovedObject(id=name, kind=kind, identity={"name": name}, values=values, links=links, secrets=secrets)


@pytest.fixture
def saved(tmp_path: Path) -> SavedPlan:
    """Return a plan that closes a site, and also deletes the port of another site that led to it."""
    ports = [removed("Port", f"eth{number}", sw="Device", c1="Cable") for number in range(48)]
    rack = removed("Rack", "r1", ams="Site", sw="Device", pdu="Device")
    cascades = [
        [removed("Device", "sw", r1="Rack"), *ports],
        [removed("Device", "pdu", r1="Rack")],
        [removed("Cable", "c1", eth0="Port", uplink="Port")],
        [removed("Port", "uplink", core="Device")],
        [removed("Site", "ams", r1="Rack", legacy="Tag"), rack],
        [removed("Tag", "legacy")],
    ]
    operations = [executed_delete(*cascade, tier=tier) for tier, cascade in enumerate(cascades)]
    header = PlanHeader(config_version="1", source_snapshot=[], delete_operations_computed=True)
    write_plan_artifact(tmp_path, header, operations, created_at=CREATED_AT)
    return read_saved_plan(tmp_path)


def capture(render: Callable[..., None], saved: SavedPlan, **options: Any) -> str:
    output = io.StringIO()
    render(saved, Console(file=output, width=200), **options)
    return output.getvalue()


def test_site_and_devices_come_first_with_their_cascades_counted(saved: SavedPlan) -> None:
    for text in (capture(render_changes, saved), capture(render_review, saved), render_markdown(saved)):
        assert re.findall(r"- +\w+ '(\w+)'", text) == ORDER
        assert "Device 'sw'  with 48 Port" in text
        assert "Port.key: not restorable" in text


def test_dashboard_has_the_same_order(saved: SavedPlan) -> None:
    listing = ChangeList(saved.operations, [])
    changes = [listing.build_change(item) for item in listing.filter("", None, None)]
    assert [change.name for change in changes] == ORDER
    assert (changes[2].cascade_summary, len(changes[2].cascade)) == ("48 Port", 48)


def test_detail_and_a_kind_name_the_members_of_cascades(saved: SavedPlan) -> None:
    assert capture(render_changes, saved, detail=True).count("deleted with it") == 49
    assert capture(render_review, saved, detail=True).count("deleted with it") == 49
    assert capture(render_review, saved, kind="Port").count("deleted with it") == 48


@pytest.mark.rules("G12")
def test_values_of_components_are_shown_without_secrets_if_the_list_is_short(saved: SavedPlan) -> None:
    site_only = capture(render_review, saved, kind="Rack")
    assert "note of r1" in site_only
    assert "note of" not in capture(render_review, saved)
    everything = capture(render_review, saved, detail=True)
    assert "note of eth47" in everything

    listing = ChangeList(saved.operations, [])
    site, _, switch, *_ = (listing.build_change(item) for item in listing.filter("", None, None))
    [rack_fields] = site.cascade_fields
    assert {item.field: item.old for item in rack_fields}["note"] == '"note of r1"'
    assert switch.cascade_fields == []
    assert "hunter2" not in site_only + everything + repr(site)
