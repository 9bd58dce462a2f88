"""Track ownership transfers, in which one source takes over everything that another source owns.

Suppose that an approver rejects a change from the source ``cmdb``. Later, ``cmdb`` is transferred to ``netbox``, and
then ``netbox`` is transferred to ``netbox-prod``. The rejection now applies to all three source names, because a sync
may still run under an old name.

The last source in the chain, ``netbox-prod``, is called the *successor*. Only a sync of the successor can end the
rejection by withdrawing the rejected change. A missing row or column does not withdraw a rejected value or create. If a
new source later reuses the name ``cmdb``, its changes are not affected by the earlier transfers.

A transfer moves the following records to the receiving source:

- the values that the old source supplies (claims), and the values that it has given up (released values)
- the last synced values, which are used to detect manual edits (baselines)
- the waiting times before objects are deleted (grace periods)
- the objects that came from rows whose ids have disappeared from the source (missed nodes)

Caches do not move, so the first sync after a transfer reads all data again. The ledger's record of the source's
settings does not move either. The first sync therefore cannot rule out that objects are missing only because the
settings changed, so its deletes wait for approval. The operator must update the source's name in precedence rules,
scopes and API tokens. The history still shows each write under its original source name.

A transfer is refused while a plan of the old source is waiting for approval or has an open Proposed Change. Such a plan
assigns ownership to the old source name, and a committed plan cannot be modified (G1).
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple


class RecordedTransfer(NamedTuple):
    """An ``ownership.transferred`` that has a recipient.

    A transfer on a merged branch has the position of the merge.
    """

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
        """Return the name of a source, followed by the recipient of each successive transfer."""
        names = [source]
        for transfer in self.transfers:
            if transfer.source == names[-1]:
                names.append(transfer.recipient)
        return names

    def get_successor(self, source: str) -> str:
        """Return the final recipient of a source's transfers, or the source itself if it was never transferred."""
        return self.list_names(source)[-1]

    def list_former_names(self, source: str) -> list[str]:
        """Return the sources that were transferred to a source, directly or indirectly, the most recent first."""
        names = [source]
        for transfer in reversed(self.transfers):
            if transfer.recipient in names and transfer.source not in names:
                names.append(transfer.source)
        return names[1:]
