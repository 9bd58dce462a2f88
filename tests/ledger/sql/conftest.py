"""A ledger that the real planner and writer have filled, for queries with the reader role.

Runs, in order:

    CHG-1001  netbox  ada  creates sw1, sw2 and sw3
    CHG-1002  netbox  ada  changes the MTU of sw1, approved by grace
    CHG-1003  cmdb    bob  claims sw1, and disagrees about its note
    CHG-1004  netbox  eve  deletes sw3
    CHG-1005  cmdb    bob  creates sw4, which Infrahub refuses
    CHG-1006  netbox  ada  updates sw2, which somebody deletes at that moment

A pass of the source `sheet` has failed, and that sync was then forgotten.
"""

from collections.abc import AsyncIterator, Iterator
from typing import Any
from unittest import mock

import asyncpg
import pytest

from ledger.events.commit import Policy
from ledger.lifecycle.sync_status import SyncTarget
from ledger.store.ledger import Ledger
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.lab import SCHEMA, Lab
from tests.support.harness.pipeline import open_branch
from tests.support.servers.postgres import PostgresServer, run_in_thread
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture(scope="package")
def reader_dsn(postgres: PostgresServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Record the runs in a database of their own, because the queries cover all bindings."""
    database = postgres.create_ledger()
    dsns = postgres.get_dsns(database)
    with (
        RunningSandbox(SCHEMA, token="sql-token") as sandbox,
        mock.patch("tests.support.harness.pipeline.get_shared_dsns", return_value=dsns),
    ):
        run_in_thread(_record_runs(Lab(open_branch(sandbox, tmp_path_factory.mktemp("sql")))))
    run_in_thread(_record_failed_pass(dsns["writer"]))
    yield dsns["reader"]
    postgres.drop_database(database)


@pytest.fixture
async def reader(reader_dsn: str) -> AsyncIterator[asyncpg.Connection]:
    """Yield a connection that has only the role ``ledger_reader``."""
    connection = await asyncpg.connect(reader_dsn)
    yield connection
    await connection.close()


async def _record_failed_pass(dsn: str) -> None:
    target = SyncTarget("sheet", "http://infrahub.example", "main")
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        await ledger.syncs.record_pass(target, error="The sheet cannot be read.", error_code="UnavailableError")
        await ledger.syncs.track_failure(target)
        await ledger.schedules.control("sheet", "forget")


async def _record_runs(lab: Lab) -> None:
    pipeline, sandbox = lab.pipeline, lab.pipeline.sandbox

    async def sync(change: str, source: str, actor: str, hosts: dict[str, Any], **policy: Any) -> str:
        prune = "allow_deletes" in policy
        run = await lab.plan(source, {"Host": hosts}, prune=prune, allow_rowcount_drop=prune)
        commit = {"actor": actor, "reason": change, "ledger_position": len(pipeline.log)}
        await pipeline.apply(run, policy=Policy(**policy), **commit)
        return run.run_id

    netbox = {name: {"mtu": 1500, "note": "uplink"} for name in ("sw1", "sw2", "sw3")}
    await sync("CHG-1001", "netbox", "ada", netbox)

    netbox["sw1"]["mtu"] = 9000
    pipeline.require_approval = "always"
    waiting = await sync("CHG-1002", "netbox", "ada", netbox)
    await pipeline.decide("plan.approved", waiting)
    await pipeline.drain(waiting)
    pipeline.require_approval = "never"

    cmdb = {"sw1": {"note": "spare"}}
    await sync("CHG-1003", "cmdb", "bob", cmdb)

    del netbox["sw3"]
    await sync("CHG-1004", "netbox", "eve", netbox, allow_deletes=True)

    def hide_hosts() -> None:  # The check of the write then cannot tell.
        sandbox.faults.add(FaultRule(answer=FaultAnswer.PERMISSION_DENIED, operation="query", kind="LabHost"))

    sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401), before=hide_hosts)
    await sync("CHG-1005", "cmdb", "bob", cmdb | {"sw4": {"note": "new"}})

    def delete_sw2() -> None:
        del sandbox.store.branches[pipeline.branch].nodes[lab.find("sw2").id]

    netbox["sw2"]["mtu"] = 9000
    sandbox.faults.add(FaultRule(), before=delete_sw2)
    await sync("CHG-1006", "netbox", "ada", netbox)
