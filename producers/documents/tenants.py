"""Check that a document links a tenant's objects only to shared objects or to objects of the same tenant.

For example, a device of the tenant acme may be in a site that belongs to acme. The device must not be in another
tenant's site, or in a site without a tenant. The device may have any tag: tags have no tenant relationship, so they
count as shared.

Only the links that the document declares or affects are reported. Other links between tenants that already exist in
Infrahub are ignored.
"""

from collections.abc import Collection, Iterator

from ledger.core.errors import ConfigurationError, Finding
from ledger.core.schema import DestinationSchema, Relationship
from ledger.core.text import with_close_match
from producers.documents.graph import Graph
from producers.documents.model import InvalidDocumentError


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
            next_action="correct the setting tenant_relationship",
        )
    links: dict[str, set[str]] = {}
    for name, kind in kinds.items():
        for link in kind.relationships.values():
            if link.name == tenant or link.read_only:
                continue
            for peer in kinds.keys() & schema.concrete_kinds(link.peer):
                if (name in written or peer in written) and not _is_mirror(schema, link, peer):
                    links.setdefault(name, set()).add(link.name)
                    links.setdefault(peer, set())  # check_tenants treats an unlisted kind as shared.
    return links


def check_tenants(graph: Graph, tenant: str, links: dict[str, set[str]], deleted: Collection[str]) -> Iterator[Finding]:
    """Yield an error for each reference across tenants that the document declares or brings about.

    Args:
        graph: The destination after the document's operations.
        tenant: The name of the tenant relationship.
        links: The result of :func:`find_tenant_links`.
        deleted: The ids of the objects that the document deletes.
    """
    for holder in graph.find(kinds=links, fields={}):  # Every object of these kinds.
        own_tenants = set(graph.get(holder, tenant))
        if not own_tenants or holder in deleted:
            continue
        for name in sorted(links[graph.get_kind(holder).kind]):
            for peer in graph.get(holder, name):
                is_shared = graph.get_kind(peer).kind not in links
                if is_shared or peer in deleted or set(graph.get(peer, tenant)) == own_tenants:
                    continue
                if _is_caused_by_document(graph, holder, name, peer, tenant):
                    yield from _build_error(graph, holder, name, peer, tenant).findings


def _is_mirror(schema: DestinationSchema, link: Relationship, peer_kind: str) -> bool:
    """Return whether a relationship only lists its peers' references, as a site's ``devices`` does."""
    reverse = schema.find_reverse(link, peer_kind)
    return link.cardinality == "many" and reverse is not None and reverse.cardinality == "one"


def _is_caused_by_document(graph: Graph, holder: str, name: str, peer: str, tenant: str) -> bool:
    """Return whether the document declares a link, adds it from its other end, or gives either end another tenant."""
    if holder in graph.declared and name in graph.declared[holder].peers:
        return True
    if peer not in _get_observed(graph, holder, name):
        return True
    return any(set(graph.get(end, tenant)) != _get_observed(graph, end, tenant) for end in (holder, peer))


def _get_observed(graph: Graph, object_id: str, name: str) -> set[str]:
    node = graph.nodes.get(object_id)
    return {pointer.id for pointer in node.get_pointers(name)} if node else set()


def _build_error(graph: Graph, holder: str, name: str, peer: str, tenant: str) -> InvalidDocumentError:
    def describe_tenants(object_id: str) -> str:
        return " and ".join(map(graph.describe, graph.get(object_id, tenant))) or "no tenant"

    involved = (holder, peer, *graph.get(holder, tenant), *graph.get(peer, tenant))
    origin = next((graph.declared[end].origin for end in involved if end in graph.declared), "The document")
    return InvalidDocumentError(
        f"{origin}: the field {name} of {graph.describe(holder)} refers to {graph.describe(peer)}, which is outside "
        f"its tenant: the linked object belongs to {describe_tenants(peer)}, not to {describe_tenants(holder)}.",
        next_action="put both objects in the same tenant, or give each tenant its own copy",
    )
