"""The database checks of ``apply-ledger doctor``."""

from __future__ import annotations

import json
import uuid

import pytest

from ledger.core.diagnostics import Diagnosis, Verdict, run_checks
from ledger.store.diagnostics import DatabaseDiagnostics
from tests.support.ledgers.store import connection_to
from tests.support.servers.postgres import PASSWORD, PostgresServer

pytestmark = pytest.mark.integration


async def _run_diagnostics(
    dsn: str, projector: str | None = None, *, durable: bool = False
) -> dict[str, list[Diagnosis]]:
    """Run all checks, assert that none shows the password and return the results by check."""
    diagnostics = DatabaseDiagnostics(dsn, projector or dsn, allow_unsafe_fsync=not durable)
    results: dict[str, list[Diagnosis]] = {}
    try:
        async for result in run_checks("it", diagnostics.checks()):
            assert PASSWORD not in json.dumps(result.to_dict())
            results.setdefault(result.check, []).append(result.diagnosis)
    finally:
        await diagnostics.close()
    return results


def _get_verdicts(results: dict[str, list[Diagnosis]]) -> dict[str, list[Verdict]]:
    return {name: [diagnosis.verdict for diagnosis in diagnoses] for name, diagnoses in results.items()}


@pytest.mark.rules("G4", "G8")
async def test_healthy_database_passes(
    postgres18_ledger_dsns: dict[str, str],
) -> None:
    results = await _run_diagnostics(postgres18_ledger_dsns["writer"], postgres18_ledger_dsns["projector"])
    assert {verdict for diagnoses in _get_verdicts(results).values() for verdict in diagnoses} == {Verdict.GOOD}, (
        results
    )
    assert list(results) == [
        "database",
        "encoding",
        "migrations",
        "durability",
        "roles",
        "append-only",
        "unique keys",
        "database clock",
    ]
    assert [diagnosis.facts["owner"] for diagnosis in results["roles"]] == [False, False]


@pytest.mark.rules("G4")
async def test_g04_disabled_fsync_fails(postgres18_ledger_dsns: dict[str, str]) -> None:
    results = await _run_diagnostics(postgres18_ledger_dsns["writer"], durable=True)
    assert _get_verdicts(results)["durability"] == [Verdict.FAILURE]
    assert "fsync" in results["durability"][0].found
    assert results["append-only"][0].found == "skipped because the durability check failed"


@pytest.mark.rules("G8")
async def test_g08_superuser_login_warns(postgres18_ledger_dsns: dict[str, str]) -> None:
    (diagnosis,) = (await _run_diagnostics(postgres18_ledger_dsns["admin"]))["roles"]
    assert diagnosis.verdict is Verdict.WARNING
    assert diagnosis.facts["superuser"] is True


async def test_missing_writer_role_suggests_grant(
    postgres18_ledger_dsns: dict[str, str],
) -> None:
    (diagnosis,) = (await _run_diagnostics(postgres18_ledger_dsns["reader"]))["roles"]
    assert diagnosis.verdict is Verdict.FAILURE
    assert diagnosis.next_action == "as an administrator: GRANT ledger_writer TO ledger_reader"


@pytest.mark.rules("G8")
async def test_g08_disabled_trigger_names_table(postgres18_ledger_dsns: dict[str, str]) -> None:
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        await admin.execute("alter table ledger.event disable trigger all")
    (diagnosis,) = (await _run_diagnostics(postgres18_ledger_dsns["writer"]))["append-only"]
    assert diagnosis.verdict is Verdict.FAILURE
    assert diagnosis.facts["tables"] == ["event"]


@pytest.mark.rules("G7", "G8")
async def test_g07_missing_unique_keys_are_listed(postgres18_ledger_dsns: dict[str, str]) -> None:
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        await admin.execute("drop index ledger.event_one_success")
        await admin.execute("alter table ledger.plan_operation drop constraint plan_operation_pkey")
    checked = await _run_diagnostics(postgres18_ledger_dsns["writer"])
    (diagnosis,) = checked["unique keys"]
    assert diagnosis.verdict is Verdict.FAILURE
    assert [key["table"] for key in diagnosis.facts["keys"]] == ["event", "plan_operation"]
    assert "(2 in total)" in diagnosis.found
    assert "apply-ledger verify" in diagnosis.next_action
    assert _get_verdicts(checked)["append-only"] == [Verdict.GOOD]


@pytest.mark.rules("G1", "G11")
async def test_g01_non_utf8_encoding_fails(postgres18_server: PostgresServer, postgres18_empty_admin_dsn: str) -> None:
    name = f"t_{uuid.uuid4().hex[:16]}"
    async with connection_to(postgres18_empty_admin_dsn) as admin:
        await admin.execute(f"create database {name} encoding 'SQL_ASCII' locale 'C' template template0")
    try:
        checked = await _run_diagnostics(postgres18_server.dsn(name))
    finally:
        postgres18_server.drop_database(name)
    (diagnosis,) = checked["encoding"]
    assert (diagnosis.verdict, diagnosis.facts) == (Verdict.FAILURE, {"encoding": "SQL_ASCII"})
    assert "ENCODING 'UTF8'" in diagnosis.next_action
    assert checked["durability"][0].found == "skipped because the encoding check failed"


async def test_unmigrated_database_suggests_migrate(postgres18_empty_admin_dsn: str) -> None:
    results = await _run_diagnostics(postgres18_empty_admin_dsn)
    assert _get_verdicts(results)["migrations"] == [Verdict.FAILURE]
    assert "apply-ledger migrate" in results["migrations"][0].next_action
    assert _get_verdicts(results)["roles"] == [Verdict.SKIPPED]


async def test_unreachable_database_skips_other_checks() -> None:
    results = await _run_diagnostics("postgresql://writer:pw@127.0.0.1:1/nothing")
    assert _get_verdicts(results)["database"] == [Verdict.FAILURE]
    assert {diagnoses[0].found for name, diagnoses in results.items() if name != "database"} == {
        "skipped because the database check failed"
    }


@pytest.mark.rules("G8")
async def test_g08_altered_function_fails(postgres18_ledger_dsns: dict[str, str]) -> None:
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        await admin.execute("alter function ledger.append_v1 reset search_path")
    (diagnosis,) = (await _run_diagnostics(postgres18_ledger_dsns["writer"]))["append-only"]
    assert diagnosis.verdict is Verdict.FAILURE
    assert diagnosis.facts["functions"] == ["append_v1"]
