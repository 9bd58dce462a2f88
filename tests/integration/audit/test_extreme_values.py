"""Every reader handles the most extreme values that a plan or a commit can contain."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pyarrow.parquet as pq
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.app.tokens import Role
from ledger.audit.checkpoints.proof import encode_proof, prove_operation
from ledger.audit.checkpoints.proof_check import check_proof
from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.export.verifier import verify_export
from ledger.audit.export.writer import export_binding
from ledger.audit.history.lookup import list_known_kinds
from ledger.audit.history.objects import load_history
from ledger.audit.history.state import iter_states
from ledger.audit.verification.verify import verify_binding
from ledger.plan.canonical import MAX_INTEGER_DIGITS, MAX_VALUE_NESTING, object_key
from ledger.store.ledger import Ledger
from ledger.store.projections import ProjectionStore
from tests.support.ledgers.audit_scenario import TAG, make_covered_plan
from tests.support.ledgers.recorded_runs import Recorder, copy_scenario, make_commit, make_plan
from tests.support.plans.operations import create
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import BASE, served
from tests.support.web.visitors import visitor

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))
HUGE = 10**MAX_INTEGER_DIGITS - 1
VALUES = {
    "integers": [2**70, HUGE, -HUGE],
    "floats": [1.7976931348623157e308, 5e-324],
    "text": "\u2028\x7f\U0010ffff\\u0000",
    "nested": json.loads("[" * (MAX_VALUE_NESTING - 1) + "]" * (MAX_VALUE_NESTING - 1)),
    "not_a_reference": {"identity": 1, "peer_kind": []},
}
IDENTITIES = {tier: {"kind": "not a kind", "name": "tag", "number": tier} for tier in (2**63 - 1, 2**70, HUGE)}
PLAN = make_covered_plan(
    "run-extreme",
    "netbox",
    [
        create(TAG, identity, identity | VALUES).model_copy(update={"tier": tier})
        for tier, identity in IDENTITIES.items()
    ],
)


async def record_extreme_values(recording: Recorder) -> None:
    await recording.whole_run(PLAN)
    # A commit is recorded before admission compares it with its plan.
    changes = {"operations_count": HUGE, "format_version": -HUGE, "committed_at": "not a time"}
    for run_id in ("run-refused", "run-pending"):
        commit = make_commit(make_plan(run_id)).model_copy(update=changes)
        await recording.ledger.submit_commit(recording.binding_id, commit)
    await recording.refused(make_plan("run-refused"))
    await publish_checkpoint(recording.ledger, (await recording.ledger.list_bindings())[0], [KEY])


@pytest.fixture
def dsns(postgres18_server: PostgresServer) -> Iterator[dict[str, str]]:
    yield from copy_scenario(postgres18_server, record_extreme_values)


@pytest.mark.rules("G8")
async def test_g08_export_stores_null_for_integers_beyond_int64(dsns: dict[str, str], tmp_path: Path) -> None:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as ledger:
        await export_binding(ledger, (await ledger.list_bindings())[0], tmp_path)
    assert (await verify_export(tmp_path, [KEY.public])).findings == ()
    assert pq.read_table(tmp_path / "operations.parquet")["tier"].to_pylist() == [2**63 - 1, None, None]
    assert pq.read_table(tmp_path / "runs.parquet")["operations_count"].to_pylist() == [3, None, None]
    assert (tmp_path / "plans" / PLAN.checksum / "operations.jsonl").read_bytes() == b"".join(PLAN.lines)


async def test_audits_return_exact_values(dsns: dict[str, str]) -> None:
    async with await ProjectionStore.open(dsns["projector"], allow_unsafe_fsync=True) as store:
        await store.catch_up()
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as ledger:
        (row,) = await ledger.list_bindings()
        assert (await verify_binding(ledger, row.binding)).findings == ()
        assert await list_known_kinds(ledger, [row]) == [TAG]
        states = [state.fields async for state in iter_states(ledger, row, until=row.head_position)]
        for operation in PLAN.operations:
            assert operation.payload in states
            history = await load_history(ledger, row, TAG, operation.identity)
            assert history is not None
            assert history.assertions[0].fields == operation.payload
            proof = await prove_operation(ledger, row, PLAN.run_id, operation.operation_id)
            assert check_proof(encode_proof(proof), [KEY.public]).facts["operation"] == operation.record()


async def test_api_and_dashboard_serve_extreme_values(dsns: dict[str, str]) -> None:
    object_path = f"/bindings/1/objects/{object_key(TAG, IDENTITIES[HUGE]).hex()}"
    runs = [f"/bindings/1/runs/{run_id}" for run_id in (PLAN.run_id, "run-refused", "run-pending")]
    shared = ["/runs", "/bindings/1", "/bindings/1/events", *runs, f"{runs[0]}/operations", f"{runs[0]}/operations/2"]
    endpoints = [*shared, f"{object_path}/history", f"{object_path}/blame", "/bindings/1/state", "/bindings/1/inbox"]
    endpoints += [f"{run}/summary" for run in runs]
    async with served(dsns) as site, site.client() as client, visitor(site, Role.OPERATOR) as browser:
        responses = [await client.get(BASE + path) for path in endpoints] + [await client.get("/metrics")]
        responses += [await browser.get(path) for path in (*shared, "/", "/inbox", object_path)]
    assert {response.url.path: response.status_code for response in responses if response.status_code != 200} == {}
