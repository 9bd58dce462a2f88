"""Decide whether a person has entered a value in Infrahub (ADR 0048).

This is the one place for that rule. Updates, deletes, reverts and ``drift`` all ask :func:`find_origin`.

A value or a link counts as *entered* if nothing else explains it, even if a script wrote it. Suppose that a sync has
created device sw1 from a template:

=======================================================  ============
Value                                                    Origin
=======================================================  ============
The serial number from the source's row                  ``SOURCE``
The default status, or the MTU of a profile              ``INFRAHUB``
The template's description, or an address from its pool  ``TEMPLATE``
Another description, address or profile, set afterwards  ``PERSON``
=======================================================  ============

A copy is recognised by comparing it with the template, so it counts as entered once the template has changed. A number
from a pool is recognised by its time. Its override is therefore missed if one merge brings both the object and the
override from a branch.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

from ledger.core.schema import NAMESPACE_FIELD, POOL_SUFFIX, TEMPLATE_FIELD, TEMPLATE_PREFIX, Kind
from ledger.infrahub.metadata import ObjectMetadata, ValueMetadata
from ledger.infrahub.nodes import ObservedObject, get_pointers
from ledger.plan.values import is_blank, same_value

PASSWORD: Any = object()
"""Stands for the value of a password that is set. It is never read (G12), so it equals no other value."""


class Origin(Enum):
    """Where a value or a link in Infrahub comes from."""

    EMPTY = auto()  # There is none.
    SOURCE = auto()  # A source has supplied it.
    INFRAHUB = auto()  # Infrahub supplies it to every such object that has no value of its own.
    TEMPLATE = auto()  # Infrahub has copied or allocated it once, when it created the object.
    PERSON = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """What is known about one object, apart from the value in question.

    Attributes:
        inherited: The fields that were read as having a default, or the value or peers of a profile.
        names: The object's present values, and the identities that it had before. A rename keeps the derived label.
        metadata: It is slow to read, and only ever explains values. Callers therefore ask without it first, and read it
            for the values that seem to be entered.
        default_namespace_id: None if it is unknown. Every IP namespace then counts as the default one.
    """

    kind: Kind
    inherited: Collection[str] = ()
    names: Sequence[Mapping[str, Any]] = ()
    metadata: ObjectMetadata = field(default_factory=ObjectMetadata)
    default_namespace_id: str | None = None


def find_origin(evidence: Evidence, name: str, value: Any, supplied: Iterable[Any] = ()) -> Origin:
    """Return the origin of an attribute's value, or of one link.

    Args:
        evidence: What is known about the object.
        name: The attribute or the relationship.
        value: The attribute's value in normal form, or :data:`PASSWORD`, or the node id of the peer.
        supplied: The values or the peer ids that the ledger has recorded for the field.
    """
    if is_blank(value) or value in ([], {}):
        return Origin.EMPTY
    if name in evidence.kind.relationships:
        return _find_link_origin(evidence, name, value, supplied)
    return _find_value_origin(evidence, name, value, supplied)


def _find_value_origin(evidence: Evidence, name: str, value: Any, supplied: Iterable[Any]) -> Origin:
    attribute = evidence.kind.attributes[name]
    recorded = evidence.metadata.attributes.get(name, ValueMetadata())
    if value is PASSWORD:
        return Origin.INFRAHUB if recorded.is_inherited else Origin.PERSON
    if any(same_value(attribute, value, other) for other in supplied):
        return Origin.SOURCE
    if name in evidence.inherited or recorded.is_inherited or _is_derived_label(evidence, name, value):
        return Origin.INFRAHUB

    for template in evidence.metadata.templates:
        if same_value(attribute, value, template.attributes.get(name)):
            return Origin.TEMPLATE
    if _is_allocated(evidence, name, recorded):
        return Origin.TEMPLATE
    return Origin.PERSON


def _find_link_origin(evidence: Evidence, name: str, peer_id: str, supplied: Iterable[str]) -> Origin:
    recorded = evidence.metadata.links.get((name, peer_id), ValueMetadata())
    if peer_id in supplied:
        return Origin.SOURCE
    if name in evidence.inherited or recorded.is_inherited or evidence.kind.relationships[name].read_only:
        return Origin.INFRAHUB
    if name == NAMESPACE_FIELD and evidence.default_namespace_id in (None, peer_id):
        return Origin.INFRAHUB

    if name == TEMPLATE_FIELD or _is_allocated(evidence, name, recorded):
        return Origin.TEMPLATE
    if any(_has_copied_link(template, name, peer_id) for template in evidence.metadata.templates):
        return Origin.TEMPLATE
    return Origin.PERSON


def _has_copied_link(template: ObservedObject, name: str, peer_id: str) -> bool:
    """Return whether a template has the same peer, or is a part of another template, as a port's is of a device's."""
    if name not in template.one and name not in template.many:
        return False
    return any(peer.id == peer_id or peer.kind.startswith(TEMPLATE_PREFIX) for peer in get_pointers(template, name))


def _is_derived_label(evidence: Evidence, name: str, value: Any) -> bool:
    """Return whether Infrahub has made a ``label`` from the object's ``name``. It does so if a create has no label."""
    if name != "label":
        return False
    for values in evidence.names:
        object_name = values.get("name")
        if isinstance(object_name, str) and value == " ".join(word.title() for word in object_name.split("_")):
            return True
    return False


def _is_allocated(evidence: Evidence, name: str, recorded: ValueMetadata) -> bool:
    """Return whether a field still has what the resource pool of the object's template has given it."""
    if recorded.is_updated:
        return False
    for template in evidence.metadata.templates:
        pool = template.one.get(name + POOL_SUFFIX)
        if pool is not None and pool.id == recorded.source_id:
            return True
    return False
