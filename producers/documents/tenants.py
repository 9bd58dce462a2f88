"""Tenant isolation: an object of a tenant may refer only to objects of that tenant (S78, S79).

Kinds without the tenant relationship, such as tags, are shared by everyone.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from ledger.core.errors import ConfigurationError, Finding
from ledger.core.schema import DestinationSchema
from ledger.core.text import with_close_match
from producers.documents.graph import Graph
from producers.errors import PlanningError


class TenantIsolationError(PlanningError):
    """An object of a tenant refers to an object of another tenant, or of none."""


def find_tenant_links(schema: DestinationSchema, tenant: str, written: Collection[str]) -> dict[str, set[str]]:
    """Return the references to check when the ``written`` kinds change, for every kind at either of their ends.

    Raises:
        ConfigurationError: No kind has the relationship ``tenant``.
    """
    kinds = {name: kind for name, kind in schema.kinds.items() if kind.is_node and tenant in kind.relationships}
    if not kinds:
        hint = with_close_match(tenant, sorted({name for kind in schema.kinds.values() for name in kind.relationships}))
        raise ConfigurationError(
            f"No kind has the tenant relationship {hint}.",
            checked="destination.tenant_relationship",
            expected="a relationship of the destination's schema",
            found=tenant,
            next_action="correct the setting tenant_relationship",
        )
    links: dict[str, set[str]] = {}
    for name, kind in kinds.items():
        for link in (link for link in kind.relationships.values() if link.name != tenant and not link.read_only):
            for peer in kinds.keys() & schema.concrete_kinds(link.peer):
                reverse = schema.find_reverse(link, peer)
                # A site's list of devices only mirrors the references of those devices.
                is_mirror = link.cardinality == "many" and reverse is not None and reverse.cardinality == "one"
                if not is_mirror and (name in written or peer in written):
                    links.setdefault(name, set()).add(link.name)
                    links.setdefault(peer, set())
    return links


def check_tenants(graph: Graph, tenant: str, links: dict[str, set[str]], deleted: Collection[str]) -> Iterator[Finding]:
    """Yield an error for each reference across tenants that the document states or brings about."""
    for holder in graph.find(links, {}):
        own, item = set(graph.get(holder, tenant)), graph.declared.get(holder)
        for name in sorted(links[graph.get_kind(holder).kind]) if own and holder not in deleted else ():
            for peer in graph.get(holder, name):
                other = set(graph.get(peer, tenant))
                if other == own or graph.get_kind(peer).kind not in links or peer in deleted:
                    continue
                was_so = (own, other) == (_get_observed(graph, holder, tenant), _get_observed(graph, peer, tenant))
                if (item and name in item.peers) or not was_so or peer not in _get_observed(graph, holder, name):
                    yield from _build_error(graph, holder, name, peer, tenant).findings


def _get_observed(graph: Graph, object_id: str, name: str) -> set[str]:
    node = graph.nodes.get(object_id)
    return {pointer.id for pointer in node.get_pointers(name)} if node else set()


def _build_error(graph: Graph, holder: str, name: str, peer: str, tenant: str) -> TenantIsolationError:
    own, other = (" and ".join(map(graph.describe, graph.get(end, tenant))) or "no tenant" for end in (holder, peer))
    involved = (holder, peer, *graph.get(holder, tenant), *graph.get(peer, tenant))
    origin = next((graph.declared[end].origin for end in involved if end in graph.declared), "The document")
    return TenantIsolationError(
        f"{origin}: {graph.describe(holder)} refers in {name} to {graph.describe(peer)}, which is outside its tenant.",
        checked=f"field {name} of {graph.describe(holder)} ({origin})",
        expected=f"a peer of {own}",
        found=f"a peer of {other}",
        next_action="put both objects in the same tenant, or give each tenant its own copy",
    )
