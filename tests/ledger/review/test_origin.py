"""Reviews show the inputs of a plan and whether it is stale."""

import json
from pathlib import Path

import pytest

from ledger.core.errors import Finding
from ledger.plan.report import EndpointRows
from ledger.plan.saved import read_saved_plan
from ledger.review.context import PlanOrigin, ReviewContext
from ledger.review.document import build_review_document
from tests.support.plans.reviewed import render_text

DEPTHS = [False, True]


class TestOrigin:
    ORIGIN = PlanOrigin(
        configuration="/etc/sync/netbox.yml",
        location="/data/day0",
        overrides={"directory": "day0", "bearer": "hunter2", "url": "https://me:hunter2@x.example/?token=hunter2"},
        rows={
            "dcim.devices": EndpointRows(read=63, left_out=13),
            "dcim.racks": EndpointRows(read=42, left_out=0),
            "x": EndpointRows(read=1200, left_out=1),
        },
    )

    @pytest.mark.parametrize("detail", DEPTHS)
    @pytest.mark.rules("G12")
    def test_origin_is_shown_without_secrets(self, run_dir: Path, detail: bool) -> None:
        text = render_text(run_dir, detail=detail, verbose=True, origin=self.ORIGIN)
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


def test_stale_plan_is_flagged(run_dir: Path) -> None:
    finding = Finding(
        code="StalePlanError",
        message="It failed.",
        checked="the plan",
        expected="the newest",
        found="one at position 9",
        next_action="plan",
    )
    context = ReviewContext(stale=[finding])
    text = render_text(run_dir, ledger=context)
    assert "This plan is stale: `apply` refuses it (exit code 6)" in text
    assert "one at position 9" in text
    assert "stale" not in render_text(run_dir)
    assert build_review_document(read_saved_plan(run_dir), ledger=context)["stale"] == [finding.model_dump()]
