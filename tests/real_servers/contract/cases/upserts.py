"""How an upsert finds its target, and the errors if it does not."""

from typing import Any

from tests.real_servers.contract.harness.case import Case, Scenario, case, register
from tests.real_servers.contract.harness.objects import create_device
from tests.real_servers.contract.harness.session import Session, peer, values

_TAG = "hfid display_label name { value } description { value is_default }"
_SITE = "name { value } description { value } status { value } asset { value }"


@case("upsert")
def new(t: Session) -> None:
    """No id, key unknown: creates."""
    created = t.write(
        "ProbeTagUpsert", values(name=t.name()), selection="ok object { id hfid name { value is_default } }"
    )
    t.read("ProbeTag", created.id, _TAG)


@case("upsert")
def same_again(t: Session) -> None:
    """A repeated upsert returns the same id and does not change timestamps."""
    first = t.write("ProbeTagUpsert", values(name=t.name(), description="d"))
    before = t.read("ProbeTag", first.id, "name { value updated_at } description { value updated_at }").node
    again = t.write(
        "ProbeTagUpsert", values(name=t.name(), description="d"), selection="ok object { id name { value updated_at } }"
    )
    after = t.read("ProbeTag", again.id, "name { value updated_at } description { value updated_at }").node
    t.note("a time moved", before != after)


@case("upsert")
def changed_attribute(t: Session) -> None:
    """A changed attribute: the same id; only a read shows the new time."""
    first = t.write("ProbeTagUpsert", values(name=t.name(), description="d"))
    before = t.read("ProbeTag", first.id, "name { updated_at } description { value updated_at }").node
    selection = "ok object { id description { value updated_at } }"
    t.write("ProbeTagUpsert", values(name=t.name(), description="e"), selection=selection)
    after = t.read("ProbeTag", first.id, "name { updated_at } description { value updated_at }").node
    t.note("the name's time moved", before["name"] != after["name"])
    t.note("the description's time moved", before["description"] != after["description"])


@case("upsert")
def id_never_there(t: Session) -> None:
    """An unknown id causes NODE_NOT_FOUND, and nothing is created."""
    t.write("ProbeTagUpsert", {"id": t.new_id("gone"), **values(name=t.name())})
    t.find("ProbeTag", {"name__value": t.name()}, "id")


@case("upsert")
def id_missing_but_key_known(t: Session) -> None:
    """An unknown id does not fall back to a known key."""
    t.write("ProbeTagUpsert", values(name=t.name(), description="d"))
    t.write("ProbeTagUpsert", {"id": t.new_id("gone"), **values(name=t.name(), description="e")})
    t.find("ProbeTag", {"name__value": t.name()}, "description { value }")


@case("upsert")
def id_of_a_deleted_object(t: Session) -> None:
    """The id of a deleted object is treated as unknown."""
    tag = t.write("ProbeTagUpsert", values(name=t.name())).id
    t.write("ProbeTagDelete", {"id": tag})
    t.write("ProbeTagUpsert", {"id": tag, **values(name=t.name())})


@case("upsert")
def id_of_a_deleted_object_whose_key_is_there_again(t: Session) -> None:
    """Deleted, and made again by someone else under another id."""
    tag = t.write("ProbeTagUpsert", values(name=t.name())).id
    t.write("ProbeTagDelete", {"id": tag})
    t.write("ProbeTagUpsert", values(name=t.name()))
    t.write("ProbeTagUpsert", {"id": tag, **values(name=t.name(), description="x")})
    t.find("ProbeTag", {"name__value": t.name()}, "description { value }")


@case("upsert")
def id_of_another_kind(t: Session) -> None:
    """The id of another kind: same code and identifier, another message."""
    tag = t.write("ProbeTagUpsert", values(name=t.name())).id
    t.write("ProbeSiteUpsert", {"id": tag, **values(name=t.name())})


def _sent_beside_a_name(**sent: Any) -> Scenario:
    def run(t: Session) -> None:
        t.write("ProbeTagUpsert", {**sent, **values(name=t.name())})

    return run


for _label, _text in (("empty", ""), ("no-uuid", "no-uuid"), ("key-as-id", "known-key")):
    _shows = "A text that is no id is answered like a missing one."
    register(Case("upsert", f"id-{_label}", _shows, _sent_beside_a_name(id=_text)))


@case("upsert")
def id_in_upper_case(t: Session) -> None:
    """An id in upper case is another id."""
    tag = t.write("ProbeTagUpsert", values(name=t.name())).id
    t.write("ProbeTagUpsert", {"id": t.alias(tag.upper(), "in upper case")})


@case("upsert")
def id_null(t: Session) -> None:
    """A null id causes a plain-text HTTP 500, and nothing is written."""
    t.write("ProbeTagUpsert", {"id": None, **values(name=t.name())})
    t.find("ProbeTag", {"name__value": t.name()}, "id")


@case("upsert")
def id_and_part_of_the_fields(t: Session) -> None:
    """By id a partial payload is enough and leaves the rest."""
    site = t.write("ProbeSiteUpsert", values(name=t.name(), description="d", asset=t.name("1"))).id
    t.write("ProbeSiteUpsert", {"id": site, **values(status="drained")})
    t.read("ProbeSite", site, _SITE)


@case("upsert")
def id_and_another_objects_key(t: Session) -> None:
    """By id, with a key that another object holds: refused, nothing changed."""
    t.write("ProbeTagUpsert", values(name=t.name("a")))
    second = t.write("ProbeTagUpsert", values(name=t.name("b"))).id
    t.write("ProbeTagUpsert", {"id": second, **values(name=t.name("a"))})
    t.read("ProbeTag", second, "name { value }")


@case("upsert")
def id_and_a_new_key(t: Session) -> None:
    """A rename keeps the id and changes the human-friendly id."""
    tag = t.write("ProbeTagUpsert", values(name=t.name("a"))).id
    t.write("ProbeTagUpsert", {"id": tag, **values(name=t.name("b"))}, selection="ok object { id hfid }")
    t.read("ProbeTag", tag, "hfid name { value }")
    t.find("ProbeTag", {"hfid": [t.name("a")]}, "id")
    t.find("ProbeTag", {"hfid": [t.name("b")]}, "id")


@case("upsert")
def mandatory_field_missing_though_the_object_exists(t: Session) -> None:
    """A create is tried first, so it must carry every mandatory field even where the object exists."""
    site = t.write("ProbeSiteUpsert", values(name=t.name(), asset=t.name())).id
    t.write("ProbeDeviceUpsert", {**values(name=t.name()), "site": peer(site)})
    t.write("ProbeDeviceUpsert", values(name=t.name()))


@case("upsert")
def several_mandatory_fields_missing(t: Session) -> None:
    """Several missing fields."""
    t.write("ProbeStrictUpsert", values(name=t.name()))


@case("upsert")
def key_part_missing(t: Session) -> None:
    """A mandatory part of the key is missing: refused."""
    site = t.write("ProbeSiteUpsert", values(name=t.name(), asset=t.name())).id
    t.write("ProbeVlanUpsert", {"site": peer(site)})
    t.write("ProbeVlanUpsert", values(vid=7))


@case("upsert")
def key_across_a_relationship(t: Session) -> None:
    """A key across a relationship, with a number in it, converges."""
    site = t.write("ProbeSiteUpsert", values(name=t.name(), asset=t.name())).id
    created = t.write("ProbeVlanUpsert", {**values(vid=7), "site": peer(site)}, selection="ok object { id hfid }").id
    t.write("ProbeVlanUpsert", {**values(vid=7, description="d"), "site": peer(site)})
    t.read("ProbeVlan", created, "hfid vid { value } description { value }")


@case("upsert")
def without_any_key(t: Session) -> None:
    """A kind without any key: another object each time."""
    t.write("ProbeLogUpsert", values(entry=t.name()))
    t.write("ProbeLogUpsert", values(entry=t.name()))
    t.find("ProbeLog", {"entry__value": t.name()}, "id")


@case("upsert")
def key_of_a_constraint_alone(t: Session) -> None:
    """A kind keyed by a constraint alone refuses the second upsert."""
    device = create_device(t)
    t.write("ProbePortUpsert", {**values(name="p1"), "device": peer(device)})
    t.write("ProbePortUpsert", {**values(name="p1", description="x"), "device": peer(device)})


@case("upsert")
def key_of_one_and_a_unique_value_of_another(t: Session) -> None:
    """Key of object A, unique value of object B: refused, no update."""
    t.write("ProbeSiteUpsert", values(name=t.name("a"), asset=t.name("1")))
    t.write("ProbeSiteUpsert", values(name=t.name("b"), asset=t.name("2")))
    t.write("ProbeSiteUpsert", values(name=t.name("a"), asset=t.name("2"), description="x"))
    t.find("ProbeSite", {"name__value": t.name("a")}, _SITE)


@case("upsert")
def optional_unique_null_twice(t: Session) -> None:
    """A second null in an optional unique attribute collides with the first."""
    t.write("ProbeSiteUpsert", values(name=t.name("a")))
    t.write("ProbeSiteUpsert", values(name=t.name("b")))


@case("upsert")
def answer_of_an_update_shows_only_the_peers_that_were_sent(t: Session) -> None:
    """The response to an update omits timestamps, and peers that were not sent."""
    device = create_device(t)
    selection = "ok object { id name { value updated_at } site { node { display_label } } description { value } }"
    t.write("ProbeDeviceUpsert", {"id": device, **values(description="x")}, selection=selection)


@case("upsert")
def without_id_answers_with_peers(t: Session) -> None:
    """The response to a create includes the peers."""
    site = t.write("ProbeSiteUpsert", values(name=t.name(), asset=t.name())).id
    selection = "ok object { id hfid display_label site { node { id display_label } } tags { count } }"
    t.write("ProbeDeviceUpsert", {**values(name=t.name()), "site": peer(site)}, selection=selection)


@case("default-filter")
def finds(t: Session) -> None:
    """Without a human-friendly id, Upsert uses the default filter. Create does not."""
    t.write("ProbeFilteredUpsert", values(code=t.name(), description="d"))
    t.write("ProbeFilteredUpsert", values(code=t.name(), description="e"))
    t.find("ProbeFiltered", {"code__value": t.name()}, "code { value } description { value }")
    t.write("ProbeFilteredCreate", values(code=t.name(), description="f"))
    t.find("ProbeFiltered", {"code__value": t.name()}, "code { value } description { value }")


@case("default-filter")
def finds_two(t: Session) -> None:
    """[haz] Two objects match the default filter."""
    for _ in range(2):
        t.write("ProbeFilteredCreate", values(code=t.name(), description="d"))
    t.write("ProbeFilteredUpsert", values(code=t.name(), description="e"))
    t.find("ProbeFiltered", {"code__value": t.name()}, "description { value }")


@case("default-filter")
def without_its_value(t: Session) -> None:
    """[haz] If the default filter's value is absent or null, every upsert creates an object."""
    for arguments in ({}, {}, values(code=None), values(code=None), {"code": None}, values(code=""), values(code="")):
        t.write("ProbeFilteredUpsert", {**arguments, **values(description=t.name())})
    t.find("ProbeFiltered", {"description__value": t.name()}, "code { value }")


@case("default-filter")
def an_id_as_its_value(t: Session) -> None:
    """[haz] An object's id is passed as the value of the default filter."""
    created = t.write("ProbeFilteredCreate", values(code=t.name(), description="d")).id
    t.write("ProbeFilteredUpsert", values(code=created, description="e"))
    t.read("ProbeFiltered", created, "code { value } description { value }")


@case("optional-key")
def part_left_out(t: Session) -> None:
    """[haz] An optional part of the key is left out: whether a repeat finds the object."""
    for description in ("d", "e"):
        t.write(
            "ProbeLabelledUpsert", values(name=t.name(), description=description), selection="ok object { id hfid }"
        )
    t.find("ProbeLabelled", {"name__value": t.name()}, "hfid suffix { value } description { value }")
    t.write("ProbeLabelledCreate", values(name=t.name()))


@case("optional-key")
def part_null(t: Session) -> None:
    """An optional key field is null, or is an empty text, which is a different key."""
    for arguments in (values(suffix=None), {}, values(suffix=""), values(suffix="")):
        t.write("ProbeLabelledUpsert", {**values(name=t.name()), **arguments}, selection="ok object { id hfid }")
    t.find("ProbeLabelled", {"name__value": t.name()}, "hfid suffix { value }")


@case("optional-key")
def part_given(t: Session) -> None:
    """A complete key converges even if another object lacks the optional field."""
    t.write("ProbeLabelledUpsert", values(name=t.name()))
    for description in ("d", "e"):
        t.write("ProbeLabelledUpsert", values(name=t.name(), suffix="s", description=description))
    t.find("ProbeLabelled", {"name__value": t.name()}, "hfid description { value }")


@case("optional-key")
def part_cleared(t: Session) -> None:
    """Clearing an optional key field when another object already lacks it."""
    t.write("ProbeLabelledUpsert", values(name=t.name()))
    created = t.write("ProbeLabelledUpsert", values(name=t.name(), suffix="s")).id
    t.write("ProbeLabelledUpsert", {"id": created, **values(suffix=None)})
    t.read("ProbeLabelled", created, "hfid suffix { value }")
