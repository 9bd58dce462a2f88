"""Evaluate the filters that select the source rows for a mapping entry.

Filters run before transforms, and a row must match every filter. Each operation behaves as in infrahub-sync, so that
existing configurations select the same rows:

* The values 0 and false count as empty.
* ``regex`` is anchored only at the start of the value.

apply-ledger adds the operations ``has_value`` and ``has_no_value``. They treat text such as ``N/A`` as empty.

Unlike in infrahub-sync, a blank matches ``not contains``, and ``not in`` with a text value. Otherwise, clearing a note
would exclude the row, and a pruning sync would delete its object. ``not in`` with a list can still exclude blanks, by
listing them.

A path such as ``tags.slug`` can refer to every item of a list. The row then matches if any item matches. A negated
operation such as ``not contains`` matches if no item equals the filter's value. A row with an empty list of tags
therefore matches ``not contains`` on ``tags.slug``.
"""

import ipaddress
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from netutils.ip import is_ip_within

from ledger.core.errors import ConfigurationError
from ledger.plan.values import is_blank
from producers.config.markers import fold_cell
from producers.config.model import FilterTable
from producers.config.paths import PathValues, follow_path, split_path
from producers.config.transforms import is_unknown
from producers.errors import InvalidRowError

_Predicate = Callable[[Any, Any], Any]
"""Takes the row's value and the filter's value. Only the truth of its result counts."""

_Converter = Callable[[str, "CompiledFilter"], Any]

_ITEM_OPERATIONS = {
    "contains": "==",
    "not contains": "==",
    "!=": "==",
    "is_empty": "is_not_empty",
    "has_no_value": "has_value",
}
"""The operation to apply to each item if the path leads through a list. Unlisted operations apply unchanged."""

_NEGATIONS = frozenset({"not contains", "!=", "is_empty", "has_no_value"})


@dataclass(frozen=True, slots=True)
class CompiledFilter:
    """A validated filter condition.

    Attributes:
        operands: The values that it looks for. ``in`` has several.
        asks_if_empty: Whether it only tells empty values from others, as ``is_empty`` and ``== null`` do.
        compares_plain_values: Whether it looks for texts, numbers or booleans, which no object or list equals.
    """

    text: str
    path: tuple[str, ...]
    operation: str
    value: Any
    operands: tuple[Any, ...]
    asks_if_empty: bool
    compares_plain_values: bool

    def matches(self, row: Mapping[str, Any], convert: _Converter | None = None) -> bool:
        """Return whether the row passes the filter. ``convert`` is applied to a text value first.

        Raises:
            InvalidRowError: The operation does not apply to the row's value.
        """
        return self.accepts(follow_path(row, self.path), convert)

    def accepts(self, found: PathValues, convert: _Converter | None = None) -> bool:
        """Return whether the values that were found at the filter's path pass the filter."""
        if not found.crosses_list:
            return self._apply(self.operation, found.values[0] if found.values else None, convert)
        if self.operation in ("==", "!=") and isinstance(self.value, list):
            return self._apply(self.operation, found.items, convert)
        items = found.items
        if not items and self.operation in ("==", "!=", "in", "not in"):
            items = [None]  # So that ``== null`` finds an empty list.
        if self.operation == "not in":  # This is not the negation of ``in``, because a blank can match both.
            return all(self._apply(self.operation, item, convert) for item in items)
        operation = _ITEM_OPERATIONS.get(self.operation, self.operation)
        has_match = any(self._apply(operation, item, convert) for item in items)
        return not has_match if self.operation in _NEGATIONS else has_match

    def rejects_by_name(self, value: Any) -> bool:
        """Return whether the filter explicitly excludes a value, as ``!= TBD`` does."""
        is_negation = self.operation in ("!=", "not in", "not contains")
        return is_negation and fold_cell(value) in map(fold_cell, self.operands)

    def _apply(self, operation: str, value: Any, convert: _Converter | None) -> bool:
        if convert is not None and isinstance(value, str):
            value = convert(value, self)
        try:
            return bool(_PREDICATES[operation](value, self.value))
        except (TypeError, ValueError, OverflowError) as exc:
            found = "null" if value is None else f"a value of type {type(value).__name__}"
            raise InvalidRowError(
                f"The filter {self.text!r} cannot be applied to {found}.",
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
    has_several = condition.operation in ("in", "not in", "is_ip_within") and isinstance(condition.value, list | dict)
    operands = tuple(condition.value) if has_several else (condition.value,)
    filled = [operand for operand in operands if not is_blank(operand) and operand not in ([], {})]
    asks_if_empty = not filled or condition.operation in ("is_empty", "is_not_empty", "has_value", "has_no_value")
    takes_collections = any(isinstance(operand, list | dict) for operand in filled)
    return CompiledFilter(
        text=str(condition),
        path=split_path(condition.field),
        operation=condition.operation,
        value=condition.value,
        operands=operands,
        asks_if_empty=asks_if_empty,
        compares_plain_values=not asks_if_empty and not takes_collections,
    )


def _find_unmet_requirement(condition: FilterTable) -> str | None:
    value = condition.value
    match condition.operation:
        case ">" | "<" | ">=" | "<=":
            return None if _is_whole_number(value) else "a whole number"
        case "in" | "not in":
            return None if isinstance(value, list | str | dict) else "a list"
        case "contains" | "not contains":
            return "a text or a number" if value is None else None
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
    except TypeError, ValueError, OverflowError:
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
    except TypeError, ValueError:
        return False


def _is_within(field: Any, value: Any) -> bool:
    if not isinstance(field, str):
        raise TypeError(field)
    if "/" in field:
        interface = ipaddress.ip_interface(field)
        if interface.ip != interface.network.network_address:  # An address with its mask, as NetBox writes it.
            field = str(interface.ip)
    is_ip_within(field, field)  # Raises for an invalid address, even if no network has the same IP version.
    networks = value if isinstance(value, list) else [value]
    is_ipv6 = ":" in field
    same_family = [network for network in networks if (":" in network) == is_ipv6]
    return any(is_ip_within(field, network) for network in same_family)


def _has_value(field: Any, kept_markers: Any) -> bool:
    is_empty = is_blank(field) or field in ([], {})
    return not is_empty and not is_unknown(field, keep=kept_markers or ())


def _is_not_in(field: Any, value: Any) -> bool:
    if isinstance(value, str) and is_blank(field):  # To Python, empty text is a part of every text.
        return True
    return field not in value


_PREDICATES: dict[str, _Predicate] = {
    "==": lambda field, value: field == value,
    "!=": lambda field, value: field != value,
    ">": lambda field, value: int(field) > int(value),
    "<": lambda field, value: int(field) < int(value),
    ">=": lambda field, value: int(field) >= int(value),
    "<=": lambda field, value: int(field) <= int(value),
    "in": lambda field, value: value and field in value,
    "not in": _is_not_in,
    "contains": lambda field, value: field and value in field,
    "not contains": lambda field, value: not field or is_blank(field) or value not in field,
    "is_empty": lambda field, _: not field,
    "is_not_empty": lambda field, _: bool(field),
    "has_value": _has_value,
    "has_no_value": lambda field, value: not _has_value(field, value),
    "regex": lambda field, value: re.match(value, field),
    "is_ip_within": _is_within,
}
