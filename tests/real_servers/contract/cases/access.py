"""Credentials, permissions and the REST API."""

from tests.real_servers.contract.harness.case import case
from tests.real_servers.contract.harness.session import Session, values

_WRITE = "mutation A($data: ProbeTagUpsertInput!) { ProbeTagUpsert(data: $data) { ok object { id } } }"
_READ = 'query { ProbeTag(name__value: "not there") { count } }'
_READS = {
    "how many": "count",
    "ids": "count edges { node { id __typename } }",
    "names": "count edges { node { display_label hfid } }",
    "values": "count edges { node { id name { value } } }",
    "peers": "count edges { node { id tags { count edges { node { id } } } } }",
}
"""Selections, from the least to the most revealing."""
_JSON = {"content-type": "application/json"}


def _read_all(t: Session, headers: dict[str, str], *, branch: str | None = None) -> None:
    """Read an existing object."""
    tag = t.write("ProbeTagUpsert", values(name=t.name("tag")), branch=branch).id
    site = {**values(name=t.name("site"), asset=t.name("site")), "tags": [{"id": tag}]}
    t.write("ProbeSiteUpsert", site, branch=branch)
    for call, selection in _READS.items():
        text = f"query R($name: String) {{ ProbeSite(name__value: $name) {{ {selection} }} }}"
        t.post(text, {"name": t.name("site")}, branch=branch, headers=headers, call=call)


@case("access")
def none(t: Session) -> None:
    """An anonymous client can read, but not write."""
    _read_all(t, _JSON)
    t.post(_WRITE, {"data": values(name=t.name())}, headers=_JSON, call="a write")
    t.find("ProbeTag", {"name__value": t.name()}, "id")


@case("access")
def wrong_key(t: Session) -> None:
    """A wrong key is refused for reads too."""
    headers = {**_JSON, "X-INFRAHUB-KEY": "wrong"}
    t.post(_READ, headers=headers, call="a read")
    t.post(_WRITE, {"data": values(name=t.name())}, headers=headers, call="a write")


def _of_reader(t: Session) -> dict[str, str]:
    return {**_JSON, "X-INFRAHUB-KEY": t.target.reader_token}


@case("access")
def expired_token(t: Session) -> None:
    """An expired API token is treated as invalid."""
    headers = {**_JSON, "X-INFRAHUB-KEY": t.target.old_token}
    t.post(_READ, headers=headers, call="a read")
    t.post(_WRITE, {"data": values(name=t.name())}, headers=headers, call="a write")
    t.send("GET", "/api/schema/summary", headers=headers, call="summary")


@case("access")
def account_without_a_role_reads(t: Session) -> None:
    """An account without a role can count objects and create a branch, but has limited read access."""
    _read_all(t, _of_reader(t))
    reply = t.send("GET", "/api/schema/summary", headers=_of_reader(t), call="summary", shown=False)
    t.note("summary", reply.status)
    text = "mutation B($data: BranchCreateInput!) { BranchCreate(data: $data) { ok } }"
    data = {"name": t.name("made"), "sync_with_git": False}
    t.post(text, {"data": data}, branch="main", headers=_of_reader(t), call="BranchCreate")


@case("access")
def account_without_a_role_reads_main(t: Session) -> None:
    """Reads by an account without a role on the default branch."""
    _read_all(t, _of_reader(t), branch="main")
    t.post(_READ, branch="main", headers=_of_reader(t), call="what is not there")
    text = 'query { ProbeTag(name__value: "not there") { edges { node { name { value } } } } }'
    t.post(text, branch="main", headers=_of_reader(t), call="values of what is not there")
    text = "query { ProbeTag(limit: 1) { count edges { node { id } } } ProbeSite(limit: 1) { count } }"
    t.post(text, branch="main", headers=_of_reader(t), call="two kinds")


@case("access")
def account_without_a_role_writes_to_a_branch(t: Session) -> None:
    """[haz] A forbidden write returns HTTP 403 with null data and no path, and lists the missing permissions."""
    tag = t.write("ProbeTagUpsert", values(name=t.name("there"))).id
    inputs = {
        "ProbeTagUpsert": values(name=t.name()),
        "ProbeTagCreate": values(name=t.name()),
        "ProbeTagUpdate": {"id": tag, **values(description="x")},
    }
    for name, data in inputs.items():
        text = f"mutation A($data: {name}Input!) {{ {name}(data: $data) {{ ok }} }}"
        t.post(text, {"data": data}, headers=_of_reader(t), call=name)
    text = "mutation A($data: DeleteInput!) { ProbeTagDelete(data: $data) { ok } }"
    t.post(text, {"data": {"id": tag}}, headers=_of_reader(t), call="ProbeTagDelete")
    t.find("ProbeTag", {"name__value": t.name()}, "id")
    t.read("ProbeTag", tag, "description { value }")


@case("access")
def account_without_a_role_writes_to_main(t: Session) -> None:
    """Every forbidden write on the default branch gets the same message."""
    t.post(_WRITE, {"data": values(name=t.name())}, branch="main", headers=_of_reader(t), call="a write")
    t.find("ProbeTag", {"name__value": t.name()}, "id", branch="main")


@case("access")
def schema_without_a_key(t: Session) -> None:
    """The schema is readable without a key; with a wrong one it is not."""
    for label, headers in (("none", {}), ("wrong", {"X-INFRAHUB-KEY": "wrong"})):
        reply = t.send("GET", "/api/schema", call=f"schema, key: {label}", headers=headers, shown=False)
        t.note(f"schema, key: {label}", [reply.status, sorted(reply.document)])


@case("access")
def schema_of_an_unknown_branch(t: Session) -> None:
    """The schema of an unknown branch."""
    t.send("GET", "/api/schema?branch=nope", call="schema of nope")


@case("access")
def schema_hash(t: Session) -> None:
    """The summary has the schema's hash, which a new branch shares with main."""
    for branch in ("main", t.target.branch):
        reply = t.send("GET", f"/api/schema/summary?branch={branch}", call="summary", shown=False)
        whole = t.send("GET", f"/api/schema?branch={branch}", call="schema", shown=False)
        t.note("keys", sorted(reply.document))
        t.note("one hash", reply.document["main"] == whole.document["main"])


@case("access")
def schema_hash_of_an_unknown_branch(t: Session) -> None:
    """The schema summary of an unknown branch."""
    t.send("GET", "/api/schema/summary?branch=nope", call="summary of nope")


@case("access")
def info(t: Session) -> None:
    """The version and deployment id are readable without a token."""
    reply = t.send("GET", "/api/info", call="info", headers={})
    t.alias(reply.document["version"], "version")
