"""Invalid documents and variables, aliases and unusual HTTP requests."""

from __future__ import annotations

from tests.contract.harness.case import case
from tests.contract.harness.objects import create_tag
from tests.contract.harness.session import Session, peer, values


@case("document")
def unknown_field(t: Session) -> None:
    """A field that the kind does not have: nothing runs, no path."""
    t.write("ProbeTagUpsert", values(name=t.name(), descripton="x"))
    t.find("ProbeTag", {"name__value": t.name()}, "id")


@case("document")
def several_unknown_fields(t: Session) -> None:
    """Several unknown fields."""
    t.write("ProbeTagUpsert", values(name=t.name(), one="x", two="y"))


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
def empty_document(t: Session) -> None:
    """An empty text."""
    t.post("")


@case("document")
def data_null(t: Session) -> None:
    """No input at all."""
    t.write("ProbeTagUpsert", None)


@case("document")
def data_left_out(t: Session) -> None:
    """The variable is not sent."""
    t.post("mutation A($data: ProbeTagUpsertInput!) { ProbeTagUpsert(data: $data) { ok } }", {})


@case("document")
def attribute_without_value(t: Session) -> None:
    """A bare value in place of {value}."""
    t.write("ProbeTagUpsert", {"name": t.name()})


@case("document")
def literal_numbers(t: Session) -> None:
    """Literals are strict where variables are not."""
    for literal in ("5", '"5"', "5.0", "true"):
        text = f'mutation {{ ProbeValueUpsert(data: {{name: {{value: "{t.name()}"}}, amount: {{value: {literal}}}}})'
        t.post(text + " { ok } }", call=f"the literal {literal}")


@case("document")
def literal_of_a_big_number_in_json(t: Session) -> None:
    """[haz] A whole number above 32 bit as a literal inside JSON is stored as null."""
    text = (
        f'mutation {{ ProbeValueUpsert(data: {{name: {{value: "{t.name()}"}}, document: {{value: {{a: 4294967296}}}}}})'
    )
    created = t.post(text + " { ok object { id } } }", call="a literal above 32 bit")
    t.read("ProbeValue", created.id, "document { value }")


@case("document")
def aliases(t: Session) -> None:
    """[haz] Aliased mutations run independently, so a failure does not undo the others."""
    deleted = t.new_id("gone")
    text = f"""mutation {{
      a: ProbeTagUpsert(data: {{name: {{value: "{t.name("a")}"}}}}) {{ ok }}
      b: ProbeTagUpsert(data: {{id: "{deleted}"}}) {{ ok }}
      c: ProbeTagUpsert(data: {{name: {{value: "{t.name("c")}"}}}}) {{ ok }}
    }}"""
    t.post(text, call="three aliases")
    t.find("ProbeTag", {"name__values": [t.name("a"), t.name("c")]}, "name { value }")


@case("document")
def aliases_with_a_crash(t: Session) -> None:
    """[haz] A crash in one alias: HTTP 500 in text, and the others are written."""
    text = f"""mutation {{
      a: ProbeTagUpsert(data: {{name: {{value: "{t.name("a")}"}}}}) {{ ok }}
      b: ProbeTagUpsert(data: {{id: null}}) {{ ok }}
    }}"""
    t.post(text, call="two aliases")
    t.find("ProbeTag", {"name__value": t.name("a")}, "name { value }")


@case("document")
def aliases_with_an_unknown_field(t: Session) -> None:
    """An unknown field in one alias: nothing at all is written."""
    text = f"""mutation {{
      a: ProbeTagUpsert(data: {{name: {{value: "{t.name("a")}"}}}}) {{ ok }}
      b: ProbeTagUpsert(data: {{nothing: {{value: 1}}}}) {{ ok }}
    }}"""
    t.post(text, call="two aliases")
    t.find("ProbeTag", {"name__value": t.name("a")}, "name { value }")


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
def two_operations(t: Session) -> None:
    """Two operations and no name."""
    t.post("query A { ProbeTag { count } } query B { ProbeTag { count } }")


@case("document")
def batch(t: Session) -> None:
    """A list of requests."""
    t.send("POST", f"/graphql/{t.target.branch}", [{"query": "{ ProbeTag { count } }"}], call="a list")


@case("document")
def body_without_json(t: Session) -> None:
    """A body that is not JSON."""
    t.send("POST", f"/graphql/{t.target.branch}", b"no json", call="no JSON")


@case("document")
def body_without_query(t: Session) -> None:
    """A body without a query."""
    t.send("POST", f"/graphql/{t.target.branch}", {"variables": {}}, call="no query")
    t.send("POST", f"/graphql/{t.target.branch}", {"query": 5}, call="a number as query")


@case("document")
def variables_in_a_list(t: Session) -> None:
    """Variables that are not an object."""
    t.send("POST", f"/graphql/{t.target.branch}", {"query": "{ __typename }", "variables": []}, call="an empty list")
    t.send("POST", f"/graphql/{t.target.branch}", {"query": "{ __typename }", "variables": [1]}, call="a list")
    t.send("POST", f"/graphql/{t.target.branch}", {"query": "{ __typename }", "variables": None}, call="null")


@case("document")
def at_on_a_mutation(t: Session) -> None:
    """?at= is ignored on mutations."""
    text = "mutation A($data: ProbeTagUpsertInput!) { ProbeTagUpsert(data: $data) { ok } }"
    body = {"query": text, "variables": {"data": values(name=t.name())}}
    t.send("POST", f"/graphql/{t.target.branch}?at=2020-01-01", body, call="ProbeTagUpsert at 2020")
    t.send("POST", f"/graphql/{t.target.branch}?at=nonsense", body, call="ProbeTagUpsert at nonsense")
    t.find("ProbeTag", {"name__value": t.name()}, "id")


@case("document")
def at_on_a_query(t: Session) -> None:
    """An invalid, a too early and a future ``at`` timestamp."""
    tag = create_tag(t)
    body = {"query": f'query {{ ProbeTag(ids: ["{tag}"]) {{ count }} }}'}
    for timestamp in ("nonsense", "", "2020-01-01T00:00:00Z", "2020-01-01", "2100-01-01T00:00:00Z"):
        t.send("POST", f"/graphql/{t.target.branch}?at={timestamp}", body, call=f"at {timestamp}")
    for timestamp in ("nonsense", "2020-01-01"):
        reply = t.send("GET", f"/api/schema/summary?at={timestamp}", call=f"the schema at {timestamp}", shown=False)
        t.note(f"the schema at {timestamp}", [reply.status, reply.document.get("errors")])


@case("document")
def to_the_global_branch(t: Session) -> None:
    """A request to the global branch returns a plain-text HTTP 500."""
    t.find("ProbeTag", {"name__value": t.name()}, "id", branch="-global-")
    t.write("ProbeTagUpsert", values(name=t.name()), branch="-global-")
    t.find("ProbeTag", {"name__value": t.name()}, "id")


@case("document")
def preconditions_are_ignored(t: Session) -> None:
    """If-Match and Idempotency-Key change nothing."""
    tag = create_tag(t)
    text = "mutation A($data: ProbeTagUpsertInput!) { ProbeTagUpsert(data: $data) { ok object { id } } }"
    headers = {"content-type": "application/json", "X-INFRAHUB-KEY": t.target.token, "Idempotency-Key": "1"}
    for number in (1, 2):
        data = {"id": tag, **values(description=str(number))}
        t.post(text, {"data": data}, headers={**headers, "If-Match": '"nothing"'}, call=f"the same key, {number}")
    t.read("ProbeTag", tag, "description { value }")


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
def from_pool(t: Session) -> None:
    """A value from an unknown pool."""
    t.write("ProbeValueUpsert", {**values(name=t.name()), "amount": {"from_pool": {"id": t.new_id("pool")}}})


@case("document")
def computed_value_in_the_answer(t: Session) -> None:
    """The response includes attributes computed from the object's own values."""
    site = t.write("ProbeSiteUpsert", values(name=t.name("site"), asset=t.name())).id
    selection = "ok object { id title { value } }"
    created = t.write("ProbeDeviceUpsert", {**values(name=t.name()), "site": peer(site)}, selection=selection)
    t.read("ProbeDevice", created.id, "title { value } serial { value }")
