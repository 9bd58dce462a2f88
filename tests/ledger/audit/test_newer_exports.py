"""Exports that have what a later version may add, and forgeries that only claim such a version."""

import asyncio
import json
import shutil
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from ledger.audit.integrity.additions import is_newer_program
from ledger.audit.integrity.checkpoint import sign_checkpoint
from ledger.audit.integrity.export import _derive_tables, _read_events, encode_event_line, export_binding, verify_export
from ledger.audit.integrity.keys import KeyFolder
from ledger.audit.integrity.results import Check, VerifyReport
from ledger.audit.integrity.tables import write_table
from ledger.core.binding import DestinationBinding
from ledger.core.principal import Principal
from ledger.events.bodies.destination import Checkpoint
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.events.catalog import EventKind
from ledger.events.chain import GENESIS, event_hash
from ledger.events.envelope import StoredEvent
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import artifact_digest, plan_checksum
from ledger.store.ledger import Ledger
from tests.support.harness.cli import CommandLine
from tests.support.ledgers.audit_scenario import commit, make_covered_plan, record_audit_scenario, tag
from tests.support.ledgers.branches import close_branch, open_branch
from tests.support.ledgers.forgeries import FORGERIES, replace_in
from tests.support.ledgers.recorded_runs import BINDING, Recorder, copy_scenario
from tests.support.servers.postgres import PostgresServer

pytestmark = pytest.mark.rules("G8")

HELD = make_covered_plan("run-held", "netbox", [tag("grey")])
Edit = Callable[[Path], object]
Record = dict[str, Any]


async def record_with_held_run(recording: Recorder) -> None:
    await record_audit_scenario(recording)
    await commit(recording, HELD, actor="ada", reason="")
    await recording.requested(HELD, "mass_delete")
    await recording.ledger.approvals.decide_plan(
        1, HELD.run_id, EventKind.PLAN_APPROVED, HELD.checksum, reason="fine", by=Principal(name="grace")
    )
    await recording.started(HELD)
    await recording.outcome(HELD, 0, "applied")
    await recording.ended(HELD, "run.applied")


@pytest.fixture(scope="module")
def original(postgres: PostgresServer, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("original")

    async def write_export(dsn: str) -> None:
        async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
            await export_binding(ledger, (await ledger.bindings.list_all())[0], folder)

    for dsns in copy_scenario(postgres, record_with_held_run):
        asyncio.run(write_export(dsns["reader"]))
    return folder


@pytest.fixture
def export(original: Path, tmp_path: Path) -> Path:
    return shutil.copytree(original, tmp_path / "export")


def update_manifest(export: Path, **values: Any) -> None:
    path = export / "manifest.json"
    path.write_text(json.dumps(json.loads(path.read_bytes()) | values))


def claim_newer_version(export: Path) -> None:
    update_manifest(export, program="apply-ledger 99.0.0")


def rewrite_log(export: Path, events: list[StoredEvent], tables: tuple[str, ...] = ("events.parquet",)) -> None:
    """Replace the log with a valid chain of ``events``. The table of runs keeps what the original events said."""
    previous, lines = GENESIS, []
    for position, event in enumerate(events, start=1):
        linked = event._replace(position=position, prev_hash=previous)
        previous = event_hash(linked)
        lines.append(encode_event_line(linked._replace(hash=previous)))
    (export / "events.ndjson").write_bytes(b"".join(lines))
    update_manifest(export, head_position=len(events), head_hash=previous.hex())
    for table in _derive_tables([export]):
        if table.file in tables:
            write_table(export, table)


def change_event(export: Path, *, kind: str, change: Callable[[Record], object], version: int = 1) -> None:
    """Change the body and the version of an event of the held run."""
    events = list(_read_events(export))
    [index] = [index for index, event in enumerate(events) if (event.run_id, event.kind) == (HELD.run_id, kind)]
    body = json.loads(events[index].body)
    change(body)
    events[index] = events[index]._replace(body=canonical_json_bytes(body), schema_version=version)
    rewrite_log(export, events)


def add_event_kind(export: Path) -> None:
    events = list(_read_events(export))
    rewrite_log(export, [*events, events[-1]._replace(kind="run.archived", body=b"{}")])


def add_plan_keys(export: Path, *, manifest_keys: Record, operation_keys: Record) -> None:
    folder = export / "plans" / HELD.run_id
    operations = canonical_json_bytes(json.loads(HELD.lines[0]) | operation_keys) + b"\n"
    document = json.loads(HELD.manifest) | manifest_keys
    checksum = plan_checksum(document, operations)
    manifest = canonical_json_bytes(document | {"plan_checksum": checksum})
    (folder / "manifest.json").write_bytes(manifest)
    (folder / "operations.jsonl").write_bytes(operations)

    old_digest = artifact_digest(HELD.manifest, b"".join(HELD.lines))
    events = []
    for event in _read_events(export):
        body = event.body.decode().replace(HELD.checksum, checksum)
        events.append(event._replace(body=body.replace(old_digest, artifact_digest(manifest, operations)).encode()))
    rewrite_log(export, events, ("events.parquet", "runs.parquet", "operations.parquet"))


def edit_table(export: Path, *, file: str, change: Callable[[pa.Table], pa.Table]) -> None:
    pq.write_table(change(pq.read_table(export / file)), export / file)


def add_column(export: Path, name: str = "added_later") -> None:
    edit_table(export, file="runs.parquet", change=lambda rows: rows.add_column(1, name, [["x"] * len(rows)]))


def forge_actors(export: Path) -> None:
    def change(rows: pa.Table) -> pa.Table:
        actors = [*rows["actor"].to_pylist()[:1], "mallory", *rows["actor"].to_pylist()[2:]]
        return rows.set_column(rows.column_names.index("actor"), "actor", [actors])

    edit_table(export, file="runs.parquet", change=change)


HOLD = {"cause": "mass_delete", "reason": "it is risky", "added_later": "x"}
ADDITIONS: dict[str, Edit] = {
    "column": add_column,
    "key beside an event": lambda export: replace_in(export / "events.ndjson", '"kind":', '"note":"x","kind":'),
    "key in a commit": partial(change_event, kind="plan.committed", change=lambda body: body["commit"].update(new=1)),
    "key in a hold": partial(change_event, kind="approval.requested", change=lambda body: body.update(holds=[HOLD])),
    "key in a decision": partial(change_event, kind="plan.approved", change=lambda body: body.update(new=1)),
    "key in a plan's hold": partial(add_plan_keys, manifest_keys={"holds": [HOLD]}, operation_keys={}),
    "key in an operation": partial(add_plan_keys, manifest_keys={}, operation_keys={"added_later": 1}),
    "event kind": add_event_kind,
    "version of an outcome": partial(change_event, kind="operation.applied", change=lambda body: None, version=2),
    "version of a commit": partial(change_event, kind="plan.committed", change=dict.clear, version=2),
    "version of a decision": partial(change_event, kind="plan.approved", change=dict.clear, version=2),
}


def get_failed_checks(report: VerifyReport) -> set[Check]:
    assert not report.is_intact
    assert not report.needs_upgrade
    return {problem.check for problem in report.problems}


@pytest.mark.parametrize("name", ADDITIONS)
async def test_addition_needs_an_upgrade_only_if_the_export_claims_a_newer_version(export: Path, name: str) -> None:
    ADDITIONS[name](export)
    assert get_failed_checks(await verify_export(export))

    claim_newer_version(export)
    report = await verify_export(export)
    assert (report.problems, report.needs_upgrade, report.is_intact) == ([], True, False)


async def test_addition_in_a_merged_branch_needs_an_upgrade(recording: Recorder, tmp_path: Path) -> None:
    ledger, binding = recording.ledger, DestinationBinding(url=BINDING.url, branch="staging")
    binding_id = await ledger.bindings.register(binding)
    lease = await recording.writer.claim(binding_id, owner="tests", ttl=60, settle=0, host="host")
    branch = Recorder(ledger, recording.writer, binding_id, lease, binding)
    await open_branch(branch, recording)
    policy = branch.build_event("policy.changed", PolicyChanged(precedence=Precedence()), key=0)
    await branch.writer.append(lease, [replace(policy, schema_version=2)])
    await close_branch(branch, recording)
    row = await ledger.bindings.get(BINDING)
    assert row is not None
    await export_binding(ledger, row, tmp_path)

    assert get_failed_checks(await verify_export(tmp_path)) == {Check.MERGES}
    claim_newer_version(tmp_path)
    assert (await verify_export(tmp_path)).needs_upgrade


async def test_newer_export_without_additions_passes(export: Path) -> None:
    claim_newer_version(export)
    assert (await verify_export(export)).is_intact


@pytest.mark.parametrize("name", ADDITIONS)
async def test_addition_does_not_hide_an_edited_table(export: Path, name: str) -> None:
    ADDITIONS[name](export)
    claim_newer_version(export)
    forge_actors(export)
    [problem] = (await verify_export(export)).problems
    assert problem.message.endswith("differs from the log in actor.")


MISMATCHES: dict[str, tuple[Edit, Check]] = {
    **{name: FORGERIES[name] for name in ("edited event", "removed event", "repeated key", "edited plan")},
    "unhashed key": (lambda export: replace_in(export / "events.ndjson", '"body":{', '"body":{"a":1,'), Check.CHAIN),
    "key outside a plan's checksum": (
        lambda export: replace_in(export / "plans/run-held/operations.jsonl", "{", '{"a":1,'),
        Check.PLANS,
    ),
    "missing key": (partial(change_event, kind="run.started", change=lambda body: body.pop("source")), Check.EVENTS),
    "extended approval of another plan": (
        partial(
            change_event,
            kind="plan.approved",
            change=lambda body: body.update(new=1, plan_checksum="0" * 64),
            version=2,
        ),
        Check.APPROVALS,
    ),
    "repeated column": (partial(add_column, name="actor"), Check.TABLES),
    "removed column": (
        partial(edit_table, file="runs.parquet", change=lambda rows: rows.drop_columns("approver")),
        Check.TABLES,
    ),
}


@pytest.mark.parametrize("name", MISMATCHES)
async def test_mismatch_fails_despite_additions_and_a_newer_version(export: Path, name: str) -> None:
    add_event_kind(export)
    add_column(export)
    claim_newer_version(export)
    forge, check = MISMATCHES[name]
    forge(export)
    assert check in get_failed_checks(await verify_export(export))


async def test_addition_to_a_signed_log_fails_its_checkpoint(export: Path, keys: KeyFolder) -> None:
    head = await verify_export(export)
    unsigned = Checkpoint(
        url=head.url,
        branch=head.branch,
        position=head.head_position,
        head_hash=head.head_hash,
        signed_at="2026-11-29T12:00:00Z",
        signatures={},
    )
    ADDITIONS["version of a decision"](export)
    claim_newer_version(export)
    report = await verify_export(export, checkpoints=[sign_checkpoint(unsigned, keys)], keys=keys.list_keys())
    assert get_failed_checks(report) == {Check.CHECKPOINTS}


@pytest.mark.parametrize(
    ("version", "own_version", "is_newer"),
    [
        ("1.10.0", "1.9.0", True),
        ("1.0.0", "1.0.0rc2", True),
        ("1.0.0rc2", "1.0.0rc1", True),
        ("1.0.0rc2", "1.0.0", False),
        ("1.0.0", "1.0.0", False),
        ("newest", "1.0.0", False),
    ],
)
def test_versions_are_compared_by_number_and_stage(version: str, own_version: str, is_newer: bool) -> None:
    assert is_newer_program(f"apply-ledger {version}", than=f"apply-ledger {own_version}") == is_newer


@pytest.mark.slow
def test_commands_print_nothing_from_an_export_that_needs_an_upgrade(cli: CommandLine, export: Path) -> None:
    add_column(export)
    claim_newer_version(export)
    for command in (["verify"], ["history", "--output", "csv"], ["replay", "--state"]):
        result = cli.run(*command, "--export", str(export))
        assert (result.returncode, result.stdout, "claims a newer version" in result.stderr) == (1, "", True)

    # The claim of a newer version must not distract from a signature that has been removed.
    assert "has no checkpoint" in cli.expect(1, "verify", "--export", str(export), "--key", f"audit:{'ab' * 32}")

    forge_actors(export)
    assert "differs from the log in actor" in cli.expect(9, "verify", "--export", str(export))
