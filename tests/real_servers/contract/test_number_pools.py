"""No write blocks a number pool, from the command line, on the sandbox and on a real server."""

import json
import secrets
from contextlib import ExitStack
from dataclasses import dataclass, replace

import pytest

from ledger.infrahub.versions import parse_series
from tests.real_servers.contract.harness.default_branch import require_main_opt_in
from tests.support.harness.cli import TOKEN
from tests.support.harness.live_program import LiveProgram
from tests.support.plans.number_pools import SANDBOX_SCHEMA, VLAN
from tests.support.servers.live_infrahub import LiveBranch, LiveInfrahub
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.timeout(1200)

CONFIGURATION = """
name: {name}
source: {{name: jsonl, settings: {{directory: .}}}}
destination: {{name: infrahub}}
ignore_unclaimed: true
schema_mapping:
  - name: LabVlan
    mapping: vlans
    identifiers: [name]
    fields: [{{name: name, mapping: name}}, {{name: vid, mapping: vid}}]
"""
ALLOCATE = """mutation($name: String!, $pool: String!) {
  LabVlanCreate(data: {name: {value: $name}, vid: {from_pool: {id: $pool}}}) { object { vid { value } } }
}"""
READ = "{ LabVlan { edges { node { id name { value } vid { value } } } } }"
LEAVES_POOL = "PlanningError:LabVlan:number that leaves a pool"
ENTERS_POOL = "PlanningError:LabVlan:number that enters a pool"
DELETE_BRANCH = "mutation($name: String!) { BranchDelete(data: {name: $name}) { ok } }"


@dataclass(frozen=True)
class Vlans:
    """A source and a pool of unique VLAN ids. Numbers are relative to the pool, which has 0 to 99."""

    program: LiveProgram
    pool_id: str
    first: int

    def sync(self, *options, **numbers):
        rows = []
        for name, number in numbers.items():
            rows.append(
                {"id": name, "name": f"{self.first}{name}", "vid": None if number is None else self.first + number}
            )
        (self.program.folder / "vlans.jsonl").write_text("\n".join(map(json.dumps, rows)))
        (self.program.folder / "config.yml").write_text(CONFIGURATION.format(name=f"vlans-{self.first}"))
        return json.loads(self.program.run("sync", "--config-file", "config.yml", "--yes", *options))

    def allocate(self, name):
        """Take the pool's next number on the source's branch, as a person would."""
        data = self.program.branch.query(ALLOCATE, {"name": f"{self.first}{name}", "pool": self.pool_id})
        return data["LabVlanCreate"]["object"]["vid"]["value"] - self.first

    def list_problems(self):
        sync = (f"vlans-{self.first}", self.program.branch.name)
        [status] = [item for item in json.loads(self.program.run("status")) if (item["name"], item["branch"]) == sync]
        return [problem["key"] for problem in status["problems"]]

    def read(self):
        numbers = {}
        for node in self.list_nodes():
            vid = node["vid"]["value"]
            numbers[node["name"]["value"].removeprefix(str(self.first))] = None if vid is None else vid - self.first
        return numbers

    def list_nodes(self):
        nodes = [edge["node"] for edge in self.program.branch.query(READ)["LabVlan"]["edges"]]
        return [node for node in nodes if node["name"]["value"].startswith(str(self.first))]


@pytest.fixture(
    scope="module",
    params=[pytest.param("sandbox", marks=pytest.mark.slow), pytest.param("real", marks=pytest.mark.live)],
)
def infrahub(request):
    if request.param == "sandbox":
        with RunningSandbox(SANDBOX_SCHEMA, token=TOKEN) as sandbox:
            yield LiveInfrahub(sandbox.url, TOKEN)
        return
    live = request.getfixturevalue("live_infrahub")
    require_main_opt_in(live)
    LiveBranch(live, "main").load_schema([VLAN])
    yield live


@pytest.fixture
def vlans(infrahub, request, tmp_path, cli_database):
    first = 1000 * (10**5 + secrets.randbelow(10**5))
    pool = {"name": {"value": f"pool-{first}"}, "node": {"value": "LabVlan"}, "node_attribute": {"value": "vid"}}
    start, end = {"value": first}, {"value": first + 99}
    is_real = request.node.get_closest_marker("live") is not None
    if is_real:  # The sandbox lacks this shorthand for one range, which is all that Infrahub 1.11 has.
        pool |= {"start_range": start, "end_range": end}
    with ExitStack() as stack:
        pool_id = stack.enter_context(infrahub.create_temporary("CoreNumberPool", **pool))
        if not is_real:
            stack.enter_context(
                infrahub.create_temporary("CoreNumberPoolRange", pool={"id": pool_id}, start=start, end=end)
            )
        created = Vlans(LiveProgram(tmp_path, cli_database, LiveBranch(infrahub, "main")), pool_id, first)
        yield created
        for node in created.list_nodes():
            infrahub.query("mutation($id: String!) { LabVlanDelete(data: {id: $id}) { ok } }", {"id": node["id"]})


@pytest.fixture
def fork(infrahub):
    """Provide a function that forks the default branch, and returns the same source on the new branch."""
    names = []

    def create(vlans):
        branch = infrahub.new_branch()
        names.append(branch.name)
        return replace(vlans, program=replace(vlans.program, branch=branch))

    yield create
    for name in names:
        infrahub.query(DELETE_BRANCH, {"name": name})


@pytest.fixture
def tracking_only(infrahub):
    if parse_series(infrahub.fetch_version()) < (1, 12):
        pytest.skip("Before Infrahub 1.12, pools do not track the numbers that others write.")


def test_pool_skips_the_numbers_that_a_source_creates_or_moves_into_it(vlans):
    vlans.sync(a=0, b=500)
    vlans.sync(a=0, b=1)

    assert vlans.allocate("c") == 2
    assert vlans.read() == {"a": 0, "b": 1, "c": 2}


def test_pool_skips_the_numbers_that_a_revert_restores(vlans):
    assert [vlans.allocate("a"), vlans.allocate("b")] == [0, 1]
    vlans.sync(a=0, b=1, c=2, d=500, e=501)
    run = vlans.sync("--prune", a=None, b=502, d=500, e=501)
    assert vlans.read() == {"a": None, "b": 502, "d": 500, "e": 501}

    vlans.program.revert(run["plan"]["run"])

    assert vlans.allocate("f") == 3
    assert vlans.read() == {"a": 0, "b": 1, "c": 2, "d": 500, "e": 501, "f": 3}


@pytest.mark.usefixtures("tracking_only")
def test_pool_offers_a_number_again_once_the_source_has_changed_it(vlans):
    vlans.sync(a=0, b=1)
    vlans.sync(a=2, b=500)

    assert [vlans.allocate(name) for name in "cde"] == [0, 1, 3]


@pytest.mark.usefixtures("tracking_only")
def test_pool_skips_a_number_that_only_another_branch_has(vlans, fork):
    fork(vlans).sync(a=0)

    assert vlans.allocate("b") == 1


@pytest.mark.usefixtures("tracking_only")
def test_number_that_would_leave_its_pool_on_a_branch_is_a_problem_and_the_rest_is_applied(vlans, fork):
    vlans.sync(a=0, b=1)
    staging = fork(vlans)

    staging.sync(a=500, b=2)

    assert staging.list_problems() == [LEAVES_POOL]
    assert staging.read() == {"a": 0, "b": 2}
    assert vlans.allocate("c") == 3


@pytest.mark.usefixtures("tracking_only")
@pytest.mark.parametrize(("before", "after", "problem"), [(0, None, LEAVES_POOL), (500, 0, ENTERS_POOL)])
def test_proposal_that_cannot_keep_the_pool_in_step_is_not_made(vlans, before, after, problem):
    vlans.sync(a=before, b=600)

    synced = vlans.sync("--propose", a=after, b=600)

    assert vlans.list_problems() == [problem]
    assert synced["plan"]["counts"]["update"] == 0


@pytest.mark.usefixtures("tracking_only")
def test_number_waits_until_no_other_branch_has_one_outside_the_pool(vlans, fork):
    vlans.sync(a=500)
    staging = fork(vlans)
    vlans.sync(a=0)
    assert vlans.read() == {"a": 500}

    [node] = staging.list_nodes()
    empty = "mutation($id: String!) { LabVlanUpdate(data: {id: $id, vid: {value: null}}) { ok } }"
    staging.program.branch.query(empty, {"id": node["id"]})
    vlans.sync(a=0)

    assert vlans.allocate("b") == 1


@pytest.mark.usefixtures("tracking_only")
def test_number_stays_in_its_pool_until_no_older_branch_has_it(infrahub, vlans):
    vlans.sync(a=0)
    staging = infrahub.new_branch()
    try:
        vlans.sync(a=500)
        assert vlans.list_problems() == [LEAVES_POOL]
        assert replace(vlans, program=replace(vlans.program, branch=staging)).allocate("b") == 1
    finally:
        infrahub.query(DELETE_BRANCH, {"name": staging.name})

    vlans.sync(a=500)

    assert vlans.read() == {"a": 500}
