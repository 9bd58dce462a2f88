"""Admission checks, their order and their combined report."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from consumers.writer.errors import DispatchRefusedError, get_refusal_exit_code
from consumers.writer.runs import RunOutcome
from ledger.core.binding import DestinationBinding
from ledger.core.exit_codes import ExitCode
from ledger.core.schema import Attribute, DestinationSchema
from ledger.events.commit import Policy
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.write_surface import PlannedWriteDestination
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import plan_checksum
from tests.support.fakes.scripted_destination import SCHEMA, TAG
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import BINDING, changed_tag, commit_of, in_order, save, tag


def _list_codes(outcome: RunOutcome) -> list[str]:
    return [finding.code for finding in outcome.findings]


def _nothing_happened(harness: WriterHarness, run_id: str = "run-1") -> bool:
    return harness.destination.received == [] and harness.ledger.kinds(run_id) == ["plan.refused"]


def _manifest(run_dir: Path) -> dict[str, Any]:
    document: dict[str, Any] = json.loads((run_dir / "plan/manifest.json").read_bytes())
    return document


def _rewrite(run_dir: Path, *, operations: bytes | None = None, **changes: Any) -> None:
    """Modify an artifact and recompute its checksum."""
    if operations is not None:
        (run_dir / "plan/operations.jsonl").write_bytes(operations)
    data = (run_dir / "plan/operations.jsonl").read_bytes()
    document = _manifest(run_dir) | changes
    document["operations_count"] = data.count(b"\n")
    document["plan_checksum"] = plan_checksum(document, data)
    (run_dir / "plan/manifest.json").write_bytes(canonical_json_bytes(document))


@pytest.mark.rules("G1", "P102", "A84")
async def test_g01_files_replaced_after_the_read_are_never_applied(harness: WriterHarness) -> None:
    operations = harness.commit([tag("reviewed")])
    run_dir = harness.root / "sync/run-1"

    def replace() -> None:
        (other,) = in_order([tag("smuggled")])
        _rewrite(run_dir, operations=other.line())

    harness.destination.before_open = replace
    outcome = await harness.drain()
    assert outcome.ending == "run.applied"
    assert harness.destination.received == [operations[0].operation_id]
    assert harness.ledger.plans[harness.get_commit().plan_checksum] == [operations[0].line()]


@pytest.mark.rules("G1")
async def test_g01_reformatted_manifest_fails_digest_check(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    path = harness.root / "sync/run-1/plan/manifest.json"
    path.write_bytes(json.dumps(json.loads(path.read_bytes()), indent=1).encode())
    outcome = await harness.drain()
    assert _list_codes(outcome) == ["ArtifactDigestMismatchError", "manifest"]
    assert outcome.exit_code is ExitCode.REFUSED
    assert _nothing_happened(harness)
    assert harness.ledger.get_state(harness.ledger.commands[0]) == "refused"


@pytest.mark.rules("G1", "A66", "C29")
async def test_g01_replaced_plan_fails_checksum_check(harness: WriterHarness) -> None:
    run_dir = save(harness.root, "run-1", in_order([tag("reviewed")]))
    reviewed = commit_of(harness.root, run_dir)
    (other,) = in_order([tag("other")])
    _rewrite(run_dir, operations=other.line())
    now = commit_of(harness.root, run_dir)
    harness.ledger.commit(reviewed.model_copy(update={"artifact_digest": now.artifact_digest}))
    outcome = await harness.drain()
    assert _list_codes(outcome) == ["CommittedChecksumMismatchError"]
    assert _nothing_happened(harness)


@pytest.mark.rules("G1", "A69", "C28")
async def test_g01_changed_operation_fails_digest_and_checksum(harness: WriterHarness) -> None:
    harness.commit([tag("a", description="old")])
    path = harness.root / "sync/run-1/plan/operations.jsonl"
    path.write_bytes(path.read_bytes().replace(b'"old"', b'"new"'))
    outcome = await harness.drain()
    assert {"ArtifactDigestMismatchError", "plan_checksum"} <= set(_list_codes(outcome))
    assert _nothing_happened(harness)


@pytest.mark.rules("A60", "A87", "P117", "P118", "G11")
async def test_g11_all_failures_are_reported_together(harness: WriterHarness) -> None:
    harness.commit(
        [tag("a"), tag("b")], commit={"config_version": "another"}, binding=BINDING.model_copy(update={"branch": "dev"})
    )
    path = harness.root / "sync/run-1/plan/operations.jsonl"
    path.write_bytes(path.read_bytes().splitlines(keepends=True)[0])
    outcome = await harness.drain()
    assert {"ArtifactDigestMismatchError", "operations", "plan_checksum", "config_version"} <= set(_list_codes(outcome))
    body = harness.ledger.body("plan.refused")
    assert [finding["code"] for finding in body["findings"]] == _list_codes(outcome)
    for finding in body["findings"]:
        assert all(finding[part] for part in ("checked", "expected", "found", "next_action"))


@pytest.mark.rules("P52", "P53", "G11")
async def test_g11_all_invalid_operations_are_reported(harness: WriterHarness) -> None:
    harness.commit([tag("good"), tag("bad-1", colour="red"), tag("bad-2", description=7)])
    outcome = await harness.drain()
    text = " ".join(str(finding) for finding in outcome.findings)
    assert "colour" in text
    assert "description" in text
    assert len(outcome.findings) == 2
    assert _nothing_happened(harness)


class _Lookalike:
    """Has the right method names but does not subclass the write interface."""

    def new_peer_resolver(self, extra: int) -> None: ...

    def apply_planned_operation(self) -> None: ...


@pytest.mark.rules("P11", "P12", "P13", "P14", "P103")
async def test_destination_without_write_interface_is_refused(harness: WriterHarness) -> None:
    harness.commit([tag("a")], commit={"config_version": "another"})
    harness.destination.surface = _Lookalike()
    outcome = await harness.drain()
    assert set(_list_codes(outcome)) == {"config_version", "write_surface"}
    surface = next(finding for finding in outcome.findings if finding.code == "write_surface")
    assert "_Lookalike" in surface.found
    assert "sync" in surface.next_action
    assert _nothing_happened(harness)


@pytest.mark.rules("P5", "P6", "P7", "P14")
def test_write_interface_has_two_abstract_methods() -> None:
    assert PlannedWriteDestination.__abstractmethods__ == {"new_peer_resolver", "apply_planned_operation"}
    assert not isinstance(_Lookalike(), PlannedWriteDestination)


@pytest.mark.rules("P100", "P101", "A7", "C34")
async def test_missing_plan_is_refused_before_connecting(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    plan = harness.root / "sync/run-1/plan"
    plan.rename(harness.root / "elsewhere")
    outcome = await harness.drain()
    assert _list_codes(outcome) == ["PlanArtifactAbsentError"]
    assert harness.destination.opened == 0
    assert _nothing_happened(harness)


@pytest.mark.rules("P104", "A8", "A9")
@pytest.mark.parametrize("missing", ["manifest.json", "operations.jsonl"])
async def test_incomplete_plan_is_refused(harness: WriterHarness, missing: str) -> None:
    harness.commit([tag("a")])
    (harness.root / "sync/run-1/plan" / missing).unlink()
    outcome = await harness.drain()
    assert outcome.ending == "plan.refused"
    assert _nothing_happened(harness)


@pytest.mark.rules("P105", "P119")
async def test_unknown_action_is_refused_before_any_write(harness: WriterHarness) -> None:
    run_dir = save(harness.root, "run-1", in_order([tag("a"), tag("b")]))
    lines = (run_dir / "plan/operations.jsonl").read_bytes().splitlines(keepends=True)
    _rewrite(run_dir, operations=lines[0] + lines[1].replace(b'"action":"create"', b'"action":"rename"'))
    # Our committer rejects this plan, but another tool might not.
    other = save(harness.root / "other", "run-1", in_order([tag("a"), tag("b")]))
    document = _manifest(run_dir)
    honest = commit_of(harness.root / "other", other)
    from ledger.plan.read import read_raw_artifact

    harness.ledger.commit(
        honest.model_copy(
            update={
                "plan_checksum": document["plan_checksum"],
                "artifact_digest": read_raw_artifact(run_dir).artifact_digest,
            }
        )
    )
    outcome = await harness.drain()
    assert any("action" in finding.checked + finding.expected + finding.found for finding in outcome.findings)
    assert _nothing_happened(harness)


@pytest.mark.rules("P106", "P107", "P108", "A57", "A86")
async def test_format_2_plan_is_parsed_then_refused(harness: WriterHarness) -> None:
    run_dir = save(harness.root, "run-1", in_order([tag("a")]))
    _rewrite(run_dir, format_version=2)
    harness.ledger.commit(commit_of(harness.root, run_dir))
    outcome = await harness.drain()
    assert _list_codes(outcome) == ["PlanFormatApplyUnsupportedError"]
    assert harness.destination.resolvers == 0
    assert _nothing_happened(harness)


@pytest.mark.rules("P107", "A86")
async def test_incomplete_format_2_plan_is_reported_as_torn(harness: WriterHarness) -> None:
    run_dir = save(harness.root, "run-1", in_order([tag("a"), tag("b")]))
    _rewrite(run_dir, format_version=2)
    harness.ledger.commit(commit_of(harness.root, run_dir))
    path = run_dir / "plan/operations.jsonl"
    path.write_bytes(path.read_bytes().splitlines(keepends=True)[0])
    outcome = await harness.drain()
    assert "operations" in _list_codes(outcome)
    assert "PlanFormatApplyUnsupportedError" not in _list_codes(outcome)


@pytest.mark.rules("P109")
async def test_resolver_is_created_once_per_run(harness: WriterHarness) -> None:
    harness.commit([tag("a"), tag("b")])
    await harness.drain()
    assert harness.destination.resolvers == 1


@pytest.mark.rules("P121")
async def test_empty_plan_is_verified(harness: WriterHarness) -> None:
    harness.commit([], commit={"config_version": "another"})
    assert _list_codes(await harness.drain()) == ["config_version"]


@pytest.mark.parametrize(
    "location",
    ["/etc", "../run-1", "sync/../../run-1", "http://example/run-1", "file:///tmp/run-1", "", "sync//run-1", "."],
)
async def test_location_outside_root_is_refused(harness: WriterHarness, location: str) -> None:
    harness.commit([tag("a")], commit={"artifact": location})
    outcome = await harness.drain()
    assert _list_codes(outcome) == ["ArtifactLocationError"]
    assert harness.destination.opened == 0


async def test_symlink_outside_root_is_refused(
    harness: WriterHarness, tmp_path_factory: pytest.TempPathFactory
) -> None:
    outside = tmp_path_factory.mktemp("outside")
    run_dir = save(outside, "run-1", in_order([tag("a")]))
    (harness.root / "sync").mkdir()
    (harness.root / "sync/run-1").symlink_to(run_dir)
    harness.ledger.commit(commit_of(outside, run_dir))
    assert _list_codes(await harness.drain()) == ["ArtifactLocationError"]


@pytest.mark.rules("A64", "C27", "C54")
async def test_other_destination_requires_policy(harness: WriterHarness) -> None:
    other = DestinationBinding(url="http://elsewhere.example:8000", branch="main")
    harness.commit([tag("a")], binding=other)
    outcome = await harness.drain()
    assert _list_codes(outcome) == ["DestinationBindingMismatchError"]
    assert "elsewhere" in outcome.findings[0].found
    harness.commit([tag("a")], run_id="run-2", binding=other, policy=Policy(allow_destination_change=True))
    assert (await harness.drain("run-2")).ending == "run.applied"


@pytest.mark.rules("A64", "C24")
async def test_destination_is_compared_normalised(harness: WriterHarness) -> None:
    harness.commit([tag("a")], binding=DestinationBinding(url="HTTP://Infrahub.Example:8000/", branch="main"))
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.rules("A65")
async def test_plan_without_destination_is_accepted(harness: WriterHarness) -> None:
    harness.commit([tag("a")], binding=None)
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.parametrize(
    ("field", "value"), [("operations_count", 7), ("source", "another-sync"), ("format_version", 2)]
)
async def test_commit_that_contradicts_the_manifest_is_refused(
    harness: WriterHarness, field: str, value: object
) -> None:
    harness.commit([tag("a")], commit={field: value})
    assert _list_codes(await harness.drain()) == ["CommitContradictsManifestError"]


@pytest.mark.rules("G12", "H20")
async def test_g12_plan_with_password_is_refused_and_not_stored(harness: WriterHarness) -> None:
    secret = Attribute(name="secret", kind="Password")
    kind = type(TAG)(
        kind=TAG.kind, human_friendly_id=TAG.human_friendly_id, attributes={**TAG.attributes, "secret": secret}
    )
    harness.destination.schema = DestinationSchema(kinds={**SCHEMA.kinds, TAG.kind: kind})
    harness.commit([tag("a", secret="hunter2-planted")])
    outcome = await harness.drain()
    assert "SecretValueRefusedError" in _list_codes(outcome)
    assert harness.ledger.plans == {}
    assert b"hunter2-planted" not in b"".join(event.body for event in harness.ledger.log)


@pytest.mark.rules("G11")
async def test_permanent_open_error_refuses_run(harness: WriterHarness) -> None:
    """A wrong token or branch is permanent, so it is not retried."""
    harness.commit([tag("a")])
    harness.changes |= {"open_attempts": 3, "open_retry_wait": 0.0}
    tries: list[int] = []

    def fail() -> None:
        tries.append(1)
        raise DestinationReadError(
            "Simulated failure.", checked="schema", expected="a token", found="HTTP 401", next_action="give one"
        )

    harness.destination.before_open = fail
    assert _list_codes(await harness.drain()) == ["DestinationReadError"]
    assert len(tries) == 1


async def test_transient_open_error_is_retried(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    harness.changes |= {"open_attempts": 3, "open_retry_wait": 0.0}
    tries: list[int] = []

    def fail_once() -> None:
        tries.append(1)
        if len(tries) == 1:
            raise DestinationUnavailableError(
                "Simulated failure.", checked="schema", expected="a server", found="none", next_action="start it"
            )

    harness.destination.before_open = fail_once
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.rules("G2")
async def test_g02_open_renews_short_lease(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    harness.changes |= {"open_attempts": 3, "open_retry_wait": 0.0}
    tries: list[int] = []

    def use_up_lease() -> None:
        tries.append(1)
        if len(tries) == 1:
            harness.ledger.clock.now += 50
            raise DispatchRefusedError(
                "Simulated failure.", checked="lease", expected="time", found="none", next_action="renew"
            )

    harness.destination.before_open = use_up_lease
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.renewals >= 1


@pytest.mark.rules("P141")
async def test_internal_error_closes_command_and_propagates(harness: WriterHarness) -> None:
    harness.commit([tag("a")])

    def fail() -> None:
        raise TypeError("a defect")

    harness.destination.before_open = fail
    with pytest.raises(TypeError, match="a defect"):
        await harness.drain()
    body = harness.ledger.body("plan.refused")
    assert body["findings"][0]["code"] == "AdmissionInternalError"
    assert 'a defect"' not in json.dumps(body)
    assert harness.ledger.get_state(harness.ledger.commands[0]) == "refused"


async def test_findings_are_truncated_and_stored_in_full(harness: WriterHarness) -> None:
    harness.commit([tag(f"bad-{number}", colour="red") for number in range(600)])
    outcome = await harness.drain()
    body = harness.ledger.body("plan.refused")
    assert body["cut"]["total"] == len(outcome.findings) == 600
    assert 0 < len(body["findings"]) < 600
    whole = json.loads(harness.ledger.details[body["cut"]["sha256"]])
    assert len(whole) == 600


async def test_plan_is_stored_before_the_run_starts(harness: WriterHarness) -> None:
    operations = harness.commit([tag("a"), changed_tag("b", "id-1", description="x")])
    checksum = harness.get_commit().plan_checksum

    @asynccontextmanager
    async def nothing() -> AsyncIterator[None]:
        yield

    await harness.drain()
    assert harness.ledger.plans[checksum] == [operation.line() for operation in operations]
    assert harness.ledger.artifacts["run-1"] == (harness.root / "sync/run-1/plan/manifest.json").read_bytes()


def test_stale_exit_code_requires_only_stale_findings() -> None:
    from ledger.core.errors import Finding

    stale = Finding(code="StalePlanError", message="It failed.", checked="a", expected="b", found="c", next_action="d")
    other = stale.model_copy(update={"name": "config_version"})
    assert get_refusal_exit_code([stale]) is ExitCode.STALE
    assert get_refusal_exit_code([stale, other]) is ExitCode.REFUSED
