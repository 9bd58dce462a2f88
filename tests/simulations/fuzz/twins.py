"""Two sources can each add a switch that may be the same one. The second is created only after a question about that.

Such *twins* have names that differ only in case, or the same serial number. If both creates wait, neither review can
mention the other. The second approval is then refused once, and the next pass asks.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from tests.simulations.fuzz.inventory import DEVICE, KINDS
from tests.simulations.fuzz.nodes import Nodes
from tests.simulations.fuzz.reviews import Review

_CAUSES_ABOUT_TWINS = {"similar_key", "doubted_match"}


class Twins:
    """Finds the twins of new switches. ``sources`` has the source of each row, and is kept up to date by its owner."""

    def __init__(self, sources: Mapping[int, str]) -> None:
        self._sources = sources
        self._refused: set[int] = set()  # The rows because of which an approved request was refused.

    def list_undecided(self, review: Review, before: Nodes, after: Nodes) -> list[int]:
        """Return the rows whose switches a step has created beside a twin, although its review has not asked."""
        created = [node for node_id, node in after.items() if node_id not in before and node.kind == DEVICE]
        asked = {_get_row_id(fields) for fields in _list_new_switches(review, are_doubted=True)}
        return [node.row_id for node in created if node.row_id not in asked and self._has_twin(node.values, after)]

    def list_unmentioned(self, review: Review, nodes: Nodes) -> list[int]:
        """Return the rows whose switches a request would create beside a twin, although it does not ask about that."""
        switches = _list_new_switches(review, are_doubted=False)
        return [_get_row_id(fields) for fields in switches if self._has_twin(fields, nodes)]

    def note_refusal(self, row_ids: Iterable[int]) -> list[int]:
        """Record a refusal because of some rows, and return those that have caused one before."""
        repeated = sorted(self._refused.intersection(row_ids))
        self._refused.update(row_ids)
        return repeated

    def _has_twin(self, switch: Mapping[str, Any], nodes: Nodes) -> bool:
        source = self._sources[_get_row_id(switch)]
        serial = switch.get("serial_number")
        for other in nodes.values():
            if other.kind != DEVICE or self._sources[other.row_id] == source:
                continue
            if other.values["name"] != switch["name"] and other.values["name"].lower() == switch["name"].lower():
                return True
            if serial is not None and other.values["serial_number"] == serial:
                return True
        return False


def _list_new_switches(review: Review, *, are_doubted: bool) -> list[Mapping[str, Any]]:
    switches = []
    for key, fields in review.creates.items():
        if key.kind != DEVICE:
            continue
        is_doubted = not review.causes[key].isdisjoint(_CAUSES_ABOUT_TWINS)
        if is_doubted == are_doubted:
            switches.append(fields)
    return switches


def _get_row_id(switch: Mapping[str, Any]) -> int:
    return int(switch[KINDS[DEVICE].marker])
