"""IP prefixes, addresses and namespaces."""

from collections.abc import Callable
from typing import Any

from tests.real_servers.contract.harness.case import Case, Scenario, case, register
from tests.real_servers.contract.harness.session import Session, peer, peers, values

Holding = Callable[[Session, str, str, str], None]

_PLACE = "hfid ip_namespace { node { display_label } }"
_PARENT = "parent { node { display_label } }"
_TREE = f"prefix {{ value }} is_top_level {{ value }} {_PARENT} children {{ count }} ip_addresses {{ count }}"
_KINDS = (("IpamPrefix", "prefix", "198.18.{}.0/24"), ("IpamIPAddress", "address", "198.18.{}.1/32"))


def _namespace(t: Session, label: str = "space") -> str:
    return t.write("IpamNamespaceUpsert", values(name=t.name(label))).id


def _default(t: Session) -> str:
    """Return the id of the default namespace."""
    reply = t.find("IpamNamespace", {"name__value": "default"}, "id default { value }")
    return t.alias(str(reply.node["id"]), "default namespace")


def _prefix(t: Session, text: str, space: str, **fields: Any) -> str:
    return t.write("IpamPrefixUpsert", {**values(prefix=text, **fields), "ip_namespace": peer(space)}).id


def _tree(t: Session, *prefixes: str) -> None:
    for prefix in prefixes:
        t.read("IpamPrefix", prefix, _TREE)


def _register_both(label: str, shows: str, run: Holding, number: int) -> None:
    """Register a case for prefixes and one for addresses."""
    for kind, field, text in _KINDS:
        register(Case("address", f"{label}-{field}", shows, _of(run, kind, field, text.format(number))))


def _of(run: Holding, kind: str, field: str, text: str) -> Scenario:
    return lambda t: run(t, kind, field, text)


def _without_namespace(t: Session, kind: str, field: str, text: str) -> None:
    created = t.write(f"{kind}Upsert", values(**{field: text})).id
    t.read(kind, created, _PLACE)
    t.write(f"{kind}Upsert", values(**{field: text, "description": "again"}))
    t.write(f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": peer(_default(t))})
    t.write(f"{kind}Create", values(**{field: text}))
    t.read(kind, created, f"{_PLACE} description {{ value }}")


_register_both(
    "without-a-namespace",
    "Without a namespace it falls into the default one, and converges there.",
    _without_namespace,
    1,
)


def _in_two_namespaces(t: Session, kind: str, field: str, text: str) -> None:
    spaces = [_namespace(t, label) for label in ("one", "two")]
    for space in spaces:
        created = t.write(f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": peer(space)}).id
        t.read(kind, created, _PLACE)
    t.write(f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": {"hfid": [t.name("one")]}})


_register_both("in-two-namespaces", "The same text in two namespaces is two objects.", _in_two_namespaces, 2)


def _upsert_moves(t: Session, kind: str, field: str, text: str) -> None:
    space = _namespace(t)
    created = t.write(f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": peer(space)}).id
    t.write(f"{kind}Upsert", {"id": created, **values(description="x")})
    t.read(kind, created, f"{_PLACE} description {{ value }}")


_register_both(
    "update-by-id-without-its-namespace",
    "[haz] An upsert by id that does not name the namespace moves the object into the default one.",
    _upsert_moves,
    3,
)


def _update_keeps(t: Session, kind: str, field: str, text: str) -> None:
    space = _namespace(t)
    created = t.write(f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": peer(space)}).id
    t.write(f"{kind}Update", {"id": created, **values(description="x")})
    t.read(kind, created, f"{_PLACE} description {{ value }}")
    t.write(f"{kind}Upsert", {"id": created, **values(description="y"), "ip_namespace": peer(space)})
    t.read(kind, created, f"{_PLACE} description {{ value }}")


_register_both(
    "update-that-keeps-its-namespace",
    "An update by id keeps it, and so does an upsert that names it.",
    _update_keeps,
    4,
)


def _move_conflicts(t: Session, kind: str, field: str, text: str) -> None:
    space = _namespace(t)
    t.write(f"{kind}Upsert", values(**{field: text}))
    created = t.write(f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": peer(space)}).id
    t.write(f"{kind}Upsert", {"id": created, **values(description="x")})
    t.read(kind, created, f"{_PLACE} description {{ value }}")


_register_both(
    "update-by-id-onto-another",
    "The same where the default namespace holds that text already: refused by the constraint.",
    _move_conflicts,
    5,
)


def _stale(t: Session, kind: str, field: str, text: str) -> None:
    tag = t.write("BuiltinTagUpsert", values(name=t.name())).id
    space = _namespace(t)
    created = t.write(f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": peer(space)}).id
    t.write(f"{kind}Delete", {"id": created})
    for node_id in (t.new_id("gone"), created, tag):
        for form in ("Upsert", "Update"):
            t.write(f"{kind}{form}", {"id": node_id, **values(description="x")})


_register_both(
    "id-that-is-gone", "Ids that are unknown, deleted, or of another kind, by upsert and by update.", _stale, 6
)


def _odd_namespaces(t: Session, kind: str, field: str, text: str) -> None:
    for label, arguments in (
        ("null", None),
        ("nothing", {}),
        ("unknown", peer(t.new_id("gone"))),
        ("unknown-hfid", {"hfid": [t.name("gone")]}),
    ):
        call = f"{kind}Upsert, namespace: {label}"
        reply = t.write(f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": arguments}, call=call)
        if reply.ok:
            t.read(kind, reply.id, _PLACE)


_register_both("odd-namespace", "A namespace that is null, empty or unknown.", _odd_namespaces, 7)


def _left_out(t: Session, kind: str, field: str, text: str) -> None:
    for form in ("Upsert", "Create"):
        t.write(f"{kind}{form}", values(description="x"))
        t.write(f"{kind}{form}", {field: {"value": None}})
        t.write(f"{kind}{form}", {field: {"value": "no address"}})


_register_both("without-its-value", "The address itself left out, null, or none.", _left_out, 8)


def _under_own_id(t: Session, kind: str, field: str, text: str) -> None:
    own, space = t.new_id(), _namespace(t)
    data = {"id": own, **values(**{field: text}), "ip_namespace": peer(space)}
    t.write(f"{kind}Create", data)
    t.write(f"{kind}Create", data)
    t.read(kind, own, _PLACE)


_register_both("under-an-id-of-ours", "Created under an id that the client chose, twice.", _under_own_id, 10)


@case("address")
def tree_of_prefixes(t: Session) -> None:
    """Prefixes and addresses get the right parent regardless of creation order."""
    space = _namespace(t)
    small = _prefix(t, "10.1.1.0/24", space)
    address = t.write("IpamIPAddressUpsert", {**values(address="10.1.1.7"), "ip_namespace": peer(space)}).id
    large = _prefix(t, "10.0.0.0/8", space, member_type="prefix")
    _tree(t, small, large)
    middle = _prefix(t, "10.1.0.0/16", space, member_type="prefix")
    _tree(t, small, middle, large)
    t.read("IpamIPAddress", address, "address { value } ip_prefix { node { display_label } }")
    t.write("IpamPrefixDelete", {"id": small})
    t.read("IpamIPAddress", address, "ip_prefix { node { display_label } }")
    t.write("IpamPrefixDelete", {"id": middle})
    _tree(t, large)
    t.read("IpamIPAddress", address, "ip_prefix { node { display_label } }")


@case("address")
def tree_after_an_update(t: Session) -> None:
    """[haz] Changing a prefix with an upsert by id leaves the tree stale. An update corrects it."""
    space = _namespace(t)
    large, other = _prefix(t, "10.0.0.0/8", space), _prefix(t, "172.16.0.0/12", space)
    small = _prefix(t, "10.1.0.0/16", space)
    moved = {"id": small, **values(prefix="172.16.1.0/24"), "ip_namespace": peer(space)}
    t.write("IpamPrefixUpsert", moved)
    _tree(t, small, large, other)
    t.write("IpamPrefixUpdate", {"id": small, **values(prefix="172.16.1.0/24")})
    _tree(t, small, large, other)


@case("address")
def tree_after_an_upsert_of_the_same_key(t: Session) -> None:
    """The same prefix again changes nothing in the tree."""
    space = _namespace(t)
    large, small = _prefix(t, "10.0.0.0/8", space), _prefix(t, "10.1.0.0/16", space)
    _prefix(t, "10.1.0.0/16", space, description="x")
    _tree(t, large, small)


@case("address")
def tree_of_addresses(t: Session) -> None:
    """IPv4 and IPv6 addresses are assigned to the smallest enclosing prefix."""
    space = _namespace(t)
    for text in ("10.0.0.0/8", "10.1.0.0/16", "2001:db8::/32", "2001:db8:1::/48"):
        _prefix(t, text, space)
    for text in ("10.1.0.1/24", "10.1.0.2", "10.2.0.1/8", "11.0.0.1", "2001:db8:1::1/64", "2001:db8:2::1"):
        created = t.write("IpamIPAddressUpsert", {**values(address=text), "ip_namespace": peer(space)}).id
        t.read("IpamIPAddress", created, "address { value } ip_prefix { node { display_label } }")


@case("address")
def facts_of_a_prefix(t: Session) -> None:
    """The computed attributes of IPv4, IPv6 and single-address prefixes."""
    space = _namespace(t)
    read = "prefix { value } " + " ".join(
        f"{name} {{ value }}" for name in ("netmask", "hostmask", "network_address", "broadcast_address")
    )
    for text in ("10.0.0.0/8", "192.0.2.1/32", "2001:db8::/32", "0.0.0.0/0"):
        t.read("IpamPrefix", _prefix(t, text, space), read)


@case("address")
def parent_is_not_for_clients(t: Session) -> None:
    """The relationships of the prefix tree are not writable."""
    space = _namespace(t)
    large = _prefix(t, "10.0.0.0/8", space)
    t.write("IpamPrefixUpsert", {**values(prefix="10.1.0.0/16"), "ip_namespace": peer(space), "parent": peer(large)})
    address = {**values(address="10.1.0.1"), "ip_namespace": peer(space)}
    t.write("IpamIPAddressUpsert", {**address, "ip_prefix": peer(large)})


@case("address")
def namespace_deleted(t: Session) -> None:
    """A namespace with prefixes and addresses is deleted."""
    space = _namespace(t)
    prefix = _prefix(t, "10.0.0.0/8", space)
    address = t.write("IpamIPAddressUpsert", {**values(address="10.0.0.1"), "ip_namespace": peer(space)}).id
    t.write("IpamNamespaceDelete", {"id": space})
    t.read("IpamPrefix", prefix, "id")
    t.read("IpamIPAddress", address, "id")


@case("address")
def default_namespace_stays(t: Session) -> None:
    """The default namespace cannot be deleted, and no other can become the default."""
    t.write("IpamNamespaceDelete", {"id": _default(t)})
    t.write("IpamNamespaceUpsert", values(name=t.name(), default=True))


@case("address")
def set_of_addresses(t: Session) -> None:
    """A namespace's own list of prefixes, written from its side."""
    one, two = _namespace(t, "one"), _namespace(t, "two")
    prefix = _prefix(t, "10.0.0.0/8", one)
    t.write("IpamNamespaceUpsert", {"id": two, "ip_prefixes": peers(prefix)})
    t.read("IpamPrefix", prefix, _PLACE)


@case("address")
def read_across_kinds(t: Session) -> None:
    """Prefixes and addresses read through their generics."""
    space = _namespace(t)
    _prefix(t, "10.0.0.0/8", space)
    t.write("IpamIPAddressUpsert", {**values(address="10.0.0.1"), "ip_namespace": peer(space)})
    t.find("BuiltinIPPrefix", {"ip_namespace__ids": [space]}, "__typename hfid display_label prefix { value }")
    t.find("BuiltinIPAddress", {"ip_namespace__ids": [space]}, "__typename hfid display_label address { value }")
    t.find("BuiltinIPNamespace", {"name__value": t.name("space")}, "__typename display_label")
