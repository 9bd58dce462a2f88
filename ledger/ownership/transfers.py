"""Apply the commands ``ownership transfer`` and ``ownership release`` to one object.

For example, after the sync ``sheet`` is renamed to ``assets``, a transfer makes ``assets`` the owner of every field
that ``sheet`` owned. The public functions modify their ``owned`` argument in place.
"""

from collections.abc import Collection

from ledger.events.bodies.policy import Precedence
from ledger.ownership.releases import add_values
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.claims import Claim


def transfer_claim(owned: ObjectOwnership, source: str, to: str, *, issuers: Collection[str] = ()) -> None:
    """Transfer everything recorded for ``source`` to the source ``to``, whose value wins if both state a field.

    ``issuers`` are the systems from which ``to`` already has row ids (see ``Claim.issuer``). If there are any, row ids
    from other systems are discarded, because ``to`` may use the same ids for different objects.
    """
    baseline = owned.get_baseline()
    if source in owned.claims:
        old = owned.claims.pop(source)
        if issuers and old.issuer not in issuers:
            old = old.model_copy(update={"rows": {}, "issuer": None})
        owned.claims[to] = _merge_claims(old, owned.claims.get(to, old))
    if source in owned.released:
        owned.released[to] = add_values(owned.released.pop(source), owned.released.get(to, Claim()))
    dropped = owned.dropped_rows.pop(source, None)
    if dropped is not None and (not issuers or dropped.issuer in issuers):
        owned.dropped_rows.setdefault(to, dropped)
    if to in owned.claimants:
        owned.dropped_rows.pop(to, None)
    owned.owners = {field: to if owner == source else owner for field, owner in owned.owners.items()}
    for field, choice in owned.choices.items():
        owned.set_choice(field, choice.transfer(source, to))
    if owned.created_by == source:
        owned.created_by = to
    if owned.orphan_of == source:
        owned.orphan_of = to
    owned.set_baseline(baseline)


def retract_claim(owned: ObjectOwnership, source: str, precedence: Precedence) -> None:
    """Remove a source's claim and forget the values that it supplied, so that other sources may clear them."""
    owned.set_claim(source, None, precedence, retracted=owned.get_supplied(source))
    for field, choice in owned.choices.items():
        owned.set_choice(field, choice.without(source))


def _merge_claims(old: Claim, new: Claim) -> Claim:
    mapped = old if new.identity is None else new
    both = add_values(old.stated, new.stated)
    stated = Claim(
        identity=mapped.identity,
        rows=mapped.rows,
        issuer=mapped.issuer,
        update_only=old.update_only and new.update_only,
        row_keys=sorted({*old.row_keys, *new.row_keys}) if mapped.identity is None else [],
        values=both.values,
        links=both.links,
        peers=both.peers,
        unmapped=old.unmapped | new.unmapped,
    )
    return stated.add_unstated(add_values(old, new))
