"""What each release has recorded can still be read, migrated and verified."""

import json
import os
import re
import tomllib
from collections import Counter
from pathlib import Path

import pytest
from packaging.version import Version

from ledger.audit.history.changes import ChangeFilter, resolve_filter
from ledger.audit.history.object_history import list_histories
from ledger.audit.integrity.checkpoint import read_checkpoint
from ledger.audit.integrity.export import EVENTS_FILE, open_export, verify_export
from ledger.audit.integrity.keys import load_public_key
from ledger.audit.integrity.projections import verify_projections
from ledger.audit.integrity.verify import verify_binding
from ledger.audit.report.render import stream_report
from ledger.database.connections import load_migrations
from ledger.database.migrate import migrate
from ledger.events.bodies.approvals import ApprovalRequested
from ledger.events.catalog import EVENT_KINDS, EventKind
from ledger.plan.manifest import EXTENDED_FORMAT_VERSION
from ledger.plan.read import load_plan_artifact, require_applicable
from ledger.plan.verify import verify_plan
from ledger.store.ledger import Ledger
from tests.ledger.formats.record import summarise_projections
from tests.support.ledgers.archives import list_versions, pack, read_checksums, restore_ledger, unpack

each_release = pytest.mark.parametrize("release", list_versions(), indirect=True)


@pytest.fixture
def release(releases: Path, request: pytest.FixtureRequest) -> Path:
    """Return the folder of the version that is given as the parameter."""
    return releases / str(request.param)


def parse_version(version: str) -> tuple[int, ...]:
    """Return the numbers of a version. A release candidate counts as its final release."""
    return Version(version).release


def select_kinds(version: str) -> set[str]:
    """Return the kinds of events that a release records."""
    release = parse_version(version)
    return {kind for kind, definition in EVENT_KINDS.items() if parse_version(definition.since) <= release}


def test_archive_depends_only_on_the_names_and_bytes_of_its_files(tmp_path: Path) -> None:
    files = {"ledger.sql": b"\r\n\xff", "export/empty": b"", "export/manifest.json": b"{}"}
    for folder, names, mode in (("first", list(files), 0o644), ("second", list(reversed(files)), 0o700)):
        (tmp_path / folder / "export").mkdir(parents=True)
        for name in names:
            path = tmp_path / folder / name
            path.write_bytes(files[name])
            path.chmod(mode)
            os.utime(path, (mode, mode))
        pack(tmp_path / folder, tmp_path / f"{folder}.tar.xz")

    assert (tmp_path / "first.tar.xz").read_bytes() == (tmp_path / "second.tar.xz").read_bytes()
    unpack(tmp_path / "first.tar.xz", tmp_path / "unpacked")
    assert {name: (tmp_path / "unpacked" / name).read_bytes() for name in files} == files


@each_release
def test_recording_has_every_kind_of_event_of_its_release(release: Path) -> None:
    recorded: set[str] = set()
    for path in release.rglob(EVENTS_FILE):
        recorded.update(json.loads(line)["kind"] for line in path.read_bytes().splitlines())
    assert recorded == select_kinds(release.name), (
        "Never remove a kind. Give a new one `since=NEXT_VERSION` in EVENT_KINDS, "
        "and add it to tests/ledger/formats/scenario before that version is recorded."
    )


def test_released_kinds_have_a_recording() -> None:
    pyproject = Path(__file__).parents[3] / "pyproject.toml"
    version = tomllib.loads(pyproject.read_text(encoding="utf-8"))["project"]["version"]
    latest_recording = list_versions()[-1]
    assert select_kinds(version) <= select_kinds(latest_recording), (
        f"Add the new kinds to the scenario, and run `python -m tests.ledger.formats.record {version}`."
    )


@each_release
def test_released_schema_is_unchanged(release: Path) -> None:
    present = {migration.version: migration.checksum.hex() for migration in load_migrations()}
    for version, checksum in read_checksums(release).items():
        assert present.get(version) == checksum, (
            f"{version}.sql has changed since {release.name}, so every existing database would be refused. "
            "Restore it, and put the change into a new file in sql/migrations."
        )


@each_release
@pytest.mark.rules("G8")
@pytest.mark.slow
async def test_export_verifies_against_its_checkpoint(release: Path) -> None:
    checkpoint = read_checkpoint(release / "checkpoint.json")
    key = load_public_key(str(release / "public-key.txt"))

    report = await verify_export(release / "export", checkpoints=[checkpoint], keys=[key])

    assert (report.problems, report.signed_position, report.unsigned_events) == ([], checkpoint.position, 0)
    async with open_export(release / "export") as ledger:
        exported, *merged = await ledger.bindings.list_all()
        assert (exported.binding, bool(merged)) == (checkpoint.binding, True)
        assert await ledger.projections.get_position(exported.id) == report.head_position
        assert (await verify_binding(ledger, checkpoint.binding)).problems == []


def find_repeated_writes(release: Path) -> set[int]:
    """Return the positions of the writes that were sent again after their effect had been seen. They are no changes."""
    seen, repeats = set(), set()
    for event in map(json.loads, (release / "export" / EVENTS_FILE).read_bytes().splitlines()):
        operation = (event["run_id"], event["operation_id"])
        if event["kind"] == "write.observed" and event["body"]["effect"] == "seen":
            seen.add(operation)
        elif event["kind"].startswith("operation.") and operation in seen:
            repeats.add(event["position"])
    return repeats


@each_release
@pytest.mark.slow
async def test_report_of_an_export_lists_the_recorded_writes_and_every_rejection(release: Path) -> None:
    async with open_export(release / "export") as ledger:
        exported, *_ = await ledger.bindings.list_all()
        [selection] = await resolve_filter(ledger, [exported], ChangeFilter())
        report = "".join([chunk async for chunk in stream_report(ledger, ChangeFilter(), selection)])
        kinds = [EventKind.PLAN_REJECTED, EventKind.REJECTION_LIFTED]
        decisions = await ledger.events.list_of_kinds(exported.id, 0, exported.head_position, kinds, limit=None)
    changes, _, notes = report.partition('id="changes"')[2].partition('id="notes"')

    listed: Counter[tuple[str, str]] = Counter()
    for position, action, fields in re.findall(r"event (\d+)</div></td>\n<td>(\w+)(.*?)</tr>", changes, re.DOTALL):
        listed[position, action] += len(re.findall(r'<span class="soft">\w+:</span>', fields))
    recorded: Counter[tuple[str, str]] = Counter()
    repeats = find_repeated_writes(release)
    for line in json.loads((release / "summary.json").read_text())["writes"]:
        binding_id, position, action, *_ = line.split()
        if binding_id == "1" and int(position) not in repeats:
            recorded[position, action] += 1
    assert listed == recorded
    noted = {int(position) for position in re.findall(r"event (\d+)</div></td>\n<td>(?:kept|rejected|reopened)", notes)}
    assert noted == {event.position for event in decisions}


@each_release
@pytest.mark.rules("G8", "G9")
async def test_ledger_migrates_verifies_and_rebuilds(release: Path, empty_dsn: str, tmp_path: Path) -> None:
    checkpoint = read_checkpoint(release / "checkpoint.json")
    key = load_public_key(str(release / "public-key.txt"))
    await restore_ledger(release, empty_dsn, tmp_path)

    await migrate(empty_dsn)

    async with await Ledger.open(empty_dsn, allow_unsafe_fsync=True) as ledger:
        report = await verify_binding(ledger, checkpoint.binding, checkpoints=[checkpoint], keys=[key])
        await ledger.projections.catch_up()
        await verify_projections(ledger, [report])
        assert (report.problems, report.signed_position) == ([], checkpoint.position)
        for row in await ledger.bindings.list_all():
            assert (await verify_binding(ledger, row.binding)).problems == []
            rebuild = await ledger.projections.rebuild(row.id)
            assert rebuild.changed_tables == [], (
                "Add a migration that updates these tables, or empties all projections."
            )
    assert await summarise_projections(empty_dsn) == json.loads((release / "summary.json").read_text())


@pytest.mark.slow
async def test_migrated_ledger_has_its_last_writes_as_baselines(releases: Path, empty_dsn: str, tmp_path: Path) -> None:
    await restore_ledger(releases / "0.3.0", empty_dsn, tmp_path)

    await migrate(empty_dsn)

    async with await Ledger.open(empty_dsn, allow_unsafe_fsync=True) as ledger:
        await ledger.ownership.wait_until_current(1)
        baselines = [owned.get_baseline() for owned in (await ledger.ownership.read(1)).objects.values()]
    descriptions = sorted((baseline.values["name"], baseline.values["description"]) for baseline in baselines)
    # One tag was written on a merged branch. Its namesake was released, so no claim has its values.
    assert descriptions == [("a", "merged"), ("a", "stopped"), *((name, "plain") for name in "bcdexy")]
    assert not any(baseline.list_peers() for baseline in baselines)  # All links were removed again.


@pytest.mark.parametrize("release", ["1.0.0rc2"], indirect=True)
async def test_recorded_keeps_swaps_and_found_links_are_understood(
    release: Path, empty_dsn: str, tmp_path: Path
) -> None:
    await restore_ledger(release, empty_dsn, tmp_path)
    await migrate(empty_dsn)

    async with await Ledger.open(empty_dsn, allow_unsafe_fsync=True) as ledger:
        await ledger.ownership.wait_until_current(1)
        nodes = await ledger.history.list_nodes([1], await ledger.history.list_written_node_ids(1))
        histories = {history.node.name: history for history in await list_histories(ledger, 1, nodes)}
    assert [keep.decision.reason for keep in histories["core-f"].keeps] == ["still racked"]
    assert [(found.field, found.peer_ids) for found in histories["moved"].found] == [
        ("parent", [histories["west"].node.node_id])
    ]

    events = [json.loads(line) for line in (release / "export" / EVENTS_FILE).read_bytes().splitlines()]
    bodies = [event["body"] for event in events if event["kind"] == "approval.requested"]
    requests = [ApprovalRequested.model_validate_json(json.dumps(body)) for body in bodies]
    assert [request.source for request in requests if request.spares_renames] == ["cores"]
    assert [hold.kept_by for request in requests for hold in request.holds if hold.kept_by] == ["grace"]


@pytest.mark.parametrize("release", ["1.0.0rc3"], indirect=True)
async def test_recorded_rejection_by_name_keeps_parts_and_used_objects(
    release: Path, empty_dsn: str, tmp_path: Path
) -> None:
    await restore_ledger(release, empty_dsn, tmp_path)
    await migrate(empty_dsn)

    async with await Ledger.open(empty_dsn, allow_unsafe_fsync=True) as ledger:
        await ledger.projections.catch_up()  # A migration can empty them.
        nodes = await ledger.history.list_nodes([1], await ledger.history.list_written_node_ids(1))
        histories = await list_histories(ledger, 1, nodes)

    kept_names = set()
    for history in histories:
        if any(keep.decision.reason == "still stacked" for keep in history.keeps):
            kept_names.add(history.node.name)
    assert kept_names == {"stack-a", "stack-a / stacking-a", "room-a", "floor-a"}


@each_release
def test_saved_plan_can_be_applied(release: Path) -> None:
    [run_dir] = (release / "runs").iterdir()

    plan = load_plan_artifact(run_dir)

    require_applicable(plan.manifest)
    assert verify_plan(artifact=plan.raw, run_id=run_dir.name, config_version=None) == []
    assert plan.manifest.format_version == EXTENDED_FORMAT_VERSION
    assert len(plan.operations) == plan.manifest.operations_count
