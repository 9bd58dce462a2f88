"""An intake process that kills itself after N messages, or never if N is 0. Arguments: ``SETTINGS DSN N``."""

from __future__ import annotations

import asyncio
import os
import signal
import sys

from consumers.intake.handler import MessageHandler, ReceivedMessage
from consumers.intake.settings import IntakeSettings
from ledger.store.ledger import Ledger
from tests.support.kafka.commit_topic import create_intake
from tests.support.ledgers.store import BINDING


async def main(settings: IntakeSettings, dsn: str, kill_after: int) -> None:
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        handler = MessageHandler(ledger, [BINDING])
        taken = 0

        async def take(message: ReceivedMessage) -> None:
            nonlocal taken
            await handler.handle(message)
            taken += 1
            if taken == kill_after:
                os.kill(os.getpid(), signal.SIGKILL)

        await create_intake(settings, take).run_until(asyncio.Event())


if __name__ == "__main__":
    asyncio.run(main(IntakeSettings.model_validate_json(sys.argv[1]), sys.argv[2], int(sys.argv[3])))
