"""A team that syncs tags into branches, and a scenario that runs against both the sandbox and a real Infrahub."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.harness.cli import CONFIGURATION
from tests.support.harness.live_program import LiveProgram
from tests.support.servers.live_infrahub import LiveBranch, LiveInfrahub

_TAGS = "query Tags { BuiltinTag { edges { node { id name { value } description { value } } } } }"

Rows = Mapping[int, tuple[str, str]]
"""The name and description of each tag, by its row id."""


@dataclass(frozen=True)
class BranchTeam:
    """Runs commands for one server. ``prefix`` starts the name of every branch and tag, in Infrahub only."""

    program: LiveProgram
    prefix: str = ""

    @property
    def server(self) -> LiveInfrahub:
        return self.program.branch.infrahub

    def get_branch_name(self, branch: str) -> str:
        return branch if branch == "main" else self.prefix + branch

    def change_branch(self, action: str, branch: str) -> None:
        """Create, Merge, Rebase or Delete a branch, as a person would."""
        mutation = f"mutation Change($name: String!) {{ Branch{action}(data: {{name: $name}}) {{ ok }} }}"
        self.server.query(mutation, {"name": self.get_branch_name(branch)})

    def write_source(self, source: str, branch: str, rows: Rows) -> tuple[str, ...]:
        """Write a source's files, and return the arguments that plan it for a branch."""
        folder = self.program.folder / source
        folder.mkdir(exist_ok=True)
        records = [{"id": key, "name": self.prefix + name, "description": text} for key, (name, text) in rows.items()]
        (folder / "tags.jsonl").write_text("".join(json.dumps(record) + "\n" for record in records))
        configuration = CONFIGURATION.replace("name: tags", f"name: {source}").replace("data", str(folder))
        (folder / "config.yml").write_text(configuration + "track_renames: true\nignore_unclaimed: true\n")
        return "--config-file", str(folder / "config.yml"), "--branch", self.get_branch_name(branch)

    def plan(self, branch: str, rows: Rows, *options: str, source: str = "inventory") -> Any:
        return json.loads(self.program.run("plan", *self.write_source(source, branch, rows), *options))

    def sync(self, branch: str, rows: Rows, *options: str, source: str = "inventory", code: int = 0) -> Any:
        arguments = self.write_source(source, branch, rows)
        return json.loads(self.program.run("sync", "--yes", *arguments, *options, code=code))

    def read_nodes(self, branch: str = "main") -> dict[str, dict[str, Any]]:
        """Return the tags of a branch by name, and check that none exists twice."""
        data = self.server.query(_TAGS, branch=self.get_branch_name(branch))
        edges = [edge for edge in data["BuiltinTag"]["edges"] if edge["node"]["name"]["value"].startswith(self.prefix)]
        nodes = {edge["node"]["name"]["value"].removeprefix(self.prefix): edge["node"] for edge in edges}
        assert len(nodes) == len(edges)
        return nodes

    def read_tags(self, branch: str = "main") -> dict[str, str]:
        return {name: node["description"]["value"] for name, node in self.read_nodes(branch).items()}

    def list_closings(self) -> list[dict[str, Any]]:
        """Return the bodies of the ``branch.closed`` events."""
        events = json.loads(self.program.run("replay", "--url", self.server.url, "--branch", "main"))
        return [event["body"] for event in events if event["kind"] == "branch.closed"]


def build_team(folder: Path, database: Path, server: LiveInfrahub, prefix: str = "") -> BranchTeam:
    """Return a team whose environment declares only the default branch."""
    variables = {
        "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "0",
        "APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "180",  # A busy Infrahub is slow to close a Proposed Change.
        "APPLY_LEDGER_WRITER__LEASE_TTL": "300",
    }
    return BranchTeam(LiveProgram(folder, database, LiveBranch(server, "main"), variables), prefix)


def check_three_weeks_of_branches(team: BranchTeam) -> None:
    """Sync two sources through branches, with a rename, a prune, a conflict, a rebase and a discarded branch."""
    first_rows = {1: ("ash", "ours"), 2: ("birch", "ours"), 3: ("cedar", "ours"), 4: ("elm", "ours")}
    team.change_branch("Create", "week1")
    team.change_branch("Create", "early")
    team.sync("week1", first_rows, "--prune")
    team.change_branch("Merge", "week1")
    ash_id = team.read_nodes()["ash"]["id"]

    # A branch from before the merge gets the objects by a rebase, and their owners with them.
    team.change_branch("Rebase", "early")
    second = team.sync("early", {1: ("cedar", "theirs"), 2: ("fir", "theirs")}, source="second")
    assert second["plan"]["conflicts"] == {"open": 1}
    assert team.read_tags("early")["cedar"] == "ours"

    team.change_branch("Create", "week2")
    team.sync("week2", {**first_rows, 5: ("discarded", "ours")})
    team.change_branch("Delete", "week2")
    team.change_branch("Create", "week2")
    later_rows = {1: ("alder", "ours"), 3: ("cedar", "ours"), 4: ("elm", "ours")}
    team.sync("week2", later_rows, "--prune")
    team.change_branch("Merge", "week2")
    team.change_branch("Merge", "early")
    team.change_branch("Delete", "early")  # Before anybody has noticed its merge.

    plan = team.plan("main", later_rows, "--prune")
    assert (plan["operations_count"], plan["claims_count"]) == (0, 0)
    assert team.read_tags() == {"alder": "ours", "cedar": "ours", "elm": "ours", "fir": "theirs"}
    assert team.read_nodes()["alder"]["id"] == ash_id
    closings = [(body["branch"].removeprefix(team.prefix), body["merged"]) for body in team.list_closings()]
    assert closings[:2] == [("week1", True), ("week2", False)]
    assert sorted(closings[2:]) == [("early", True), ("week2", True)]

    # The second source's object is now its own on the default branch, too.
    team.sync("main", {1: ("cedar", "ours"), 2: ("larch", "theirs")}, source="second")
    assert team.read_tags() == {"alder": "ours", "cedar": "ours", "elm": "ours", "larch": "theirs"}
    team.program.verify()
