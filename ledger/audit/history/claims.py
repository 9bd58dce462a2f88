"""Prepare each source's value of a field for display.

For example, a spreadsheet and a discovery tool have different serial numbers for ``sw1``. The spreadsheet synced first,
so it owns the field, and the discovery tool has an open conflict::

    source     value   status
    sheet      "SN1"   owner
    discovery  "SN2"   open

The data comes from the ledger's *claims*, which record the values that each source last gave an object. Claims include
values that lost a conflict and were never written to Infrahub.

For display, the node ids of linked objects are replaced with names. As in a plan review, a value is masked if the
field's name suggests a secret.
"""

from collections.abc import Collection, Iterable, Mapping, Set
from datetime import datetime
from typing import Any, Literal

from pydantic import Field

from ledger.core.models import View
from ledger.core.principal import Principal
from ledger.events.bodies.policy import Precedence
from ledger.ownership.rules import ConflictStatus, ObjectOwnership
from ledger.ownership.unconfirmed import collect_unconfirmed
from ledger.plan.claims import Claim
from ledger.plan.describe import mask_value
from ledger.store.history import END_OF_LOG, Node
from ledger.store.ledger import Ledger

ClaimStatus = Literal["owner", "agrees", "merged", "silent"] | ConflictStatus
OwnerReason = Literal["first", "precedence", "taken"]

STATUS_LABELS: Mapping[ClaimStatus, str] = {
    "owner": "owner",
    "agrees": "agrees",
    "merged": "merged",
    "silent": "silent",
    "open": "open conflict",
    "overruled": "overruled",
    "prevails": "prevails on its next run",
    "chosen": "prevails on its next run",
}
REASON_LABELS: Mapping[OwnerReason, str] = {
    "first": "owner, came first",
    "precedence": "owner by precedence",
    "taken": "owner, took it over",
}
UNCONFIRMED_ADVICE = (
    "To clear such a value, remove it in Infrahub, or make its source supply the row with that field blank."
)


class FieldClaim(View):
    """What one source says about a field."""

    source: str
    value: Any = Field(description="The source's value. It is masked if the field's name suggests a secret.")
    peer_ids: list[str] | None = Field(description="The node ID of each linked object in `value`.")
    status: ClaimStatus = Field(
        description="The status of the source's value. `merged`: the field is a list of links, to which several "
        "sources can contribute. `silent`: the source no longer supplies the value. `open`: the value "
        "is in an unresolved conflict. `overruled`: the value lost a conflict. `prevails`: the value "
        "won because of the `precedence` setting. `chosen`: a person chose the value."
    )
    update_only: bool = Field(
        description="Whether the source only adds values to the object, and never creates or deletes it."
    )
    chooser: Principal | None = Field(default=None, description="Who has resolved a conflict in favour of this source.")


class UnconfirmedValue(View):
    """A value, a link or some peers of a list that no source states any more."""

    field: str
    source: str = Field(description="The source that supplied the value.")
    value: Any = Field(
        description="The value that the source last supplied. It is masked if the field's name suggests a secret."
    )
    peer_ids: list[str] | None = Field(description="The node ID of each linked object in `value`.")
    since: datetime | None = Field(
        description="The time since which no source has supplied the value. Null if this branch inherited the "
        "value from the default branch."
    )


async def describe_unconfirmed(
    ledger: Ledger, binding_id: int, objects: Mapping[str, ObjectOwnership], nodes: Mapping[str, Node], at: int
) -> dict[str, list[UnconfirmedValue]]:
    """Return the unconfirmed values of some objects at a position, by node id. ``nodes`` has their peers by id.

    An orphan is reported as a whole, so a single link to one is left out if its source has dropped that orphan. The
    ``connector`` of a port is an example, once the cable's row is gone. ``count_unconfirmed_values`` counts alike.
    """
    unconfirmed = {node_id: collect_unconfirmed(owned) for node_id, owned in objects.items()}
    linked_ids: set[str] = set()
    for by_source in unconfirmed.values():
        for claim in by_source.values():
            linked_ids.update(claim.links.values())
    linked = await ledger.ownership.read_at(binding_id, at, linked_ids)
    dropped_by = {peer_id: set(peer.dropped_rows) for peer_id, peer in linked.items() if peer.orphan_of}

    times = await ledger.ownership.read_unconfirmed_times(binding_id, objects.keys(), at)
    described = {}
    for node_id, by_source in unconfirmed.items():
        values = []
        for source, claim in by_source.items():
            for field in claim.all_fields:
                if field in claim.links and source in dropped_by.get(claim.links[field], ()):
                    continue
                value, peer_ids = _describe_value(claim, field, nodes)
                masked, since = mask_value(field, value), times.get((node_id, field))
                values.append(
                    UnconfirmedValue(field=field, source=source, value=masked, peer_ids=peer_ids, since=since)
                )
        described[node_id] = sorted(values, key=lambda item: item.field)
    return described


def describe_claims(
    owned: ObjectOwnership, field: str, precedence: Precedence, nodes: Mapping[str, Node]
) -> list[FieldClaim]:
    """Return the claims on a field: the owner's, and then the others by source. ``nodes`` has the peers by id."""
    conflicts = {conflict.source: conflict for conflict in owned.iter_conflicts() if conflict.field == field}
    described = []
    for source, claim in sorted(owned.claims.items()):
        value, peer_ids = _describe_value(claim, field, nodes)
        if value is None:
            continue

        status: ClaimStatus
        if source == owned.owners.get(field):
            status = "owner"
        elif field in claim.unstated:
            status = "silent"
        elif field in claim.peers:
            status = "merged"
        elif field not in owned.owners:  # The owner has released the field.
            is_overruled = owned.is_overruled_while_unowned(source, field, claim.get(field), precedence)
            status = "overruled" if is_overruled else "prevails"
        elif source in conflicts:
            status = conflicts[source].get_status(owned.kind, precedence)
        else:
            status = "agrees"
        choice = owned.choices.get(field)
        chooser = choice.chooser if choice and choice.source == source and status != "overruled" else None
        masked = mask_value(field, value)
        described.append(
            FieldClaim(
                source=source,
                value=masked,
                peer_ids=peer_ids,
                status=status,
                update_only=claim.update_only,
                chooser=chooser,
            )
        )
    return sorted(described, key=lambda item: item.status != "owner")


def _describe_value(claim: Claim, field: str, nodes: Mapping[str, Node]) -> tuple[Any, list[str] | None]:
    """Return the value of a field with the names of its peers, and their node ids if it is a relationship."""
    if field in claim.links:
        return describe_peer(claim.links[field], nodes), [claim.links[field]]
    if field in claim.peers:
        return [describe_peer(peer_id, nodes) for peer_id in claim.peers[field]], claim.peers[field]
    return claim.get(field), None


def describe_peer(node_id: str, nodes: Mapping[str, Node]) -> Any:
    """Return a reference to a peer, or its node id if ``nodes`` does not have its name."""
    node = nodes.get(node_id)
    return node_id if node is None else {"identity": node.identity, "peer_kind": node.kind}


def explain_owner(
    owned: ObjectOwnership, field: str, precedence: Precedence, taken_fields: Collection[str]
) -> OwnerReason | None:
    """Return why the owner of a field has won, or None if no other source has a value for it."""
    owner = owned.owners.get(field)
    rivals = [source for source, claim in owned.claims.items() if source != owner and claim.get(field) is not None]
    if owner is None or not rivals:
        return None
    if all(precedence.outranks(owner, rival, owned.kind, field) for rival in rivals):
        return "precedence"
    return "taken" if field in taken_fields else "first"


def label_claim(claim: FieldClaim, reason: OwnerReason | None = None) -> str:
    """Return what became of a claim, such as "owner by precedence" or "overruled"."""
    if claim.chooser is not None:
        return f"{STATUS_LABELS[claim.status]}, chosen by {claim.chooser}"
    return REASON_LABELS[reason] if reason and claim.status == "owner" else STATUS_LABELS[claim.status]


async def read_claimed_nodes(
    ledger: Ledger, binding_id: int, objects: Mapping[str, ObjectOwnership]
) -> dict[str, Node]:
    """Return some objects and the peers in their claims, by node id. Those without a recorded name are left out."""
    return await read_named_nodes(ledger, binding_id, {*objects, *_list_peers(objects.values())})


async def read_named_nodes(ledger: Ledger, binding_id: int, node_ids: Set[str]) -> dict[str, Node]:
    """Return those of some nodes that have a recorded name, by node id."""
    nodes = {node.key: node for node in await ledger.history.list_nodes([binding_id], node_ids)}
    # A branch has names only for the nodes that its own runs have touched.
    base = await ledger.ownership.read_base(binding_id, END_OF_LOG)
    if base is not None and base.binding_id is not None:
        inherited = await ledger.history.list_nodes([base.binding_id], node_ids - nodes.keys())
        nodes |= {node.key: node for node in inherited}
    return nodes


def _list_peers(objects: Iterable[ObjectOwnership]) -> list[str]:
    peer_ids = []
    for owned in objects:
        for claim in (*owned.claims.values(), *owned.released.values()):
            peer_ids += claim.list_peers()
    return peer_ids
