"""Relationships: one and many, set, replaced, cleared, by id and by human-friendly id, and what is refused."""

from collections.abc import Callable
from typing import Any

from tests.real_servers.contract.harness.case import Case, case, register
from tests.real_servers.contract.harness.objects import create_device, create_port, create_site, create_tag
from tests.real_servers.contract.harness.session import Session, peer, peers, values

_ONE = "site { node { display_label } } backup { node { display_label } } place { node { display_label } }"
_TAGS = "tags { count edges { node { display_label } } }"


@case("one")
def set_and_replaced(t: Session) -> None:
    """A peer is set, replaced, and kept when omitted."""
    device, first, second = create_device(t), create_site(t, "first"), create_site(t, "second")
    for site in (first, second):
        t.write("ProbeDeviceUpsert", {"id": device, "backup": peer(site)})
        t.read("ProbeDevice", device, _ONE)
    t.write("ProbeDeviceUpsert", {"id": device, **values(description="x")})
    t.read("ProbeDevice", device, _ONE)
    t.read("ProbeSite", first, "devices { count }")


@case("one")
def no_op_moves_no_time(t: Session) -> None:
    """Setting the same peer again does not change timestamps."""
    device, site = create_device(t), create_site(t, "first")
    query = "backup { properties { updated_at } } name { updated_at }"
    t.write("ProbeDeviceUpsert", {"id": device, "backup": peer(site)})
    before = t.read("ProbeDevice", device, query).node
    t.write("ProbeDeviceUpsert", {"id": device, "backup": peer(site)})
    t.note("a time moved", before != t.read("ProbeDevice", device, query).node)


@case("one")
def cleared(t: Session) -> None:
    """Null clears an optional peer."""
    device, site = create_device(t), create_site(t, "first")
    t.write("ProbeDeviceUpsert", {"id": device, "backup": peer(site)})
    t.write("ProbeDeviceUpsert", {"id": device, "backup": None})
    t.read("ProbeDevice", device, _ONE)


@case("one")
def mandatory_cleared(t: Session) -> None:
    """An update cannot clear a mandatory peer."""
    device = create_device(t)
    t.write("ProbeDeviceUpsert", {"id": device, "site": None})
    t.read("ProbeDevice", device, _ONE)


@case("one")
def mandatory_null_on_a_create(t: Session) -> None:
    """[haz] Create accepts null for a mandatory peer."""
    created = t.write("ProbeDeviceCreate", {**values(name=t.name()), "site": None})
    t.read("ProbeDevice", created.id, _ONE)


@case("one")
def mandatory_null_on_an_upsert_that_creates(t: Session) -> None:
    """[haz] An upsert that creates an object accepts null for a mandatory peer."""
    created = t.write("ProbeDeviceUpsert", {**values(name=t.name()), "site": None})
    t.read("ProbeDevice", created.id, _ONE)


@case("one")
def mandatory_null_in_a_key(t: Session) -> None:
    """Null for a mandatory peer that is part of the key."""
    t.write("ProbeVlanUpsert", {**values(vid=7), "site": None})
    t.write("ProbeVlanCreate", {**values(vid=8), "site": None})


@case("one")
def mandatory_null_in_a_constraint(t: Session) -> None:
    """Null for a mandatory parent that is part of a constraint."""
    t.write("ProbePortUpsert", {**values(name=t.name()), "device": None})


@case("one")
def mandatory_left_out(t: Session) -> None:
    """A create that omits a mandatory peer."""
    t.write("ProbeDeviceUpsert", values(name=t.name()))


@case("one")
def its_own_peer(t: Session) -> None:
    """An object may be its own peer."""
    site = create_site(t)
    t.write("ProbeSiteUpsert", {"id": site, "parent": peer(site)})
    t.read("ProbeSite", site, "parent { node { display_label } } children { count edges { node { display_label } } }")


@case("one")
def seen_from_the_other_side(t: Session) -> None:
    """Both sides of one edge."""
    upper, lower = create_site(t, "upper"), create_site(t, "lower")
    t.write("ProbeSiteUpsert", {"id": lower, "parent": peer(upper)})
    t.read("ProbeSite", upper, "children { count edges { node { display_label } } } parent { node { id } }")
    t.write("ProbeSiteUpsert", {"id": upper, "children": []})
    t.read("ProbeSite", lower, "parent { node { id } }")


_ODD_PEERS: tuple[tuple[str, str, Callable[[Session], Any]], ...] = (
    ("missing-id", "An unknown peer id: the identifier is the peer's.", lambda t: peer(t.new_id("gone"))),
    ("missing-hfid", "A peer by an unknown human-friendly id.", lambda t: {"hfid": [t.name("gone")]}),
    ("wrong-kind", "A peer of a kind that the relationship does not take.", lambda t: peer(create_tag(t))),
    ("by-hfid", "A peer by its human-friendly id.", lambda t: {"hfid": [t.name("there")]}),
    (
        "unknown-owner",
        "An unknown owner id is ignored.",
        lambda t: {"id": create_site(t, "o"), "_relation__owner": "zzz"},
    ),
    ("protected", "A protected relationship.", lambda t: {"id": create_site(t, "o"), "_relation__is_protected": True}),
)


def _odd_one(made: Callable[[Session], Any]) -> Callable[[Session], None]:
    def run(t: Session) -> None:
        device = create_device(t)
        create_site(t, "there")
        t.write("ProbeDeviceUpsert", {"id": device, "backup": made(t)})
        t.read("ProbeDevice", device, _ONE)

    return run


for _label, _shows, _made in _ODD_PEERS:
    register(Case("one", f"peer-{_label}", _shows, _odd_one(_made)))


@case("one")
def peer_deleted(t: Session) -> None:
    """The id of a deleted peer."""
    device, site = create_device(t), create_site(t, "gone")
    t.write("ProbeSiteDelete", {"id": site})
    t.write("ProbeDeviceUpsert", {"id": device, "backup": peer(site)})


@case("one")
def own_id_and_a_peer_missing(t: Session) -> None:
    """If both the object and a peer are missing, only the object is reported."""
    t.write("ProbeDeviceUpsert", {"id": t.new_id("gone"), "backup": peer(t.new_id("gone peer"))})


@case("one")
def peer_missing_on_a_create(t: Session) -> None:
    """A create with a missing peer writes nothing."""
    t.write("ProbeDeviceUpsert", {**values(name=t.name()), "site": peer(t.new_id("gone"))})
    t.find("ProbeDevice", {"name__value": t.name()}, "id")


@case("one")
def two_peers_missing(t: Session) -> None:
    """Two missing peers: one error."""
    data = {"site": peer(t.new_id("gone site")), "backup": peer(t.new_id("gone backup"))}
    t.write("ProbeDeviceUpsert", {**values(name=t.name()), **data})


@case("one")
def wrong_kind_and_a_bad_value(t: Session) -> None:
    """Precedence of an invalid peer and a null mandatory value."""
    tag = create_tag(t)
    t.write("ProbeDeviceUpsert", {**values(name=None), "site": peer(tag), "backup": peer(tag)})


@case("one")
def peer_is_a_generic(t: Session) -> None:
    """A relationship to a generic: by id, and by human-friendly id with and without a kind."""
    device, site = create_device(t), create_site(t, "place")
    rack = t.write("ProbeRackUpsert", {**values(name=t.name("rack")), "site": peer(site)}).id
    key = [t.name("place"), t.name("rack")]
    for arguments in (
        peer(rack),
        {"hfid": key},
        {"hfid": key, "kind": "ProbeRack"},
        {"hfid": key, "kind": "ProbeCabinet"},
    ):
        t.write("ProbeDeviceUpsert", {"id": device, "place": arguments})
        t.read("ProbeDevice", device, "place { node { __typename id hfid } }")
        t.write("ProbeDeviceUpsert", {"id": device, "place": None})


@case("many")
def replaced(t: Session) -> None:
    """A list replaces all peers, an empty list clears them, and omitting the field keeps them."""
    device, (a, b, c) = create_device(t), (create_tag(t, label) for label in "abc")
    for arguments in (peers(a, b), peers(a, c), peers(c), [], peers(b)):
        t.write("ProbeDeviceUpsert", {"id": device, "tags": arguments})
        t.read("ProbeDevice", device, _TAGS)
    t.write("ProbeDeviceUpsert", {"id": device, **values(description="x")})
    t.read("ProbeDevice", device, _TAGS)


@case("many")
def same_set_moves_no_time(t: Session) -> None:
    """Sending the same peers in another order does not change timestamps."""
    device, (a, b) = create_device(t), (create_tag(t, label) for label in "ab")
    query = "tags { edges { properties { updated_at } node { display_label } } }"
    t.write("ProbeDeviceUpsert", {"id": device, "tags": peers(a, b)})
    before = sorted(map(str, t.read("ProbeDevice", device, query).node["tags"]["edges"]))
    t.write("ProbeDeviceUpsert", {"id": device, "tags": peers(b, a)})
    t.note("a time moved", before != sorted(map(str, t.read("ProbeDevice", device, query).node["tags"]["edges"])))


@case("many")
def on_a_create(t: Session) -> None:
    """A set on a create."""
    site, (a, b) = create_site(t), (create_tag(t, label) for label in "ab")
    created = t.write("ProbeDeviceUpsert", {**values(name=t.name()), "site": peer(site), "tags": peers(a, b)})
    t.read("ProbeDevice", created.id, _TAGS)


_ODD_SETS: tuple[tuple[str, str, Callable[[Session], Any]], ...] = (
    ("duplicates", "Duplicates collapse.", lambda t: peers(*[create_tag(t, "b")] * 2)),
    ("null", "Null empties the set.", lambda t: None),
    ("missing", "One missing peer: nothing changes.", lambda t: peers(create_tag(t, "b"), t.new_id("gone"))),
    ("wrong-kind", "One peer of a wrong kind.", lambda t: peers(create_tag(t, "b"), create_site(t, "wrong"))),
    ("two-missing", "Two missing peers.", lambda t: peers(t.new_id("gone 1"), t.new_id("gone 2"))),
)


def _odd_set(made: Callable[[Session], Any]) -> Callable[[Session], None]:
    def run(t: Session) -> None:
        device = create_device(t)
        t.write("ProbeDeviceUpsert", {"id": device, "tags": peers(create_tag(t, "a"))})
        t.write("ProbeDeviceUpsert", {"id": device, "tags": made(t)})
        t.read("ProbeDevice", device, _TAGS)

    return run


for _label, _shows, _many in _ODD_SETS:
    register(Case("many", f"set-{_label}", _shows, _odd_set(_many)))


@case("many")
def duplicates_stay(t: Session) -> None:
    """[haz] A peer listed twice gets two edges, and an empty list removes only one."""
    device, (a, b) = create_device(t), (create_tag(t, label) for label in "ab")
    for arguments in (peers(a, a), peers(a), peers(a, b), [], [], peers(b, b)):
        t.write("ProbeDeviceUpsert", {"id": device, "tags": arguments})
        t.read("ProbeDevice", device, _TAGS)


@case("many")
def duplicates_on_a_create(t: Session) -> None:
    """[haz] A peer listed twice in a create gets two edges."""
    site, a = create_site(t), create_tag(t, "a")
    created = t.write("ProbeDeviceUpsert", {**values(name=t.name()), "site": peer(site), "tags": peers(a, a)})
    t.read("ProbeDevice", created.id, _TAGS)
    t.read("ProbeTag", a, "name { value }")


@case("many")
def bounds(t: Session) -> None:
    """A set with a lower and an upper bound."""
    a, b, c = (create_tag(t, label) for label in "abc")
    t.write("ProbeGroupUpsert", values(name=t.name("left out")))
    t.write("ProbeGroupUpsert", {**values(name=t.name("none")), "members": []})
    t.write("ProbeGroupUpsert", {**values(name=t.name("null")), "members": None})
    t.write("ProbeGroupUpsert", {**values(name=t.name("three")), "members": peers(a, b, c)})
    group = t.write("ProbeGroupUpsert", {**values(name=t.name("two")), "members": peers(a, b)}).id
    for arguments in (peers(a, b, c), [], None, peers(c)):
        t.write("ProbeGroupUpsert", {"id": group, "members": arguments})
        t.read("ProbeGroup", group, "members { count edges { node { display_label } } }")


@case("many")
def parent_without_its_components(t: Session) -> None:
    """Clearing the components of a parent that is mandatory for them."""
    port, device = create_port(t)
    t.write("ProbeDeviceUpsert", {"id": device, "ports": []})
    t.read("ProbePort", port, "device { node { display_label } }")


@case("many")
def component_moved_from_the_parents_side(t: Session) -> None:
    """A component that another parent claims."""
    port, _ = create_port(t)
    other = create_device(t, "other")
    t.write("ProbeDeviceUpsert", {"id": other, "ports": peers(port)})
    t.read("ProbePort", port, "device { node { display_label } }")


@case("many")
def of_a_kind_without_any_key(t: Session) -> None:
    """A set on a kind without any key, updated by id."""
    a, b = (create_tag(t, label) for label in "ab")
    log = t.write("ProbeLogCreate", {**values(entry="x"), "tags": peers(a)}).id
    t.write("ProbeLogUpsert", {"id": log, "tags": peers(b)})
    t.read("ProbeLog", log, _TAGS)
