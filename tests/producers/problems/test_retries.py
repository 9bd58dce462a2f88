"""How passes get past writes that fail or do not stay, and the problems that they report."""

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from ledger import PlanOptions, Prompts
from ledger.app.sync.schedules import trigger_sync
from ledger.app.sync.status import get_sync
from ledger.core.exit_codes import ExitCode
from scripts.servers.sandbox.faults import ActiveFault, FaultAnswer, FaultRule
from tests.support.harness.cli import SYNC
from tests.support.harness.installation import NAME, Installation
from tests.support.ports import write_ports


@dataclass
class Clock:
    now: datetime = field(default_factory=lambda: datetime.now(UTC))

    def advance(self, minutes: float) -> None:
        self.now += timedelta(minutes=minutes)


@pytest.fixture
def clock(site: Installation) -> Clock:
    simulated = Clock()
    site.context.clock = lambda: simulated.now
    return simulated


def reject(site: Installation, text: str, answer: FaultAnswer = FaultAnswer.INVALID_VALUE) -> ActiveFault:
    """Make the destination turn down every write that contains a text."""
    return site.cli.sandbox.faults.add(FaultRule(answer=answer, contains=text, count=None, branch=site.cli.branch))


def write(site: Installation, **descriptions: str) -> None:
    site.cli.source(*({"name": name, "description": text} for name, text in descriptions.items()))


@pytest.mark.long
@pytest.mark.slow
async def test_rejected_write_is_a_problem_and_backs_off(site: Installation, clock: Clock) -> None:
    write(site, a="fine", b="poison", c="fine", d="fine")
    fault, first_pass = reject(site, "poison"), clock.now
    status = await site.sync()
    [problem] = status.problems
    assert (status.state, status.error, sorted(site.read())) == ("problems", None, ["a", "c", "d"])
    assert "BuiltinTag 'b'" in problem.message
    assert "The value is not valid" in problem.message

    attempts = []
    for minutes in (1, 4, 2, 9, 2):
        clock.advance(minutes)
        status = await site.sync()
        attempts.append(fault.fired)
    assert attempts == [2, 2, 3, 3, 4]
    assert [problem.since for problem in status.problems] == [first_pass]

    site.cli.sandbox.faults.clear()
    await trigger_sync(site.context, NAME, retry=False)
    assert (await site.sync()).state == "problems"
    await trigger_sync(site.context, NAME)
    assert ((await site.sync()).state, site.read()["b"]) == ("in_sync", "poison")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.usefixtures("clock")
async def test_corrected_write_is_tried_at_once(site: Installation) -> None:
    write(site, a="poison")
    reject(site, "poison")
    for _ in range(2):
        await site.sync()
    write(site, a="corrected")
    assert ((await site.sync()).state, site.read()) == ("in_sync", {"a": "corrected"})


@pytest.mark.long
@pytest.mark.slow
async def test_retries_come_last_and_take_turns(site: Installation) -> None:
    write(site, a="poison a", b="poison b", c="poison c")
    reject(site, "poison")
    result = await site.app.sync("config.yml", PlanOptions(continue_on_error=True))
    first, second, third = (run.failed_operation for run in result.earlier_runs)
    assert (result.exit_code, [problem.count for problem in result.plan.findings]) == (
        ExitCode.STOPPED_MAYBE_WRITTEN,
        [3],
    )

    write(site, a="poison a", b="poison b", c="poison c", d="new", e="new", f="new")
    runs = [(await site.app.sync("config.yml")).run for _ in range(3)]
    assert [(run.applied, run.failed_operation) for run in runs if run] == [(3, first), (0, second), (0, third)]


@pytest.mark.slow
async def test_pass_that_has_written_is_reported_although_its_next_plan_is_declined(site: Installation) -> None:
    write(site, a="fine", b="fine", c="fine")
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, nth=2, branch=site.cli.branch))
    answers = iter([True, False])
    prompts = Prompts(confirm=lambda _: next(answers))
    result = await site.app.sync("config.yml", PlanOptions(continue_on_error=True), prompts=prompts)
    assert (result.outcome, result.exit_code) == ("declined", ExitCode.INTERRUPTED)
    assert [run.applied for run in result.earlier_runs] == [1]
    assert len((await get_sync(site.context, "tags")).problems) == 1


@pytest.mark.slow
async def test_failure_of_an_earlier_request_that_the_pass_releases_is_recorded(site: Installation) -> None:
    await site.app.sync("config.yml")
    site.write("a")  # The deletes are held as a mass delete.
    await site.app.sync("config.yml", PlanOptions(prune=True))
    reject(site, "BuiltinTagDelete")
    prompts = Prompts(confirm=lambda _: True, release=lambda _: True)
    result = await site.app.sync("config.yml", PlanOptions(prune=True), prompts=prompts)
    assert result.held_run is not None
    assert result.held_run.failure is not None
    assert (await get_sync(site.context, "tags")).state == "failing"


@pytest.mark.long
@pytest.mark.slow
async def test_pass_plans_again_only_so_often(site: Installation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.app.sync.passes.MAX_REPLANS", 1)
    write(site, a="poison", b="poison", c="poison")
    fault = reject(site, "poison")
    status = await site.sync()
    assert (status.state, fault.fired) == ("failing", 2)
    assert "The value is not valid" in str(status.error)
    status = await site.sync()  # Its last plan leaves out the retries.
    assert (status.state, fault.fired, status.problems[0].count) == ("problems", 3, 3)


@pytest.mark.slow
async def test_missing_permission_leaves_out_all_such_writes(site: Installation) -> None:
    reject(site, "old", FaultAnswer.PERMISSION_DENIED)
    status = await site.sync()
    assert (status.state, status.problems[0].count, len(await site.app.list_runs())) == ("failing", 3, 1)


@pytest.mark.long
@pytest.mark.slow
async def test_rejected_token_is_not_held_against_a_write(site: Installation) -> None:
    reject(site, "old", FaultAnswer.UNAUTHORISED_401)
    for _ in range(2):
        status = await site.sync()
    assert (status.state, status.problems, len(await site.app.list_runs())) == ("failing", (), 2)
    site.cli.sandbox.faults.clear()
    assert (await site.sync()).state == "in_sync"


@pytest.mark.long
@pytest.mark.slow
async def test_unattended_pass_plans_again_if_another_source_wrote_first(site: Installation) -> None:
    other = site.cli.folder / "other.yml"
    other.write_text((site.cli.folder / "config.yml").read_text().replace("name: tags", "name: other"))
    rival = await site.app.plan(other)
    await site.app.commit(rival.run, expected_checksum=None)
    site.write("abcd", "new")
    result = await site.app.sync("config.yml")
    assert [run.state for run in result.earlier_runs] == ["refused"]
    assert (result.exit_code, site.read()) == (ExitCode.DONE, {"a": "old", "b": "old", "c": "old", "d": "new"})


@pytest.mark.long
@pytest.mark.slow
async def test_value_that_does_not_stay_is_a_problem(site: Installation, clock: Clock) -> None:
    async def edit_and_sync() -> tuple[str, str]:
        site.edit("a", "edited")
        return (await site.sync()).state, site.read()["a"]

    site.write(on_drift="overwrite")
    await site.sync()
    assert [await edit_and_sync() for _ in range(3)] == [("in_sync", "old")] * 2 + [("problems", "edited")]
    site.write("abcd", on_drift="overwrite")  # A run without that write does not end the problem.
    assert await edit_and_sync() == ("problems", "edited")
    clock.advance(11)
    assert await edit_and_sync() == ("problems", "old")
    assert await edit_and_sync() == ("problems", "edited")
    clock.advance(21)
    await edit_and_sync()
    assert (await site.sync()).state == "in_sync"
    assert await edit_and_sync() == ("in_sync", "old")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.usefixtures("clock")
async def test_object_that_is_deleted_after_every_pass_is_a_problem(site: Installation) -> None:
    site.write(on_drift="overwrite")
    states = []
    for _ in range(5):
        states.append((await site.sync()).state)
        if "a" in site.read():
            site.cli.sandbox.store.delete(site.find("a"), branch=site.cli.branch)
    assert states == ["in_sync"] * 3 + ["problems"] * 2
    assert len(await site.app.list_runs()) <= 4


async def test_document_that_creates_is_not_planned_again_after_a_write(site: Installation) -> None:
    objects = "\n".join(f"    {name}: {{name: {name}}}" for name in "abc")
    (site.cli.folder / "tags.yml").write_text(f'- "@type": create\n  object: BuiltinTag\n  value:\n{objects}\n')
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, nth=2, branch=site.cli.branch))
    result = site.cli.read(5, "sync", "--document", "tags.yml", "--name", "tags", "--yes", "--continue-on-error")
    assert result["earlier_runs"] == []


@pytest.mark.long
@pytest.mark.slow
def test_sync_gets_past_an_address_that_is_in_use(site: Installation) -> None:
    cli, store = site.cli, site.cli.sandbox.store
    write_ports(cli.folder, "old", with_address=False)
    cli.sync()
    nodes = store.branches[cli.branch].nodes
    ids = {node.kind.name: node_id for node_id, node in nodes.items()}
    loopback: dict[str, Any] = {"name": "lo0", "device": ids["DcimDevice"], "ip_addresses": [ids["IpamIPAddress"]]}
    store.create("InterfaceVirtual", loopback, branch=cli.branch)
    write_ports(cli.folder, "new", with_address=True)

    assert "With --continue-on-error" in cli.expect(5, *SYNC, "--no-continue-on-error")
    assert "e3" in cli.expect(5, *SYNC, "--continue-on-error")

    ports = [node.values for node in nodes.values() if node.kind.name == "InterfacePhysical"]
    assert [port["name"] for port in ports if port["description"] == "old"] == ["e3"]
    assert "`apply-ledger status ports`" in cli.expect(0, "status")
    shown = cli.expect(0, "status", "ports")
    assert "problem since 20" in shown
    assert "e3" in shown
