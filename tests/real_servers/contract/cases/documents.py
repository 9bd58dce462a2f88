"""Invalid documents and variables."""

from tests.real_servers.contract.harness.case import case
from tests.real_servers.contract.harness.objects import create_tag
from tests.real_servers.contract.harness.session import Session, peer, values


@case("document")
def unknown_field(t: Session) -> None:
    """A field that the kind does not have: nothing runs, no path."""
    t.write("ProbeTagUpsert", values(name=t.name(), descripton="x"))
    t.find("ProbeTag", {"name__value": t.name()}, "id")


@case("document")
def read_only_field(t: Session) -> None:
    """A read-only field is not in the input type."""
    t.write("ProbeDeviceUpsert", values(name=t.name(), serial="x"))


@case("document")
def computed_field(t: Session) -> None:
    """A computed field is not in the input type."""
    t.write("ProbeDeviceUpsert", values(name=t.name(), title="x"))


@case("document")
def unknown_kind(t: Session) -> None:
    """An unknown kind."""
    t.write("ProbeNothingUpsert", values(name=t.name()))


@case("document")
def mutation_of_a_generic(t: Session) -> None:
    """A generic has no mutations."""
    t.write("ProbePlaceUpsert", values(name=t.name()))


@case("document")
def unknown_field_in_the_answer(t: Session) -> None:
    """A selection of an unknown field."""
    t.write("ProbeTagUpsert", values(name=t.name()), selection="ok object { id nothing }")


@case("document")
def syntax_error(t: Session) -> None:
    """A syntax error returns a plain-text HTTP 500."""
    t.post("mutation {")


@case("document")
def enum_on_an_update(t: Session) -> None:
    """[haz] An invalid enum value causes different errors in a create and an update.

    Each request has one problem, because the order of validation changes when the server restarts.
    """
    created = t.write("ProbeValueUpsert", values(name=t.name(), role="leaf", level=1)).id
    t.write("ProbeValueUpsert", {"id": created, **values(role="core")})
    t.write("ProbeValueUpsert", {"id": created, **values(level=3)})
    t.read("ProbeValue", created, "role { value } level { value }")


@case("document")
def protected_value(t: Session) -> None:
    """Protection and owners are advisory."""
    tag = create_tag(t)
    t.write("ProbeTagUpsert", {"id": tag, "description": {"value": "x", "is_protected": True}})
    t.write("ProbeTagUpsert", {"id": tag, "description": {"value": "y"}})
    t.read("ProbeTag", tag, "description { value is_protected }")
    t.write("ProbeTagUpsert", {"id": tag, "description": {"value": "z", "owner": "zzz"}})
    t.read("ProbeTag", tag, "description { value }")


@case("document")
def computed_value_in_the_answer(t: Session) -> None:
    """The response includes attributes computed from the object's own values."""
    site = t.write("ProbeSiteUpsert", values(name=t.name("site"), asset=t.name())).id
    selection = "ok object { id title { value } }"
    created = t.write("ProbeDeviceUpsert", {**values(name=t.name()), "site": peer(site)}, selection=selection)
    t.read("ProbeDevice", created.id, "title { value } serial { value }")
