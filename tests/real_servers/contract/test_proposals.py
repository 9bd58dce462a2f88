"""Two sources deliver by Proposed Change, from the command line. The result must equal that of direct syncs."""

import json
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.real_servers.contract.harness.default_branch import require_main_opt_in
from tests.support.harness.cli import SCHEMA, TOKEN
from tests.support.harness.live_program import LiveProgram
from tests.support.servers.live_infrahub import LiveBranch, LiveInfrahub
from tests.support.servers.sandbox import RunningSandbox

CONFIGURATION = """
name: {name}
source: {{name: jsonl, settings: {{directory: {name}}}}}
destination: {{name: infrahub}}
track_renames: true
ignore_unclaimed: true
schema_mapping:
  - name: OrganizationManufacturer
    mapping: makers
    identifiers: [name]
    fields: [{{name: name, mapping: name}}]
  - name: DcimPlatform
    mapping: platforms
    identifiers: [name]
    fields:
      - {{name: name, mapping: name}}
      - {{name: description, mapping: description}}
      - {{name: manufacturer, mapping: maker, reference: OrganizationManufacturer}}
"""
READ = """{
  DcimPlatform {
    edges { node { id name { value } description { value } manufacturer { node { id name { value } } } } }
  }
}"""
MERGE = "mutation($id: String!) { CoreProposedChangeMerge(data: {id: $id}, wait_until_completion: true) { ok } }"

Rows = dict[int, tuple[str, str]]
"""The name and description of each platform, by row id."""

CYCLES: list[dict[str, Rows]] = [
    {"inventory": {1: ("eos", "a"), 2: ("ios", "b"), 3: ("catos", "c"), 4: ("junos", "d")}},
    {
        "inventory": {1: ("eos", "a"), 2: ("ios-xe", "b"), 4: ("junos", "d")},  # A rename and a prune.
        "notes": {1: ("eos", "disputed"), 2: ("sonic", "e")},  # A conflict, in a proposal that is open meanwhile.
    },
    {"inventory": {1: ("eos", "changed"), 2: ("ios-xe", "b"), 4: ("junos", "d"), 5: ("nxos", "f")}},
]


@dataclass(frozen=True)
class Network:
    """Sources and objects whose names start with ``prefix``, so that several fit on one default branch."""

    program: LiveProgram
    prefix: str

    def sync(self, source: str, rows: Rows, *options: str) -> dict[str, Any]:
        name = self.prefix + source
        folder = self.program.folder / name
        folder.mkdir(exist_ok=True)
        (folder / "makers.jsonl").write_text(json.dumps({"id": 1, "name": f"{self.prefix}acme"}))
        lines = [
            json.dumps({"id": row_id, "name": self.prefix + platform, "description": description, "maker": {"id": 1}})
            for row_id, (platform, description) in rows.items()
        ]
        (folder / "platforms.jsonl").write_text("\n".join(lines))
        configuration = self.program.folder / f"{name}.yml"
        configuration.write_text(CONFIGURATION.format(name=name))
        return self.program.sync(configuration, "--prune", *options)

    def list_nodes(self) -> list[dict[str, Any]]:
        edges = self.program.branch.query(READ)["DcimPlatform"]["edges"]
        return [edge["node"] for edge in edges if edge["node"]["name"]["value"].startswith(self.prefix)]

    def read(self) -> list[tuple[str, ...]]:
        """Return the name, description and manufacturer of each platform on the default branch."""
        platforms = []
        for node in self.list_nodes():
            fields = (node["name"], node["description"], node["manufacturer"]["node"]["name"])
            platforms.append(tuple(field["value"].removeprefix(self.prefix) for field in fields))
        return sorted(platforms)

    def find(self, name: str) -> str:
        [node] = [node for node in self.list_nodes() if node["name"]["value"] == self.prefix + name]
        return str(node["id"])

    def merge(self, run: dict[str, Any]) -> None:
        assert run["state"] == "proposed"
        self.program.branch.query(MERGE, {"id": run["proposal"]["id"]})

    def remove(self) -> None:
        nodes = self.list_nodes()
        objects = [("DcimPlatform", node["id"]) for node in nodes]
        objects += {("OrganizationManufacturer", node["manufacturer"]["node"]["id"]) for node in nodes}
        for kind, node_id in objects:
            self.program.branch.query(f'mutation {{ {kind}Delete(data: {{id: "{node_id}"}}) {{ ok }} }}')


@pytest.fixture(params=[pytest.param("sandbox", marks=pytest.mark.slow), pytest.param("real", marks=pytest.mark.live)])
def infrahub(request: pytest.FixtureRequest) -> Iterator[LiveInfrahub]:
    if request.param == "sandbox":
        with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
            yield LiveInfrahub(sandbox.url, TOKEN)
        return
    live: LiveInfrahub = request.getfixturevalue("live_infrahub")
    require_main_opt_in(live)
    yield live


@pytest.fixture
def networks(infrahub: LiveInfrahub, tmp_path: Path, cli_database: Path) -> Iterator[list[Network]]:
    program = LiveProgram(tmp_path, cli_database, LiveBranch(infrahub, "main"))
    networks = [Network(program, f"proposals-{uuid.uuid4().hex[:8]}-") for _ in range(2)]
    yield networks
    for network in networks:
        network.remove()


@pytest.mark.timeout(3600)
def test_merged_proposals_equal_direct_syncs_and_can_be_reverted(networks: list[Network]) -> None:
    proposing, direct = networks
    program = proposing.program
    states, node_ids = [], []
    for cycle in CYCLES:
        before = proposing.read()
        runs = [proposing.sync(source, rows, "--propose")["run"] for source, rows in cycle.items()]
        assert proposing.read() == before
        for run in runs:
            proposing.merge(run)
        for source, rows in cycle.items():
            direct.sync(source, rows)
        assert proposing.read() == direct.read()
        states.append(proposing.read())
        node_ids.append(proposing.find(cycle["inventory"][2][0]))

    assert [name for name, *_ in states[-1]] == ["eos", "ios-xe", "junos", "nxos", "sonic"]
    assert len(set(node_ids)) == 1, "the renamed platform is another node"
    assert proposing.sync("inventory", CYCLES[2]["inventory"], "--propose")["outcome"] == "unchanged"
    disputed = proposing.sync("notes", CYCLES[1]["notes"], "--propose")
    assert (disputed["outcome"], disputed["plan"]["conflicts"]) == ("unchanged", {"open": 1})

    [last_run] = runs
    blame = program.run("blame", "DcimPlatform", f"{proposing.prefix}eos", as_json=False)
    for expected in (last_run["run_id"], last_run["proposal"]["id"], "merged"):
        assert expected in blame

    revert = json.loads(program.run("revert", last_run["run_id"]))
    reverting = program.apply(revert, "--propose", "--allow-deletes")
    assert proposing.read() == states[2]
    proposing.merge(reverting)
    assert proposing.read() == states[1]
    program.verify()
