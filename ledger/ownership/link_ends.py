"""Pair the relationships that form the two ends of a link, such as a device's site and the site's devices.

The pairs come from the schema that is recorded in the event log (ADR 0054).
"""

from collections import defaultdict
from collections.abc import Mapping

from ledger.ownership.field_history import FieldHistory


class LinkEnds:
    """The relationships of a destination, such as a cable's ``ends`` and a port's ``cable``.

    The methods accept the former names of kinds and fields, and return the current names of fields.
    """

    def __init__(self, history: FieldHistory) -> None:
        self._history = history
        self._single_links: dict[str, set[str]] = defaultdict(set)
        self._reverse_fields: dict[tuple[str, str], dict[str, str]] = defaultdict(dict)

        by_identifier = defaultdict(list)
        for kind in sorted(history.kind_ids):
            for field, end in history.get_relationships(kind).items():
                by_identifier[end.identifier].append((kind, field, end))
                if end.cardinality == "one":
                    self.add_single_link(kind, field)
        for ends in by_identifier.values():
            for kind, field, end in ends:
                for peer_kind, peer_field, peer_end in ends:
                    if peer_field in end.reverse and field in peer_end.reverse:
                        self.add_pair(kind, field, peer_kind, peer_field)

    def add_single_link(self, kind: str, field: str) -> None:
        """Record that a relationship has cardinality one."""
        self._single_links[kind].add(self.get_present_name(kind, field))

    def add_pair(self, kind: str, field: str, peer_kind: str, peer_field: str) -> None:
        """Record that two relationships are the ends of one link."""
        field, peer_field = self.get_present_name(kind, field), self.get_present_name(peer_kind, peer_field)
        self._reverse_fields[kind, field][peer_kind] = peer_field
        self._reverse_fields[peer_kind, peer_field][kind] = field

    def list_pairs(self) -> list[tuple[str, str, str, str]]:
        """Return the kind and the field of each end, followed by those of its other end."""
        pairs = []
        for (kind, field), reverse_fields in self._reverse_fields.items():
            pairs += [(kind, field, peer_kind, peer_field) for peer_kind, peer_field in reverse_fields.items()]
        return pairs

    def is_recorded(self, kind: str) -> bool:
        """Return whether the log contains a kind's relationships. Versions up to 0.6.0 did not record them."""
        return bool(self._history.get_relationships(kind))

    def is_single(self, kind: str, field: str) -> bool:
        """Return whether a field is known to be a relationship of cardinality one."""
        return self.get_present_name(kind, field) in self._single_links[kind]

    def get_present_name(self, kind: str, field: str) -> str:
        """Return the current name of a field."""
        return self._history.get_former_names(kind).get(field) or field

    def get_reverse_fields(self, kind: str, field: str) -> Mapping[str, str]:
        """Return the other end of a relationship, by the kind of the peer."""
        return self._reverse_fields.get((kind, self.get_present_name(kind, field)), {})

    def list_reverse_names(self, kind: str, field: str) -> set[str]:
        """Return every name under which the other end of a relationship may have been written."""
        names = set()
        for peer_kind, peer_field in self.get_reverse_fields(kind, field).items():
            names.add(peer_field)
            names.update(old for old, new in self._history.get_former_names(peer_kind).items() if new == peer_field)
        return names

    def list_single_links(self, kind: str) -> set[str]:
        """Return the relationships of cardinality one."""
        return set(self._single_links[kind])

    def list_own_links(self, kind: str) -> set[str]:
        """Return the relationships that describe an object, rather than list the objects that refer to it.

        These are the cardinality-one relationships and, for a component, the lists that Infrahub shows among the
        attributes. For example, they include a port's cable and addresses, but not the devices of a site, rack or tag.
        """
        fields = self.list_single_links(kind)
        if self._history.is_component(kind):
            for field, end in self._history.get_relationships(kind).items():
                if end.kind == "Attribute":
                    fields.add(self.get_present_name(kind, field))
        return fields
