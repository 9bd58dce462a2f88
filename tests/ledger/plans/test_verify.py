"""Verification of a plan against its manifest, its snapshots and its coverage report (G1, G11)."""

import io
import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from rich.console import Console

from ledger.core.schema import parse_schema
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.claims import Claim, ClaimChange, summarise_claims
from ledger.plan.coverage import Difference, summarise_coverage
from ledger.plan.errors import PlanArtifactUnreadableError
from ledger.plan.files import CLAIMS_FILE, COVERAGE_FILE, MANIFEST_FILE, OPERATIONS_FILE, split_lines
from ledger.plan.ids import TargetId
from ledger.plan.manifest import plan_checksum
from ledger.plan.read import RawPlanArtifact, parse_artifact, read_raw_artifact
from ledger.plan.saved import SavedPlan, verify_stored_plan
from ledger.plan.validate import validate_operations
from ledger.plan.verify import _check_files, check_plan, check_stored_plan, verify_plan
from ledger.review.document import build_review_document
from ledger.review.render import render_review
from scripts.docs import errors
from tests.support.plans.artifacts import CONFIG_VERSION, RUN_ID, write_plan, write_snapshot
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.plans.validation import coverage_line, create, pair, ref, update

SNAPSHOT = "A/BuiltinTag.parquet"
NEW = create("LabSite", {"name": "new"}, {}, ref("parent", "LabSite", {"name": "old"}))
CHANGED = update("LabSite", {"name": "old"}, {"asset": "B"}, ref("racks", "LabRack", {"n": 1}, {"n": 2}, many=True))
DIFFERENCES = {
    "asset": Difference(observed="A", desired="B"),
    "racks": Difference(observed=[], desired=[pair("LabRack", n=2), pair("LabRack", n=1)]),
}
COVERAGE = [
    coverage_line("create", "LabSite", NEW.identity),
    coverage_line("update", "LabSite", CHANGED.identity, differences=DIFFERENCES),
    coverage_line("skip", "LabSite", {"name": "bad"}, tier=1, reason="invalid"),
    coverage_line("none", "LabSite", {"name": "same"}, tier=2),
]
CLAIMS = [ClaimChange(kind="LabSite", node=TargetId(node), claim=Claim(values={"asset": "B"})) for node in "ba"]


@pytest.fixture(scope="module")
def intact(tmp_path_factory: pytest.TempPathFactory) -> RawPlanArtifact:
    """Return a plan with a snapshot, a coverage report and claims. Its directory must not be changed."""
    run_dir, _ = write_plan(tmp_path_factory.mktemp("intact"), [NEW, CHANGED], coverage=COVERAGE, claims=CLAIMS)
    return read_raw_artifact(run_dir)


@pytest.fixture
def run_dir(intact: RawPlanArtifact, tmp_path: Path) -> Path:
    return Path(shutil.copytree(intact.run_dir, tmp_path / RUN_ID))


def forge(raw: RawPlanArtifact, changed_files: dict[str, bytes], **fields: Any) -> RawPlanArtifact:
    """Return a plan with other content, and with the digests and checksum that an attacker would recompute."""
    files = {**raw.files, **changed_files}
    document = json.loads(raw.manifest_bytes) | {
        "operations_count": len(split_lines(files[OPERATIONS_FILE])),
        "coverage": summarise_coverage(split_lines(files[COVERAGE_FILE])).model_dump(),
        "claims": summarise_claims(split_lines(files[CLAIMS_FILE])).model_dump(),
        **fields,
    }
    document["plan_checksum"] = plan_checksum(document, files[OPERATIONS_FILE])
    return RawPlanArtifact(raw.run_dir, files | {MANIFEST_FILE: canonical_json_bytes(document)})


def list_failed_checks(raw: RawPlanArtifact) -> list[str]:
    return [failure.code for failure in verify_plan(artifact=raw, run_id=RUN_ID, config_version=CONFIG_VERSION)]


def edit(path: Path, old: bytes, new: bytes) -> None:
    assert old in path.read_bytes()
    path.write_bytes(path.read_bytes().replace(old, new, 1))


@pytest.mark.rules("A82", "C53")
def test_intact_plan_passes_whatever_the_unbound_files_contain(run_dir: Path) -> None:
    (run_dir / "schema-sub-hash.txt").write_text("another schema")
    (run_dir / "plan.parquet").write_text("not read")

    artifact, findings = check_plan(read_raw_artifact(run_dir), run_id=RUN_ID, config_version=CONFIG_VERSION)

    assert findings == []
    assert artifact is not None
    lines = [*(artifact.coverage or ()), *artifact.unchanged]
    assert (set(map(str, lines)), artifact.claims) == (set(map(str, COVERAGE)), (*CLAIMS[::-1],))


EDITS: dict[str, tuple[Callable[[Path], object], list[str]]] = {
    "operation": (lambda run: edit(run / OPERATIONS_FILE, b'"B"', b'"C"'), ["plan_checksum"]),
    "no operations": (lambda run: (run / OPERATIONS_FILE).unlink(), ["operations"]),
    "manifest key added": (lambda run: edit(run / MANIFEST_FILE, b"{", b'{"a":1,'), ["plan_checksum"]),
    "manifest reformatted": (lambda run: edit(run / MANIFEST_FILE, b":", b": "), ["manifest"]),
    "run id": (lambda run: edit(run / MANIFEST_FILE, RUN_ID.encode(), b"other"), ["run_binding"]),
    "coverage": (lambda run: edit(run / COVERAGE_FILE, b'"A"', b'"C"'), ["coverage"]),
    "no coverage": (lambda run: (run / COVERAGE_FILE).unlink(), ["coverage"]),
    "claims": (lambda run: edit(run / CLAIMS_FILE, b'"B"', b'"C"'), ["claims"]),
    "only plan/ was archived": (lambda run: shutil.rmtree(run / "A"), ["source_snapshot"]),
    "snapshot value": (lambda run: write_snapshot(run, {"0": "edited"}), ["source_snapshot"]),
    "snapshot truncated": (lambda run: os.truncate(run / SNAPSHOT, 100), ["source_snapshot"]),
    "snapshot written again at another time": (lambda run: write_snapshot(run, {"0": "prod"}), []),
}


@pytest.mark.rules("G1", "A58", "A66", "A67", "A75", "A76", "C11", "C12", "C30", "C52")
@pytest.mark.parametrize(("change", "checks"), EDITS.values(), ids=EDITS)
def test_file_edited_by_hand_is_refused(run_dir: Path, change: Callable[[Path], object], checks: list[str]) -> None:
    change(run_dir)
    assert list_failed_checks(read_raw_artifact(run_dir)) == checks


@pytest.mark.rules("G11", "A72", "A83", "A87", "C22", "P11", "P12", "P117")
def test_one_attempt_reports_every_problem_with_all_four_parts(run_dir: Path) -> None:
    edit(run_dir / OPERATIONS_FILE, b'"tier":0', b'"tier":-1')
    (run_dir / SNAPSHOT).unlink()

    artifact, findings = check_plan(
        read_raw_artifact(run_dir), run_id="other", config_version="changed", write_surface_missing_on="Reader"
    )

    assert artifact is None
    checks = ["run_binding", "plan_checksum", "source_snapshot", "config_version", "write_surface"]
    assert [finding.code for finding in findings] == [*checks, "InvalidPlanError"]
    assert all(finding.checked and finding.expected and finding.found and finding.next_action for finding in findings)
    assert all(finding.checked.endswith("of run other") for finding in findings[:-1])


@pytest.mark.rules("A86")
def test_unknown_format_is_the_only_finding(intact: RawPlanArtifact) -> None:
    _, (finding,) = check_plan(forge(intact, {}, format_version=4), run_id="other", config_version="changed")

    assert finding.message.startswith("Plan format 4 is not supported")
    assert "the other checks were not evaluated" in finding.next_action


@pytest.mark.rules("A67", "A92")
def test_unknown_manifest_key_is_kept(intact: RawPlanArtifact) -> None:
    artifact, findings = check_plan(forge(intact, {}, later={"a": 1}), run_id=RUN_ID, config_version=None)

    assert findings == []
    assert artifact is not None
    assert artifact.manifest.model_extra == {"later": {"a": 1}}


@pytest.mark.rules("A13")
def test_unreadable_snapshot_is_an_error_and_not_a_failure(run_dir: Path) -> None:
    (run_dir / SNAPSHOT).unlink()
    (run_dir / SNAPSHOT).mkdir()

    with pytest.raises(PlanArtifactUnreadableError, match=SNAPSHOT):
        list_failed_checks(read_raw_artifact(run_dir))


@pytest.mark.rules("A76")
@pytest.mark.parametrize("change", [{"row_count": 2}, {"path": f"A/../{SNAPSHOT}"}, {"path": MANIFEST_FILE}])
def test_snapshot_record_must_match_a_file_of_the_source_side(intact: RawPlanArtifact, change: dict[str, Any]) -> None:
    (recorded,) = json.loads(intact.manifest_bytes)["source_snapshot"]
    assert list_failed_checks(forge(intact, {}, source_snapshot=[recorded | change])) == ["source_snapshot"]


Lines = list[bytes]


def replace_text(old: bytes, new: bytes) -> Callable[[Lines], Lines]:
    return lambda lines: [line.replace(old, new) for line in lines]


FORGERIES: dict[str, tuple[str, Callable[[Lines], Lines]]] = {
    "the wrong value of asset": (COVERAGE_FILE, replace_text(b'"desired":"B"', b'"desired":"C"')),
    "the wrong value of racks": (COVERAGE_FILE, replace_text(b'{"n":2}', b'{"n":3}')),
    "the wrong value of apart": (COVERAGE_FILE, replace_text(b'"asset"', b'"apart"')),
    "the wrong destination_id": (COVERAGE_FILE, replace_text(b'"18d52a8a', b'"00000000')),
    "has no line for operation": (COVERAGE_FILE, lambda lines: lines[1:]),
    "has an unexpected line": (OPERATIONS_FILE, lambda lines: lines[1:]),
    "are out of order": (COVERAGE_FILE, lambda lines: lines[::-1]),
    "lists LabSite 'bad' twice": (COVERAGE_FILE, lambda lines: lines + lines[-2:-1]),
    "skip requires a reason": (COVERAGE_FILE, replace_text(b'"invalid"', b'" "')),
    "update requires an operation_id": (COVERAGE_FILE, replace_text(b'"none"', b'"update"')),
    "action: Input should be": (COVERAGE_FILE, replace_text(b'"none"', b'"move"')),
    "is repeated or out of order": (CLAIMS_FILE, lambda lines: lines[::-1]),
    "both a value and a link": (CLAIMS_FILE, replace_text(b'{"values"', b'{"links":{"asset":"x"},"values"')),
    "node: String should have at most": (CLAIMS_FILE, replace_text(b'"node":"', b'"node":"' + b"x" * 3000)),
}


@pytest.mark.rules("G1", "A2", "H5", "H14", "H19", "H24")
@pytest.mark.parametrize("problem", FORGERIES)
def test_forged_report_or_claims_are_refused_despite_a_valid_checksum(intact: RawPlanArtifact, problem: str) -> None:
    name, change = FORGERIES[problem]
    forged = forge(intact, {name: b"".join(change(split_lines(intact.files[name])))})

    _, findings = check_plan(forged, run_id=RUN_ID, config_version=None)

    assert problem in findings[0].message


def test_unchanged_lines_are_digested_but_not_validated(intact: RawPlanArtifact) -> None:
    report = intact.files[COVERAGE_FILE] + b'{"action":"none", and so on\n'
    edited = RawPlanArtifact(intact.run_dir, {**intact.files, COVERAGE_FILE: report})
    assert list_failed_checks(edited) == ["coverage"]

    artifact, findings = check_plan(forge(intact, {COVERAGE_FILE: report}), run_id=RUN_ID, config_version=None)

    assert artifact is not None
    assert findings == []
    assert artifact.unchanged == COVERAGE[-1:]
    assert artifact.unchanged_counts == {("LabSite", 2): 1}


@pytest.mark.rules("G8")
@pytest.mark.parametrize("part", ["operations", "coverage lines", "claims"])
def test_stored_plan_is_checked_against_its_manifest(intact: RawPlanArtifact, part: str) -> None:
    stored = {
        "operations": split_lines(intact.operations_bytes),
        "coverage lines": list(intact.iter_stored_coverage()),
        "claims": intact.claims_lines or [],
    }
    assert len(stored["coverage lines"]) == len(COVERAGE) - 1
    assert check_stored_plan(intact.manifest_bytes, *stored.values()) == []
    assert check_stored_plan(b"{}", *stored.values())

    stored[part].pop()

    (finding,) = check_stored_plan(intact.manifest_bytes, *stored.values())
    assert finding.checked == f"the stored {part}"


def test_review_of_a_stored_plan_reports_malformed_lines(intact: RawPlanArtifact) -> None:
    damaged = RawPlanArtifact(intact.run_dir, {**intact.files, COVERAGE_FILE: b"{}\n", CLAIMS_FILE: b"{}\n"})

    plan = verify_stored_plan(parse_artifact(damaged))

    assert [problem.checked for problem in plan.problems] == ["the stored coverage lines", "the stored claims"]


HOSTILE_VALUES: st.SearchStrategy[Any] = st.sampled_from(
    [None, True, -1, 1.5, 10**700, "", "\x1b[2J", "\x00", [], [[]], [None], {}, {"id": "#"}, pair("LabSite"), [{}]]
)
SCHEMA = parse_schema(sandbox_schema())


def replace_a_value(data: st.DataObject, value: Any) -> Any:
    if not isinstance(value, dict | list) or not value or data.draw(st.integers(0, 4)) == 4:
        return data.draw(HOSTILE_VALUES)
    key = data.draw(st.sampled_from(sorted(value) if isinstance(value, dict) else range(len(value))))
    value[key] = replace_a_value(data, value[key])
    return value


@pytest.mark.slow
@pytest.mark.rules("G11")
@settings(max_examples=200, derandomize=True)
@given(data=st.data())
def test_any_forged_value_gives_findings_or_a_harmless_review(intact: RawPlanArtifact, data: st.DataObject) -> None:
    name = data.draw(st.sampled_from(sorted(intact.files)))
    if name == MANIFEST_FILE:
        document = json.loads(intact.manifest_bytes)
        key = data.draw(st.sampled_from(sorted(document)))
        forged = forge(intact, {}, **{key: replace_a_value(data, document[key])})
    else:
        records = [json.loads(line) for line in split_lines(intact.files[name])]
        index = data.draw(st.integers(0, len(records) - 1))
        records[index] = replace_a_value(data, records[index])
        forged = forge(intact, {name: b"".join(canonical_json_bytes(record) + b"\n" for record in records)})

    artifact, findings = check_plan(forged, run_id=RUN_ID, config_version=CONFIG_VERSION)

    assert artifact or findings
    if artifact is not None:
        findings += validate_operations(artifact.operations, SCHEMA)
        saved = SavedPlan(forged.run_dir, artifact, artifact.coverage, tuple(findings), artifact.claims)
        output = io.StringIO()
        render_review(saved, Console(file=output, width=500, color_system=None), detail=True)
        assert "\x1b" not in output.getvalue()
        json.dumps(build_review_document(saved))


def test_error_reference_lists_the_name_of_each_check(intact: RawPlanArtifact) -> None:
    undecodable = RawPlanArtifact(intact.run_dir, {**intact.files, MANIFEST_FILE: b"{"})
    failures = verify_plan(artifact=undecodable, run_id=RUN_ID, config_version=None, write_surface_missing_on="Other")
    codes = {failure.code for failure in failures} | set(_check_files(intact, RUN_ID, CONFIG_VERSION))
    assert codes - set(errors.list_codes()) == set(), "Describe these codes in scripts/docs/errors.py."
