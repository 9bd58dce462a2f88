"""Read what Infrahub records about the origin of an object's values, and the templates that may have supplied them.

Suppose that device sw1 and its port eth0 were created from a template. Infrahub reports the copied values as the
objects' own, and records their origin only in part:

* The device links to its template in ``object_template``. The port has no such link.
* Each copied attribute has the device's or the port's template as its ``source``. A copied link has no source.
* A number or a link that was allocated from the template's resource pool has that pool as its ``source``.
* The ``source`` of an attribute stays when a person changes the value afterwards.

``ledger.ownership.origins`` draws the conclusions. No value of the object is read here, so passwords are covered too.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import batched
from typing import Any, NamedTuple

import structlog

from ledger.core.schema import POOL_SUFFIX, PROFILE_PREFIX, TEMPLATE_FIELD, TEMPLATE_PREFIX, DestinationSchema, Kind
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.nodes import READ_BATCH_SIZE, NodeLookup, NodeReader, ObservedObject
from ledger.infrahub.queries import get_edges, get_id, is_link_from_profile

_log = structlog.get_logger(__name__)


class SelectedFields(NamedTuple):
    """Some fields of one object."""

    kind: str
    node_id: str
    names: Collection[str]


class ValueMetadata(NamedTuple):
    """What Infrahub records about one attribute or one link.

    Attributes:
        is_inherited: Whether it is a default or comes from a profile.
        source_id: The node that Infrahub names as its ``source``.
        is_updated: Whether the attribute was written after its object was created. A link is replaced instead.
    """

    is_inherited: bool = False
    source_id: str | None = None
    is_updated: bool = False


@dataclass(frozen=True, slots=True)
class ObjectMetadata:
    """What Infrahub records about some fields of an object.

    Attributes:
        attributes: The records of attributes, by name.
        links: The records of links, by relationship and peer id.
        templates: The templates from which the object was created, with their present values and links.
    """

    attributes: Mapping[str, ValueMetadata] = field(default_factory=dict)
    links: Mapping[tuple[str, str], ValueMetadata] = field(default_factory=dict)
    templates: Sequence[ObservedObject] = ()


async def fetch_metadata(
    gateway: InfrahubGateway, reader: NodeReader, schema: DestinationSchema, selected: Iterable[SelectedFields]
) -> dict[str, ObjectMetadata]:
    """Return the metadata of objects by node id. A kind that has neither templates nor profiles needs no request."""
    by_kind: dict[str, list[SelectedFields]] = defaultdict(list)
    for item in selected:
        if schema.node(TEMPLATE_PREFIX + item.kind) or schema.node(PROFILE_PREFIX + item.kind):
            by_kind[item.kind].append(item)

    metadata: dict[str, ObjectMetadata] = {}
    for kind, items in by_kind.items():
        try:
            metadata |= await _fetch_kind(gateway, reader, schema, kind, items)
        except DestinationUnavailableError:
            raise
        except DestinationReadError as error:  # The token may not view templates. A person is then asked.
            _log.warning("values from templates count as manual edits", kind=kind, error=str(error))
    return metadata


async def _fetch_kind(
    gateway: InfrahubGateway, reader: NodeReader, schema: DestinationSchema, kind: str, items: Sequence[SelectedFields]
) -> dict[str, ObjectMetadata]:
    metadata: dict[str, ObjectMetadata] = {}
    template_ids: dict[str, set[str]] = {}
    for batch in batched(items, READ_BATCH_SIZE, strict=False):
        query = _MetadataQuery(schema, kind, {name for item in batch for name in item.names})
        variables = {"ids": [item.node_id for item in batch]}
        async with gateway.fetch(query.text, variables, f"the {kind} objects") as data:
            for edge in get_edges(data[kind]):
                node_id = get_id(edge["node"])
                metadata[node_id] = query.parse(edge)
                template_ids[node_id] = _list_template_ids(edge["node"], metadata[node_id])

    templates = await _read_templates(reader, schema, kind, set().union(*template_ids.values()))
    for node_id, ids in template_ids.items():
        own_templates = [templates[template_id] for template_id in sorted(ids) if template_id in templates]
        metadata[node_id] = replace(metadata[node_id], templates=own_templates)
    return metadata


class _MetadataQuery:
    """The query for some fields of a kind. A ``source`` is slow to read, so it is selected only where it can matter."""

    def __init__(self, schema: DestinationSchema, kind_name: str, names: set[str]) -> None:
        self._kind = schema.kinds[kind_name]
        template = schema.node(TEMPLATE_PREFIX + kind_name)
        self._has_templates = template is not None

        attributes = names & self._kind.attributes.keys()
        link_names = schema.find_profile_links(kind_name)
        if template is not None:
            attributes |= _list_key_attributes(self._kind)  # A component's name leads to its template.
            link_names |= {name for name in names if name + POOL_SUFFIX in template.relationships}
        self._attributes = sorted(attributes)
        self._links = sorted(link_names & names & self._kind.relationships.keys())

    @property
    def text(self) -> str:
        """The query for the objects whose ids are in ``$ids``."""
        properties = "is_default is_from_profile"
        if self._has_templates:
            properties += " updated_at source { id }"
        selections = ["id", *(f"{name} {{ {properties} }}" for name in self._attributes)]
        for name in self._links:
            link = "node { id } properties { source { id __typename } }"
            is_single = self._kind.relationships[name].cardinality == "one"
            selections.append(f"{name} {{ {link} }}" if is_single else f"{name} {{ edges {{ {link} }} }}")
        if TEMPLATE_FIELD in self._kind.relationships:
            selections.append(f"{TEMPLATE_FIELD} {{ node {{ id }} }}")
        edges = f"edges {{ node {{ {' '.join(selections)} }} node_metadata {{ created_at }} }}"
        return f"query Metadata($ids: [ID!]!) {{ {self._kind.kind}(ids: $ids) {{ {edges} }} }}"

    def parse(self, edge: Mapping[str, Any]) -> ObjectMetadata:
        """Return the metadata of one object, without its templates."""
        node, created_at = edge["node"], edge["node_metadata"]["created_at"]
        attributes = {}
        for name in self._attributes:
            attribute = node[name]
            attributes[name] = ValueMetadata(
                is_inherited=bool(attribute["is_default"] or attribute["is_from_profile"]),
                source_id=_get_source_id(attribute),
                is_updated=created_at is None or attribute.get("updated_at") != created_at,
            )
        links = {}
        for name in self._links:
            is_single = self._kind.relationships[name].cardinality == "one"
            for link in [node[name]] if is_single else get_edges(node[name]):
                if link["node"] is not None:
                    source_id = _get_source_id(link["properties"] or {})
                    links[name, get_id(link["node"])] = ValueMetadata(is_link_from_profile(link), source_id)
        return ObjectMetadata(attributes, links)


def _list_key_attributes(kind: Kind) -> set[str]:
    names: set[str] = set()
    for key in (kind.human_friendly_id, *kind.uniqueness_constraints):
        names.update(path.field for path in key)
    return names & kind.attributes.keys()


def _get_source_id(properties: Mapping[str, Any]) -> str | None:
    source = properties.get("source")
    return None if source is None else get_id(source)


def _list_template_ids(node: Mapping[str, Any], metadata: ObjectMetadata) -> set[str]:
    """Return the ids that may be those of an object's templates. Any other source, such as an account, is not found."""
    if TEMPLATE_FIELD in node and node[TEMPLATE_FIELD]["node"] is not None:
        return {get_id(node[TEMPLATE_FIELD]["node"])}
    return {attribute.source_id for attribute in metadata.attributes.values() if attribute.source_id}


async def _read_templates(
    reader: NodeReader, schema: DestinationSchema, kind: str, ids: Collection[str]
) -> dict[str, ObservedObject]:
    """Return templates with the fields that an object can get from them, but not the long list of all such objects."""
    template = schema.node(TEMPLATE_PREFIX + kind)
    if template is None:
        return {}
    names = list(template.attributes)
    for name, relationship in template.relationships.items():
        if relationship.kind in ("Attribute", "Generic", "Parent", "Profile"):
            names.append(name)
    return await NodeLookup(reader, schema).read((template.kind, template_id, names) for template_id in sorted(ids))
