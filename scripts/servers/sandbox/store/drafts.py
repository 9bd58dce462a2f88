"""Validation of a mutation's attribute input, before anything is changed."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from ledger.core.schema import Attribute
from scripts.servers.sandbox.model.attribute_types import get_attribute_family
from scripts.servers.sandbox.model.errors import PlainServerError, ResolverError
from scripts.servers.sandbox.model.model import KindModel
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.model.values import NULL_TEXT, InvalidValueError, clean_value


@dataclass(slots=True)
class Draft:
    """The validated content of a write.

    ``defaults`` records whether each attribute has its default value. ``peers`` keeps repeated ids, because Infrahub
    creates an edge for each.
    """

    values: dict[str, Any] = field(default_factory=dict)
    defaults: dict[str, bool] = field(default_factory=dict)
    peers: dict[str, list[str]] = field(default_factory=dict)


def draft_attribute(
    draft: Draft, kind: KindModel, name: str, raw: Mapping[str, Any] | None, *, current: Node | None
) -> None:
    """Validate the input of one attribute and add it to ``draft``.

    A ``raw`` input of None keeps the existing value. ``current`` is the stored object, or None for a create.

    Raises:
        InvalidValueError: The value is invalid for the field.
        ResolverError: Infrahub fails without naming the field.
    """
    attribute = kind.attributes[name]
    if raw is None:
        if current is None and not attribute.optional:
            raise InvalidValueError(f"A value must be provided for {name}")
        return
    if raw.get("from_pool") is not None:
        raise InvalidValueError(f"The pool requested {raw['from_pool']} was not found.", part="from_pool")
    value, is_default = (
        _resolve_for_create(attribute, raw) if current is None else _resolve_for_update(attribute, raw, current)
    )
    draft.values[name], draft.defaults[name] = value, is_default


def _resolve_for_create(attribute: Attribute, raw: Mapping[str, Any]) -> tuple[Any, bool]:
    """Return the value and default flag for a create. Infrahub trusts the client's ``is_default``."""
    if raw.get("value") is None and attribute.default is not None:
        return attribute.default, True
    return clean_value(attribute, raw.get("value"), creating=True), bool(raw.get("is_default"))


def _resolve_for_update(attribute: Attribute, raw: Mapping[str, Any], current: Node) -> tuple[Any, bool]:
    """Return the value and default flag for an update.

    The new value is compared with the current one as a query would read it, so 1 equals true. Passing ``is_default``,
    even as false, resets an attribute that does not have its default.
    """
    value, is_default = current.read(attribute.name), current.is_default(attribute.name)
    if "value" in raw:
        new_value = clean_value(attribute, raw["value"], creating=False)
        if new_value != value:
            value = new_value
    if "is_default" in raw and not is_default:
        is_default = True
        if "value" not in raw:
            value = attribute.default
    if value is None and not attribute.optional:
        raise InvalidValueError(f"A value must be provided for {attribute.name}")
    return value, is_default and value == attribute.default


def differs(left: Any, right: Any) -> bool:
    """Return whether two values differ for Infrahub, where true equals 1 and "NULL" equals null."""
    return bool((None if left == NULL_TEXT else left) != (None if right == NULL_TEXT else right))


def fail_on_shadowed_methods(kind: KindModel, data: Mapping[str, Any]) -> None:
    """Imitate the failure of updates when an attribute shadows a method of Infrahub's input object.

    Raises:
        ResolverError: The kind has an attribute named ``keys`` or ``items``.
    """
    for name in ("keys", "items"):
        attribute = kind.attributes.get(name)
        if attribute is not None:
            type_name = get_attribute_family(attribute.kind).update.name if data.get(name) is not None else "NoneType"
            raise ResolverError(f"'{type_name}' object is not callable")


def fail_on_shadowed_get(kind: KindModel) -> None:
    """Imitate the crash of every write when an attribute shadows the input's ``get`` method.

    Raises:
        PlainServerError: The kind has an attribute named ``get``.
    """
    if "get" in kind.attributes:
        raise PlainServerError
