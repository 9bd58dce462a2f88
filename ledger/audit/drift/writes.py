"""Read the last write of each field, in a form so small that those of all objects fit into memory."""

import json
from collections import defaultdict
from collections.abc import Collection
from typing import Any, NamedTuple

from ledger.plan.kinds import KindRenames
from ledger.plan.sharing import ValuePool
from ledger.plan.values import is_blank
from ledger.store.history import ConfirmedWrite, Order
from ledger.store.ledger import Ledger


class LastWrite(NamedTuple):
    """The last confirmed write of a field. It lacks the value of an attribute, because the baseline has that.

    Attributes:
        repeats: The number of consecutive runs of the source that had to write this same value.
        is_blank: Whether it has left an attribute empty.
        peers: For a relationship, the written reference or list of references. Other writes share it.
        peer_ids: The node id of each of those peers, or None for a peer that is not known. None for an attribute.
    """

    order: Order
    run_id: str
    source: str
    repeats: int
    is_blank: bool = False
    peers: Any = None
    peer_ids: list[str | None] | None = None


async def read_last_writes(
    ledger: Ledger, binding_id: int, node_ids: Collection[str], renames: KindRenames, pool: ValuePool
) -> dict[str, dict[str, LastWrite]]:
    """Return the last confirmed writes by node id and field, without the peers that have been deleted since."""
    last: dict[str, dict[str, LastWrite]] = defaultdict(dict)
    decoder = _Decoder(renames, pool)
    for write in await ledger.history.list_confirmed_writes(binding_id, node_ids):
        fields = last[write.node_id]
        decoded = decoder.decode(write)
        if write.action != "unlink":
            fields[pool.share(write.field)] = decoded
        elif write.field in fields:
            # Keep the position, so that this end does not overtake a later write to the other end.
            fields[write.field] = fields[write.field]._replace(peers=decoded.peers, peer_ids=decoded.peer_ids)
    return last


class _Decoder:
    """Decodes writes. The attributes that one operation has written share a record."""

    def __init__(self, renames: KindRenames, pool: ValuePool) -> None:
        self._renames = renames
        self._pool = pool
        self._records: dict[tuple[Order, int, bool], LastWrite] = {}

    def decode(self, write: ConfirmedWrite) -> LastWrite:
        value = json.loads(write.new)
        if write.peer_ids is None:  # The field is an attribute.
            return self._get_record(write, is_blank=is_blank(value))
        if self._renames.names:
            value = self._renames.translate_peers(value)
        record = self._get_record(write, is_blank=False)
        return record._replace(peers=self._pool.share(value), peer_ids=self._pool.share(write.peer_ids))

    def _get_record(self, write: ConfirmedWrite, *, is_blank: bool) -> LastWrite:
        key = (write.order, write.repeats, is_blank)
        if key not in self._records:
            run_id = self._pool.share(write.run_id)
            source = self._pool.share(write.source)
            self._records[key] = LastWrite(write.order, run_id, source, write.repeats, is_blank)
        return self._records[key]
