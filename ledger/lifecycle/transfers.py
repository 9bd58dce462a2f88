"""The transfers of a log, which tell what has become of a source's name.

Suppose that an approver rejects a change of ``cmdb`` at position 10. At 20, ``cmdb`` is transferred to ``netbox``, and
at 30 that is transferred to ``netbox-prod``. The *names* of the rejection are then all three, and its *successor* is
the last. What a new source called ``cmdb`` does after 20 stays its own.

A rejection applies to all of its names, because the old sync may run once more. Only the successor can withdraw it.

A transfer also moves claims, baselines, released values, grace periods and missed nodes to the new name. Confirmed
settings and caches do not move, so the first pass reads in full and its deletes are held. The operator must update
precedence, scopes and tokens. History keeps the name that made each write.

A transfer is refused while a request is waiting or a proposal is open, because those plans claim objects under the old
name and cannot be changed (G1).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple


class RecordedTransfer(NamedTuple):
    """An ``ownership.transferred`` that has a recipient. That of a merged branch has the position of the merge."""

    position: int
    source: str
    recipient: str


@dataclass(frozen=True, slots=True)
class TransferHistory:
    """Some transfers of a destination, oldest first."""

    transfers: Sequence[RecordedTransfer] = ()

    def since(self, position: int) -> TransferHistory:
        """Return the transfers after a position."""
        return TransferHistory([transfer for transfer in self.transfers if transfer.position > position])

    def list_names(self, source: str) -> list[str]:
        """Return the name of a source, followed by those to which it has passed in turn."""
        names = [source]
        for transfer in self.transfers:
            if transfer.source == names[-1]:
                names.append(transfer.recipient)
        return names

    def get_successor(self, source: str) -> str:
        """Return the last name to which a source has passed, or else its own."""
        return self.list_names(source)[-1]

    def list_former_names(self, source: str) -> list[str]:
        """Return the other names that have passed to a source, directly or not, the most recent first."""
        names = [source]
        for transfer in reversed(self.transfers):
            if transfer.recipient in names and transfer.source not in names:
                names.append(transfer.source)
        return names[1:]
