"""A team retires a site in an Infrahub that renders configurations, runs generators and restricts its accounts.

The scenario needs an empty, complete server, so ``make live`` does not collect it. Run ``scripts/live.sh complete``.
"""

import json
import os
import shutil
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import httpx
import pytest
import yaml
from tenacity import Retrying, retry_if_result, stop_after_delay, wait_fixed

from ledger.infrahub.versions import parse_series
from scripts.paths import ROOT
from scripts.servers.infrahub.server import InfrahubServer
from tests.support.harness.live_program import LiveProgram
from tests.support.permissions import parse_permission, read_documented_role
from tests.support.servers.live_infrahub import HOME, LiveBranch, LiveInfrahub
from tests.support.servers.patient_client import PatientClient

pytestmark = [pytest.mark.live, pytest.mark.timeout(3600)]

HERE = Path(__file__).parent
LIBRARY = ROOT / "tests/data/schema-library"
DEMO_DATA = ROOT / "examples/data/netbox-demo-data/day1"
ROLES = ("Planning", "Direct writes", "Proposals")
SITES = ("dm-akron", "dm-albany", "dm-buffalo")
ROUTERS = ["dmi01-akron-rtr01", "dmi01-albany-rtr01", "dmi01-buffalo-rtr01"]
RUN_GENERATOR = "mutation($id: String!) { CoreGeneratorDefinitionRun(data: {id: $id}) { ok } }"
SETTINGS = """
[writer]
request_timeout = 180

[[destination]]
url = "{url}"
deliver = "{deliver}"

[destination.require_approval]
deletes = true
more_than = 200
fields."InterfacePhysical.status" = {{ more_than = 5 }}

[[sync]]
config_file = "config.yml"
schedule = "*/5 * * * *"
prune = true
"""


def test_team_retires_a_site_with_the_documented_accounts(
    live_infrahub: LiveInfrahub, live_database: Path, tmp_path: Path
) -> None:
    with ExitStack() as accounts:
        tokens = {role: create_account(live_infrahub, role, accounts) for role in ROLES}
        team = AutomationTeam(live_infrahub, tmp_path, live_database, tokens)
        load_library(team)
        load_three_sites(team)
        render_configurations(team)
        run_id = retire_akron(team)
        delete_what_the_merge_left(team)
        revert_the_retirement(team, run_id)
        rename_the_kind_of_racks(team)
        keep_a_generated_value(team)
        team.run("Planning", "verify")


def load_library(team: AutomationTeam) -> None:
    names = ("dcim", "ipam", "location", "organization", "location_site", "rack")
    team.load_schemas([yaml.safe_load((LIBRARY / f"{name}.yml").read_text()) for name in names])


def load_three_sites(team: AutomationTeam) -> None:
    shutil.copy(HERE / "config.yml", team.folder)
    team.export(*SITES)
    team.configure("direct")
    team.run("Proposals", "doctor", code=1)
    assert team.list_complaints("Direct writes") == []

    plan = team.run("Planning", "plan")
    team.run("Direct writes", "apply", plan["run"], "--expected-checksum", plan["plan_checksum"])
    assert (team.list_names("LocationSite"), len(team.list_names("DcimDevice"))) == (list(SITES), 9)


def render_configurations(team: AutomationTeam) -> None:
    repository = shutil.copytree(HERE / "repository", team.folder / "repository")
    git = ["git", "-C", str(repository), "-c", "user.name=Ada", "-c", "user.email=ada@example.com"]
    for arguments in (["init", "--initial-branch", "main"], ["add", "."], ["commit", "--message", "Add routers"]):
        subprocess.run([*git, *arguments], check=True, capture_output=True)

    devices = team.read("DcimDevice", "name { value }")
    routers = [{"id": device["id"]} for device in devices if device["name"]["value"] in ROUTERS]
    create(team.server, "CoreStandardGroup", {"name": "routers"}, members=routers)
    create(team.server, "CoreReadOnlyRepository", {"name": "network", "location": str(repository), "ref": "main"})
    wait_until(lambda: team.list_targets("CoreArtifact") == ROUTERS)
    wait_until(lambda: team.list_names("CoreGeneratorDefinition") == ["describing", "monitoring"])
    team.server.query(RUN_GENERATOR, {"id": team.find_id("CoreGeneratorDefinition", "monitoring")})
    wait_until(lambda: team.list_targets("CoreGeneratorInstance") == ROUTERS)

    artifact = team.read("CoreArtifact")[0]
    assert "interface GigabitEthernet0/0/0" in team.request("GET", f"/api/artifact/{artifact['id']}").text
    assert team.run("Direct writes", "sync", "--yes", "--prune")["outcome"] == "unchanged"


def retire_akron(team: AutomationTeam) -> str:
    team.configure("proposed_change")
    team.run("Direct writes", "doctor", code=1)
    assert team.list_complaints("Proposals") == []

    team.export(*SITES[1:])
    result = team.run("Proposals", "sync", "--yes", "--prune", code=7)
    run_id: str = (result["held_run"] or result["run"])["run_id"]
    review = team.get_program("Planning").run("show", run_id, as_json=False)
    assert review.index("dm-akron") < review.index(ROUTERS[0]) < review.index("CoreArtifact")

    token = team.run("Planning", "token", "create", "grace", "--role", "approver")["token"]
    team.get_program("Proposals", APPLY_LEDGER_APPROVER_TOKEN=token).run("approve", run_id, "--reason", "CHG-4711")
    assert team.list_names("LocationSite") == list(SITES)
    team.merge_proposal()

    assert (team.list_names("LocationSite"), len(team.list_names("DcimDevice"))) == (list(SITES[1:]), 6)
    assert team.list_names("CoreArtifactDefinition") == ["configuration"]
    assert team.list_names("BuiltinTag") == [f"monitor-{name}" for name in ROUTERS]
    assert team.run("Proposals", "sync", "--yes", "--prune")["outcome"] == "unchanged"
    return run_id


def delete_what_the_merge_left(team: AutomationTeam) -> None:
    for kind in ("CoreArtifact", "CoreGeneratorInstance"):
        found = team.server.query(f"{{ {kind}(object__isnull: true) {{ edges {{ node {{ id }} }} }} }}")
        for edge in found[kind]["edges"]:
            team.server.query(f"mutation($id: String!) {{ {kind}Delete(data: {{id: $id}}) {{ ok }} }}", edge["node"])
        assert team.list_targets(kind) == ROUTERS[1:]


def revert_the_retirement(team: AutomationTeam, run_id: str) -> None:
    plan = team.run("Planning", "revert", run_id)
    assert plan["counts"]["create"] == 7  # The site, its rack, three devices and two ports, but nothing derived.
    team.run("Proposals", "apply", plan["run"], "--expected-checksum", plan["plan_checksum"])
    team.merge_proposal()
    assert (team.list_names("LocationSite"), len(team.list_names("DcimDevice"))) == (list(SITES), 9)

    team.export(*SITES)
    counts = team.run("Proposals", "sync", "--yes", "--prune")["plan"]["counts"]
    assert (counts["create"], counts["update"], counts["remove"]) == (0, 0, 0)


def rename_the_kind_of_racks(team: AutomationTeam) -> None:
    rack = team.read("LocationRack")[0]
    team.server.query("mutation($id: String!) { LocationRackUpdate(data: {id: $id, height: {value: 7}}) { ok } }", rack)
    schema = yaml.safe_load((LIBRARY / "rack.yml").read_text().replace("Rack", "Cabinet"))
    schema["nodes"][0]["id"] = team.request("GET", "/api/schema/LocationRack").json()["id"]
    team.load_schemas([schema])
    mapping = team.folder / "config.yml"
    mapping.write_text(mapping.read_text().replace("LocationRack", "LocationCabinet"))

    team.configure("direct")
    counts = team.run("Direct writes", "sync", "--yes", "--prune")["plan"]["counts"]
    assert (counts["create"], counts["update"], counts["remove"]) == (0, 0, 0)
    [edit] = team.run("Planning", "drift")
    assert (edit["kind"], edit["field"]) == ("LocationCabinet", "height")
    assert team.run("Planning", "history", "LocationCabinet", rack["id"])


def keep_a_generated_value(team: AutomationTeam) -> None:
    """Check that a generator's value is a manual edit, even if Infrahub credits it to the account of the sync."""
    team.export(*SITES, description="from NetBox")
    team.run("Direct writes", "sync", "--yes")
    as_the_sync = replace(team.server, token=team.tokens["Direct writes"])
    as_the_sync.query(RUN_GENERATOR, {"id": team.find_id("CoreGeneratorDefinition", "describing")})
    wait_until(lambda: team.list_described("generated") == ROUTERS)
    wait_for_tasks()

    assert team.run("Direct writes", "sync", "--yes")["plan"]["counts"]["update"] == 0
    edits = [edit for edit in team.run("Planning", "drift") if edit["field"] == "description"]
    assert sorted(edit["name"] for edit in edits) == ROUTERS
    if parse_series(team.server.fetch_version()) >= (1, 12):
        assert {edit["edit_author"]["account"] for edit in edits} == {"Direct writes"}

    team.export(*SITES, description="changed in NetBox")
    team.run("Direct writes", "sync", "--yes", code=7)
    assert team.list_described("generated") == ROUTERS


@dataclass(frozen=True)
class AutomationTeam:
    """A server as its administrator sees it, and a folder from which apply-ledger runs with the token of a role."""

    server: LiveInfrahub
    folder: Path
    database: Path
    tokens: dict[str, str]

    def configure(self, deliver: str) -> None:
        """Write the settings."""
        (self.folder / "apply-ledger.toml").write_text(SETTINGS.format(url=self.server.url, deliver=deliver))

    def export(self, *sites: str, description: str = "") -> None:
        """Write the rows of some sites of NetBox's demo data, all with the same description."""
        (self.folder / "export").mkdir(exist_ok=True)
        for table in ("sites", "racks", "devices", "interfaces"):
            rows = map(json.loads, (DEMO_DATA / f"dcim.{table}.jsonl").read_text().splitlines())
            lines = [json.dumps(row | {"description": description}) for row in rows if row["key"][0] in sites]
            (self.folder / "export" / f"dcim.{table}.jsonl").write_text("\n".join(lines))

    def get_program(self, role: str, **variables: str) -> LiveProgram:
        """Return the command line with the account of a role."""
        variables |= {"INFRAHUB_API_TOKEN": self.tokens[role]}
        return LiveProgram(self.folder, self.database, LiveBranch(self.server, "main"), variables)

    def run(self, role: str, *arguments: str, code: int = 0) -> Any:
        """Run a command with the account of a role, and return its JSON output."""
        return json.loads(self.get_program(role).run(*arguments, code=code))

    def list_complaints(self, role: str) -> list[str]:
        """Run ``doctor``, which must pass, and return its warnings about the account."""
        warnings = [check["message"] for check in self.run(role, "doctor") if check["status"] != "ok"]
        return [message for message in warnings if "account" in message]

    def request(self, method: str, path: str, body: Any = None) -> httpx.Response:
        """Send a request to the REST API, which must succeed."""
        with PatientClient(self.server.url, token=self.server.token, timeout=1200) as client:
            response = client.request(method, path, json=body)
        assert response.is_success, response.text
        return response

    def load_schemas(self, schemas: list[Any]) -> None:
        """Load schema documents, and wait until all API workers have them."""
        self.request("POST", "/api/schema/load", {"schemas": schemas})
        query = "{ InfrahubStatus { summary { schema_hash_synced } } }"
        wait_until(lambda: self.server.query(query)["InfrahubStatus"]["summary"]["schema_hash_synced"])

    def read(self, kind: str, selection: str = "") -> list[dict[str, Any]]:
        """Return the id and some fields of each object of a kind on the default branch."""
        edges = self.server.query(f"{{ {kind} {{ edges {{ node {{ id {selection} }} }} }} }}")[kind]["edges"]
        return [edge["node"] for edge in edges]

    def list_names(self, kind: str) -> list[str]:
        """Return the sorted names of the objects of a kind."""
        return sorted(node["name"]["value"] for node in self.read(kind, "name { value }"))

    def find_id(self, kind: str, name: str) -> str:
        """Return the id of the object with a name."""
        [node_id] = [node["id"] for node in self.read(kind, "name { value }") if node["name"]["value"] == name]
        return node_id

    def list_described(self, description: str) -> list[str]:
        """Return the sorted names of the devices that have a description."""
        devices = self.read("DcimDevice", "name { value } description { value }")
        return sorted(device["name"]["value"] for device in devices if device["description"]["value"] == description)

    def list_targets(self, kind: str) -> list[str]:
        """Return the sorted names of the objects that have a finished artifact or generator instance."""
        nodes = self.read(kind, "status { value } object { node { display_label } }")
        return sorted(node["object"]["node"]["display_label"] for node in nodes if node["status"]["value"] == "Ready")

    def merge_proposal(self) -> None:
        """Merge the one open Proposed Change, once its pipeline has passed."""
        changes = self.read("CoreProposedChange", "state { value }")
        [change_id] = [change["id"] for change in changes if change["state"]["value"] == "open"]
        wait_for_tasks()
        validators = self.read("CoreValidator", "display_label conclusion { value }")
        assert {validator["conclusion"]["value"] for validator in validators} == {"success"}, validators
        merge = (
            "mutation($id: String!) { CoreProposedChangeMerge(data: {id: $id}, wait_until_completion: false) { ok } }"
        )
        self.server.query(merge, {"id": change_id})
        merged = {"id": change_id, "state": {"value": "merged"}}
        wait_until(lambda: merged in self.read("CoreProposedChange", "state { value }"))
        wait_for_tasks()


def create_account(server: LiveInfrahub, role: str, accounts: ExitStack) -> str:
    """Create an account with one of the documented roles, and return its token."""
    found = server.query("{ CoreBasePermission { edges { node { id display_label } } } }")["CoreBasePermission"]
    existing = {edge["node"]["display_label"]: edge["node"]["id"] for edge in found["edges"]}
    permissions = []
    for identifier in read_documented_role(role, ["Dcim", "Interface", "Location"]):
        scope, attributes = parse_permission(identifier)
        node_id = existing.get(identifier) or create(server, f"Core{scope.title()}Permission", attributes)
        permissions.append({"id": node_id})
    role_id = create(server, "CoreAccountRole", {"name": role}, permissions=permissions)
    group_id = create(server, "CoreAccountGroup", {"name": role}, roles=[{"id": role_id}])
    return accounts.enter_context(server.create_account(role, member_of_groups=[{"id": group_id}]))


def create(server: LiveInfrahub, kind: str, attributes: dict[str, Any], **links: Any) -> str:
    """Create an object on the default branch, and return its id."""
    data = {name: {"value": value} for name, value in attributes.items()}
    mutation = f"mutation($data: {kind}CreateInput!) {{ {kind}Create(data: $data) {{ object {{ id }} }} }}"
    return str(server.query(mutation, {"data": data | links})[f"{kind}Create"]["object"]["id"])


def wait_for_tasks() -> None:
    """Wait until the server has no background work."""
    server = InfrahubServer(Path(os.environ[HOME]))
    wait_until(lambda: server.count_tasks() == 0)


def wait_until(condition: Callable[[], bool]) -> None:
    """Ask the server until a background task has had its effect."""
    retrying = Retrying(
        retry=retry_if_result(lambda is_met: not is_met), wait=wait_fixed(3), stop=stop_after_delay(900)
    )
    retrying(condition)
