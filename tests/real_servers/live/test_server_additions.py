"""What a real server adds to our writes, and changes of its schema. One branch with a small schema serves all tests."""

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
  namespace: Shed
  generate_template: true
  human_friendly_id: [name__value]
  attributes: [{name: name, kind: Text, unique: true}]
  relationships:
    - {name: ports, peer: ShedPort, cardinality: many, kind: Component, identifier: shed_ports}
- name: Port
  namespace: Shed
  human_friendly_id: [host__name__value, name__value]
  uniqueness_constraints: [[host, name__value]]
  attributes: [{name: name, kind: Text}, {name: note, kind: Text, optional: true}]
  relationships:
    - {name: host, peer: ShedHost, cardinality: one, optional: false, kind: Parent, identifier: shed_ports}
- name: Rule
  namespace: Shed
  attributes: [{name: action, kind: Text}]
  relationships: [{name: host, peer: ShedHost, cardinality: one, optional: false, kind: Attribute}]
- name: Patch
  namespace: Shed
  human_friendly_id: [name__value]
  attributes: [{name: name, kind: Text, unique: true}, {name: note, kind: Text, optional: true}]
  relationships: [{name: port, peer: ShedPort, cardinality: one, kind: Attribute}]
"""


@pytest.fixture(scope="module")
def live_branch(live_infrahub: LiveInfrahub) -> Iterator[LiveBranch]:
    """Yield one branch for the whole module, because loading a schema is slow."""
    branch = live_infrahub.new_branch()
    branch.load_schema(yaml.safe_load(SCHEMA))
    yield branch
    branch.discard()


@pytest.fixture(autouse=True)
def long_timeouts(live_program: LiveProgram) -> None:
    """Allow for a busy server, on which a create from a template can outlast the default timeout."""
    (live_program.folder / "apply-ledger.toml").write_text("[writer]\nrequest_timeout = 240\nlease_ttl = 300\n")


def upsert(kind: str, **entries: Any) -> dict[str, Any]:
    return {"@type": "upsert", "object": kind, "value": entries}


def template(name: str, *ports: str) -> list[dict[str, Any]]:
    """Return the operations that give a template exactly these ports."""
    entries = {port: {"template_name": f"{name}-{port}", "name": port, "note": "copied"} for port in ports}
    return [
        upsert("TemplateShedHost", template={"template_name": name}),
        upsert("TemplateShedPort", **entries) | {"@type": "reconcile", "scope": {"host": "#template"}},
    ]


def sync_operations(program: LiveProgram, name: str, *operations: dict[str, Any]) -> dict[str, Any]:
    path = program.folder / f"{name}.ndjson"
    path.write_text("\n".join(map(json.dumps, operations)))
    return program.sync_document(path, name, "--prune", "--allow-rowcount-drop")


def sync_rows(program: LiveProgram, name: str, **rows: list[dict[str, Any]]) -> dict[str, Any]:
    """Sync rows by kind, with each column mapped to the field of its name."""
    references = {"object_template": "TemplateShedHost", "port": "ShedPort"}
    mapping = []
    for kind, items in rows.items():
        (program.folder / f"{kind}.jsonl").write_text("\n".join(map(json.dumps, items)))
        fields = [{"name": field, "mapping": field, "reference": references.get(field)} for field in items[0]]
        mapping.append({"name": kind, "mapping": kind, "identifiers": ["name"], "fields": fields})
    source = {"name": "jsonl", "settings": {"directory": "."}}
    config = {"name": name, "source": source, "destination": {"name": "infrahub"}, "ignore_unclaimed": True}
    path = program.folder / f"{name}.yml"
    path.write_text(json.dumps(config | {"schema_mapping": mapping}))
    return program.sync(path)


def read_values(program: LiveProgram, kind: str, condition: str, attribute: str = "name") -> list[str]:
    query = f"{{ {kind}({condition}) {{ edges {{ node {{ {attribute} {{ value }} }} }} }} }}"
    return sorted(edge["node"][attribute]["value"] for edge in program.branch.query(query)[kind]["edges"])


def read_ports(program: LiveProgram, host: str, attribute: str = "name") -> list[str]:
    return read_values(program, "ShedPort", f'host__name__value: "{host}"', attribute)


def test_objects_get_the_components_that_the_same_plan_gives_their_template(live_program: LiveProgram) -> None:
    hosts = {name: {"name": name, "object_template": "full"} for name in ("full-a", "full-b", "full-c")}
    sync_operations(live_program, "full", *template("full", "e1", "e2", "e3"), upsert("ShedHost", **hosts))
    assert [read_ports(live_program, name) for name in hosts] == [["e1", "e2", "e3"]] * 3

    later = upsert("ShedHost", later={"name": "full-d", "object_template": "full"})
    sync_operations(live_program, "full", later, *template("full", "e1", "e4"))
    assert read_ports(live_program, "full-d") == ["e1", "e4"]


def test_document_refers_to_a_component_and_can_be_reverted(live_program: LiveProgram) -> None:
    sync_operations(live_program, "linked-template", *template("linked", "e1", "e2"))
    host = upsert("ShedHost", host={"name": "linked", "object_template": "linked"})
    patch = upsert("ShedPatch", patch={"name": "linked", "port": ["linked", "e1"]})

    run = sync_operations(live_program, "linked", host, patch)["plan"]["run"]

    assert read_ports(live_program, "linked", "note") == ["copied", "copied"]
    assert read_values(live_program, "ShedPatch", 'name__value: "linked", port__name__value: "e1"') == ["linked"]
    assert sync_operations(live_program, "linked", host, patch)["outcome"] == "unchanged"
    live_program.revert(run)
    assert read_values(live_program, "ShedHost", 'name__value: "linked"') == []


def test_one_sync_reconciles_the_components_of_a_new_object(live_program: LiveProgram) -> None:
    sync_operations(live_program, "exact-template", *template("exact", "e1", "e2"))
    host = upsert("ShedHost", host={"name": "exact", "object_template": "exact"})
    ports = upsert("ShedPort", e1={"name": "e1"}) | {"@type": "reconcile", "scope": {"host": "#host"}}

    sync_operations(live_program, "exact", host, ports)

    assert read_ports(live_program, "exact") == ["e1"]
    assert sync_operations(live_program, "exact", host, ports)["outcome"] == "unchanged"


def test_one_sync_links_a_row_to_a_component(live_program: LiveProgram) -> None:
    sync_operations(live_program, "rows-template", *template("rows", "e1"))
    rows = {
        "ShedHost": [{"name": "rows", "object_template": "rows"}],
        "ShedPatch": [{"name": "rows", "port": "rows__e1"}],
    }

    sync_rows(live_program, "rows", **rows)

    assert read_values(live_program, "ShedPatch", 'name__value: "rows", port__name__value: "e1"') == ["rows"]
    assert sync_rows(live_program, "rows", **rows)["outcome"] == "unchanged"


def test_rule_of_another_host_is_not_taken_over(live_program: LiveProgram) -> None:
    for name in ("rule-a", "rule-b"):
        rule = upsert("ShedRule", rule={"action": "deny", "host": "#host"})
        sync_operations(live_program, name, upsert("ShedHost", host={"name": name}), rule)
    assert read_values(live_program, "ShedRule", 'action__value: "deny"', "action") == ["deny", "deny"]


def test_group_with_a_derived_label_is_reverted(live_program: LiveProgram) -> None:
    condition = 'name__value: "edge_routers"'
    synced = sync_operations(live_program, "group", upsert("CoreStandardGroup", group={"name": "edge_routers"}))
    assert read_values(live_program, "CoreStandardGroup", condition, "label") == ["Edge Routers"]
    live_program.revert(synced["plan"]["run"])
    assert read_values(live_program, "CoreStandardGroup", condition) == []


def test_owner_keeps_an_attribute_that_is_renamed(live_program: LiveProgram) -> None:
    sync_rows(live_program, "inventory", ShedPatch=[{"name": "owned", "note": "from inventory"}])
    kind = live_program.branch.call_api("schema/ShedPatch")
    (note,) = (attribute for attribute in kind["attributes"] if attribute["name"] == "note")
    remark = {"id": note["id"], "name": "remark", "kind": "Text", "optional": True}
    live_program.branch.load_schema([{"id": kind["id"], "namespace": "Shed", "name": "Patch", "attributes": [remark]}])

    second = sync_rows(live_program, "second", ShedPatch=[{"name": "owned", "remark": "from second"}])
    assert second["plan"]["conflicts"] == {"open": 1}
    sync_rows(live_program, "inventory", ShedPatch=[{"name": "owned", "remark": "corrected"}])
    assert read_values(live_program, "ShedPatch", 'name__value: "owned"', "remark") == ["corrected"]
    live_program.verify()
