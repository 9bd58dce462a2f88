"""With an approval rule on serial numbers, only a few switches change theirs without an approver.

A history takes far less than an hour, so all of its passes, confirmations and reverts share one allowance. The record
knows what Infrahub had before and after each of them, and what the approver was shown. It reads no event.
"""

from tests.simulations.fuzz.inventory import DEVICE
from tests.simulations.fuzz.nodes import Nodes
from tests.simulations.fuzz.reviews import Review

SERIAL = "serial_number"
SERIAL_RULE = f"{DEVICE}.{SERIAL}"


class SerialChanges:
    """The existing switches whose serial number the product has changed.

    Attributes:
        unapproved: The node ids of those that got a serial number which no approver had allowed.
    """

    def __init__(self) -> None:
        self.unapproved: set[str] = set()
        self._allowed: set[tuple[str, str | None]] = set()  # After a lost answer, only a later pass writes these.

    def note_approval(self, review: Review) -> None:
        """Record the decision of an approver. A confirmation, which anybody may give, is none."""
        for node_id, fields in review.updates.items():
            if SERIAL in fields:
                self._allowed.add((node_id, fields[SERIAL]))

    def note_writes(self, before: Nodes, after: Nodes) -> None:
        """Record what a step of the product has changed."""
        for node_id in before.keys() & after.keys():
            serial = after[node_id].values.get(SERIAL)
            if serial == before[node_id].values.get(SERIAL):
                continue
            if (node_id, serial) in self._allowed:
                self._allowed.remove((node_id, serial))
            else:
                self.unapproved.add(node_id)
