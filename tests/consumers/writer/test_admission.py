"""The checks before a run's first write. ``tests/plan`` has the cases of damaged files and invalid operations."""

import json
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from consumers.writer.lease import LeaseLostError
from consumers.writer.run import RunOutcome
from consumers.writer.settings import Failpoint
from ledger.core.binding import DestinationBinding
from ledger.core.exit_codes import ExitCode
from ledger.core.schema import Attribute, DestinationSchema
from ledger.events.commit import Policy
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import plan_checksum
from ledger.plan.read import read_raw_artifact
from tests.support.fakes.scripted_destination import TAG
from tests.support.harness.writer import RUN, Harness
from tests.support.plans.committed import CREATED_AT, commit_of, in_order, save, tag


async def refuse(harness: Harness, run_id: str = RUN) -> RunOutcome:
    """Drain a run that must be refused before it starts, with an explanation of every finding in the ledger."""
    sent = len(harness.scripted.received)
    outcome = await harness.drain(run_id)
    assert (await harness.steps(run_id), len(harness.scripted.received)) == (["plan.refused"], sent)
    stored = (await harness.body(run_id, "plan.refused"))["findings"]
    assert [finding["message"] for finding in stored] == [finding.message for finding in outcome.findings]
    for finding in stored:
        assert all(finding[part] for part in ("message", "checked", "expected", "found", "next_action")), finding
    assert await harness.open_commands() == []
    return outcome


def describe(outcome: RunOutcome) -> str:
    return "\n".join(f"{finding.code}: {finding}" for finding in outcome.findings)


def get_plan_file(harness: Harness, name: str) -> Path:
    return harness.root / "sync" / RUN / "plan" / name


def forge(harness: Harness, operations: bytes, **changes: Any) -> dict[str, Any]:
    """Replace the plan's operations, repair its manifest, and return the fields that a commit copies from it."""
    get_plan_file(harness, "operations.jsonl").write_bytes(operations)
    path = get_plan_file(harness, "manifest.json")
    document = json.loads(path.read_bytes()) | changes | {"operations_count": operations.count(b"\n")}
    document["plan_checksum"] = plan_checksum(document, operations)
    path.write_bytes(canonical_json_bytes(document))
    fields = {name: document[name] for name in ("plan_checksum", "format_version", "operations_count")}
    return fields | {"artifact_digest": read_raw_artifact(path.parents[1]).artifact_digest}


def save_commit(harness: Harness) -> Any:
    run_dir = save(harness.root, RUN, in_order([tag("a"), tag("b")]), binding=harness.binding)
    return commit_of(harness.root, run_dir, binding=harness.binding)


@pytest.mark.rules("G1", "P102", "A84")
async def test_files_that_are_replaced_after_the_read_are_never_applied(harness: Harness) -> None:
    planned = await harness.plan(tag("reviewed"))
    harness.scripted.before_open = lambda: forge(harness, tag("smuggled").line())

    assert (await harness.drain()).ending == "run.applied"

    assert harness.scripted.received == planned
    checksum = (await harness.last("run.started"))["plan_checksum"]
    assert [line async for line in harness.ledger.plans.iter_plan_lines(checksum)] == [tag("reviewed").line()]


@pytest.mark.rules("G1")
async def test_changed_creation_time_fails_the_digest_of_the_commit(harness: Harness) -> None:
    await harness.plan(tag("a"))
    path = get_plan_file(harness, "manifest.json")
    path.write_bytes(path.read_bytes().replace(b"2026-11-29", b"2026-11-30"))
    outcome = await refuse(harness)
    assert (outcome.exit_code, len(outcome.findings)) == (ExitCode.REFUSED, 1)
    assert "changed after the plan was submitted" in describe(outcome)


@pytest.mark.rules("G1")
async def test_commit_must_agree_with_the_manifest(harness: Harness) -> None:
    forged = {"plan_checksum": "0" * 64, "format_version": 2, "operations_count": 7, "source": "another-sync"}
    await harness.plan(tag("a"), commit=forged)
    assert [finding.checked for finding in (await refuse(harness)).findings] == [
        f"{name} of the plan" for name in forged
    ]


@pytest.mark.rules("G1", "G11", "A60", "A69", "A87")
async def test_all_problems_are_reported_together(harness: Harness) -> None:
    elsewhere = harness.binding.model_copy(update={"branch": "elsewhere"})
    operations = [tag("a", description="old"), tag("b", colour="red"), tag("c", description=7)]
    await harness.plan(*operations, commit={"config_version": "another"}, binding=elsewhere)
    path = get_plan_file(harness, "operations.jsonl")
    path.write_bytes(path.read_bytes().replace(b'"old"', b'"new"'))
    text = describe(await refuse(harness))
    problems = ["changed after the plan was submitted", "checksum", "another", "elsewhere", "colour", "description"]
    assert [problem for problem in problems if problem not in text] == []


@pytest.mark.rules("P121")
async def test_empty_plan_is_verified(harness: Harness) -> None:
    await harness.plan(commit={"config_version": "another"})
    await refuse(harness)


@pytest.mark.rules("P5", "P6", "P7", "P11", "P12", "P13", "P14", "P103")
async def test_destination_that_only_looks_like_a_write_surface_is_refused(harness: Harness) -> None:
    class Lookalike:
        def new_peer_resolver(self) -> None: ...

        def apply_planned_operation(self) -> None: ...

    await harness.plan(tag("a"))
    harness.scripted.surface = Lookalike()
    (finding,) = (await refuse(harness)).findings
    assert ("Lookalike" in finding.found, "sync" in finding.next_action) == (True, True)


@pytest.mark.rules("P100", "P101", "A7", "C34")
async def test_run_without_a_plan_is_refused_before_connecting(harness: Harness) -> None:
    await harness.plan(tag("a"))
    get_plan_file(harness, "").rename(harness.root / "elsewhere")
    assert "has no saved plan" in describe(await refuse(harness))
    assert harness.scripted.opened == 0


@pytest.mark.rules("P104", "A8", "A9")
async def test_incomplete_plan_is_refused(harness: Harness) -> None:
    await harness.plan(tag("a"))
    get_plan_file(harness, "manifest.json").unlink()
    await refuse(harness)


@pytest.mark.rules("P105", "P119")
async def test_unknown_action_is_refused_before_any_write(harness: Harness) -> None:
    commit = save_commit(harness)
    lines = tag("a").line() + tag("b").line().replace(b'"action":"create"', b'"action":"rename"')
    await harness.submit(commit.model_copy(update=forge(harness, lines)))
    assert "action" in describe(await refuse(harness))


@pytest.mark.rules("P106", "P107", "P108", "A57")
@pytest.mark.parametrize("is_torn", [False, True])
async def test_format_2_is_refused_unless_it_is_torn_as_well(harness: Harness, is_torn: bool) -> None:
    commit = save_commit(harness)
    await harness.submit(commit.model_copy(update=forge(harness, tag("a").line(), format_version=2)))
    if is_torn:
        get_plan_file(harness, "operations.jsonl").write_bytes(b"")
    assert ("PlanFormatApplyUnsupportedError" in describe(await refuse(harness))) is not is_torn
    assert harness.scripted.resolvers == 0


@pytest.mark.parametrize("location", ["/etc", "sync/../../run-1", "http://example/run-1", "link"])
async def test_plan_outside_the_artifact_root_is_refused(
    harness: Harness, tmp_path_factory: pytest.TempPathFactory, location: str
) -> None:
    outside = save(tmp_path_factory.mktemp("outside"), RUN, [tag("a")], binding=harness.binding)
    (harness.root / "link").symlink_to(outside)
    await harness.plan(tag("a"), commit={"artifact": location})
    await refuse(harness)
    assert harness.scripted.opened == 0


@pytest.mark.rules("A64", "C27", "C54")
async def test_plan_for_another_destination_needs_the_policy(harness: Harness) -> None:
    await harness.plan(tag("a"), binding=DestinationBinding(url="http://elsewhere.example", branch=harness.branch))
    assert "was created for http://elsewhere.example" in describe(await refuse(harness))
    await harness.resume(RUN, Policy(allow_destination_change=True))
    assert (await harness.drain()).ending == "run.applied"
    assert (await harness.last("run.started"))["actor"] == "grace"


@pytest.mark.rules("G2", "A64", "A65", "C24")
async def test_plan_may_name_an_alias_another_spelling_or_no_destination(harness: Harness) -> None:
    alias = DestinationBinding(url="http://10.0.0.5:8000", branch=harness.branch)
    spelling = DestinationBinding(url=harness.url.upper() + "/", branch=harness.branch)
    harness.changes["aliases"] = (alias,)
    for number, planned in enumerate([alias, spelling, None]):
        await harness.plan(tag("a"), run_id=f"run-{number}", binding=planned)
        assert (await harness.drain(f"run-{number}")).ending == "run.applied"


@pytest.mark.rules("G12")
async def test_plan_with_a_password_is_refused_and_not_stored(harness: Harness) -> None:
    kind = replace(TAG, attributes={**TAG.attributes, "secret": Attribute(name="secret", kind="Password")})
    harness.scripted.schema = DestinationSchema(kinds={kind.kind: kind})
    await harness.plan(tag("a", secret="hunter2"))
    assert "SecretValueRefusedError" in describe(await refuse(harness))
    assert b"hunter2" not in b"".join(event.body for event in await harness.events())
    checksum = (await harness.last("plan.committed"))["commit"]["plan_checksum"]
    assert await harness.ledger.plans.get_body(checksum) is None


@pytest.mark.rules("G11")
async def test_findings_that_do_not_fit_into_an_event_are_stored_beside_it(harness: Harness) -> None:
    await harness.plan(*(tag(f"bad-{number}", colour="red") for number in range(600)))
    await harness.drain()
    body = await harness.last("plan.refused")
    assert 0 < len(body["findings"]) < body["truncation"]["total"] == 600
    digest = bytes.fromhex(body["truncation"]["sha256"])
    stored = await harness.ledger._session.run(
        lambda connection: connection.fetchval("select data from ledger.detail where sha256 = $1", digest),
        action="read the detail",
    )
    assert len(json.loads(stored)) == 600


def fail_opening(harness: Harness, *errors: Exception) -> None:
    remaining = list(errors)

    def fail() -> None:
        if remaining:
            raise remaining.pop(0)

    harness.scripted.before_open = fail


@pytest.mark.rules("G11")
async def test_rejected_token_refuses_the_run_without_a_retry(harness: Harness) -> None:
    await harness.plan(tag("a"))
    fail_opening(harness, DestinationReadError("HTTP 401.", next_action="correct the token"))
    assert "HTTP 401" in describe(await refuse(harness))


@pytest.mark.rules("G3", "G10")
async def test_outage_of_the_destination_is_retried_and_then_leaves_the_command_open(harness: Harness) -> None:
    await harness.plan(tag("a"))
    fail_opening(harness, *[DestinationUnavailableError("Down.", next_action="wait")] * 3)
    with pytest.raises(DestinationUnavailableError):
        await harness.drain()
    assert await harness.steps() == []
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.rules("G3", "G10")
async def test_stop_reaches_a_run_that_waits_for_its_destination(harness: Harness) -> None:
    await harness.plan(tag("a"))
    await harness.stop()
    fail_opening(harness, *[DestinationUnavailableError("Down.", next_action="wait")] * 2)
    assert (await harness.drain()).exit_code is ExitCode.INTERRUPTED
    assert await harness.steps() == ["plan.refused"]


async def test_run_that_was_left_open_is_stopped_and_not_refused(harness: Harness) -> None:
    def die() -> None:
        raise LeaseLostError("Simulated death.", next_action="wait")

    await harness.plan(tag("a"))
    harness.at_failpoint[Failpoint.AFTER_RUN_STARTED] = die
    with pytest.raises(LeaseLostError):
        await harness.drain()
    await harness.stop()
    fail_opening(harness, *[DestinationUnavailableError("Down.", next_action="wait")] * 2)

    assert (await harness.drain()).ending == "run.stopped"
    assert await harness.open_commands() == []


@pytest.mark.rules("G3")
async def test_stop_during_admission_keeps_an_operation_in_doubt(harness: Harness) -> None:
    def die() -> None:
        raise LeaseLostError("Simulated death.", next_action="wait")

    (operation_id,) = await harness.plan(tag("a"))
    await harness.die_after_writing(operation_id)
    harness.at_failpoint[Failpoint.AFTER_RUN_STARTED] = die
    with pytest.raises(LeaseLostError):
        await harness.drain()
    await harness.stop()
    fail_opening(harness, *[DestinationUnavailableError("Down.", next_action="wait")] * 2)

    assert (await harness.drain()).exit_code is ExitCode.STOPPED_MAYBE_WRITTEN


@pytest.mark.rules("P141", "G10", "G12")
async def test_internal_error_refuses_the_run_and_propagates(harness: Harness) -> None:
    await harness.plan(tag("a"))
    fail_opening(harness, TypeError("secret text"))
    with pytest.raises(TypeError):
        await harness.drain()
    refusal = json.dumps(await harness.last("plan.refused"))
    assert ("TypeError" in refusal, "secret" in refusal, await harness.open_commands()) == (True, False, [])


@pytest.mark.rules("H2")
async def test_plan_that_is_older_than_an_applied_one_needs_allow_stale(harness: Harness) -> None:
    await harness.plan(tag("b"), run_id="newer")
    await harness.plan(tag("c"), run_id="unrelated", source="another-source")
    await harness.plan(tag("a"))
    assert (await harness.drain("unrelated")).ending == "run.applied"

    outcome = await refuse(harness)
    assert (outcome.exit_code, outcome.findings[0].remedy) == (ExitCode.STALE, "replan")

    await harness.resume(RUN, Policy(allow_stale=True))
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.parametrize(("minutes", "ending"), [(5, "plan.refused"), (-5, "run.applied")])
async def test_creation_time_decides_for_a_plan_without_a_revision(harness: Harness, minutes: int, ending: str) -> None:
    await harness.plan(tag("b"), run_id="other", created_at=CREATED_AT + timedelta(minutes=minutes))
    await harness.plan(tag("a"), source_revision=None)
    assert (await harness.drain()).ending == ending
