"""The column ``cause`` of ``ledger.operation``, as the fold computes it and as an upgrade fills it in."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from consumers.writer.lease import LeaseExpiringError
from ledger.database.migrate import migrate
from ledger.database.queries import get_sql_dir
from ledger.events.bodies.operations import WRITER_CANCELLED, WRITER_DIED
from ledger.infrahub.errors import OutcomeUnknownError, PeerAmbiguousError, PeerNotFoundError, StaleDestinationIdError
from ledger.lifecycle.failure_causes import FailureCause
from ledger.lifecycle.run import Failure
from scripts.paths import ROOT
from tests.support.ledgers.store import connection_to


def answer(status: int | None, code: str | None = None, remedy: str = "retry") -> dict[str, Any]:
    return {"error": OutcomeUnknownError.code, "http_status": status, "server_code": code, "remedy": remedy}


BODIES = {
    "permission_denied": [answer(403), answer(200, "PERMISSION_DENIED")],
    "token_refused": [answer(401), answer(200, "AUTHENTICATION_REQUIRED"), answer(200, "TOKEN_EXPIRED")],
    "invalid_value": [
        answer(200, "ATTRIBUTE_REQUIRED", "replan"),
        answer(200, "ATTRIBUTE_INVALID_TYPE", "replan"),
        answer(200, "ATTRIBUTE_CONSTRAINT_VIOLATION", "replan"),
    ],
    "not_found": [
        {"error": StaleDestinationIdError.code, "remedy": "replan"},
        {"error": PeerNotFoundError.code},
        answer(200, "NODE_NOT_FOUND", "replan"),
    ],
    "branch_unavailable": [
        answer(404),
        answer(200, "BRANCH_NOT_FOUND"),
        answer(200, "BRANCH_NEEDS_REBASE"),
        answer(200, "BRANCH_ALREADY_MERGED"),
    ],
    "refused": [answer(200, "UNDEFINED_ERROR", "replan"), answer(413, None, "replan")],
    "no_response": [answer(None)],
    "server_error": [answer(502), answer(429), answer(200, "UNDEFINED_ERROR"), answer(200, "MERGE_IN_PROGRESS")],
    "writer_stopped": [{"error": WRITER_DIED}, {"error": WRITER_CANCELLED}, {"error": LeaseExpiringError.code}],
    "other": [{"error": PeerAmbiguousError.code}, {"error": "KeyError"}],
}
CASES = [(cause, body) for cause, bodies in BODIES.items() for body in bodies]

INSERT_OUTCOME = """
    with event as (
        insert into ledger.event (binding_id, position, event_id, kind, schema_version, run_id, operation_id, ordinal,
                                  attempt, recorded_at, body, prev_hash, hash)
        values (1, $1::int, gen_random_uuid(), 'operation.unknown', 1, 'run', 'op', 0, $1, now(), $3, sha256(''),
                sha256(''))
        returning *)
    insert into ledger.operation
    select binding_id, position, run_id, ordinal, attempt, operation_id, 'netbox', recorded_at, 'create', false,
           'LabTag', 'a', hash, null, $2, false
    from event
"""


@pytest.mark.parametrize(("cause", "body"), CASES)
def test_cause_follows_from_the_codes_of_an_event(cause: str, body: dict[str, Any]) -> None:
    assert Failure.model_validate(body).cause == cause


def test_every_cause_is_tested_and_documented() -> None:
    page = (ROOT / "docs/reference/sql.md").read_text(encoding="utf-8")

    assert list(BODIES) == list(FailureCause)
    assert [cause for cause in FailureCause if f"`{cause}`" not in page] == []


@pytest.mark.slow
async def test_upgrade_fills_in_the_same_causes(empty_dsn: str, tmp_path: Path) -> None:
    for migration in (get_sql_dir() / "migrations").glob("*.sql"):
        if migration.name < "0033":
            shutil.copy(migration, tmp_path)
    await migrate(empty_dsn, folder=tmp_path)
    outcomes = [("failed", body) for _, body in CASES]
    outcomes += [("unknown", answer(None)), ("applied", answer(None))]  # A check has seen the effect of the last one.
    async with connection_to(empty_dsn) as admin:
        for position, (outcome, body) in enumerate(outcomes, start=1):
            await admin.execute(INSERT_OUTCOME, position, outcome, json.dumps(body))

        [upgrade] = (get_sql_dir() / "migrations").glob("0033_*.sql")  # A later one empties the table.
        shutil.copy(upgrade, tmp_path)
        await migrate(empty_dsn, folder=tmp_path)

        causes = await admin.fetchval("select array_agg(cause order by position) from ledger.operation")
    assert causes == [*(cause for cause, _ in CASES), "no_response", None]
