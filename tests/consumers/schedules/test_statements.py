"""A pass asks the database little, because a round trip costs more than most queries do."""

import asyncpg
import pytest

from ledger.database.queries import get_query, number_parameters
from tests.support.harness.cli import SCHEMA, TOKEN, CommandLine
from tests.support.servers.sandbox import RunningSandbox

SENDING_METHODS = ("execute", "executemany", "fetch", "fetchrow", "fetchval", "copy_records_to_table")
# Their number depends on how many connections happen to be open already.
CONNECTION_CHECKS = ("configure_session", "server_settings", "has_migrations", "applied_migrations", "is_projector")
# A slow machine sends more of these, so each counts only once.
POLLS = ("renew", "pending_stop")


@pytest.fixture
def cli(request, tmp_path, cli_database):
    """Yield a command line for the branch in the indirect parameter, on a server of its own."""
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        if request.param != "main":
            sandbox.store.create_branch(request.param)
        yield CommandLine(tmp_path, sandbox, request.param, cli_database)


def record_statements(monkeypatch):
    """Return a list that receives each statement that the driver is given, except the checks of a new connection."""
    statements = []
    ignored = {get_query(name) for name in CONNECTION_CHECKS}
    polls = {number_parameters(get_query(name)).text for name in POLLS}

    def record(method):
        async def send(connection, statement, *arguments, **options):
            if statement not in ignored:
                statements.append(statement)
            if statement in polls:
                ignored.add(statement)
            return await method(connection, statement, *arguments, **options)

        return send

    for name in SENDING_METHODS:
        monkeypatch.setattr(asyncpg.Connection, name, record(getattr(asyncpg.Connection, name)))
    return statements


@pytest.mark.parametrize(("cli", "limit"), [("main", 150), ("week1", 175)], indirect=["cli"])
async def test_pass_with_one_edit_sends_few_statements_even_as_its_own_writer(site, limit, monkeypatch):
    config_file = site.cli.folder / "config.yml"
    await site.app.sync(config_file)
    await site.app.sync(config_file)
    site.cli.source(*({"name": name, "description": "new" if name == "a" else "old"} for name in "abc"))
    statements = record_statements(monkeypatch)

    await site.app.sync(config_file)

    assert site.read() == {"a": "new", "b": "old", "c": "old"}
    assert 0 < len(statements) <= limit
