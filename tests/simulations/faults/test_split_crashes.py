"""A real ``approve --only`` is killed in the middle of its split. The request must be whole, or wholly split."""

import signal
from contextlib import asynccontextmanager

import pytest

from ledger.core.exit_codes import ExitCode
from tests.support.harness.approval_team import cli, list_questions, require_intact, team
from tests.support.harness.cli import accept_test_cluster, run_main
from tests.support.harness.processes import RealProcess
from tests.support.ledgers.store import connection_to
from tests.support.waiting import until_true

__all__ = ["cli", "team"]

_PAUSE = """
create function public.pause() returns trigger language plpgsql as $$
begin
    perform pg_advisory_xact_lock(1, 1);
    return new;
end $$;
create trigger pause before insert on ledger.event
for each row when (new.kind = 'plan.narrowed') execute function public.pause();
select pg_advisory_lock(1, 1);
"""
_PAUSED_SESSION = """
select pid from pg_locks
where locktype = 'advisory' and not granted
  and database = (select oid from pg_database where datname = current_database())
"""


@asynccontextmanager
async def pausing_splits(admin):
    """Make a split wait after it has approved the part, and before it has requested the rest."""
    await admin.execute(_PAUSE)
    try:
        yield
    finally:
        await admin.execute("select pg_advisory_unlock(1, 1)")
        await admin.execute("drop function public.pause cascade")  # This waits for the end of the split.


def run_command(task, _parent):
    arguments, folder, environment = task
    accept_test_cluster(pytest.MonkeyPatch())
    run_main(arguments, cwd=folder, env=environment)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ends_session", "requests", "names"),
    [(True, ["abc"], "abcdefgh"), (False, ["a", "bc"], "bcdefgh")],
    ids=["whole", "wholly split"],
)
async def test_kill_during_a_split_loses_no_change(team, private_dsns, ends_session, requests, names):
    await team.start("abcdefgh")
    request = await team.request("defgh")
    arguments = ["approve", request, "--only", "a", "--reason", "ok"]
    environment = team.site.cli.environment | {"APPLY_LEDGER_APPROVER_TOKEN": team.token.get_secret_value()}

    async with connection_to(private_dsns["admin"]) as admin, pausing_splits(admin):

        async def is_paused():
            assert process.is_alive
            return await admin.fetchval(_PAUSED_SESSION) is not None

        process = RealProcess(run_command, (arguments, team.site.cli.folder, environment))
        try:
            await until_true(is_paused)
            process.send_signal(signal.SIGKILL)
            assert await process.wait_for_exit() == (-signal.SIGKILL, "")
        finally:
            process.clean_up()
        assert await team.list_requests() == {request: "abc"}
        if ends_session:  # Otherwise the database notices the kill only after the statement.
            await admin.execute("select pg_terminate_backend($1)", await admin.fetchval(_PAUSED_SESSION))

    assert sorted((await team.list_requests()).values()) == requests
    await team.sync("defgh")
    assert team.names == names
    assert await list_questions(team) == {requests[-1]: True}
    await team.approve(next(iter(await team.list_requests())))
    assert (await team.sync("defgh")).exit_code is ExitCode.DONE
    await require_intact(team)
