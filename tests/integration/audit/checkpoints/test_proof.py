"""Creation and offline verification of proofs."""

from __future__ import annotations

import base64
import json
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from hypothesis import given, settings
from hypothesis import strategies as st

from ledger.audit.checkpoints.proof import prove_operation
from ledger.audit.checkpoints.proof_check import ProofReport, ProvenEvent, check_proof
from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.model.errors import (
    InvalidAuditFileError,
    NoCheckpointForProofError,
    NoTrustedKeyError,
    OperationNotProvableError,
)
from ledger.events.chain import event_hash
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import CREATED, DOUBTED, UPDATED
from tests.support.ledgers.recorded_runs import Recorder, make_plan

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))
RED = UPDATED.operations[0].operation_id


@pytest.fixture
async def ledger(scenario_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(scenario_dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


async def _make_proof(ledger: Ledger, run_id: str = "run-update", operation_id: str = RED) -> dict[str, Any]:
    row = (await ledger.list_bindings())[0]
    await publish_checkpoint(ledger, row, [KEY])
    return await prove_operation(ledger, (await ledger.list_bindings())[0], run_id, operation_id)


def _check(proof: dict[str, Any], *keys: SigningKey) -> ProofReport:
    return check_proof(json.dumps(proof).encode(), [key.public for key in keys or (KEY,)])


@pytest.mark.rules("G8", "G3")
async def test_g08_proof_shows_operation_and_actor(ledger: Ledger) -> None:
    report = _check(await _make_proof(ledger))
    assert report.findings == []
    facts = report.facts
    assert (facts["run_id"], facts["source"], facts["actor"], facts["reason"]) == (
        "run-update",
        "library",
        "bob",
        "colours of the year",
    )
    assert facts["operation"]["payload"]["description"] == "warm"
    assert [(outcome["kind"], outcome["attempt"]) for outcome in facts["outcomes"]] == [
        ("operation.unknown", 1),
        ("operation.applied", 2),
    ]
    assert facts["signed_by"] == ["tests"]
    assert any("no other event" in text for text in facts["not_proven"])


@pytest.mark.rules("G8", "G3")
async def test_g08_proof_names_who_resumed_run(ledger: Ledger, recording: Recorder) -> None:
    assert [resumption["by"] for resumption in _check(await _make_proof(ledger)).facts["resumptions"]] == ["eve"]
    plan = make_plan("run-renewed", creates=1, deletes=0)
    await recording.commit(plan)
    await recording.started(plan, by="on-call", reason="token renewed")
    await recording.outcome(plan, 0, "applied")
    await recording.ended(plan, "run.applied")
    proof = await _make_proof(recording.ledger, "run-renewed", plan.operations[0].operation_id)
    report = _check(proof)
    assert report.findings == []
    (resumption,) = report.facts["resumptions"]
    assert (resumption["by"], resumption["reason"]) == ("on-call", "token renewed")


async def test_proof_discloses_no_other_operation(ledger: Ledger) -> None:
    text = json.dumps(await _make_proof(ledger))
    assert "warm" in text
    for operation in (*CREATED.operations, *DOUBTED.operations, UPDATED.operations[1]):
        assert operation.operation_id not in text or operation.operation_id == RED
    assert "cold" not in text
    assert "blue" not in text


def _set(*path: Any, to: Any) -> Callable[[dict[str, Any]], None]:
    def edit(proof: dict[str, Any]) -> None:
        *parents, last = path
        node: Any = proof
        for step in parents:
            node = node[step]
        assert node[last] != to
        node[last] = to

    return edit


def _replace(*path: Any, old: str, new: str) -> Callable[[dict[str, Any]], None]:
    def edit(proof: dict[str, Any]) -> None:
        *parents, last = path
        node: Any = proof
        for step in parents:
            node = node[step]
        assert old in node[last]
        node[last] = node[last].replace(old, new)

    return edit


def _forge_body(body: Any) -> Callable[[dict[str, Any]], None]:
    """Replace the commit's body and recompute its hash."""

    def edit(proof: dict[str, Any]) -> None:
        event = proof["events"][0]
        event["body"] = json.dumps(body)
        event["hash"] = event_hash(ProvenEvent.model_validate_json(json.dumps(event)).to_event()).hex()

    return edit


_EDITS: dict[str, tuple[Callable[[dict[str, Any]], None], str]] = {
    "wrong value in the line": (_replace("operation", "line", old="warm", new="wart"), "ProofLineNotSealed"),
    "wrong ordinal": (_set("operation", "ordinal", to=1), "ProofLineNotSealed"),
    "wrong size of the plan": (_set("operation", "plan_size", to=3), "ProofLineNotSealed"),
    "empty path": (_set("operation", "path", to=[]), "ProofLineNotSealed"),
    "malformed path": (_set("operation", "path", to=["!"]), "ProofLineNotSealed"),
    "wrong actor": (_replace("events", 0, "body", old="bob", new="eve"), "ProofEventChanged"),
    "wrong outcome": (_set("events", 2, "kind", to="operation.failed"), "ProofEventChanged"),
    "wrong time": (_set("events", 1, "recorded_at", to="2020-01-01T00:00:00+00:00"), "ProofEventChanged"),
    "wrong position": (_set("events", 1, "position", to=2), "ProofEventNotCovered"),
    "wrong hash": (_set("events", 1, "hash", to="00" * 32), "ProofEventNotCovered"),
    "no hash": (_set("events", 1, "hash", to="zz"), "ProofEventInvalid"),
    "wrong path": (
        _set("events", 1, "path", to=[base64.b64encode(bytes(32)).decode()]),
        "ProofEventNotCovered",
    ),
    "no seal": (lambda proof: proof["events"].pop(), "ProofIncomplete"),
    "no commit": (lambda proof: proof["events"].pop(0), "ProofIncomplete"),
    "an outcome twice": (lambda proof: proof["events"].insert(2, proof["events"][2]), "ProofEventOutOfOrder"),
    "wrong order": (lambda proof: proof["events"].reverse(), "ProofEventOutOfOrder"),
    "about another operation": (_set("about", "operation_id", to="op_0000000000000000"), "ProofHeaderMismatch"),
    "about another run": (_set("about", "run_id", to="run-create"), "ProofHeaderMismatch"),
    "about another plan": (_set("about", "plan_checksum", to="0" * 64), "ProofHeaderMismatch"),
    "about more events": (_set("about", "events", to=99), "ProofHeaderMismatch"),
    "a commit that is a number": (_forge_body({"commit": 5}), "ProofEventInvalid"),
    "incomplete commit": (_forge_body({"commit": {"run_id": "run-update"}}), "ProofEventInvalid"),
    "an event of another kind": (_set("events", 1, "kind", to="run.started"), "ProofEventInvalid"),
    "wrong head": (lambda proof: _change_note_size(proof), "CheckpointNotSigned"),
}


def _change_note_size(proof: dict[str, Any]) -> None:
    lines = proof["checkpoint"].split("\n")
    lines[1] = str(int(lines[1]) + 1)
    proof["checkpoint"] = "\n".join(lines)


@pytest.mark.rules("G8")
async def test_g08_tampered_proof_is_rejected(ledger: Ledger) -> None:
    proof = await _make_proof(ledger)
    for name, (tamper, expected) in _EDITS.items():
        tampered = json.loads(json.dumps(proof))
        tamper(tampered)
        report = _check(tampered)
        assert expected in {finding.code for finding in report.findings}, name
        assert report.facts == {}, name
    other_key = SigningKey("tests", Ed25519PrivateKey.generate())
    assert [finding.code for finding in _check(proof, other_key).findings] == ["CheckpointNotSigned"]


_OTHER_TYPES: tuple[Any, ...] = (None, True, 0, -1, 2**70, 0.5, "", "\x00", "x" * 70, [], [[]], {}, {"a": {}})


def _iter_paths(value: Any, path: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Yield the path of every nested value."""
    steps = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for step, inner in steps:
        yield (*path, step)
        yield from _iter_paths(inner, (*path, step))


@pytest.mark.rules("G8", "G11")
@pytest.mark.slow
async def test_g11_fuzzed_proof_never_crashes_verification(ledger: Ledger) -> None:
    proof = await _make_proof(ledger)
    facts = _check(proof).facts
    paths = list(_iter_paths(proof))
    assert len(paths) > 80

    @settings(deadline=None, max_examples=400, derandomize=True, database=None)
    @given(st.sampled_from(paths), st.sampled_from(_OTHER_TYPES), st.booleans())
    def tamper(path: tuple[Any, ...], other: Any, rehash: bool) -> None:
        tampered = json.loads(json.dumps(proof))
        node = tampered
        for step in path[:-1]:
            node = node[step]
        node[path[-1]] = other
        if rehash:
            _rehash(tampered)
        try:
            report = _check(tampered)
        except InvalidAuditFileError:
            return
        assert report.findings or report.facts == facts
        if report.findings:
            assert report.facts == {}

    tamper()


def _rehash(proof: Any) -> None:
    """Recompute the hash of each event that is still well formed."""
    for event in proof["events"] if isinstance(proof["events"], list) else ():
        try:
            event["hash"] = event_hash(ProvenEvent.model_validate_json(json.dumps(event)).to_event()).hex()
        except (TypeError, ValueError):
            continue


@pytest.mark.rules("G8")
async def test_g08_parts_of_different_proofs_do_not_combine(ledger: Ledger) -> None:
    proof = await _make_proof(ledger)
    other = await prove_operation(
        ledger, (await ledger.list_bindings())[0], "run-update", UPDATED.operations[1].operation_id
    )
    mixed = {**proof, "operation": other["operation"]}
    assert {finding.code for finding in _check(mixed).findings} == {"ProofOperationMismatch", "ProofHeaderMismatch"}
    elsewhere = await prove_operation(
        ledger, (await ledger.list_bindings())[0], "run-create", CREATED.operations[0].operation_id
    )
    mixed = {**elsewhere, "events": [*elsewhere["events"][:-1], proof["events"][-1]]}
    assert "ProofPlanMismatch" in {finding.code for finding in _check(mixed).findings}


async def test_unprovable_operation_raises_error(ledger: Ledger) -> None:
    row = (await ledger.list_bindings())[0]
    with pytest.raises(NoCheckpointForProofError, match="checkpoint publish"):
        await prove_operation(ledger, row, "run-update", RED)
    with pytest.raises(OperationNotProvableError, match="stored plan"):
        await prove_operation(ledger, row, "run-9", RED)
    with pytest.raises(OperationNotProvableError, match="does not contain it"):
        await prove_operation(ledger, row, "run-update", "op_0")
    with pytest.raises(OperationNotProvableError, match="no outcome"):
        await prove_operation(ledger, row, "run-doubt", DOUBTED.operations[1].operation_id)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"{",
        b"[]",
        b'{"format":"apply-ledger-proof","version":1}',
        b"[" * 100_000,
        b"\xff",
        b'{"checkpoint":"\\ud800"}',
    ],
)
def test_malformed_proof_raises_error(data: bytes) -> None:
    with pytest.raises(InvalidAuditFileError, match="not an apply-ledger proof"):
        check_proof(data, [KEY.public])


async def test_proof_requires_trusted_key(ledger: Ledger) -> None:
    proof = json.dumps(await _make_proof(ledger)).encode()
    with pytest.raises(NoTrustedKeyError):
        check_proof(proof, [])
