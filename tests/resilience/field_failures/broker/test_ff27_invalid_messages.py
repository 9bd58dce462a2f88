"""FF27: an invalid message is recorded with its location and does not block the topic."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from typing import Any

import pytest

from consumers.intake.handler import MessageHandler, ReceivedMessage
from ledger.audit.verification.verify import verify_binding
from ledger.core.binding import DestinationBinding
from ledger.events.commit import PlanCommit, Policy
from ledger.kafka.commit_message import Message, encode_commit, encode_message_key
from ledger.store.ledger import Ledger
from ledger.store.records import MessageLocation, Receipt
from tests.support.kafka.commit_paths import parse_refusal_code
from tests.support.kafka.commit_topic import CommitTopic, RawMessage
from tests.support.ledgers.store import BINDING, assert_chain_intact, connection_to, is_run_open, make_commit

pytestmark = [pytest.mark.integration, pytest.mark.broker]

MARK = "a-word-of-the-payload"


def valid_commit(number: int) -> PlanCommit:
    return make_commit(f"20261129T1900-{number:08x}", f"{number:064x}")


def raw(commit: PlanCommit, **fields: Any) -> RawMessage:
    """Encode a commit with some body fields replaced. None removes a field."""
    message = encode_commit(commit)
    document = json.loads(message.value) | fields
    document = {name: value for name, value in document.items() if value is not None or name == "ledger_position"}
    return (message.key, json.dumps(document, sort_keys=True, separators=(",", ":")).encode(), message.headers)


def replace_headers(message: Message, **headers: str | None) -> RawMessage:
    """Copy a message with some headers replaced. None removes a header."""
    kept = [(name, value) for name, value in message.headers if name not in headers]
    return (message.key, message.value, [*kept, *((name, text.encode()) for name, text in headers.items() if text)])


BASE = encode_commit(valid_commit(99))
BAD: dict[str, tuple[str, RawMessage]] = {
    "no JSON": ("MessageNotJsonError", (BASE.key, f"{MARK}{{".encode(), BASE.headers)),
    "invalid UTF-8": ("MessageNotJsonError", (BASE.key, b'{"\xff":1}', BASE.headers)),
    "a byte order mark": ("MessageNotJsonError", (BASE.key, b"\xef\xbb\xbf" + BASE.value, BASE.headers)),
    "a key twice": ("MessageNotJsonError", (BASE.key, b'{"run_id":"a",' + BASE.value[1:], BASE.headers)),
    "nested without end": ("MessageNotJsonError", (BASE.key, b"[" * 100_000, BASE.headers)),
    "a list": ("InvalidCommitError", (BASE.key, b"[]", BASE.headers)),
    "no body": ("TombstoneMessageError", (BASE.key, None, BASE.headers)),
    "an empty body": ("MessageNotJsonError", (BASE.key, b"", BASE.headers)),
    "too long": ("MessageTooLargeError", (BASE.key, b" " * 300_000, BASE.headers)),
    "an unknown version": ("UnknownMessageVersionError", replace_headers(BASE, ce_type="apply-ledger.plan-commit.v2")),
    "other CloudEvents": ("UnknownMessageVersionError", replace_headers(BASE, ce_specversion="2.0")),
    "no version": ("MissingHeaderError", replace_headers(BASE, ce_type=None)),
    "two versions": ("MissingHeaderError", (BASE.key, BASE.value, [*BASE.headers, ("ce_type", b"x")])),
    "no run id": ("InvalidCommitError", raw(valid_commit(99), run_id=None)),
    "a count as text": ("InvalidCommitError", raw(valid_commit(99), operations_count="3")),
    "a field too many": ("InvalidCommitError", raw(valid_commit(99), **{MARK: MARK})),
    "another run's checksum": ("ContradictoryMessageError", raw(valid_commit(99), plan_checksum="e" * 64)),
    "another id": ("ContradictoryMessageError", replace_headers(BASE, ce_id="00000000-0000-4000-8000-000000000000")),
    "another key": ("ContradictoryMessageError", (b'["http://elsewhere:8000","main"]', BASE.value, BASE.headers)),
    "no key": ("ContradictoryMessageError", (None, BASE.value, BASE.headers)),
    "a path that leads out": ("CommitLocationError", raw(valid_commit(99), artifact="../netbox/run")),
    "an absolute path": ("CommitLocationError", raw(valid_commit(99), artifact="/etc")),
    "a URL": ("CommitLocationError", raw(valid_commit(99), artifact="https://elsewhere/plan")),
    "a position that no ledger has reached": ("UnknownPositionError", raw(valid_commit(99), ledger_position=10_000)),
}


def undeclared_message() -> RawMessage:
    binding = DestinationBinding(url="http://elsewhere.example:8000", branch="main")
    message = encode_commit(valid_commit(99).model_copy(update={"binding": binding}))
    return (message.key, message.value, message.headers)


async def refusals(dsns: dict[str, str]) -> list[Any]:
    async with connection_to(dsns["admin"]) as connection:
        return list(
            await connection.fetch(
                'select topic, partition, "offset", digest, reason from ledger.intake_refusal order by "offset"'
            )
        )


@pytest.mark.rules("G10", "G11")
async def test_ff27_invalid_messages_are_recorded_and_skipped(
    topic: CommitTopic,
    inbox: Ledger,
    postgres18_ledger_dsns: dict[str, str],
    capsys: pytest.CaptureFixture[str],
) -> None:
    bad = [*BAD.values(), ("UndeclaredBindingError", undeclared_message())]
    messages: list[Message | RawMessage] = []
    for number, (_, message) in enumerate(bad):
        messages += [message, encode_commit(valid_commit(number))]
    await topic.put(messages)
    handler = MessageHandler(inbox, [BINDING])

    await topic.consume_all(handler.handle)

    rows = await refusals(postgres18_ledger_dsns)
    assert [row["offset"] for row in rows] == [2 * number for number in range(len(bad))]
    assert [parse_refusal_code(row["reason"]) for row in rows] == [name for name, _ in bad]
    assert [row["digest"] for row in rows] == [hashlib.sha256(value or b"").digest() for _, (_, value, _) in bad]
    assert {(row["topic"], row["partition"]) for row in rows} == {(topic.name, 0)}
    binding_id = await inbox.register_binding(BINDING)
    assert [command.run_id for command in await inbox.list_open_commands(binding_id)] == [
        valid_commit(n).run_id for n in range(len(bad))
    ]
    assert MARK not in capsys.readouterr().out + "".join(row["reason"] for row in rows)


@pytest.mark.rules("G7", "G10")
async def test_ff27_redelivered_invalid_message_is_recorded_once(
    topic: CommitTopic, inbox: Ledger, postgres18_ledger_dsns: dict[str, str]
) -> None:
    taken = valid_commit(1)
    await topic.put([encode_commit(taken), raw(taken, plan_checksum="e" * 64), BAD["no JSON"][1]])
    handler = MessageHandler(inbox, [BINDING])

    for group in ("first", "second", "third"):
        await topic.consume_all(handler.handle, group=group)

    assert [row["offset"] for row in await refusals(postgres18_ledger_dsns)] == [1, 2]
    binding_id = await inbox.register_binding(BINDING)
    events = [event async for event in inbox.iter_events(binding_id)]
    assert [(event.kind, event.run_id) for event in events] == [
        ("plan.committed", taken.run_id),
        ("plan.refused", None),
        ("plan.refused", None),
    ]
    assert await is_run_open(inbox, binding_id, taken.run_id)
    assert await assert_chain_intact(inbox, binding_id) == 3
    assert (await verify_binding(inbox, BINDING)).is_intact


@pytest.mark.rules("G7", "G10")
async def test_ff27_conflicting_commit_is_refused_and_duplicate_ignored(
    topic: CommitTopic, inbox: Ledger, postgres18_ledger_dsns: dict[str, str]
) -> None:
    taken = valid_commit(1)
    other_policy = taken.model_copy(update={"policy": Policy(on_unknown="converge")})
    other_plan = make_commit(taken.run_id, "e" * 64)
    await topic.put_commits([taken, other_policy, other_plan, taken])

    await topic.consume_all(MessageHandler(inbox, [BINDING]).handle)

    rows = await refusals(postgres18_ledger_dsns)
    assert [(row["offset"], parse_refusal_code(row["reason"])) for row in rows] == [
        (1, "PolicyConflictError"),
        (2, "RunChecksumConflictError"),
    ]
    assert len(await inbox.list_open_commands(await inbox.register_binding(BINDING))) == 1


class Broken(Ledger):
    """A ledger that raises an unexpected error for one commit."""

    def __init__(self, whole: Ledger, at: str) -> None:
        super().__init__(whole._session)
        self._at = at

    async def submit_commit(self, binding_id: int, commit: PlanCommit) -> Receipt:
        if commit.run_id == self._at:
            raise ZeroDivisionError(MARK)
        return await super().submit_commit(binding_id, commit)


@pytest.mark.rules("G10")
async def test_ff27_internal_error_is_recorded_without_its_text(
    topic: CommitTopic, inbox: Ledger, postgres18_ledger_dsns: dict[str, str]
) -> None:
    await topic.put_commits([valid_commit(1), valid_commit(2), valid_commit(3)])

    await topic.consume_all(MessageHandler(Broken(inbox, valid_commit(2).run_id), [BINDING]).handle)

    (row,) = await refusals(postgres18_ledger_dsns)
    assert (row["offset"], parse_refusal_code(row["reason"])) == (1, "IntakeInternalError")
    assert MARK not in row["reason"]
    runs = [command.run_id for command in await inbox.list_open_commands(await inbox.register_binding(BINDING))]
    assert runs == [valid_commit(1).run_id, valid_commit(3).run_id]


@pytest.mark.rules("G8", "G10")
async def test_ff27_reused_offset_records_each_distinct_message(inbox: Ledger) -> None:
    handler = MessageHandler(inbox, [BINDING])
    place = MessageLocation("plan-commits", 0, 2**31 + 1)

    def message(value: bytes) -> ReceivedMessage:
        return ReceivedMessage(place, encode_message_key(BINDING), value, ())

    binding_id = await inbox.register_binding(BINDING)
    for body in (b"one", b"one", b"two", b"two", b"one"):
        assert await handler.handle(message(body)) is None
        assert hashlib.sha256(body).hexdigest() in (await inbox.get_message_refusal(place, body) or "")
    assert [event.kind async for event in inbox.iter_events(binding_id)] == ["plan.refused"] * 2
    assert await inbox.get_message_refusal(place, valid_commit(1).canonical_bytes()) is None


def test_ff27_cases_cover_every_message_error() -> None:
    from consumers.intake import errors
    from ledger.kafka import commit_message

    modules: Sequence[Any] = (errors, commit_message)
    refused = {
        value.code
        for module in modules
        for value in vars(module).values()
        if isinstance(value, type)
        and issubclass(value, commit_message.MessageRefusedError)
        and value is not commit_message.MessageRefusedError
    }
    shown = {name for name, _ in BAD.values()} | {"UndeclaredBindingError", "IntakeInternalError"}
    assert refused <= shown
