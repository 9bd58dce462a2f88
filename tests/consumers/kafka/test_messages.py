"""What the intake accepts as a commit, and what it records about everything else. No broker is needed."""

import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consumers.intake import Intake
from ledger.core.binding import DestinationBinding
from ledger.core.errors import RefusalError
from ledger.events.commit import MAX_REASON_BYTES, commit_id
from ledger.kafka.messages import Message, decode_commit, encode_commit, encode_key
from ledger.kafka.settings import KafkaSettings
from ledger.store.inbox import MessageLocation
from ledger.store.ledger import Ledger
from tests.support.ledgers.store import BINDING, make_commit

SECRET = "canary-in-a-message"
VALID = encode_commit(make_commit())
LOCATION = MessageLocation("commits", 0, 7)
UNDECLARED = DestinationBinding(url="http://elsewhere.example", branch="main")


def edit_body(**changes: Any) -> Message:
    return replace(VALID, value=json.dumps(json.loads(VALID.value or b"") | changes).encode())


INVALID = {
    "tombstone": replace(VALID, value=None),
    "not JSON": replace(VALID, value=SECRET.encode()),
    "deep nesting": replace(VALID, value=b"[" * 100_000),
    "too large": replace(VALID, value=b" " * 300_000),
    "no headers": replace(VALID, headers=[]),
    "next version": replace(VALID, headers=[("ce_type", b"apply-ledger.plan-commit.v2")]),
    "key of another destination": replace(VALID, key=encode_commit(make_commit(binding=UNDECLARED)).key),
    "unknown field": edit_body(**{SECRET: 1}),
    "claimed approval": edit_body(approved_by="grace"),
    "waived approval": edit_body(policy={"require_approval": "never"}),
    "wrong type": edit_body(operations_count=SECRET),
    "lone surrogate": edit_body(reason="\ud800"),
    "long reason": edit_body(reason="x" * (MAX_REASON_BYTES + 1)),
    "forged id": edit_body(run_id="another"),
    "invalid URL": edit_body(binding={"url": f"ftp://{SECRET}", "branch": "main"}),
    "parent folder": edit_body(artifact=f"../{SECRET}"),
    "absolute path": edit_body(artifact=f"/{SECRET}"),
    "artifact URL": edit_body(artifact=f"s3://{SECRET}/run"),
}


def test_commit_survives_encoding_but_cannot_vouch_for_its_actor() -> None:
    forged = make_commit(authenticated=True, proof="sign_in", via="0" * 16, subject="issuer#ada")
    assert decode_commit(encode_commit(forged)) == make_commit(proof="claim")


@pytest.mark.rules("G10", "G11", "G12")
@pytest.mark.parametrize("message", INVALID.values(), ids=INVALID)
def test_invalid_message_is_explained_without_being_quoted(message: Message) -> None:
    with pytest.raises(RefusalError) as refused:
        decode_commit(message)
    (finding,) = refused.value.findings
    assert all((finding.checked, finding.expected, finding.found, finding.next_action))
    assert SECRET not in str(finding)


@pytest.mark.rules("G10")
@given(st.binary())
def test_arbitrary_bytes_are_refused(body: bytes) -> None:
    with pytest.raises(RefusalError):
        decode_commit(replace(VALID, value=body))


def test_long_reason_is_refused_before_it_is_published() -> None:
    with pytest.raises(RefusalError, match="Shorten the reason"):
        encode_commit(make_commit(reason="x" * (MAX_REASON_BYTES + 1)))


async def list_event_kinds(ledger: Ledger) -> list[str]:
    return [event.kind async for event in ledger.events.iter_all(await ledger.bindings.register(BINDING))]


@pytest.mark.rules("G7", "G10")
async def test_redelivered_messages_are_recorded_once_with_their_origin(ledger: Ledger) -> None:
    intake = Intake(KafkaSettings(), ledger, BINDING.same_as)
    conflicting = encode_commit(make_commit(checksum="e" * 64))
    for _ in range(2):
        await intake.handle(VALID, MessageLocation("commits", 0, 6))
        await intake.handle(conflicting, LOCATION)

    assert await list_event_kinds(ledger) == ["plan.committed", "plan.refused"]
    assert str(LOCATION) in (await ledger.inbox.get_message_refusal(LOCATION) or "")


@pytest.mark.rules("G10")
async def test_commit_for_an_undeclared_destination_is_refused(ledger: Ledger) -> None:
    await Intake(KafkaSettings(), ledger, BINDING.same_as).handle(
        encode_commit(make_commit(binding=UNDECLARED)), LOCATION
    )

    assert "is not declared" in (await ledger.inbox.get_message_refusal(LOCATION) or "")
    assert await ledger.bindings.get(UNDECLARED) is None


@pytest.mark.rules("G10", "G12")
async def test_internal_error_refuses_the_message_without_its_text(
    ledger: Ledger, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_message: Message) -> None:
        raise KeyError(SECRET)

    monkeypatch.setattr("consumers.intake.decode_commit", fail)
    await Intake(KafkaSettings(), ledger, BINDING.same_as).handle(VALID, LOCATION)

    reason = await ledger.inbox.get_message_refusal(LOCATION) or ""
    assert "KeyError" in reason
    assert SECRET not in reason


@pytest.mark.slow
@pytest.mark.rules("G10")
async def test_hostile_fields_stop_neither_the_intake_nor_the_projections(ledger: Ledger) -> None:
    texts = ["", "*", "a\0b", "\\u0000", "\x1b[2J\n", "\x7f" * 200_000, "".join(map(str, range(9000)))]
    names = ("actor", "reason", "committed_at", "traceparent", "artifact", "config_version", "branch")
    edits: list[dict[str, Any]] = [{name: text} for name in names for text in texts]
    edits += [{name: 10**400} for name in ("format_version", "operations_count", "ledger_position")]
    intake = Intake(KafkaSettings(), ledger, lambda binding: binding.url == BINDING.url)
    for offset, edit in enumerate(edits):
        binding, run_id = BINDING.with_branch(edit.pop("branch", BINDING.branch)), f"run-{offset}"
        ids = {"run_id": run_id, "commit_id": commit_id(run_id, make_commit().plan_checksum)}
        message = replace(edit_body(**ids, **edit, binding=binding.model_dump()), key=encode_key(binding))
        await intake.handle(message, MessageLocation("commits", 0, offset))

    await ledger.projections.catch_up()
    rows = await ledger.bindings.list_all()
    commands = [command for row in rows for command in await ledger.inbox.list_open_commands(row.id)]
    assert len(commands) + await ledger.workers.count_refused_messages() == len(edits)
    assert set((await ledger.projections.get_lags()).values()) == {0}
    assert [row.branch for row in rows] == [BINDING.branch]


@pytest.mark.rules("G10")
async def test_planner_does_not_wait_for_the_projection_of_a_refused_message(
    ledger: Ledger, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.store.ownership.PROJECTOR_TIMEOUT", 0)
    binding_id = await ledger.bindings.register(BINDING)
    await Intake(KafkaSettings(), ledger, BINDING.same_as).handle(INVALID["tombstone"], LOCATION)
    async with await Ledger.open(private_dsns["reader"], allow_unsafe_fsync=True) as reader:
        await reader.ownership.wait_until_current(binding_id)
    assert await ledger.projections.get_lags() == {binding_id: 1}
