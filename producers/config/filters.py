"""Row filters of a mapping entry.

Filters see the raw source row, before transforms, and a row must match all of them. Each operation behaves as in
infrahub-sync, so that existing configurations select the same rows: 0 and false count as empty, ``contains`` and ``not
contains`` both fail on an empty field, and ``regex`` is anchored only at the start.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from netutils.ip import is_ip_within

from ledger.core.errors import ConfigurationError
from producers.config.model import FilterTable
from producers.config.paths import find_value, split_path
from producers.errors import InvalidRowError

_Predicate = Callable[[Any, Any], Any]
"""Takes the row's value and the filter's value. Only the truth of its result counts."""


@dataclass(frozen=True, slots=True)
class CompiledFilter:
    """A validated filter condition."""

    text: str
    path: tuple[str, ...]
    operation: str
    value: Any
    _predicate: _Predicate

    def matches(self, row: Mapping[str, Any], convert: Callable[[str, CompiledFilter], Any] | None = None) -> bool:
        """Return whether the row passes the filter. ``convert`` is applied to a text value first.

        Raises:
            InvalidRowError: The operation does not apply to the row's value.
        """
        value = find_value(row, self.path, default=None)
        if convert is not None and isinstance(value, str):
            value = convert(value, self)
        try:
            return bool(self._predicate(value, self.value))
        except (TypeError, ValueError, OverflowError) as exc:
            raise InvalidRowError(
                f"The filter {self.text!r} cannot be applied to a value of type {type(value).__name__}.",
                next_action="exclude such rows with an earlier filter, or correct the source",
            ) from exc


def compile_filter(condition: FilterTable) -> CompiledFilter:
    """Validate and compile a filter condition.

    Raises:
        ConfigurationError: The value does not suit the operation.
    """
    requirement = _find_unmet_requirement(condition)
    if requirement is not None:
        raise ConfigurationError(
            f"The filter {str(condition)!r} needs {requirement} as its value.",
            next_action="correct the filter's value",
        )
    return CompiledFilter(
        text=str(condition),
        path=split_path(condition.field),
        operation=condition.operation,
        value=condition.value,
        _predicate=_PREDICATES[condition.operation],
    )


def _find_unmet_requirement(condition: FilterTable) -> str | None:
    value = condition.value
    match condition.operation:
        case ">" | "<" | ">=" | "<=":
            return None if _is_whole_number(value) else "a whole number"
        case "in" | "not in":
            return None if isinstance(value, list | str | dict) else "a list"
        case "regex":
            return None if isinstance(value, str) and _is_pattern(value) else "a regular expression"
        case "is_ip_within":
            networks = value if isinstance(value, list) else [value]
            return None if networks and all(_is_network(item) for item in networks) else "a network or a list of them"
        case _:
            return None


def _is_whole_number(value: Any) -> bool:
    try:
        int(value)
    except (TypeError, ValueError, OverflowError):
        return False
    return True


def _is_pattern(value: str) -> bool:
    try:
        re.compile(value)
    except re.error:
        return False
    return True


def _is_network(value: Any) -> bool:
    """Return whether netutils accepts the value as a network or range."""
    if not isinstance(value, str):
        return False
    try:
        return is_ip_within(value, value)
    except (TypeError, ValueError):
        return False


def _is_within(field: Any, value: Any) -> bool:
    if not isinstance(field, str):
        raise TypeError(field)
    if "/" in field:
        interface = ipaddress.ip_interface(field)
        if interface.ip != interface.network.network_address:  # An address with its mask, as NetBox writes it.
            field = str(interface.ip)
    is_ip_within(field, field)  # Raises for text that is no address, even if no network is of its family.
    networks = value if isinstance(value, list) else [value]
    is_ipv6 = ":" in field
    same_family = [network for network in networks if (":" in network) == is_ipv6]
    return any(is_ip_within(field, network) for network in same_family)


_PREDICATES: dict[str, _Predicate] = {
    "==": lambda field, value: field == value,
    "!=": lambda field, value: field != value,
    ">": lambda field, value: int(field) > int(value),
    "<": lambda field, value: int(field) < int(value),
    ">=": lambda field, value: int(field) >= int(value),
    "<=": lambda field, value: int(field) <= int(value),
    "in": lambda field, value: value and field in value,
    "not in": lambda field, value: field not in value,
    "contains": lambda field, value: field and value in field,
    "not contains": lambda field, value: field and value not in field,
    "is_empty": lambda field, _: not field,
    "is_not_empty": lambda field, _: bool(field),
    "regex": lambda field, value: re.match(value, field),
    "is_ip_within": _is_within,
}
