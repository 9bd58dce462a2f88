"""Merged work in the history, the verification and the export of the default branch."""

import json
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from ledger.audit.history.object_history import get_blame, get_history
from ledger.audit.history.state import list_state_changes
from ledger.audit.integrity.export import export_binding, verify_export
from ledger.audit.integrity.results import Check
from ledger.audit.integrity.verify import verify_binding
from ledger.core.errors import TamperingError
from ledger.store.history import END_OF_LOG
from ledger.store.ledger import Ledger
from tests.support.ledgers.branches import MERGED_AT
from tests.support.ledgers.merges import BRANCH, record_merges
from tests.support.ledgers.recorded_runs import BINDING, copy_scenario
from tests.support.ledgers.tags import BLUE, RED
from tests.support.ledgers.tampering import edit
from tests.support.servers.postgres import PostgresServer

MAIN_ID = 1


@pytest.fixture
def copy_dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    yield from copy_scenario(postgres, record_merges)


async def test_history_has_each_merged_write_with_its_merge(copy: Ledger) -> None:
    [red] = await copy.history.list_nodes([MAIN_ID], [RED])
    history = await get_history(copy, red)
    assert [(entry.run_id, entry.changes["color"].new) for entry in history.entries] == [
        ("tags-12", "3"),
        ("tags-11", "2"),
        ("tags-1", "1"),
    ]
    last, _, direct = history.entries
    assert direct.merge is None
    assert last.merge is not None
    assert (last.merge.branch, last.merge.merged_by) == (BRANCH.branch, "grace")
    assert (last.position, last.merge.merged_at) == (last.merge.position, datetime.fromisoformat(MERGED_AT))

    page = await get_history(copy, red, limit=1)
    assert (len(page.entries), page.has_more) == (2, True)
    assert (await get_blame(copy, red)).get_field("color").last_change == last
    assert (await get_blame(copy, red, at=last.position - 1)).get_field("color").last_change == direct


async def test_merged_delete_takes_effect_at_its_merge(copy: Ledger) -> None:
    [blue] = await copy.history.list_nodes([MAIN_ID], [BLUE])
    deletion = (await get_blame(copy, blue)).deletion
    assert deletion is not None
    assert deletion.run_id == "tags-14"
    [change] = await list_state_changes(copy, MAIN_ID, deletion.position - 1, END_OF_LOG)
    assert (change.change, change.before.node) == ("removed", blue)


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    "statement",
    [
        "update ledger.event set recorded_at = now() where binding_id = 2 and run_id = 'tags-11'",
        "delete from ledger.event where binding_id = 2 and run_id = 'tags-14'",
        "delete from ledger.artifact where binding_id = 2",
        "update ledger.binding set branch = 'other' where id = 2",
    ],
)
async def test_tampering_with_a_merged_log_is_found_from_the_default_branch(
    copy: Ledger, copy_dsns: dict[str, str], statement: str
) -> None:
    await edit(copy_dsns, statement)
    assert {problem.check for problem in (await verify_binding(copy, BINDING)).problems} == {Check.MERGES}


@pytest.mark.rules("G8")
async def test_merge_must_name_the_head_of_its_branch(copy: Ledger, copy_dsns: dict[str, str]) -> None:
    first, _ = await copy.history.list_merges(MAIN_ID)
    await edit(
        copy_dsns,
        f"""update ledger.event set body = regexp_replace(body, '"head_hash":"[^"]*"', '"head_hash":"00"')
            where binding_id = {MAIN_ID} and position = {first.position}""",
    )
    problems = (await verify_binding(copy, BINDING)).problems
    assert [problem.position for problem in problems if problem.check == Check.MERGES] == [first.position]
    with pytest.raises(TamperingError):
        await copy.projections.rebuild(MAIN_ID)


async def test_export_includes_merged_logs_and_verifies_them_offline(copy: Ledger, tmp_path: Path) -> None:
    main, _ = await copy.bindings.list_all()
    await export_binding(copy, main, tmp_path)
    report = await verify_export(tmp_path)
    assert (report.problems, report.runs) == ([], 5)
    assert "tags-11" in pq.read_table(tmp_path / "runs.parquet")["run_id"].to_pylist()

    [events] = tmp_path.glob("branches/*/events.ndjson")
    assert json.loads(events.read_text().splitlines()[0])["branch"] == BRANCH.branch
    events.unlink()
    assert {problem.check for problem in (await verify_export(tmp_path)).problems} == {Check.MERGES}
