"""``<Kind>Delete``, and the filters that find what a delete affects."""

from typing import Any

from tests.real_servers.contract.harness.case import case
from tests.real_servers.contract.harness.objects import create_device, create_port, create_site, create_tag
from tests.real_servers.contract.harness.session import Session, peer, peers, values


def _create(t: Session, kind: str, label: str, **links: Any) -> str:
    return t.write(f"{kind}Create", {**values(name=t.name(label)), **links}).id


def _read_survivors(t: Session, *node_ids: str) -> None:
    t.find("CoreNode", {"ids": list(node_ids)}, "id __typename")


@case("delete")
def id_never_there(t: Session) -> None:
    """Delete an unknown id."""
    t.write("ProbeTagDelete", {"id": t.new_id("gone")})


@case("delete")
def twice(t: Session) -> None:
    """A repeated delete is recognisable."""
    tag = create_tag(t)
    t.write("ProbeTagDelete", {"id": tag})
    t.write("ProbeTagDelete", {"id": tag})


@case("delete")
def required_peer(t: Session) -> None:
    """An object that another one needs cannot be deleted."""
    site = create_site(t)
    t.write("ProbeDeviceUpsert", {**values(name=t.name()), "site": peer(site)})
    t.write("ProbeSiteDelete", {"id": site})
    t.read("ProbeSite", site, "name { value }")


@case("delete")
def required_peer_of_two(t: Session) -> None:
    """One error for each relationship that needs the object."""
    site = create_site(t)
    t.write("ProbeDeviceUpsert", {**values(name=t.name("1")), "site": peer(site)})
    t.write("ProbeVlanUpsert", {**values(vid=1), "site": peer(site)})
    t.write("ProbeSiteDelete", {"id": site})


@case("delete")
def parent(t: Session) -> None:
    """[haz] Deleting a parent silently deletes its components."""
    port, device = create_port(t)
    t.write("ProbeDeviceDelete", {"id": device})
    t.read("ProbePort", port, "id")


@case("delete")
def optional_peer(t: Session) -> None:
    """An optional peer vanishes from the relationship."""
    device, backup = create_device(t), create_site(t, "backup")
    t.write("ProbeDeviceUpsert", {"id": device, "backup": peer(backup)})
    t.write("ProbeSiteDelete", {"id": backup})
    t.read("ProbeDevice", device, "backup { node { id } }")


@case("delete")
def one_of_many_peers(t: Session) -> None:
    """A deleted tag is removed from all relationships."""
    device, one, other = create_device(t), create_tag(t, "one"), create_tag(t, "other")
    t.write("ProbeDeviceUpsert", {"id": device, "tags": peers(one, other)})
    t.write("ProbeTagDelete", {"id": one})
    t.read("ProbeDevice", device, "tags { count edges { node { display_label } } }")


@case("delete")
def id_of_an_object_of_another_kind(t: Session) -> None:
    """Delete by the id of another kind."""
    t.write("ProbeSiteDelete", {"id": create_tag(t)})


@case("delete")
def another_kind_stays(t: Session) -> None:
    """[haz] Not found does not prove that the object is gone."""
    tag = create_tag(t)
    t.write("ProbeSiteDelete", {"id": tag})
    _read_survivors(t, tag)


@case("delete")
def already_cascaded(t: Session) -> None:
    """A component that went with its parent is not found."""
    port, device = create_port(t)
    t.write("ProbeDeviceDelete", {"id": device})
    t.write("ProbePortDelete", {"id": port})


@case("delete")
def two_blockers_of_one_kind(t: Session) -> None:
    """Of the dependents with the same relationship, only one is named."""
    site = create_site(t)
    for label in "ab":
        t.alias(_create(t, "ProbeDevice", label, site=peer(site)), "either device")
    t.write("ProbeSiteDelete", {"id": site})


@case("delete")
def one_of_two_mandatory_peers(t: Session) -> None:
    """A mandatory relationship blocks the delete even if it would keep a peer."""
    one, other = create_tag(t, "one"), create_tag(t, "other")
    _create(t, "ProbeGroup", "group", members=peers(one, other))
    t.write("ProbeTagDelete", {"id": one})
    _read_survivors(t, one)


@case("delete")
def recursive_cascade(t: Session) -> None:
    """A cascade follows ``on_delete`` through generics and several levels."""
    port, device = create_port(t)
    letters = [_create(t, kind, kind) for kind in ("ProbeAlpha", "ProbeBeta")]
    kit = _create(t, "ProbeKit", "kit", device=peer(device), letters=peers(*letters))
    t.write("ProbeKitDelete", {"id": kit})
    _read_survivors(t, kit, device, port, *letters)


@case("delete")
def shared_cascade_peer(t: Session) -> None:
    """[haz] A cascade also removes a peer that another object shares."""
    tag = create_tag(t)
    one, other = (_create(t, "ProbeKit", label, tags=peers(tag)) for label in "ab")
    t.write("ProbeKitDelete", {"id": one})
    _read_survivors(t, one, other, tag)
    t.read("ProbeKit", other, "tags { count }")


@case("delete")
def required_cascade_member(t: Session) -> None:
    """Nothing is deleted if an outside object needs a member of the cascade."""
    needed, free = create_tag(t, "needed"), create_tag(t, "free")
    _create(t, "ProbeGroup", "group", members=peers(needed))
    kit = _create(t, "ProbeKit", "kit", tags=peers(needed, free))
    t.write("ProbeKitDelete", {"id": kit})
    _read_survivors(t, kit, needed, free)


@case("delete")
def cascade_within_a_kind(t: Session) -> None:
    """[haz] A cascade ignores the direction of a relationship, so a child takes its parent and siblings along."""
    top = _create(t, "ProbeFolder", "top")
    middle, sibling = (_create(t, "ProbeFolder", label, outer=peer(top)) for label in ("middle", "sibling"))
    bottom = _create(t, "ProbeFolder", "bottom", outer=peer(middle))
    t.write("ProbeFolderDelete", {"id": middle})
    _read_survivors(t, top, middle, sibling, bottom)


@case("delete")
def mandatory_hierarchy_parent(t: Session) -> None:
    """A child that needs its parent blocks the delete."""
    region = _create(t, "ProbeRegion", "region")
    room = _create(t, "ProbeRoom", "room", parent=peer(region))
    # The error names ``parent`` or ``children``, whichever the server's schema lists first.
    text = f'mutation {{ ProbeRegionDelete(data: {{id: "{region}"}}) {{ ok }} }}'
    reply = t.send("POST", f"/graphql/{t.target.branch}", {"query": text}, call="delete", shown=False)
    t.note("errors", [error["extensions"]["code"] for error in reply.document.get("errors", ())])
    _read_survivors(t, region, room)


@case("delete")
def optional_hierarchy_parent(t: Session) -> None:
    """The children become roots."""
    top = _create(t, "ProbeRegion", "top")
    child = _create(t, "ProbeRegion", "child", parent=peer(top))
    t.find("ProbeRegion", {"parent__ids": [top]}, "id")
    t.write("ProbeRegionDelete", {"id": top})
    t.read("ProbeRegion", child, "parent { node { id __typename } }")


@case("filter")
def hierarchy_levels(t: Session) -> None:
    """The filters on ``parent`` and ``children`` match only the next level."""
    top = _create(t, "ProbeRegion", "top")
    middle = _create(t, "ProbeRegion", "middle", parent=peer(top))
    bottom = _create(t, "ProbeRegion", "bottom", parent=peer(middle))
    t.find("ProbeRegion", {"parent__ids": [top]}, "name { value }")
    t.find("ProbeRegion", {"children__ids": [bottom]}, "name { value }")


@case("filter")
def by_peer(t: Session) -> None:
    """One-way relationships are searched by the ids and attributes of their peers."""
    red, blue, letter = create_tag(t, "red"), create_tag(t, "blue"), _create(t, "ProbeAlpha", "letter")
    kits = [
        _create(t, "ProbeKit", "both", tags=peers(red, blue)),
        _create(t, "ProbeKit", "blue", tags=peers(blue)),
        _create(t, "ProbeKit", "none", letters=peers(letter)),
    ]
    filters: list[dict[str, Any]] = [
        {"tags__ids": [red]},
        {"tags__ids": [red, blue]},
        {"tags__ids": [letter]},
        {"letters__ids": [letter]},
        {"tags__name__value": t.name("red")},
        {"ids": kits, "tags__ids": []},
        {"ids": kits, "tags__ids": None},
        {"ids": kits, "tags__isnull": True},
    ]
    for item in filters:
        t.find("ProbeKit", item, "name { value }")


@case("filter")
def by_attribute(t: Session) -> None:
    """[haz] A null matches everything, and an empty list nothing."""
    tags = [create_tag(t, "plain"), _create(t, "ProbeTag", "described", **values(description="x"))]
    filters: list[dict[str, Any]] = [
        {"name__value": None},
        {"name__values": []},
        {"name__values": [t.name("plain"), t.name("unknown")]},
        {"description__isnull": True},
        {"description__isnull": False},
    ]
    for item in filters:
        t.find("ProbeTag", {"ids": tags, **item}, "name { value }")
