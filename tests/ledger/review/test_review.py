"""The terminal and JSON forms of a review."""

import json
from pathlib import Path

import pytest

from ledger.plan.coverage import Difference
from ledger.plan.errors import PlanArtifactError
from ledger.plan.model import PlannedOperation
from ledger.plan.saved import read_saved_plan
from ledger.review.document import build_review_document
from tests.support.plans.artifacts import golden_copy
from tests.support.plans.reviewed import render_text
from tests.support.plans.validation import (
    DESTINATION_ID,
    RUN_ID,
    create,
    operation,
    pair,
    ref,
    save_plan,
    update,
)
from tests.support.plans.validation import coverage_line as line

DEPTHS = [False, True]


@pytest.mark.rules("H12", "H14", "A85")
@pytest.mark.parametrize("detail", DEPTHS)
def test_last_line_is_always_the_five_counts(run_dir: Path, detail: bool) -> None:
    counts = "3 create · 2 update · 2 remove · 1 skip · 40 none"
    assert render_text(run_dir, detail=detail).splitlines()[-1] == counts
    assert render_text(run_dir, detail=detail, kind="DcimDevice").splitlines()[-1] == counts
    assert render_text(run_dir, detail=detail, kind="Nope").splitlines()[-1] == counts
    assert render_text(run_dir, detail=detail, width=30).splitlines()[-1] == counts


@pytest.mark.rules("H20")
@pytest.mark.parametrize("detail", DEPTHS)
def test_header_shows_source_destination_and_checksum(run_dir: Path, detail: bool) -> None:
    text = render_text(run_dir, detail=detail)
    checksum = json.loads((run_dir / "plan/manifest.json").read_bytes())["plan_checksum"]
    for expected in ("from-netbox-demo", "http://infrahub.example:8000 [main]", RUN_ID, "5f2c9b1e7a4d3c8f", checksum):
        assert expected in text
    assert "planned without ownership" in text


@pytest.mark.rules("A85", "C49", "H3")
def test_review_writes_nothing(run_dir: Path) -> None:
    def state() -> dict[str, tuple[int, bytes]]:
        files = sorted(path for path in run_dir.parent.rglob("*") if path.is_file())
        return {str(path): (path.stat().st_mtime_ns, path.read_bytes()) for path in files}

    before = state()
    render_text(run_dir, detail=True)
    build_review_document(read_saved_plan(run_dir))
    assert state() == before
    with pytest.raises(PlanArtifactError):
        read_saved_plan(run_dir.parent / "20260101T0000-00000000")
    assert state() == before
    assert not (run_dir.parent / "20260101T0000-00000000").exists()


@pytest.mark.rules("H11", "H15", "H19")
def test_summary_lists_operations_and_skips_and_counts_the_unchanged(run_dir: Path) -> None:
    text = render_text(run_dir)
    assert "+ prod" in text
    assert f"~ sw1  id {DESTINATION_ID}  comments, description, mtu, site\n" in text
    assert "! sw9  its location was skipped" in text
    assert "= p7" not in text
    assert [row.split()[-1] for row in text.splitlines() if "DcimPlatform" in row] == ["40"]


@pytest.mark.rules("H11", "H15", "H16", "H17", "H18", "H21")
def test_detail_shows_every_resource_and_change(run_dir: Path) -> None:
    assert "  = p" not in render_text(run_dir, detail=True)
    text = render_text(run_dir, detail=True, unchanged=True)
    assert text.count("  = p") == 40
    for expected in (
        "mtu: 9000 → 0",
        'description: "" → null',
        "site: LocationSite 'dc0' → LocationSite 'dc1'",
        "comments: differs (3 lines)",
        "asns: 2 removed",
        "- IpamASN '1'",
        'description: "Production"',
        "from mapping entry 12 (dcim.devices) where name is_not_empty, through jsonl → infrahub",
    ):
        assert expected in text
    lines = [row.strip() for row in text.splitlines()]
    assert lines.index("- b") + 1 == lines.index("+ B")


@pytest.mark.rules("A47", "C17", "C19")
def test_references_are_shown_by_kind_and_identity(run_dir: Path) -> None:
    assert "+ dc1 / r1" in render_text(run_dir)


@pytest.mark.rules("C35", "C36", "P145")
@pytest.mark.parametrize("detail", DEPTHS)
def test_deletes_are_listed_as_not_executed(run_dir: Path, detail: bool) -> None:
    text = render_text(run_dir, detail=detail)
    assert "Left alone (2): not in the source. The plan lists these objects, but does not delete them" in text
    block = text[text.index("Left alone (2)") :]
    assert "- BuiltinTag 'old'" in block
    assert "ownership unknown" in block
    assert "- old" not in text


def test_changes_are_grouped_by_kind_and_verbose_adds_their_tiers(tmp_path: Path) -> None:
    def rack(name: str, tier: int) -> PlannedOperation:
        return operation("create", "LocationRack", {"name": name}, {}, tier=tier)

    plan = save_plan(tmp_path / "a", [create("BuiltinTag", {"name": "t"}), rack("a", 1), rack("b", 2), rack("c", 4)])
    assert "\nLocationRack\n  + a\n  + b\n  + c\n" in render_text(plan)
    text = render_text(plan, verbose=True)
    rows = [row.split() for row in text.splitlines() if row.endswith("0") and row.split()[0][0].isupper()]
    assert rows == [["BuiltinTag", "0", "1", "0", "0", "0", "0"], ["LocationRack", "1-4", "3", "0", "0", "0", "0"]]


def test_recorded_deletes_are_not_counted_as_something_to_write(run_dir: Path, tmp_path: Path) -> None:
    assert "7 in 2 tiers: 5 to write, 2 left alone (not in the source)" in render_text(run_dir, verbose=True)
    plan = save_plan(tmp_path / "a", [create("BuiltinTag", {"name": "t"})])
    assert "operations   1 in 1 tier\n" in render_text(plan, verbose=True)


@pytest.mark.parametrize("width", [40, 80, 200])
def test_lines_have_no_trailing_whitespace(run_dir: Path, width: int) -> None:
    for options in ({"detail": True}, {"detail": False}, {"kind": "Nope"}):
        assert [row for row in render_text(run_dir, width=width, **options).splitlines() if row != row.rstrip()] == []


@pytest.mark.rules("C37", "C38", "C39")
@pytest.mark.parametrize("detail", DEPTHS)
def test_uncomputed_deletes_are_noted(tmp_path: Path, detail: bool) -> None:
    note = "Deletes were not computed"
    assert note in render_text(save_plan(tmp_path / "a", [], delete_operations_computed=False), detail=detail)
    computed = render_text(save_plan(tmp_path / "b", []), detail=detail)
    assert note not in computed
    assert "Deletes were computed: no object exists only at the destination." in computed


@pytest.mark.rules("H11", "H12")
@pytest.mark.parametrize("detail", DEPTHS)
def test_missing_coverage_is_noted(tmp_path: Path, detail: bool) -> None:
    plain = save_plan(tmp_path / "a", [update("BuiltinTag", {"name": "a"}, {"description": "x"})])
    text = render_text(plain, detail=detail)
    assert "does not record how many objects" in text
    assert text.splitlines()[-1] == "0 create · 1 update · 0 remove · 0 skip · 0 none"
    assert ('description: (observed value not recorded) → "x"' in text) is detail
    assert build_review_document(read_saved_plan(plain))["resources"][0]["changes"] == [
        {"field": "description", "desired": "x"}
    ]


@pytest.mark.rules("H30", "H31")
def test_empty_plan_has_nothing_to_write(tmp_path: Path) -> None:
    text = render_text(save_plan(tmp_path / "a", [], [line("none", "BuiltinTag", {"name": "a"})]))
    assert "Nothing to write" in text
    assert text.splitlines()[-1] == "0 create · 0 update · 0 remove · 0 skip · 1 none"


@pytest.mark.rules("H22")
def test_actions_have_signs_without_colour(run_dir: Path) -> None:
    plain, coloured = render_text(run_dir, unchanged=True), render_text(run_dir, detail=True, colour=True)
    assert "\x1b[" in coloured
    assert "\x1b[" not in plain
    for sign in "+~-=!":
        assert any(row.strip().startswith(f"{sign} ") for row in plain.splitlines())


def test_summary_truncates_long_lists(tmp_path: Path) -> None:
    many = [create("BuiltinTag", {"name": f"tag-{number}"}) for number in range(25)]
    many += [operation("delete", "BuiltinTag", {"name": f"gone-{number}"}) for number in range(25)]
    plan = save_plan(tmp_path / "a", many)
    text = render_text(plan)
    assert "+ … 5 more to create; --detail lists all" in text
    assert "- … 5 more; --detail lists all" in text
    names = [row.strip() for row in render_text(plan, detail=True).splitlines() if "+ tag-" in row]
    assert names == [f"+ tag-{number}" for number in range(25)]


@pytest.mark.parametrize("desired", [None, pair("DcimCable", label="C-2")])
def test_former_peer_without_a_key_is_named_by_its_id(tmp_path: Path, desired: object) -> None:
    observed = {"destination_id": "18d52a8a-9aa5f52866e2", "peer_kind": "DcimCable"}
    differences = {"cable": Difference(observed=observed, desired=desired)}
    planned = update("Port", {"name": "e0"}, {"cable": None})
    plan = save_plan(tmp_path / "a", [planned], [line("update", "Port", {"name": "e0"}, differences=differences)])
    assert "cable: DcimCable with id 18d52a8a-9aa5f52866e2 →" in render_text(plan, detail=True)


@pytest.mark.rules("A2", "H16", "G12")
def test_update_shows_other_sent_fields(tmp_path: Path) -> None:
    sent = {"description": "new", "mtu": 9216, "api_token": "hunter2", "comments": "x" * 500}
    planned = update("B", {"name": "b"}, sent, ref("tags", "BuiltinTag", {"name": "t"}, many=True))
    differences = {"description": Difference(observed="old", desired="new")}
    plan = save_plan(tmp_path / "a", [planned], [line("update", "B", {"name": "b"}, differences=differences)])
    text = render_text(plan, detail=True)
    also_sent = " ".join(text[text.index("also sent") :].split())
    assert also_sent.startswith('also sent: api_token=(sensitive), comments="xxx')
    assert "mtu=9216, tags=[BuiltinTag 't']" in also_sent
    (resource,) = build_review_document(read_saved_plan(plan))["resources"]
    assert resource["also_sent"].keys() == {"api_token", "comments", "mtu", "tags"}
    assert resource["also_sent"]["mtu"] == 9216
    assert "hunter2" not in text + json.dumps(resource)


def test_kind_filter(run_dir: Path) -> None:
    text = render_text(run_dir, kind="DcimDevice")
    assert "~ sw1" in text
    assert "+ prod" not in text
    assert "Showing only DcimDevice (0 create · 1 update · 0 remove · 1 skip · 0 none)" in text
    assert "No object of kind Nope" in render_text(run_dir, kind="Nope")
    assert {
        item["kind"] for item in build_review_document(read_saved_plan(run_dir), kind="DcimDevice")["resources"]
    } == {"DcimDevice"}


class TestProblems:
    @pytest.mark.rules("A67", "C30")
    def test_wrong_checksum_is_reported(self, tmp_path: Path) -> None:
        text = render_text(save_plan(tmp_path / "a", [], plan_checksum="0" * 64))
        assert "This plan will be refused" in text
        assert "the plan checksum" in text
        assert not build_review_document(read_saved_plan(tmp_path / "a"))["plan"]["applicable"]

    def test_damaged_coverage_still_shows_operations(self, run_dir: Path) -> None:
        path = run_dir / "plan/coverage.jsonl"
        original = path.read_bytes()
        lines = original.splitlines(keepends=True)
        path.write_bytes(b"".join(lines[:-1]))
        assert "plan/coverage.jsonl" in render_text(run_dir)
        assert "This plan will be refused" in render_text(run_dir)
        path.write_bytes(b"{}\n")
        text = render_text(run_dir)
        assert "This plan will be refused" in text
        assert "+ prod" in text
        assert "does not record how many objects" in text
        path.unlink()
        assert "no such file" in " ".join(render_text(run_dir).split())

    def test_unlisted_coverage_is_ignored(self, tmp_path: Path) -> None:
        plan = save_plan(tmp_path / "a", [create("A", {"name": "a"})])
        (plan / "plan/coverage.jsonl").write_bytes(line("skip", "A", {"name": "b"}, reason="x").line())
        text = render_text(plan)
        assert "does not match the manifest" in " ".join(text.split())
        assert text.splitlines()[-1] == "1 create · 0 update · 0 remove · 0 skip · 0 none"


class TestFormats:
    @pytest.mark.rules("P108", "A65")
    def test_format_2_is_review_only(self, tmp_path: Path) -> None:
        keyless = update("BuiltinTag", {"name": "a"}).model_copy(update={"destination_id": None})
        plan = save_plan(tmp_path / "a", [keyless], format_version=2, destination_binding=None)
        manifest = json.loads((plan / "plan/manifest.json").read_bytes())
        manifest.pop("destination_binding")
        (plan / "plan/manifest.json").write_text(json.dumps(manifest))
        text = render_text(plan)
        assert "for review only" in text
        assert "id not recorded" in text
        assert "not recorded (an older plan)" in text

    @pytest.mark.rules("A11", "C21")
    def test_unknown_format_is_refused_and_not_partly_read(self, tmp_path: Path) -> None:
        with pytest.raises(PlanArtifactError):
            read_saved_plan(save_plan(tmp_path / "a", [], format_version=5))

    @pytest.mark.rules("A80", "A81", "A85")
    @pytest.mark.parametrize("name", ["golden-one-create", "every-shape"])
    def test_plans_of_infrahub_sync_can_be_reviewed(self, tmp_path: Path, name: str) -> None:
        run_dir = golden_copy(name, tmp_path)
        saved = read_saved_plan(run_dir)
        assert saved.problems == ()
        text = render_text(run_dir, detail=True)
        assert "does not record how many objects" in text
        assert text.splitlines()[-1] == saved.summary.line
        assert saved.summary.counts["create"] == (1 if name == "golden-one-create" else 4)


@pytest.mark.rules("H22", "H12", "C38")
def test_json_document_matches_plan(run_dir: Path) -> None:
    document = json.loads(json.dumps(build_review_document(read_saved_plan(run_dir))))
    assert document["counts"] == {"create": 3, "update": 2, "remove": 2, "skip": 1, "none": 40}
    assert document["delete_operations_computed"] is True
    assert document["deletes"] == "recorded, not executed"
    assert len(document["resources"]) == 48
    assert document["plan"]["applicable"] is True
    changed = next(item for item in document["resources"] if item["identity"] == {"name": "sw1"})
    assert changed["destination_id"] == DESTINATION_ID
    assert changed["executed"] is True
    assert {"field": "mtu", "observed": 9000, "desired": 0} in changed["changes"]
    assert changed["entry"] == {"index": 12, "name": "dcim.devices"}
    assert [item["executed"] for item in document["resources"] if item["action"] == "remove"] == [False, False]
    tiers = [(group["tier"], group["kind"]) for group in document["groups"]]
    assert tiers == sorted(tiers)
