"""Implement the ``match`` setting, which recognises different spellings of an object's name.

In this example, Infrahub has the devices ``sw1`` and ``sw2.corp.example``. The names in a spreadsheet are looked up
with the rule ``hostname``::

    index = SpellingIndex(["hostname"])
    index.add(["sw1"], first)
    index.add(["sw2.corp.example"], second)

    index.find(["SW1.corp.example "])  # [first]
    index.find(["sw2"])  # [second]
    index.find(["sw2.lab.example"])  # [], because the domains differ

Each rule normalises both names and then compares them exactly. The rule ``hostname`` compares the domains only if both
names have a domain. There is no fuzzy matching.
"""

import ipaddress
from collections import defaultdict
from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Literal, NamedTuple

from netutils.constants import BASE_INTERFACES
from netutils.interface import split_interface

MatchRule = Literal["ignore_case", "hostname", "interface", "address"]


# Case tells only POS ("PO") from a port channel ("Po"), so an exact prefix is looked up first.
_FOLDED_INTERFACES = {prefix.casefold(): name for prefix, name in BASE_INTERFACES.items() if prefix != "PO"}


class Spelling(NamedTuple):
    """The normalised form of a value.

    Attributes:
        stem: Must be equal on both sides.
        domain: The domain of a host name. It must be equal if both sides have one.
    """

    stem: Hashable
    domain: str | None = None

    def fits(self, other: Spelling) -> bool:
        """Return whether both can name the same object."""
        has_two_domains = self.domain is not None and other.domain is not None
        return self.stem == other.stem and (not has_two_domains or self.domain == other.domain)


def read_spelling(rule: MatchRule | None, value: Hashable) -> Spelling:
    """Normalise a value by a rule. Without a rule, only surrounding spaces are removed."""
    if not isinstance(value, str):
        return Spelling(value)
    text = value.strip()
    return Spelling(text) if rule is None else _READERS[rule](text)


def _read_ignoring_case(text: str) -> Spelling:
    return Spelling(text.casefold())


def _read_hostname(text: str) -> Spelling:
    name = text.casefold().removesuffix(".")
    host, _, domain = name.partition(".")
    # No top-level domain is a number. So 10.0.0.1 is not the host "10", and neither is "pdu-1.2" the host "pdu-1".
    if not host or not _is_domain(domain):
        return Spelling(name)
    if ":" in host and _parse_address(name) is not None:  # Parsing is slow, and only an IPv6 address gets this far.
        return Spelling(name)
    return Spelling(host, domain)


def _is_domain(text: str) -> bool:
    labels = text.split(".")
    has_valid_labels = all(label.replace("-", "").replace("_", "").isalnum() for label in labels)
    return has_valid_labels and labels[-1][0].isalpha()


def _read_interface(text: str) -> Spelling:
    prefix, number = split_interface(text)
    long_prefix = BASE_INTERFACES.get(prefix) or _FOLDED_INTERFACES.get(prefix.casefold())
    if long_prefix is None or not number:
        return Spelling(text.casefold())
    return Spelling(f"{long_prefix}{number}".casefold())


def _read_address(text: str) -> Spelling:
    return Spelling(_parse_address(text) or text)


def _parse_address(text: str) -> str | None:
    """Return the normal form of an IP address, without the mask that it may have."""
    try:
        return str(ipaddress.ip_interface(text).ip)
    except ValueError:
        return None


_READERS: Mapping[MatchRule, Callable[[str], Spelling]] = {
    "ignore_case": _read_ignoring_case,
    "hostname": _read_hostname,
    "interface": _read_interface,
    "address": _read_address,
}


class SpellingIndex[Item]:
    """Finds items by a key of several parts, each of which is compared by its own rule.

    Args:
        rules: The rule of each part. A part with None, such as the id of a parent, must be equal.
    """

    def __init__(self, rules: Sequence[MatchRule | None]) -> None:
        self._rules = rules
        self._by_stems: dict[tuple[Hashable, ...], list[tuple[Sequence[Hashable], Item]]] = defaultdict(list)

    def add(self, key: Sequence[Hashable], item: Item) -> None:
        """Add an item under its key."""
        stems = tuple(spelling.stem for spelling in self._read(key))
        self._by_stems[stems].append((key, item))

    def find(self, key: Sequence[Hashable]) -> list[Item]:
        """Return the items that have exactly this key or, if there are none, those that have another spelling of it."""
        wanted = self._read(key)
        candidates = self._by_stems.get(tuple(spelling.stem for spelling in wanted), [])
        exact = [item for other, item in candidates if tuple(other) == tuple(key)]
        if exact:
            return exact
        trimmed = [item for other, item in candidates if _trim(other) == _trim(key)]
        if trimmed:
            return trimmed
        return [item for other, item in candidates if all(map(Spelling.fits, wanted, self._read(other), strict=False))]

    def _read(self, key: Sequence[Hashable]) -> list[Spelling]:
        return [read_spelling(rule, part) for rule, part in zip(self._rules, key, strict=True)]


def _trim(key: Sequence[Hashable]) -> list[Spelling]:
    return [read_spelling(None, part) for part in key]
