"""The role ``ledger_committer`` submits only valid commands, and needs no right to write."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterator
from contextlib import aclosing
from typing import Any

import asyncpg
import pytest

from ledger.app.context import Context
from ledger.app.doctor import Doctor
from ledger.app.settings import Settings
from ledger.events.catalog import PlanCommitted
from ledger.events.commit import PlanCommit, Policy
from ledger.store.ledger import ApiLedger, Ledger
from tests.security.roles.conftest import RUN, rolled_back
from tests.support.fakes.doctor_infrahub import TOKEN, serve_doctor_infrahub
from tests.support.ledgers.store import connection_to, make_commit

pytestmark = pytest.mark.integration

TEXT = 'é\U0001f600"\\/\u2028\x7f' + "".join(map(chr, range(1, 32)))
POLICY = Policy(
    on_unknown="converge",
    on_crash="stop",
    allow_deletes=True,
    freshness="none",
    require_approval="always",
)
COMMIT = make_commit("new", policy=POLICY, reason=TEXT, ledger_position=1)
VALUES: list[Any] = [None, True, False, -1, 1.0, 10**30, "", "1", "a\n", "é", [], {}]


async def submit(connection: Any, kind: str, run: str, body: str) -> bool:
    try:
        await connection.execute("select ledger.submit_checked_v1(1, $1, $2, $3, $4)", uuid.uuid4(), kind, run, body)
    except asyncpg.PostgresError:
        return False
    return True


def mutate(document: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the document with one field added, removed or replaced."""
    yield document | {"approved": True}
    for key, value in document.items():
        yield {name: item for name, item in document.items() if name != key}
        for other in [*VALUES, *(mutate(value) if isinstance(value, dict) else ())]:
            yield document | {key: other}


async def test_commit_keeps_every_field_except_authenticated(populated_dsns: dict[str, str]) -> None:
    claimed = COMMIT.model_copy(update={"authenticated": True})
    # A new field must be added to submit_checked_v1 too.
    assert claimed.model_dump().keys() == PlanCommit.model_fields.keys()
    assert POLICY.model_dump().keys() == Policy.model_fields.keys()
    async with await Ledger.open(populated_dsns["committer"], allow_unsafe_fsync=True) as ledger:
        assert [(await ledger.submit_commit(1, claimed)).first for _ in range(2)] == [True, False]
        (event,) = [event async for event in ledger.iter_events(1, run_id="new")]
    assert event.body == PlanCommitted(commit=COMMIT).canonical_bytes()


async def test_every_accepted_commit_is_valid_and_canonical(populated_dsns: dict[str, str]) -> None:
    document = COMMIT.model_dump(mode="json")
    bodies = [json.dumps(body) for body in (*mutate(document), document | {"ledger_position": 99}, *VALUES)]
    bodies.append('{"actor": 1, "\\u0061uthenticated": true, ' + json.dumps(document)[1:])
    stored = []
    async with connection_to(populated_dsns["committer"]) as connection:
        for body in bodies:
            async with rolled_back(connection):
                if await submit(connection, "commit", "new", body):
                    stored.append(await connection.fetchval("select body from ledger.event where run_id = 'new'"))
    assert stored
    for body in stored:
        event = PlanCommitted.model_validate_json(body)
        assert event.canonical_bytes() == body.encode()
        assert (event.commit.binding, event.commit.authenticated) == (COMMIT.binding, False)
        assert event.commit.ledger_position in (1, None)


async def test_stop_needs_an_actor_and_a_reason_that_fit_an_event(populated_dsns: dict[str, str]) -> None:
    valid = {"by": "ci", "reason": ""}
    changes: list[dict[str, Any]] = [{"by": None}, {"by": "x" * 1025}, {"reason": "\1" * 43_000}, {"policy": {}}]
    async with connection_to(populated_dsns["committer"]) as connection:
        for body in (*VALUES, *(valid | change for change in changes)):
            assert not await submit(connection, "stop", RUN, json.dumps(body))
        assert await submit(connection, "stop", RUN, json.dumps(valid))


@pytest.mark.slow
@pytest.mark.parametrize(("role", "verdict"), [("committer", "good"), ("writer", "failure")])
async def test_doctor_accepts_a_read_only_infrahub_token(
    populated_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch, role: str, verdict: str
) -> None:
    monkeypatch.setenv("INFRAHUB_API_TOKEN", TOKEN)
    async with (
        serve_doctor_infrahub(global_permissions=[]) as server,
        await ApiLedger.open(populated_dsns[role], allow_unsafe_fsync=True) as ledger,
    ):
        values: dict[str, Any] = {"dsn": populated_dsns[role], "destination": [{"url": server.url}]}
        async with aclosing(Doctor(Context(Settings(**values), ledger=ledger)).check()) as results:
            verdicts = {result.check: result.diagnosis.verdict async for result in results}
    assert verdicts["role"] == verdict
