"""Find the links that Infrahub would copy from a template.

Suppose that a template of LAGs lists the port eth0 as a member. A LAG that is created from it then changes eth0,
although its create names only the template. The templates of its components can have such links too.
"""

from collections.abc import Callable, Container
from typing import NamedTuple

from ledger.core.schema import TEMPLATE_PREFIX, DestinationSchema
from ledger.infrahub.nodes import NodeLookup, PeerPointer, get_pointers

IsProtected = Callable[[str, str], bool]
"""Takes a kind and a relationship, and returns whether its peers matter."""


class CopiedLink(NamedTuple):
    """A peer that a new object of ``kind`` gets in its relationship ``field``."""

    kind: str
    field: str
    peer: PeerPointer


class TemplateLinks:
    """Reads the protected links of templates. Errors from the reader propagate."""

    def __init__(self, schema: DestinationSchema, lookup: NodeLookup, is_protected: IsProtected) -> None:
        self._schema = schema
        self._lookup = lookup
        self._is_protected = is_protected
        self._can_copy: dict[str, bool] = {}

    def can_copy(self, kind: str) -> bool:
        """Return whether the schema allows a protected link in a kind's template, or in those of its components."""
        if kind not in self._can_copy:
            kinds = {kind, *self._schema.find_component_kinds([kind])}
            self._can_copy[kind] = any(map(self._list_protected_fields, kinds))
        return self._can_copy[kind]

    async def read(self, kind: str, template_id: str, given: Container[str]) -> list[CopiedLink]:
        """Return the protected links that a create would copy. Its ``given`` fields replace those of the template."""
        copied = []
        seen = {template_id}
        level = [PeerPointer(TEMPLATE_PREFIX + kind, template_id)]
        while level:
            templates = await self._lookup.read(
                (template.kind, template.id, self._list_fields(template.kind)) for template in level
            )
            level = []
            for template in templates.values():
                copy_kind = template.kind.removeprefix(TEMPLATE_PREFIX)
                for name in self._list_protected_fields(copy_kind):
                    if template.id != template_id or name not in given:
                        copied += [CopiedLink(copy_kind, name, peer) for peer in get_pointers(template, name)]
                for link in self._schema.list_component_links(copy_kind):
                    level += [peer for peer in get_pointers(template, link.name) if peer.id not in seen]
            seen.update(template.id for template in level)
        return copied

    def _list_fields(self, template_kind: str) -> list[str]:
        kind = template_kind.removeprefix(TEMPLATE_PREFIX)
        return [*self._list_protected_fields(kind), *(link.name for link in self._schema.list_component_links(kind))]

    def _list_protected_fields(self, kind: str) -> list[str]:
        template = self._schema.node(TEMPLATE_PREFIX + kind)
        names = []
        for link in template.relationships.values() if template else ():
            leads_to_templates = link.peer.startswith(TEMPLATE_PREFIX)  # As from a component to its parent.
            if not leads_to_templates and self._is_protected(kind, link.name):
                names.append(link.name)
        return names
