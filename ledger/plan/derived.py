"""What Infrahub derives from an object, and what therefore goes with it (ADR 0030).

When Infrahub renders the configuration of the device sw1, it stores an *artifact* whose ``object`` is sw1, and puts all
that the template has read into a *query group*. When it runs a generator for sw1, it stores a *generator instance*.
Nobody owns these, and they come and go in the background.

The cascade of sw1 lists its artifacts and instances, so that the review and the ledger show them. Whatever judges or
compares a cascade leaves them out, with :func:`omit_derived`. An artifact that is deleted while its object stays, for
example with its definition, is an object like any other.
"""

from __future__ import annotations

from collections.abc import Sequence, Set

from ledger.plan.model import RemovedObject

GENERATOR_INSTANCE = "CoreGeneratorInstance"
DERIVED_KINDS = frozenset({"CoreArtifact", GENERATOR_INSTANCE})

OBJECT_FIELD = "object"
"""The relationship that leads from a derived object to the one that it is derived from."""


def find_derived(cascade: Sequence[RemovedObject]) -> set[str]:
    """Return the ids of the members of a cascade that are derived from another member. The first is never one."""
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
