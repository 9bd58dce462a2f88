"""Count what has arrived in Infrahub, from the source's side and without the mapping.

The ledger only says which node belongs to which row. Which column an attribute holds is inferred from the data.
Take three interfaces::

    source                        Infrahub
    name  mode    mtu             name      l2_mode  mtu
    eth0  tagged  9000            sw1/eth0  trunk    9000
    eth1  tagged  -               sw1/eth1  trunk    1500
    eth2  access  1400            sw1/eth2  -        1500

Each name arrives within a qualified one. "trunk" is the dropdown's own word for "tagged", because neither word occurs
with another. The mode of eth2 is *missing*, the MTU of eth1 is *added* by a default, and that of eth2 is *wrong*.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.support.harness.readback_nodes import Node
from tests.support.harness.readback_records import Record, RowKey, build_records, find_related_rows, is_set, list_peers
from tests.support.servers.live_source import Row

Pair = tuple[Record, Node]

_NAME_COLUMNS = ("name", "model", "cid", "label")
_CABLE_ENDS = ("a_terminations", "b_terminations", "termination_a", "termination_b")
_SYNONYMS = [{"enabled", "status"}, {"type", "technology"}]
_UNITS = [
    {"mm": 1, "cm": 10, "m": 1000, "km": 1e6, "in": 25.4, "ft": 304.8, "mi": 1609344},
    {"g": 1, "kg": 1000, "lb": 453.59237, "oz": 28.349523125},
]


@dataclass
class ReadBack:
    """The result of a comparison. The counters are keyed by an endpoint or kind, and a column or field.

    Attributes:
        wrong: A sentence for each value or link that contradicts the source.
        added: Values that only Infrahub has: defaults, placeholders and made-up names.
        duplicates: Nodes that repeat a row, or that no source claims.
    """

    objects: int = 0
    values: int = 0
    cables: int = 0
    whole_cables: int = 0
    missing_objects: Counter[str] = field(default_factory=Counter)
    missing_values: Counter[str] = field(default_factory=Counter)
    added: Counter[str] = field(default_factory=Counter)
    wrong: list[str] = field(default_factory=list)
    duplicates: list[str] = field(default_factory=list)

    @property
    def object_share(self) -> float:
        """The percentage of objects that have arrived."""
        return 100 - 100 * self.missing_objects.total() / self.objects

    @property
    def value_share(self) -> float:
        """The percentage of values, including links, that have arrived."""
        return 100 - 100 * self.missing_values.total() / self.values

    def describe(self) -> str:
        """Return the figures, and what is behind them."""
        lines = [
            f"{self.objects - self.missing_objects.total():,} of {self.objects:,} objects ({self.object_share:.1f}%)",
            f"{self.values - self.missing_values.total():,} of {self.values:,} values ({self.value_share:.1f}%)",
            f"{self.whole_cables} of {self.cables} cables with both ends",
            f"{len(self.wrong):,} wrong values, {len(self.duplicates):,} nodes created twice",
            *(f"  {sentence}" for sentence in self.wrong[:20] + self.duplicates[:20]),
        ]
        for title, counts in [
            ("Missing objects", self.missing_objects),
            ("Missing values", self.missing_values),
            ("Only in Infrahub", self.added),
        ]:
            if counts:
                lines += [f"{title}:", *(f"  {count:5}  {name}" for name, count in counts.most_common())]
        return "\n".join(lines)


def read_back(
    rows: Mapping[str, Sequence[Row]], nodes: Mapping[str, Node], row_ids: Mapping[str, Sequence[RowKey]]
) -> ReadBack:
    """Compare the source's ``rows`` by endpoint with Infrahub's ``nodes``. ``row_ids`` has the rows of each node."""
    return _Comparison(build_records(rows), nodes, row_ids).run()


def parse_shares(report: str) -> tuple[float, float]:
    """Return the percentages of objects and of values that a report of ``init`` promises. Values include links."""
    sentence = next(line for line in report.splitlines() if "will arrive" in line)
    counts = re.findall(r"(\d+) of (\d+)", sentence.replace(",", ""))
    objects, values = (100 * int(arriving) / int(total) for arriving, total in counts[:2])
    return objects, values


class _Comparison:
    def __init__(
        self, records: Sequence[Record], nodes: Mapping[str, Node], row_ids: Mapping[str, Sequence[RowKey]]
    ) -> None:
        self._records = {record.key: record for record in records}
        self._nodes = nodes
        self._row_ids = row_ids
        self._result = ReadBack(objects=len(records))
        self._nodes_by_row: dict[RowKey, list[Node]] = defaultdict(list)
        self._in_attributes: set[tuple[RowKey, str]] = set()  # The rows and columns that an attribute holds.
        self._links: set[frozenset[str]] = set()
        for node in nodes.values():
            self._links.update(frozenset((node.id, peer)) for peers in node.links.values() for peer in peers)

    def run(self) -> ReadBack:
        self._match_rows()
        self._match_shared_addresses()
        groups: dict[tuple[str, str], list[Pair]] = defaultdict(list)
        for record in self._records.values():
            for node in self._nodes_by_row[record.key]:
                groups[record.endpoint, node.kind].append((record, node))
        for pairs in groups.values():
            for attribute in pairs[0][1].attributes.values():
                self._check_attribute(attribute, pairs)
        self._check_links()
        for record in self._records.values():
            self._count(record)
        return self._result

    def _match_rows(self) -> None:
        for node in self._nodes.values():
            if node.id not in self._row_ids and not _is_default_namespace(node):
                self._result.duplicates.append(f"No source claims {node.kind} {node.id}.")
            for key in self._row_ids.get(node.id, ()):
                if any(other.kind == node.kind for other in self._nodes_by_row[key]):
                    self._result.duplicates.append(f"{key} has a second {node.kind}, {node.id}.")
                self._nodes_by_row[key].append(node)

    def _match_shared_addresses(self) -> None:
        """Give the rows of one address, which NetBox repeats for each interface, the node that they share."""
        namespaces = {
            node.id: "" if _is_default_namespace(node) else node.values["name"]
            for node in self._nodes.values()
            if node.kind == "IpamNamespace"
        }
        addresses = {}
        for node in self._nodes.values():
            if "address" in node.values and node.links.get("ip_namespace"):
                addresses[node.values["address"], namespaces[node.links["ip_namespace"][0]]] = node
        for record in self._records.values():
            if record.endpoint == "ipam.ip-addresses" and not self._nodes_by_row[record.key]:
                vrf = record.columns.get("vrf") or {"name": ""}
                if shared := addresses.get((record.columns["address"], vrf["name"])):
                    self._nodes_by_row[record.key].append(shared)

    def _check_attribute(self, attribute: Row, pairs: Sequence[Pair]) -> None:
        name = attribute["name"]
        filled = [(record, node) for record, node in pairs if node.values[name] not in (None, "", [])]
        column, agreeing = _find_column(attribute, filled)
        for record, node in filled:
            shown, value = node.values[name], record.columns.get(column)
            if record.key in agreeing:
                self._in_attributes.add((record.key, column))
            elif value not in (None, "", []):
                self._result.wrong.append(f"{record.key}: {column} is {value!r}, but {node.kind}.{name} is {shown!r}.")
            elif shown is not False:
                origin = "default" if shown == attribute.get("default_value") else "made up"
                self._result.added[f"{node.kind}.{name} ({origin})"] += 1

    def _check_links(self) -> None:
        """Find the links that no row explains."""
        allowed: set[frozenset[str]] = set()
        with_rows = set()
        for record in self._records.values():
            for node in self._nodes_by_row[record.key]:
                with_rows.add(node.id)
                for key in find_related_rows(record):
                    allowed.update(frozenset((node.id, peer.id)) for peer in self._nodes_by_row[key])
        for node in self._nodes.values():
            for name, peer_ids in node.links.items():
                for peer in (self._nodes[peer_id] for peer_id in peer_ids):
                    if frozenset((node.id, peer.id)) in allowed or _is_default_namespace(peer):
                        continue
                    if {node.id, peer.id} <= with_rows:
                        ends = self._row_ids.get(node.id), self._row_ids.get(peer.id)
                        self._result.wrong.append(f"{node.kind}.{name} links {ends[0]} with {ends[1]}.")
                    else:
                        self._result.added[f"{node.kind}.{name} (placeholder)"] += 1

    def _count(self, record: Record) -> None:
        result = self._result
        if not self._nodes_by_row[record.key]:
            result.missing_objects[record.endpoint] += 1
        columns = record.list_values()
        arrived = {column for column in columns if self._has_arrived(record, column)}
        result.values += len(columns)
        result.missing_values.update(f"{record.endpoint}: {column}" for column in columns if column not in arrived)
        if record.endpoint == "dcim.cables":
            result.cables += 1
            result.whole_cables += len(arrived.intersection(_CABLE_ENDS)) == 2

    def _has_arrived(self, record: Record, column: str) -> bool:
        if (record.key, column) in self._in_attributes:
            return True
        if column.endswith("_unit"):  # A quantity that was converted includes its unit.
            return (record.key, column.removesuffix("_unit")) in self._in_attributes
        peers = list_peers(record.columns[column])
        return bool(peers) and all(self._are_linked(record.key, peer) for peer in peers)

    def _are_linked(self, one: RowKey, other: RowKey) -> bool:
        nodes, peers = self._nodes_by_row[one], self._nodes_by_row[other]
        return any(frozenset((node.id, peer.id)) in self._links for node in nodes for peer in peers)


def _is_default_namespace(node: Node) -> bool:
    return node.kind == "IpamNamespace" and node.values["name"] == "default"


def _find_column(attribute: Row, pairs: Sequence[Pair]) -> tuple[str, set[RowKey]]:
    """Return the column that an attribute holds, or "" if there is none, and the rows in which the two agree."""
    name = attribute["name"]
    best: tuple[str, set[RowKey]] = ("", set())
    best_score = (False, 0, False)
    for column in sorted({column for record, _ in pairs for column in record.columns}):
        present = [(record, node) for record, node in pairs if record.columns.get(column) not in (None, "", [])]
        agreeing = {record.key for record, node in present if _agrees(record, column, node.values[name])}
        if column == name == "name":
            agreeing |= {record.key for record, node in present if _is_group_of_site(record, node)}
        is_namesake = column.removeprefix("custom_fields.").lstrip("_") == name
        is_related = _have_related_names(column, name)
        if is_related and attribute["kind"] == "Dropdown":
            agreeing |= _find_own_words(attribute, column, present)
        # Flags and defaults agree with any column by chance, and the server's labels repeat other columns.
        is_chance = all(node.values[name] in (True, False, attribute.get("default_value")) for _, node in present)
        is_convincing = 2 * len(agreeing) > len(pairs) and not is_chance
        is_candidate = is_namesake or (is_related and bool(agreeing)) or is_convincing
        is_label = column in ("display", "natural_slug") or (column == "slug" and not is_namesake)
        score = (is_namesake and bool(present), len(agreeing), is_related)
        if is_candidate and not is_label and score > best_score:
            best, best_score = (column, agreeing), score
    return best


def _is_group_of_site(record: Record, node: Node) -> bool:
    """Return whether a node is the placeholder for the VLANs of a site, and is named after that site."""
    is_site = record.endpoint in ("dcim.sites", "dcim.locations")
    return is_site and node.kind == "IpamVLANGroup" and node.values["name"] == f"site-{record.columns['name']}"


def _have_related_names(column: str, attribute: str) -> bool:
    words, others = ({word.removesuffix("s") for word in re.split(r"[._]", name)} for name in (column, attribute))
    return bool(words & others - {"", "is", "id"}) or {column, attribute} in _SYNONYMS


def _find_own_words(attribute: Row, column: str, pairs: Sequence[Pair]) -> set[RowKey]:
    """Return the rows for whose value a dropdown has a word of its own, which must be one-to-one."""
    choices = {_normalize(choice["name"]) for choice in attribute["choices"]}
    words = {
        record.key: (_list_words(record.columns[column])[0], node.values[attribute["name"]]) for record, node in pairs
    }
    uses_of_value = Counter(value for value, _ in set(words.values()))
    uses_of_word = Counter(word for _, word in set(words.values()))
    agreeing = set()
    for key, (value, word) in words.items():
        is_one_to_one = uses_of_value[value] == uses_of_word[word] == 1
        # A default also shows if nothing was written. It proves only that a flag is set.
        is_written = word != attribute.get("default_value") or value == "true"
        if is_one_to_one and is_written and value not in choices:
            agreeing.add(key)
    return agreeing


def _agrees(record: Record, column: str, shown: Any) -> bool:
    value = record.columns[column]
    if isinstance(value, bool) or isinstance(shown, bool):
        return value is shown
    if value == shown or str(value) == str(shown):
        return True
    if (record.endpoint, column, value) == ("ipam.namespaces", "name", "Global"):  # Nautobot's default namespace.
        return bool(shown == "default")
    if isinstance(value, int | float):
        return _is_same_quantity(value, record.columns.get(f"{column}_unit"), shown)
    if isinstance(value, list):
        items = shown if isinstance(shown, list) else [shown]
        return len(items) == len(value) and all(map(_is_same_word, value, items, strict=True))
    if column in _NAME_COLUMNS and isinstance(shown, str):
        return re.search(rf"(?<![^\s/(]){re.escape(value)}(?![^\s/)])", shown) is not None
    is_choice = isinstance(value, dict) or column in ("color", "type", "term_side", "mac_address")
    return is_choice and _is_same_word(value, shown)


def _is_same_quantity(value: float, unit: Row | None, shown: Any) -> bool:
    try:
        number = float(shown)
    except TypeError, ValueError:
        return False
    for sizes in _UNITS:
        if unit and unit["value"] in sizes:
            converted = [value * sizes[unit["value"]] / size for size in sizes.values()]
            return any(abs(number - other) <= 0.01 * other for other in converted)
    return number == value


def _is_same_word(value: Any, shown: Any) -> bool:
    return _normalize(shown) in _list_words(value)


def _list_words(value: Any) -> list[str]:
    """Return the spellings of a plain value, a choice or a peer."""
    if isinstance(value, dict) and (
        names := [key for key in ("value", "label", "slug", "name") if is_set(value.get(key))]
    ):
        return [_normalize(value[key]) for key in names]
    return [_normalize(value)]


def _normalize(word: Any) -> str:
    return re.sub(r"[\s_#-]", "", str(word)).lower()
