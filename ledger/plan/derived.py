"""Identify the records that Infrahub generates for an object and that are deleted together with the object (ADR 0030).

When Infrahub renders the configuration of device sw1, it stores the result as an *artifact* that links to sw1. It also
adds every object that the template read to a *query group*. When Infrahub runs a generator for sw1, it stores a
*generator instance*. No source owns these records, and Infrahub creates and removes them in the background.

The *cascade* of a delete lists all objects that the delete removes. The cascade of sw1 includes its artifacts and
generator instances, so that they appear in the review and in the ledger. These records can change at any time, so
:func:`omit_derived` filters them out before a cascade is checked or compared.

An artifact can also be deleted while its device remains, for example when the artifact's definition is deleted. In that
case, the artifact is treated as an ordinary object.
"""

from collections.abc import Sequence, Set

from ledger.plan.model import RemovedObject

GENERATOR_INSTANCE = "CoreGeneratorInstance"
DERIVED_KINDS = frozenset({"CoreArtifact", GENERATOR_INSTANCE})

OBJECT_FIELD = "object"
"""The relationship that leads from a derived object to the one that it is derived from."""


def find_derived(cascade: Sequence[RemovedObject]) -> set[str]:
    """Return the ids of the cascade's members that are derived from another member, excluding the first member."""
    ordinary_ids = {item.id for index, item in enumerate(cascade) if index == 0 or item.kind not in DERIVED_KINDS}
    derived_ids = set()
    for item in cascade:
        goes_with_object = not ordinary_ids.isdisjoint(item.links.get(OBJECT_FIELD, ()))
        if goes_with_object and item.id not in ordinary_ids:
            derived_ids.add(item.id)
    return derived_ids


def omit_derived(cascade: Sequence[RemovedObject]) -> list[RemovedObject]:
    """Return a cascade as it would be if Infrahub had never rendered or generated anything for its members."""
    derived_ids = find_derived(cascade)
    return [_omit_derived_links(item, derived_ids) for item in cascade if item.id not in derived_ids]


def is_query_membership(field: str, peer_kind: str) -> bool:
    """Return whether a link only records that Infrahub has read an object for an artifact or a generator."""
    return field in ("member_of_groups", "subscriber_of_groups") and peer_kind == "CoreGraphQLQueryGroup"


def _omit_derived_links(item: RemovedObject, derived_ids: Set[str]) -> RemovedObject:
    links: dict[str, dict[str, str]] = {}
    for field, peers in item.links.items():
        for peer_id, peer_kind in peers.items():
            if peer_id not in derived_ids and not is_query_membership(field, peer_kind):
                links.setdefault(field, {})[peer_id] = peer_kind
    return item if links == item.links else item.model_copy(update={"links": links})
