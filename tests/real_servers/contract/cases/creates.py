"""``<Kind>Create``, ids that the client chooses, ``<Kind>Update`` and concurrent writes."""

from tests.real_servers.contract.harness.case import Case, case, register
from tests.real_servers.contract.harness.objects import create_device, create_port, create_site, create_tag
from tests.real_servers.contract.harness.session import Session, peer, values


@case("create")
def key_exists(t: Session) -> None:
    """Create never converges. The error names the constraint, not the conflicting object."""
    t.write("ProbeTagCreate", values(name=t.name()))
    t.write("ProbeTagCreate", values(name=t.name(), description="x"))


@case("create")
def key_across_a_relationship_exists(t: Session) -> None:
    """The label of a constraint across a relationship."""
    site = create_site(t)
    t.write("ProbeVlanCreate", {**values(vid=1), "site": peer(site)})
    t.write("ProbeVlanCreate", {**values(vid=1), "site": peer(site)})


@case("create")
def answer(t: Session) -> None:
    """The response to a create."""
    selection = (
        "ok object { id hfid display_label name { value is_default updated_at } description { value is_default } }"
    )
    t.write("ProbeTagCreate", values(name=t.name()), selection=selection)


@case("own-id")
def taken(t: Session) -> None:
    """A client id is accepted."""
    t.write("ProbeTagCreate", {"id": t.new_id(), **values(name=t.name())})


@case("own-id")
def repeated(t: Session) -> None:
    """A repeated create reports the id as in use before it checks uniqueness."""
    own = t.new_id()
    t.write("ProbeTagCreate", {"id": own, **values(name=t.name())})
    t.write("ProbeTagCreate", {"id": own, **values(name=t.name())})
    t.read("ProbeTag", own, "name { value }")


@case("own-id")
def repeated_for_a_constraint_alone(t: Session) -> None:
    """A repeated create of a constraint-only kind reports the id as in use."""
    own, device = t.new_id(), create_device(t)
    data = {"id": own, **values(name="p1"), "device": peer(device)}
    t.write("ProbePortCreate", data)
    t.write("ProbePortCreate", data)
    t.read("ProbePort", own, "name { value } device { node { display_label } }")


@case("own-id")
def repeated_without_any_key(t: Session) -> None:
    """A repeated create of a keyless kind reports the id as in use."""
    own = t.new_id()
    t.write("ProbeLogCreate", {"id": own, **values(entry=t.name())})
    t.write("ProbeLogCreate", {"id": own, **values(entry=t.name())})
    t.find("ProbeLog", {"entry__value": t.name()}, "id")


@case("own-id")
def of_a_deleted_object(t: Session) -> None:
    """A deleted object's id stays in use: 'in use' does not mean that the create arrived."""
    own, device = t.new_id(), create_device(t)
    data = {"id": own, **values(name="p1"), "device": peer(device)}
    t.write("ProbePortCreate", data)
    t.write("ProbePortDelete", {"id": own})
    t.write("ProbePortCreate", data)
    t.read("ProbePort", own, "id")


@case("own-id")
def of_another_kind(t: Session) -> None:
    """An id that an object of another kind has."""
    tag = create_tag(t)
    t.write("ProbeLogCreate", {"id": tag, **values(entry="x")})
    t.read("ProbeLog", tag, "id")


@case("own-id")
def of_another_branch(t: Session) -> None:
    """An id that is in use on another branch only."""
    own, other = t.new_id(), t.new_branch("other")
    t.write("ProbeLogCreate", {"id": own, **values(entry="x")}, branch=other)
    t.write("ProbeLogCreate", {"id": own, **values(entry="x")})
    t.read("ProbeLog", own, "id")


@case("own-id")
def constraint_held_by_someone_else(t: Session) -> None:
    """A new id with a duplicate key causes a uniqueness error."""
    port, device = create_port(t)
    own = t.new_id()
    t.write("ProbePortCreate", {"id": own, **values(name="p1"), "device": peer(device)})
    t.read("ProbePort", own, "id")
    t.read("ProbePort", port, "name { value }")


for _label, _change in (
    ("in-upper-case", str.upper),
    ("without-dashes", lambda text: text.replace("-", "")),
    ("in-braces", lambda text: f"{{{text}}}"),
    ("urn", lambda text: f"urn:uuid:{text}"),
):

    def _other_spelling(t: Session, change=_change) -> None:  # type: ignore[no-untyped-def]
        own = t.new_id()
        other = t.alias(change(own), "other spelling")
        t.write("ProbeLogCreate", {"id": own, **values(entry="x")})
        t.write("ProbeLogCreate", {"id": other, **values(entry="y")})
        t.read("ProbeLog", own, "id entry { value }")
        t.read("ProbeLog", other, "id entry { value }")

    register(
        Case("own-id", f"spelt-{_label}", "[haz] Another spelling of an id is another object's id.", _other_spelling)
    )


@case("own-id")
def no_uuid(t: Session) -> None:
    """An id that is not a UUID."""
    t.write("ProbeLogCreate", {"id": "no-uuid", **values(entry="x")})


@case("own-id")
def null(t: Session) -> None:
    """A null id: the server makes one."""
    t.write("ProbeLogCreate", {"id": None, **values(entry="x")})


@case("own-id")
def empty(t: Session) -> None:
    """An empty id: the server makes one."""
    t.write("ProbeLogCreate", {"id": "", **values(entry="x")})


@case("own-id")
def unknown_to_an_upsert(t: Session) -> None:
    """An upsert never creates under an id."""
    own = t.new_id()
    t.write("ProbeLogUpsert", {"id": own, **values(entry="x")})
    t.read("ProbeLog", own, "id")


@case("own-id")
def together_with_missing_fields(t: Session) -> None:
    """An id in use is reported before missing fields."""
    own, device = t.new_id(), create_device(t)
    t.write("ProbePortCreate", {"id": own, **values(name="p1"), "device": peer(device)})
    t.write("ProbePortCreate", {"id": own})


@case("update")
def by_id(t: Session) -> None:
    """Update by id."""
    tag = create_tag(t)
    t.write("ProbeTagUpdate", {"id": tag, **values(description="x")})
    t.read("ProbeTag", tag, "description { value }")


@case("update")
def id_missing(t: Session) -> None:
    """Update by an unknown id."""
    t.write("ProbeTagUpdate", {"id": t.new_id("gone"), **values(description="x")})


@case("update")
def id_of_another_kind(t: Session) -> None:
    """Update by the id of another kind."""
    t.write("ProbeSiteUpdate", {"id": create_tag(t), **values(description="x")})


@case("race")
def same_upsert(t: Session) -> None:
    """Identical concurrent upserts all return the same object."""
    replies = t.write_concurrently("ProbeTagUpsert", [values(name=t.name())] * 3)
    t.note("ids", len({reply.id for reply in replies if reply.ok}))
    t.find("ProbeTag", {"name__value": t.name()}, "name { value }")


@case("race")
def same_create(t: Session) -> None:
    """Equal creates at once: one wins, the others violate uniqueness."""
    replies = t.write_concurrently("ProbeTagCreate", [values(name=t.name())] * 3)
    t.note("won", sum(reply.ok for reply in replies))
    t.find("ProbeTag", {"name__value": t.name()}, "name { value }")


@case("race")
def same_own_id_with_a_key(t: Session) -> None:
    """Of concurrent creates with the same client id and key, one succeeds."""
    own = t.new_id()
    replies = t.write_concurrently("ProbeTagCreate", [{"id": own, **values(name=t.name())}] * 2)
    t.note("won", sum(reply.ok for reply in replies))
    t.find("ProbeTag", {"name__value": t.name()}, "name { value }")


@case("race")
def same_constraint(t: Session) -> None:
    """Equal upserts of a kind keyed by a constraint alone."""
    device = create_device(t)
    replies = t.write_concurrently("ProbePortUpsert", [{**values(name="p1"), "device": peer(device)}] * 2)
    t.note("won", sum(reply.ok for reply in replies))
    t.find("ProbePort", {"device__ids": [device]}, "name { value }")
