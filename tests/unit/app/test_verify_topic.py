"""``verify_topic`` judges only the selected bindings."""

from __future__ import annotations

from collections.abc import Callable
from unittest.mock import MagicMock

import pytest

from ledger.app.audit.service import Audit, NothingToVerifyError
from ledger.kafka.event_message import encode_event
from ledger.store.records import MessageLocation
from tests.support.ledgers.events import EventLog


@pytest.mark.rules("G8")
async def test_g08_filter_excludes_breaks_of_other_bindings(monkeypatch: pytest.MonkeyPatch) -> None:
    log = EventLog()
    log.commit(1)
    valid = log.events[0]

    async def read_topic(_settings: object, feed: Callable[..., None], **_: object) -> None:
        for offset, message in enumerate(map(encode_event, [valid, valid._replace(branch="forged")])):
            feed(MessageLocation("events", 0, offset), message.key, message.value, message.headers)

    monkeypatch.setattr("consumers.relay.topic_reader.read_topic", read_topic)
    audit = Audit(MagicMock())
    assert not (await audit.verify_topic()).is_intact
    assert not (await audit.verify_topic(branch="forged")).is_intact
    assert (await audit.verify_topic(url=valid.url, branch=valid.branch)).is_intact
    with pytest.raises(NothingToVerifyError):
        await audit.verify_topic(branch="missing")
