"""Restore an object's ownership when a run is reverted.

For example, a NetBox run took over the serial number of ``sw1`` from a spreadsheet. The revert writes the old value
back. That write alone would leave NetBox as the owner, because the revert runs under NetBox's source name. The revert's
plan therefore records the earlier owners in a ``Restoration``, and :func:`restore_owners` returns the field to the
spreadsheet.

All functions modify their ``owned`` argument in place.
"""

from collections.abc import Collection, Container

from ledger.ownership.releases import add_values
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.claims import Claim, Restoration


def restore_owners(
    owned: ObjectOwnership, source: str, earlier: Restoration, *, is_new: bool, was_claimant: bool = False
) -> None:
    """Return the fields that ``source`` owns to their earlier owners, and restore the object's orphan status.

    Call this after ``set_claim`` has applied the revert's claim. If the revert takes a field back from another source,
    ``set_claim`` handles that as a forced conflict.

    Args:
        owned: The object's ownership.
        source: The source of the reverted run.
        earlier: The ownership before the reverted run.
        is_new: Whether the revert has recreated the object. If so, its creator and former ids are restored too.
        was_claimant: Whether the source mapped the object until the revert.
    """
    for field, owner in earlier.owners.items():
        is_still_claimed = owned.claims.get(owner, Claim()).get(field) is not None
        if owned.owners.get(field) == source and is_still_claimed:
            owned.owners[field] = owner
            owned.set_choice(field, None)  # Otherwise, the next pass would write the chosen value again.
    if earlier.always_restores_orphan or is_new:
        if not owned.claimants:
            owned.orphan_of = earlier.orphan_of
    elif was_claimant and source not in owned.claimants:
        _undo_mapping(owned, source, earlier.orphan_of, earlier.dropped_by or ())
    if is_new:
        # If the delete had to wait, these fields are unstated, so set_claim() has not given them an owner.
        for field in owned.claims.get(source, Claim()).fields:
            owned.owners.setdefault(field, source)
        owned.created_by, owned.former_ids = earlier.created_by, earlier.former_ids


def _undo_mapping(owned: ObjectOwnership, source: str, orphan_of: str | None, dropped_by: Collection[str]) -> None:
    """Undo the adoption of the object by ``source``, allowing for other sources that have dropped it since."""
    if source not in dropped_by:
        owned.dropped_rows.pop(source, None)
    if owned.claimants:
        return
    dropped_since = sorted(owned.dropped_rows.keys() - set(dropped_by))
    if owned.created_by in dropped_since:
        owned.orphan_of = owned.created_by
    elif dropped_since:
        owned.orphan_of = dropped_since[0]
    else:
        owned.orphan_of = orphan_of


def restore_released(
    owned: ObjectOwnership, source: str, supplied: Claim, recreated: Container[str], *, is_new: bool
) -> None:
    """Record the values that a revert has restored as released by ``source``, unless the source still claims them.

    ``recreated`` contains the ids of the nodes that the revert has recreated. ``is_new`` is true if this object is one
    of those nodes.
    """
    # No claim contains the new id of a recreated peer, so the links to that peer are not in the baseline yet.
    baseline = owned.get_baseline()
    for field, peer_id in supplied.links.items():
        if peer_id in recreated and (is_new or baseline.links.get(field) is None):
            baseline.links[field] = peer_id
    for field, peer_ids in supplied.peers.items():
        baseline.change_peers(field, added=[peer_id for peer_id in peer_ids if peer_id in recreated])

    claim = owned.claims.get(source)
    if is_new and claim is not None:  # The restored claim still contains the old ids of its peers.
        links = {field: supplied.links.get(field, peer_id) for field, peer_id in claim.links.items()}
        owned.claims[source] = claim.model_copy(update={"links": links})

    owned.released[source] = add_values(supplied, owned.released.get(source, Claim()))
    owned.set_baseline(baseline)


def restore_enrichments(owned: ObjectOwnership, deleted: ObjectOwnership) -> None:
    """Copy the ``update_only`` claims of a deleted object to the object that a revert has recreated.

    A revert restores only the claim of its own source. Without this step, the other sources' values would have no
    owner, and the next blank from the reverted source would erase them.
    """
    baseline = owned.get_baseline()
    restored = {source: claim for source, claim in deleted.claims.items() if claim.update_only}
    owned.claims = restored | owned.claims
    for field, owner in deleted.owners.items():
        if owner in restored and owned.claims[owner].get(field) is not None:
            owned.owners[field] = owner
    # A field can still be unowned if its owner's claim was not ``update_only`` and has not been restored.
    for source in sorted(restored):
        for field in owned.claims[source].fields:
            owned.owners.setdefault(field, source)
    owned.set_baseline(baseline)
