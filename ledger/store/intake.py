"""The record of Kafka messages that could not become a command (G10)."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from ledger.core.errors import Finding
from ledger.core.models import Sha256, View
from ledger.events.catalog import PlanRefused, new_event
from ledger.store.database import Session
from ledger.store.log import BindingRow


@dataclass(frozen=True, slots=True)
class MessageLocation:
    """The location of a Kafka message."""

    topic: str
    partition: int
    offset: int

    def __str__(self) -> str:
        return f"{self.topic}/{self.partition}/{self.offset}"


class RefusedMessage(View):
    """A Kafka message that was refused. Only a digest of its content is stored. `reason` has one finding per line."""

    topic: str
    partition: int
    offset: int
    digest: Sha256
    reason: str
    recorded_at: datetime


class IntakeQueries:
    """The methods of ``Ledger`` for refused messages."""

    _session: Session

    async def refuse_message(
        self, location: MessageLocation, *, digest: bytes, findings: Sequence[Finding], binding: BindingRow | None
    ) -> bool:
        """Record an invalid message and return whether the record is new.

        Args:
            location: The message's topic, partition and offset.
            digest: The SHA-256 of its body. The body is not stored.
            findings: The reasons for refusing it.
            binding: Its binding, if registered, which gets a ``plan.refused`` event. The event has no run ID, so that
                an untrusted message cannot end a run.
        """
        reason = "\n".join(str(finding) for finding in findings)
        message = (location.topic, location.partition, location.offset, digest, reason)
        if binding is None:
            return bool(await self._session.fetch_value("refuse_message", *message, None, None, None))
        # A topic that is created again reuses its offsets, so the event ID depends on the digest too.
        event = new_event(
            "plan.refused",
            PlanRefused(findings=list(findings)),
            url=binding.url,
            branch=binding.branch,
            key=f"{location}/{digest.hex()}",
        )
        return bool(
            await self._session.fetch_value("refuse_message", *message, binding.id, event.event_id, event.body.decode())
        )

    async def list_refused_messages(
        self, *, before: tuple[datetime, str, int, int] | None = None, limit: int
    ) -> list[RefusedMessage]:
        """Return refused messages, newest first. ``before`` is the time, topic, partition and offset of one."""
        rows = await self._session.fetch_all("refused_messages", *(before or (None, None, None, None)), limit)
        return [RefusedMessage(**row) for row in rows]

    async def get_message_refusal(self, location: MessageLocation, body: bytes | None = None) -> str | None:
        """Return the reasons why a message was refused, one per line, or None.

        Pass the message's ``body`` to ignore other messages that had this location before the topic was re-created.
        """
        digest = None if body is None else hashlib.sha256(body).digest()
        reason = await self._session.fetch_value(
            "message_refusal", location.topic, location.partition, location.offset, digest
        )
        return None if reason is None else str(reason)
