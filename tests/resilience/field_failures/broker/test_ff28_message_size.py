"""FF28: commit messages stay small, and oversized ones are refused before sending."""

from __future__ import annotations

from pathlib import Path

import pytest

from consumers.intake.handler import MessageHandler
from ledger.events.commit import MAX_REASON_BYTES
from ledger.kafka.commit_message import MAX_MESSAGE_BYTES, MessageTooLargeError, encode_commit
from ledger.store.ledger import Ledger
from producers.runs.publish import CommitPublisher, CommitRejectedError
from tests.support.kafka.commit_topic import CommitTopic
from tests.support.ledgers.store import make_commit
from tests.support.plans.committed import BINDING, commit_of, in_order, save, tag

pytestmark = [pytest.mark.integration, pytest.mark.broker]


@pytest.mark.parametrize("plan", ["20,000 operations", "one operation with 2 MiB of text"])
async def test_ff28_large_plan_has_small_message(plan: str, topic: CommitTopic, inbox: Ledger, tmp_path: Path) -> None:
    many = [tag(f"tag-{number}") for number in range(20_000)]
    operations = in_order([tag("big", description="x" * 2 * 1024 * 1024)]) if plan.startswith("one") else many
    run_dir = save(tmp_path, "20261129T1900-0a1b2c3d", operations)
    commit = commit_of(tmp_path, run_dir)

    async with CommitPublisher(topic.publish_settings) as publisher:
        place = await publisher.publish(commit)
    await topic.consume_all(MessageHandler(inbox, [BINDING]).handle)

    assert (place.topic, place.offset) == (topic.name, 0)
    assert len(encode_commit(commit).value) < 4096
    assert await inbox.get_run_commit(await inbox.register_binding(BINDING), commit.run_id) == commit


@pytest.mark.rules("G11")
@pytest.mark.parametrize(("field", "limit"), [("reason", MAX_REASON_BYTES), ("actor", 1024)])
async def test_ff28_oversized_text_is_refused_before_sending(field: str, limit: int, topic: CommitTopic) -> None:
    async with CommitPublisher(topic.publish_settings) as publisher:
        await publisher.publish(make_commit(**{field: "x" * limit}))
        with pytest.raises(MessageTooLargeError, match=f"the field {field} .*at most {limit:,} bytes"):
            await publisher.publish(make_commit(**{field: "é" * (limit // 2 + 1)}))
        with pytest.raises(MessageTooLargeError, match=f"{MAX_MESSAGE_BYTES:,} bytes"):
            await publisher.publish(make_commit(artifact="x" * MAX_MESSAGE_BYTES))

        assert await topic.get_end_offset() == 1
        await publisher.publish(make_commit())
    assert await topic.get_end_offset() == 2


async def test_ff28_largest_valid_commit_is_accepted(topic: CommitTopic, inbox: Ledger) -> None:
    """The limits of the inbox, the event and the broker are all at least as large."""
    longest = make_commit(reason="\x01" * MAX_REASON_BYTES, actor="a" * 1024, traceparent="0" * 200)
    with pytest.raises(MessageTooLargeError):  # six bytes for each control character
        encode_commit(longest)
    fits = make_commit(reason='"' * MAX_REASON_BYTES, actor='"' * 1024)

    async with CommitPublisher(topic.publish_settings) as publisher:
        await publisher.publish(fits)
    await topic.consume_all(MessageHandler(inbox, [fits.binding]).handle)

    assert await inbox.get_run_commit(await inbox.register_binding(fits.binding), fits.run_id) == fits


async def test_ff28_publisher_recovers_after_broker_rejection(topic: CommitTopic) -> None:
    """A rejected batch leaves a gap in the producer's sequence, so the producer must be replaced."""
    nowhere = topic.publish_settings.model_copy(update={"topic": "no-such-topic", "request_timeout": 2.0})
    async with CommitPublisher(nowhere) as publisher:
        with pytest.raises(CommitRejectedError, match="nothing was published"):
            await publisher.publish(make_commit())
    await topic.set_max_message_size(1000)
    async with CommitPublisher(topic.publish_settings) as publisher:
        with pytest.raises(CommitRejectedError, match="MessageSizeTooLargeError"):
            await publisher.publish(make_commit(reason="x" * 2000))
        await topic.set_max_message_size(500_000)
        assert (await publisher.publish(make_commit())).offset == 0
