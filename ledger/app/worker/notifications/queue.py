"""Decide which message a recipient is sent next, and when to give one up.

Apprise does not say why a message has failed. A service that refuses one message for good looks like a service that is
down. Only a later message can tell the two apart:

    09:00:00  Message A fails, and is tried again twice.
    09:00:18  Message B is sent ahead of A. In an outage, B fails too, and both stay queued.
              If B arrives, the service works, and A has been *overtaken*.
    09:00:42  A gets one more attempt, because an outage may have ended just before B. If it fails, it is given up.
"""

from itertools import takewhile

from ledger.app.worker.notifications.outbox import Delivery, Notification, Outbox

FAILURES_BEFORE_OVERTAKING = 3
"""Until a message has failed this often, later ones wait. A short outage therefore keeps the order."""


class RecipientQueue:
    """The messages of an outbox that one recipient still waits for. Its methods change that outbox.

    Args:
        key: The key of the recipient.
    """

    def __init__(self, outbox: Outbox, key: str) -> None:
        self._key = key
        self.messages = [message for message in outbox.pending if not message.is_finished(key)]

    def get_oldest(self) -> Notification | None:
        """Return the message whose turn it is, or None if there is none."""
        return self.messages[0] if self.messages else None

    def find_overtaker(self) -> Notification | None:
        """Return a later message to send ahead of an oldest one that keeps failing, or None if there is none."""
        if not self.messages or self._get_delivery(self.messages[0]).failures < FAILURES_BEFORE_OVERTAKING:
            return None
        candidates = []
        open_failures: list[Notification] = []
        for message in self.messages:
            is_early_recovery = any(message.may_end(failure) for failure in open_failures)
            if message is not self.messages[0] and not is_early_recovery:
                candidates.append(message)
            if message.severity == "failure":
                open_failures.append(message)
        # The later messages take turns, because the service may refuse some of them too.
        return min(candidates, key=lambda message: self._get_delivery(message).failures, default=None)

    def record_success(self, message: Notification) -> None:
        """Record that a message has arrived."""
        # Two messages can be equal, as when a sync fails twice in the same way.
        earlier = list(takewhile(lambda other: other is not message, self.messages))
        if earlier:
            self._update_delivery(earlier[0], is_overtaken=True)
        # A failure that has overtaken a recovery is sent again in its turn, so that the last word is the true one.
        if not any(recovery.may_end(message) for recovery in earlier):
            self._update_delivery(message, is_finished=True)

    def record_failure(self, message: Notification) -> bool:
        """Record a failed attempt, and return whether the message is given up."""
        delivery = self._get_delivery(message)
        self._update_delivery(message, failures=delivery.failures + 1, is_finished=delivery.is_overtaken)
        return delivery.is_overtaken

    def _get_delivery(self, message: Notification) -> Delivery:
        return message.deliveries.get(self._key, Delivery())

    def _update_delivery(self, message: Notification, **changes: int | bool) -> None:
        message.deliveries[self._key] = self._get_delivery(message).model_copy(update=changes)
