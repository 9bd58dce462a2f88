"""A sample plan and a renderer for review tests."""

import io
from pathlib import Path
from typing import Any

from rich.console import Console

from ledger.plan.coverage import Difference, MappingEntry
from ledger.plan.saved import read_saved_plan
from ledger.review.render import render_review
from tests.support.plans.validation import coverage_line as line
from tests.support.plans.validation import create, operation, pair, ref, save_plan, update


def render_text(run_dir: Path, *, colour: bool = False, width: int = 200, **options: Any) -> str:
    """Return the terminal output of a review."""
    out = io.StringIO()
    console = Console(file=out, width=width, force_terminal=colour, color_system="truecolor" if colour else None)
    render_review(read_saved_plan(run_dir), console, **options)
    return out.getvalue()


def save_sample_plan(run_dir: Path, **manifest: Any) -> Path:
    """Save a plan with 3 creates, 2 updates, 2 deletes, 1 skip and 40 unchanged resources."""
    site = pair("LocationSite", name="dc1")
    operations = [
        create("BuiltinTag", {"name": "prod"}, {"description": "Production"}),
        create("BuiltinTag", {"name": "staging"}),
        operation(
            "create",
            "LocationRack",
            {"name": "r1", "site": site},
            {},
            [ref("site", "LocationSite", {"name": "dc1"})],
            tier=1,
        ),
        update(
            "DcimDevice",
            {"name": "sw1"},
            {"mtu": 0, "description": None, "comments": "a\nB\nc"},
            ref("site", "LocationSite", {"name": "dc1"}),
        ),
        update("LocationSite", {"name": "dc1"}, {}, ref("asns", "IpamASN", many=True)),
        operation("delete", "BuiltinTag", {"name": "old"}),
        operation("delete", "IpamASN", {"asn": 65001}),
    ]
    asns = [pair("IpamASN", asn=1), pair("IpamASN", asn=2)]
    coverage = [line("create", item.kind, item.identity, tier=item.tier) for item in operations[:3]]
    coverage += [
        line(
            "update",
            "DcimDevice",
            {"name": "sw1"},
            differences={
                "mtu": Difference(observed=9000, desired=0),
                "description": Difference(observed="", desired=None),
                "comments": Difference(observed="a\nb\nc", desired="a\nB\nc"),
                "site": Difference(observed=pair("LocationSite", name="dc0"), desired=site),
            },
            entry=MappingEntry(index=12, name="dcim.devices"),
            filters=[{"field": "name", "operation": "is_not_empty", "value": None}],
        ),
        line("update", "LocationSite", {"name": "dc1"}, differences={"asns": Difference(observed=asns, desired=[])}),
        line("remove", "BuiltinTag", {"name": "old"}),
        line(
            "remove", "IpamASN", {"asn": 65001}, differences={"description": Difference(observed="bye", desired=None)}
        ),
        line("skip", "DcimDevice", {"name": "sw9"}, reason="its location was skipped"),
    ]
    coverage += [line("none", "DcimPlatform", {"name": f"p{number}"}) for number in range(40)]
    return save_plan(run_dir, operations, coverage, **manifest)
