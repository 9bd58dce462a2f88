"""Avoid reporting a name mismatch that was caused by a rename in the same run.

Before writing anything, the writer reads the names of the plan's objects from Infrahub. If a name in Infrahub differs
from the name in the plan, the write is normally flagged with a name mismatch in the object's history.

Suppose that a run renames the switch ``sw1`` to ``core1``, and then edits one of the switch's ports. The plan calls the
port ``core1 / eth0``. The writer read the name before the rename, and recorded ``sw1 / eth0``. Both names are correct,
so the history does not flag the write to the port.

This exception covers only the writes that follow a successful rename. It ends if the run is resumed, because the writer
then reads the names again. A real mismatch is still reported: if the plan had the wrong old name for the switch, the
history flags the rename itself.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ledger.plan.canonical import Identity, canonical_operation_id
from ledger.plan.describe import is_reference, is_same_name
from ledger.plan.records import observed_values
from ledger.projections.outcomes import Outcome
from ledger.projections.page import Transaction


class PeerUpdate(NamedTuple):
    """An applied update, with the values that it replaced. The positions are in the log of its run."""

    position: int
    resumed_position: int | None
    observed: Mapping[str, Any]

    def explains(self, position: int) -> bool:
        """Return whether this update was applied after the writer read the names, and before ``position``.

        A resumed run reads the names again.
        """
        return self.position < position and (self.resumed_position is None or position < self.resumed_position)


async def read_peer_updates(tx: Transaction, outcomes: Sequence[Outcome]) -> dict[str, PeerUpdate]:
    """Return the run's updates of the peers that are part of a mismatched name, by operation id."""
    operation_ids: set[str] = set()
    for outcome in outcomes:
        if outcome.check.found_names:
            operation_ids.update(_iter_update_ids(outcome.operation.identity))
    if not operation_ids:
        return {}
    first = outcomes[0]
    updates = {}
    for row in await tx.session.fetch_all(
        "fold_read_applied",
        binding_id=first.log_binding_id,
        run_id=first.run_id,
        plan_checksum=bytes.fromhex(first.checksum),
        operation_ids=sorted(operation_ids),
    ):
        observed = observed_values(json.loads(row["line"]))
        updates[row["operation_id"]] = PeerUpdate(row["position"], row["resumed_position"], observed)
    return updates


def is_explained_by_renames(outcome: Outcome, observed: Mapping[str, Any], updates: Mapping[str, PeerUpdate]) -> bool:
    """Return whether the writer found an object under the name that it had before the run renamed its peers.

    ``observed`` has the values that the update itself replaces, and ``updates`` is from :func:`read_peer_updates`.
    """
    found = outcome.check.found_names.get(outcome.operation.target)
    if found is None:
        return False
    position = outcome.branch_position or outcome.position
    return is_same_name(_undo_renames(outcome.operation.identity, observed, updates, position), found)


def _undo_renames(
    identity: Identity, observed: Mapping[str, Any], updates: Mapping[str, PeerUpdate], position: int
) -> Identity:
    former = dict(identity)
    for field, value in identity.items():
        if field in observed:
            former[field] = observed[field]
        elif is_reference(value):
            update = updates.get(_get_update_id(value))
            replaced = update.observed if update is not None and update.explains(position) else {}
            former[field] = {**value, "identity": _undo_renames(value["identity"], replaced, updates, position)}
    return former


def _iter_update_ids(identity: Identity) -> Iterator[str]:
    for peer in filter(is_reference, identity.values()):
        yield _get_update_id(peer)
        yield from _iter_update_ids(peer["identity"])


def _get_update_id(peer: Mapping[str, Any]) -> str:
    return canonical_operation_id("update", peer["peer_kind"], peer["identity"])
