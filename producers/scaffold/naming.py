"""Choose the names of the kinds and fields that ``init`` adds to the schema.

The names are derived from the source's table and column names, so every run chooses the same names. For example, the
endpoint ``dcim.power-feeds`` becomes the kind ``DcimPowerFeed``, with the label "Power feed". The column ``voltage``
becomes the field ``voltage``, or ``netbox_voltage`` if the kind already has a different field named ``voltage``.
"""

import keyword
import re
import unicodedata
import zlib
from collections.abc import Iterable

from producers.scaffold.catalog import KNOWN_SOURCES, MAX_NAME_LENGTH, Table

_MAX_KIND_LENGTH = 32
"""The limit includes the namespace, because the full kind becomes the name of its profile and object template."""

_MAX_KIND_LABEL_LENGTH = MAX_NAME_LENGTH - len("Generic object template ")
_MAX_FIELD_LENGTH = MAX_NAME_LENGTH - len("_from_resource_pool")
"""An object template gets a relationship of that name for each number and each link to an address."""

_MAX_NAMESPACE_LENGTH = 16
_MIN_NAME_LENGTH = 3
_DEFAULT_NAMESPACE = "Inventory"
_RESTRICTED_NAMESPACES = {"Account", "Branch", "Builtin", "Core", "Deprecated", "Diff", "Infrahub", "Internal"}
_RESTRICTED_NAMESPACES |= {"Lineage", "Profile", "Schema", "Template"}

_RESERVED_NAMES = {"any", "attr", "attrs", "attribute", "attributes", "rel", "rels", "relationship", "relationships"}
_RESERVED_NAMES |= {"save", "hfid", "ancestors", "descendants", "display_label", "kind", "node_metadata", "profiles"}
_RESERVED_NAMES |= {"process_pools", "member_of_groups", "subscriber_of_groups", "object_template", "template_name"}
_RESERVED_NAMES |= {"profile_name", "profile_priority", "related_nodes", "human_friendly_id", "children"}
_RESERVED_NAMES |= {"delete", "load", "new", "validate"}  # A field would hide these methods of Infrahub's nodes.

_ACRONYMS = {"asn", "bgp", "dns", "fhrp", "id", "ike", "ip", "l2vpn", "lag", "lan", "mac", "mtu", "nat", "oob"}
_ACRONYMS |= {"rir", "vlan", "vm", "vpn", "vrf", "wwn"}
_UNNAMED_SHEET = re.compile(r"/Sheet ?[0-9]*$")  # The workbook's name then says what the rows are.
_IRREGULAR_TYPES = {"virtualization.interfaces": "virtualization.vminterface"}


# Words


def split_words(name: str) -> list[str]:
    """Return the words of a name in lower case. Accents are dropped, because Infrahub's names are ASCII."""
    letters = unicodedata.normalize("NFKD", name.casefold())
    unaccented = "".join(letter for letter in letters if not unicodedata.combining(letter))
    return re.findall(r"[a-z0-9]+", unaccented)


def split_camel_case(name: str) -> list[str]:
    """Return the words of a kind's name in lower case: ``IpamVLANGroup`` gives ipam, vlan and group."""
    return [word.lower() for word in re.findall("[A-Z]+(?![a-z])[0-9]*|[A-Z][a-z0-9]*", name)]


def has_words(name: str, phrases: Iterable[str]) -> bool:
    """Return whether a name has any of some phrases as whole words, as ``rxPower_dbm`` has "rx power"."""
    words = " ".join(split_words(re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name)))
    return any(f" {phrase} " in f" {words} " for phrase in phrases)


def make_singular(noun: str) -> str:
    """Return the singular of a regular English noun. A singular stays as it is."""
    if noun.endswith("ies"):
        return noun.removesuffix("ies") + "y"
    if noun.endswith(("sses", "xes", "ches", "shes", "statuses")):
        return noun.removesuffix("es")
    return noun if noun.endswith(("ss", "sis", "status")) else noun.removesuffix("s")


def make_label(name: str) -> str:
    """Return a name as people write it: ``vlan_group`` gives "VLAN group"."""
    label = " ".join(word.upper() if word in _ACRONYMS else word for word in split_words(name))
    return (label[:1].upper() + label[1:])[:MAX_NAME_LENGTH]


def make_kind_label(name: str) -> str:
    """Return the label of a new kind or generic, short enough for the prefix that Infrahub adds for templates."""
    return make_label(name)[:_MAX_KIND_LABEL_LENGTH].rstrip()


def remove_unnamed_sheet(endpoint: str) -> str:
    """Return the name of a workbook without the default name of its sheet: ``ports/Sheet1`` gives ``ports``."""
    return _UNNAMED_SHEET.sub("", endpoint)


def name_object(endpoint: str) -> str:
    """Return what one object of an endpoint is called: ``dcim.power-feeds`` gives "power feed"."""
    resource = re.split("[./]", remove_unnamed_sheet(endpoint))[-1]
    return make_singular(re.sub("[-_]", " ", resource))


def name_content_type(endpoint: str) -> str:
    """Return the type by which a link refers to an endpoint: ``dcim.power-feeds`` gives ``dcim.powerfeed``."""
    app = endpoint.partition(".")[0]
    return _IRREGULAR_TYPES.get(endpoint) or f"{app}.{name_object(endpoint).replace(' ', '')}"


# Kinds


def name_kind(table: Table) -> str:
    """Return the kind that the extension adds for a table, such as ``DcimPowerFeed``."""
    return "".join(split_kind(table))


def split_kind(table: Table) -> tuple[str, str]:
    """Return the namespace and the name of the kind that the extension adds for a table."""
    namespace = table.namespace or _name_namespace(table.endpoint)
    words = split_words(name_noun(table))
    if len(words) > 1 and words[0] == namespace.lower():  # IpamRole, not IpamIpamRole.
        words = words[1:]
    return namespace, join_words(namespace, words)


def split_fallback_kind(table: Table, prefix: str) -> tuple[str, str]:
    """Return the namespace and the name to use if the result of ``name_kind`` is already taken."""
    namespace = prefix.capitalize()
    return namespace, _shorten(name_kind(table), _MAX_KIND_LENGTH - len(namespace))


def name_noun(table: Table) -> str:
    """Return what an object of a table's new kind is called. The kind may also take the endpoint's other tables."""
    takes_other_tables = table.per_location_type or table.is_remainder
    return name_object(table.endpoint) if takes_other_tables else table.name


def join_words(namespace: str, words: list[str]) -> str:
    """Return a name that is valid for a kind in a namespace."""
    name = "".join(word.upper() if word in _ACRONYMS else word.capitalize() for word in words)
    if not re.match("[A-Z].", name):
        name = f"Object{name}"
    return _shorten(name, _MAX_KIND_LENGTH - len(namespace))


def _name_namespace(endpoint: str) -> str:
    """Return the namespace for an endpoint's app or plug-in: ``plugins/netbox_bgp/sessions`` gives ``Bgp``."""
    *apps, _ = re.split("[./]", endpoint)
    words = [word for word in split_words(apps[-1]) if word not in ("netbox", "nautobot")] if apps else []
    namespace = "".join(words).capitalize()[:_MAX_NAMESPACE_LENGTH]
    is_valid = re.match("[A-Z]..", namespace) and namespace not in _RESTRICTED_NAMESPACES
    return namespace if is_valid else _DEFAULT_NAMESPACE


def _shorten(name: str, length: int) -> str:
    """Return a name of at most some length. A checksum keeps names with the same start apart."""
    if len(name) <= length:
        return name
    checksum = _compute_checksum(name)
    return name[: length - len(checksum)] + checksum


def _compute_checksum(name: str) -> str:
    return f"{zlib.crc32(name.encode(errors='replace')):08x}"[:4]


# Fields


def name_fields(name: str, prefix: str, *alternatives: str) -> tuple[str, ...]:
    """Return the names that Infrahub accepts for a column's field, best first. The last one has the prefix."""
    plain = [_join_field(split_words(item)) for item in (name, *alternatives)]
    words = split_words(name) or [_compute_checksum(name)]  # A name in another script has no words.
    return tuple(dict.fromkeys([*filter(_is_valid_field, plain), _join_field([prefix, *words])]))


def name_prefixed_fields(name: str) -> list[str]:
    """Return the field that each known source adds for a column whose name is taken. Sources share these fields."""
    return [name_fields(name, source)[-1] for source in KNOWN_SOURCES]


def name_field_apart(field: str, column: str) -> str:
    """Return a distinct field name for a column whose name collides with another, as ``Cost $`` and ``Cost €`` do."""
    return _join_field([field, _compute_checksum(column)])


def name_field_for_peer(field: str, peer: str) -> str:
    """Return the relationship for one of the kinds that a link can refer to: ``scope`` gives ``scope_rack``."""
    _namespace, *words = split_camel_case(peer)
    return _join_field([field, *words])


def _join_field(words: list[str]) -> str:
    name = "_".join(words)
    if len(name) <= _MAX_FIELD_LENGTH:
        return name
    suffix = f"_{_compute_checksum(name)}"
    return name[: _MAX_FIELD_LENGTH - len(suffix)].rstrip("_") + suffix


def _is_valid_field(name: str) -> bool:
    is_reserved = name in _RESERVED_NAMES or keyword.iskeyword(name)
    return len(name) >= _MIN_NAME_LENGTH and name[0].isalpha() and not is_reserved
