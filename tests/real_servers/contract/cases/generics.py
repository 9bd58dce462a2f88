"""Generics: constraints and human-friendly ids that span kinds, and reads across them."""

from tests.real_servers.contract.harness.case import case
from tests.real_servers.contract.harness.objects import create_site
from tests.real_servers.contract.harness.session import Session, peer, values


@case("generic")
def constraint_of_siblings(t: Session) -> None:
    """[haz] An upsert fails if a sibling kind has an object with the same key."""
    site = create_site(t)
    target = {**values(name=t.name("p")), "site": peer(site)}
    t.write("ProbeRackUpsert", target)
    t.write("ProbeCabinetUpsert", target)
    t.write("ProbeCabinetCreate", target)
    t.find("ProbePlace", {"name__value": t.name("p")}, "__typename")


@case("generic")
def constraint_of_siblings_on_main(t: Session) -> None:
    """A key conflict with a sibling kind has a different message on the default branch."""
    t.write("ProbeAlphaUpsert", values(name=t.name()), branch="main")
    t.write("ProbeBetaUpsert", values(name=t.name()), branch="main")
    t.find("ProbeLetter", {"name__value": t.name()}, "__typename", branch="main")


@case("generic")
def unique_attribute_of_siblings(t: Session) -> None:
    """A unique attribute of a generic spans its kinds."""
    t.write("ProbeAlphaUpsert", values(name=t.name()))
    t.write("ProbeBetaUpsert", values(name=t.name()))
    t.write("ProbeBetaCreate", values(name=t.name()))


@case("generic")
def converges_within_its_kind(t: Session) -> None:
    """A kind whose key its generic declares too converges."""
    site = create_site(t)
    target = {**values(name=t.name("p")), "site": peer(site)}
    t.write("ProbeRackUpsert", target)
    t.write("ProbeRackUpsert", target)


@case("generic")
def constraint_without_a_key_of_its_own(t: Session) -> None:
    """[haz] The generic has the constraint, only the kind has the human-friendly id: a second upsert is refused."""
    site = create_site(t)
    spot = {**values(name=t.name("s"), description="d"), "site": peer(site)}
    t.write("ProbeStallUpsert", spot)
    t.write("ProbeStallUpsert", spot)
    t.write("ProbeBoothUpsert", {**spot, **values(name=t.name("b"), number=int(site[:7], 16))})
    t.write("ProbeBoothUpsert", {**spot, **values(name=t.name("b"), number=int(site[:7], 16))})


@case("generic")
def read_by_human_friendly_id(t: Session) -> None:
    """A generic is read with all its kinds."""
    site = create_site(t)
    t.write("ProbeRackUpsert", {**values(name=t.name("r")), "site": peer(site)})
    t.write("ProbeCabinetUpsert", {**values(name=t.name("c")), "site": peer(site)})
    selection = "__typename display_label hfid name { value } ... on ProbeRack { site { node { display_label } } }"
    t.find("ProbePlace", {"site__name__value": t.name("site")}, selection)
    t.find("ProbePlace", {"hfid": [t.name("site"), t.name("c")]}, selection)
    t.find("ProbePlace", {"site__ids": [site]}, selection)


@case("generic")
def deleted_with_its_site(t: Session) -> None:
    """Deleting a parent deletes the components that it refers to through a generic."""
    site = create_site(t)
    rack = t.write("ProbeRackUpsert", {**values(name=t.name("r")), "site": peer(site)}).id
    t.write("ProbeSiteDelete", {"id": site})
    t.read("ProbeRack", rack, "id")
