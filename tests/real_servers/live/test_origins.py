"""What a real server fills in from templates, profiles and pools is no manual edit, and what replaces it is one."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
import yaml

from tests.support.harness.live_program import LiveProgram
from tests.support.servers.live_infrahub import LiveBranch, LiveInfrahub

pytestmark = [pytest.mark.live, pytest.mark.timeout(1800)]

SCHEMA = """
- name: Host
  namespace: Barn
  generate_template: true
  human_friendly_id: [name__value]
  attributes:
    - {name: name, kind: Text, unique: true}
    - {name: note, kind: Text, optional: true}
    - {name: status, kind: Text, default_value: active}
    - {name: password, kind: Password, optional: true}
  relationships:
    - {name: ports, peer: BarnPort, cardinality: many, kind: Component, identifier: barn_ports}
- name: Port
  namespace: Barn
  human_friendly_id: [host__name__value, name__value]
  uniqueness_constraints: [[host, name__value]]
  attributes: [{name: name, kind: Text}, {name: note, kind: Text, optional: true}]
  relationships:
    - {name: host, peer: BarnHost, cardinality: one, optional: false, kind: Parent, identifier: barn_ports}
# A pool needs a kind that the default branch has too.
- {name: Role, namespace: Ipam, generate_template: true}
"""


def mutate(branch: LiveBranch, name: str, fields: str) -> str:
    return str(branch.query(f"mutation {{ {name}(data: {{ {fields} }}) {{ object {{ id }} }} }}")[name]["object"]["id"])


@pytest.fixture(scope="module")
def live_branch(live_infrahub: LiveInfrahub) -> Iterator[LiveBranch]:
    """Yield a branch with two templates. A host gets a port and a profile, and a role gets a number from a pool."""
    branch = live_infrahub.new_branch()
    branch.load_schema(yaml.safe_load(SCHEMA))
    pool = mutate(
        branch,
        "CoreNumberPoolCreate",
        f'name: {{value: "{branch.name}"}}, node: {{value: "IpamRole"}}, node_attribute: {{value: "weight"}}, '
        "start_range: {value: 100}, end_range: {value: 199}",
    )
    profile = mutate(
        branch, "ProfileBarnHostCreate", 'profile_name: {value: "secrets"}, password: {value: "inherited"}'
    )
    mutate(branch, "ProfileBarnHostCreate", 'profile_name: {value: "other"}')
    mutate(
        branch,
        "TemplateIpamRoleCreate",
        f'template_name: {{value: "numbered"}}, weight_from_resource_pool: {{id: "{pool}"}}',
    )
    host = f'template_name: {{value: "edge"}}, note: {{value: "copied"}}, profiles: [{{id: "{profile}"}}]'
    template = mutate(branch, "TemplateBarnHostCreate", host)
    port = 'template_name: {value: "edge-e1"}, name: {value: "e1"}, note: {value: "copied"}'
    mutate(branch, "TemplateBarnPortCreate", f'{port}, host: {{id: "{template}"}}')
    yield branch
    branch.query(f'mutation {{ CoreNumberPoolDelete(data: {{id: "{pool}"}}) {{ ok }} }}')  # All branches share it.
    branch.discard()


@pytest.fixture(autouse=True)
def long_timeouts(live_program: LiveProgram) -> None:
    """Allow for a busy server, on which a create from a template can outlast the default timeout."""
    (live_program.folder / "apply-ledger.toml").write_text("[writer]\nrequest_timeout = 240\nlease_ttl = 300\n")


def write_document(program: LiveProgram, *operations: dict[str, Any]) -> list[str]:
    path = program.folder / "hosts.ndjson"
    path.write_text("\n".join(map(json.dumps, operations)))
    return ["--document", str(path), "--name", "hosts", "--prune", "--allow-rowcount-drop"]


def list_causes(program: LiveProgram, *operations: dict[str, Any]) -> list[str]:
    plan = json.loads(program.run("plan", *write_document(program, *operations)))
    return [hold["cause"] for hold in (plan.get("held") or plan)["holds"]]


def create_host(program: LiveProgram, name: str) -> None:
    host = {"@type": "upsert", "object": "BarnHost", "value": {"h": {"name": name, "object_template": "edge"}}}
    program.run("sync", "--yes", *write_document(program, host))


def replace_values(name: str) -> list[dict[str, Any]]:
    host = {"name": name, "note": "new", "status": "planned"}
    port = {"name": "e1", "host": "#h", "note": "new"}
    return [
        {"@type": "upsert", "object": "BarnHost", "value": {"h": host}},
        {"@type": "upsert", "object": "BarnPort", "value": {"p": port}},
    ]


def omit(name: str) -> dict[str, Any]:
    return {"@type": "reconcile", "object": "BarnHost", "scope": {"name": name}, "value": {}}


def test_filled_in_values_are_replaced_and_deleted_without_a_question(live_program: LiveProgram) -> None:
    create_host(live_program, "untouched")
    assert list_causes(live_program, *replace_values("untouched")) == []
    assert list_causes(live_program, omit("untouched")) == []


@pytest.mark.parametrize(
    ("name", "mutation", "fields"),
    [
        ("note", "BarnHostUpdate", 'hfid: ["note"], note: {value: "typed"}'),
        ("port", "BarnPortUpdate", 'hfid: ["port", "e1"], note: {value: "typed"}'),
    ],
)
def test_override_waits_for_an_update_and_a_delete(
    live_program: LiveProgram, name: str, mutation: str, fields: str
) -> None:
    create_host(live_program, name)
    mutate(live_program.branch, mutation, fields)
    assert list_causes(live_program, *replace_values(name)) == ["manual_edit"]
    assert list_causes(live_program, omit(name)) == ["unconfirmed_delete"]


@pytest.mark.parametrize(
    ("name", "fields"), [("profile", 'profiles: [{hfid: ["other"]}]'), ("password", 'password: {value: "typed"}')]
)
def test_assigned_profile_or_typed_password_holds_a_delete(live_program: LiveProgram, name: str, fields: str) -> None:
    create_host(live_program, name)
    mutate(live_program.branch, "BarnHostUpdate", f'hfid: ["{name}"], {fields}')
    assert list_causes(live_program, omit(name)) == ["unconfirmed_delete"]


def test_number_from_a_pool_is_entered_only_once_it_is_overridden(live_program: LiveProgram) -> None:
    def role(**fields: Any) -> dict[str, Any]:
        return {"@type": "upsert", "object": "IpamRole", "value": {"r": {"name": "pooled", **fields}}}

    live_program.run("sync", "--yes", *write_document(live_program, role(object_template="numbered")))
    assert list_causes(live_program, role(weight=120)) == []

    mutate(live_program.branch, "IpamRoleUpdate", 'hfid: ["pooled"], weight: {value: 150}')
    assert list_causes(live_program, role(weight=120)) == ["manual_edit"]
