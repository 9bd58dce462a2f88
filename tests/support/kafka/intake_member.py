"""An intake process that a test can freeze while it holds fetched messages.

It prints ``holds N`` and waits for a line of input before it handles offset N. It also prints ``took N first|again``
for each message, ``commits N`` for each offset commit and ``done`` after each poll's records.
"""

from __future__ import annotations

import argparse
import asyncio
import signal
import sys
from collections.abc import Sequence
from typing import Any

from consumers.intake.consumer import Heartbeat, Intake
from consumers.intake.handler import MessageHandler, ReceivedMessage
from ledger.store.ledger import Ledger
from tests.support.kafka.commit_topic import CommitTopic
from tests.support.ledgers.store import BINDING

AT_ONCE = 5
FIRST, SECOND = "a-member", "b-member"
"""Client ids. The member that sorts first is assigned the only partition."""


class ReportingIntake(Intake):
    """Prints its offset commits and the end of each batch."""

    async def _process_records(self, *arguments: Any) -> None:
        await super()._process_records(*arguments)
        _report("done")

    async def _commit(self, consumer: Any, offsets: dict[Any, int]) -> None:
        _report(f"commits {max(offsets.values())}")
        await super()._commit(consumer, offsets)


def _report(what: str) -> None:
    print(what, flush=True)


async def serve(topic: CommitTopic, dsn: str, hold_at: int) -> None:
    """Read as a member of the topic's group until SIGTERM."""
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        handler = MessageHandler(ledger, [BINDING])

        async def store_batch(messages: Sequence[ReceivedMessage], heartbeat: Heartbeat) -> None:
            if messages[0].place.offset == hold_at:
                _report(f"holds {hold_at}")
                await asyncio.to_thread(sys.stdin.readline)
            receipts = await handler.handle_batch(messages, heartbeat=heartbeat)
            for message, receipt in zip(messages, receipts, strict=True):
                _report(f"took {message.place.offset} {'first' if receipt is not None and receipt.first else 'again'}")

        settings = topic.intake_settings(batch_size=AT_ONCE, client_id=FIRST)
        await ReportingIntake(settings, store_batch).run_until(stop)


def main() -> None:
    """Parse the arguments and run the intake."""
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("brokers", "topic", "dsn"):
        parser.add_argument(name)
    parser.add_argument("hold_at", type=int)
    args = parser.parse_args()
    asyncio.run(serve(CommitTopic(args.brokers, args.topic), args.dsn, args.hold_at))


if __name__ == "__main__":
    main()
