"""Reviews show the inputs of a plan and the writes of other sources."""

from __future__ import annotations

import json
from pathlib import Path
from typing import ClassVar

import pytest

from ledger.core.errors import Finding
from ledger.events.catalog import Overlap
from ledger.plan.artifact.saved_plan import read_saved_plan
from ledger.plan.format.canonical import object_key
from ledger.review.context import LastWriter, ReviewContext
from ledger.review.document import build_review_document
from ledger.review.origin import EndpointCount, PlanOrigin
from tests.support.plans.reviewed import render_text
from tests.support.plans.validation import (
    DESTINATION_ID,
)

DEPTHS = [False, True]


def test_deletes_are_grouped_by_last_writer(run_dir: Path) -> None:
    context = ReviewContext(
        last_writers={object_key("IpamASN", {"asn": 65001}): LastWriter("from-ipam", "20260101T0000-1", 7)}
    )
    text = render_text(run_dir, ledger=context, detail=True)
    block = [row.strip() for row in text[text.index("Deletes (2)") :].splitlines()]
    assert [row for row in block if row.startswith(("- ", "last written", "never written"))] == [
        "last written by from-ipam",
        f"- IpamASN(asn=65001)  id {DESTINATION_ID}",
        "never written through this ledger",
        f'- BuiltinTag(name="old")  id {DESTINATION_ID}',
    ]
    document = build_review_document(read_saved_plan(run_dir), ledger=context)
    deletes = [item for item in document["resources"] if item["action"] == "remove"]
    assert sorted(str(item["last_writer"]) for item in deletes) == ["None", "from-ipam"]
    assert {"run_id": "20260101T0000-1", "position": 7} in [item["last_write"] for item in deletes]


def test_summary_only_counts_deletes_of_other_sources(run_dir: Path) -> None:
    def block(source: str) -> list[str]:
        writers = {object_key("IpamASN", {"asn": 65001}): LastWriter(source, "20260101T0000-1", 7)}
        text = render_text(run_dir, ledger=ReviewContext(last_writers=writers))
        return [row.strip() for row in text[text.index("Deletes (2)") :].splitlines()[1:3]]

    assert block("from-ipam")[0] == "last written by from-ipam: IpamASN 1; --detail lists them"
    assert block("from-netbox-demo") == [
        "last written by from-netbox-demo",
        f"- IpamASN(asn=65001)  id {DESTINATION_ID}",
    ]


class TestOtherWriters:
    OTHERS = LastWriter("from-ipam", "20260101T0000-00000001", 1234)
    WRITERS: ClassVar = {
        object_key("DcimDevice", {"name": "sw1"}): OTHERS,
        object_key("BuiltinTag", {"name": "prod"}): OTHERS,
        object_key("LocationSite", {"name": "dc1"}): LastWriter("from-netbox-demo", "20260101T0000-00000002", 99),
        object_key("DcimPlatform", {"name": "p1"}): OTHERS,
    }

    def test_summary_counts_and_marks_other_writers(self, run_dir: Path) -> None:
        text = render_text(run_dir, ledger=ReviewContext(last_writers=self.WRITERS))
        assert "1 update affects an object that another source wrote last: from-ipam 1\n" in text
        assert "1 create affects an object that another source wrote last: from-ipam 1\n" in text
        marked = [row for row in text.splitlines() if "last written by" in row]
        assert [row.split()[:2] for row in marked] == [["+", 'name="prod"'], ["~", 'name="sw1"']]
        assert all(row.endswith("  last written by from-ipam") for row in marked)

    def test_detail_shows_run_and_position(self, run_dir: Path) -> None:
        rows = render_text(run_dir, detail=True, ledger=ReviewContext(last_writers=self.WRITERS)).splitlines()
        expected = "last written by from-ipam, run 20260101T0000-00000001, position 1,234"
        assert [index for index, row in enumerate(rows) if row.strip() == expected] == [
            next(index for index, row in enumerate(rows) if row.strip().startswith(sign)) + 1
            for sign in ('+ name="prod"', '~ name="sw1"')
        ]

    def test_no_notice_without_other_writer(self, run_dir: Path) -> None:
        own = {key: LastWriter("from-netbox-demo", "20260101T0000-00000002", 99) for key in self.WRITERS}
        for context in (ReviewContext(), ReviewContext(last_writers={}), ReviewContext(last_writers=own)):
            for detail in DEPTHS:
                assert "another source" not in render_text(run_dir, ledger=context, detail=detail)
                assert "last written by from-ipam" not in render_text(run_dir, ledger=context, detail=detail)

    def test_document_has_last_writer_per_operation(self, run_dir: Path) -> None:
        resources = build_review_document(read_saved_plan(run_dir), ledger=ReviewContext(last_writers=self.WRITERS))[
            "resources"
        ]
        writers = {
            str(item["identity"].get("name")): item["last_writer"] for item in resources if "last_writer" in item
        }
        assert writers == {
            "prod": "from-ipam",
            "staging": None,
            "r1": None,
            "sw1": "from-ipam",
            "dc1": "from-netbox-demo",
            "old": None,
            "None": None,
        }
        without_ledger = build_review_document(read_saved_plan(run_dir))["resources"]
        assert not any("last_writer" in item for item in without_ledger)


class TestOrigin:
    ORIGIN = PlanOrigin(
        configuration="/etc/sync/netbox.yml",
        location="/data/day0",
        overrides={"directory": "day0", "bearer": "hunter2", "url": "https://me:hunter2@x.example/?token=hunter2"},
        rows={"dcim.devices": EndpointCount(63, 13), "dcim.racks": EndpointCount(42, 0), "x": EndpointCount(1200, 1)},
    )

    @pytest.mark.parametrize("detail", DEPTHS)
    @pytest.mark.rules("G12")
    def test_g12_origin_is_shown_without_secrets(self, run_dir: Path, detail: bool) -> None:
        text = render_text(run_dir, detail=detail, origin=self.ORIGIN)
        rows = [" ".join(row.split()) for row in text.splitlines()]
        assert "file /etc/sync/netbox.yml" in rows
        assert "read from /data/day0" in rows
        assert any(
            row.startswith("overrides directory=day0, bearer=(sensitive), url=https://…@x.example") for row in rows
        )
        document = build_review_document(read_saved_plan(run_dir), origin=self.ORIGIN)
        assert document["origin"]["configuration"] == "/etc/sync/netbox.yml"
        assert document["origin"]["source_settings"]["directory"] == "day0"
        assert "hunter2" not in text + json.dumps(document)

    def test_missing_origin_is_noted(self, run_dir: Path) -> None:
        assert "not recorded (no run.json)" in render_text(run_dir, origin=PlanOrigin())

    def test_filtered_rows_are_counted_by_endpoint(self, run_dir: Path) -> None:
        text = render_text(run_dir, origin=self.ORIGIN)
        block = text[text.index("Source rows excluded by filters (14)") :].splitlines()
        assert [row.strip() for row in block[1:4]] == [
            "13 of 63 rows of dcim.devices",
            "1 of 1,200 rows of x",
            "",
        ]
        devices_review = render_text(run_dir, origin=self.ORIGIN, kind="DcimDevice")
        assert "13 of 63 rows of dcim.devices" in devices_review
        assert "rows of x" not in devices_review
        assert build_review_document(read_saved_plan(run_dir), origin=self.ORIGIN)["origin"]["source_rows"][
            "dcim.racks"
        ] == {
            "read": 42,
            "left_out": 0,
        }


def test_overlaps_are_shown(run_dir: Path) -> None:
    overlap = Overlap(
        kind="DcimDevice",
        identity={"name": "sw1"},
        operation_id="op_0000000000000000",
        fields=["mtu"],
        source="from-ipam",
        run_id="20261129T1700-00000000",
        position=17,
    )
    text = render_text(run_dir, ledger=ReviewContext(overlaps=[overlap]))
    assert "Also written by other sources since this plan was made (1)" in text
    assert (
        '* DcimDevice(name="sw1") by from-ipam, run 20261129T1700-00000000, position 17: the values differ in mtu'
        in text
    )
    assert render_text(run_dir, ledger=ReviewContext(overlaps=[overlap]), kind="BuiltinTag").count("from-ipam") == 0


def test_stale_plan_is_flagged(run_dir: Path) -> None:
    finding = Finding(
        name="StalePlanError", checked="the plan", expected="the newest", found="one at position 9", next_action="plan"
    )
    context = ReviewContext(stale=[finding])
    text = render_text(run_dir, ledger=context)
    assert "This plan is stale: `apply` refuses it (exit code 6)" in text
    assert "one at position 9" in text
    assert "stale" not in render_text(run_dir)
    assert build_review_document(read_saved_plan(run_dir), ledger=context)["stale"] == [finding.model_dump()]
