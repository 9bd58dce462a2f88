"""People who edit a source of tags and decide its requests, and the fixtures ``cli`` and ``team`` for them."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from pydantic import SecretStr

from ledger import PlanOptions, Policy
from ledger.app.sync.passes import SyncResult
from ledger.app.tokens import Role, create_token
from ledger.core.exit_codes import ExitCode
from tests.support.harness.cli import CONFIGURATION, SYNC, TOKEN, CommandLine
from tests.support.harness.installation import Installation
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

RULES = "{ deletes = true, more_than = 2 }"
NEW = {"description": "new"}
MAPPING = """      - {name: serial, mapping: serial}
      - {name: parent, mapping: parent, reference: LabTag}
"""


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    fields = [attribute("name", optional=False, unique=True), attribute("description"), attribute("serial")]
    parent = relationship("parent", "LabTag", "parent", max_count=1, direction="outbound")
    schema = {"main": "requests", "nodes": [kind("Tag", fields, [parent], hfid=["name__value"])], "generics": []}
    with RunningSandbox(schema, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@dataclass
class ApprovalTeam:
    """The people who edit a source of tags, and their approver."""

    site: Installation
    token: SecretStr
    policy: Policy
    settings: str = ""

    def write(self, names: str, **fields: dict[str, str]) -> None:
        """Give the source a tag for each letter, some with other ``fields``."""
        defaults = {"description": "old", "serial": None, "parent": None}
        self.site.cli.source(*({"name": name, **defaults, **fields.get(name, {})} for name in names))
        configuration = CONFIGURATION.replace("BuiltinTag", "LabTag") + MAPPING + self.settings
        (self.site.cli.folder / "config.yml").write_text(configuration)

    async def start(self, names: str, rules: str = RULES, **fields: dict[str, str]) -> None:
        """Load some tags, and then record the approval rules."""
        await self.sync(names, **fields)
        self.site.cli.declare(f"require_approval = {rules}")
        self.site.cli.expect(ExitCode.DONE, *SYNC)

    async def sync(self, names: str, **fields: dict[str, str]) -> SyncResult:
        self.write(names, **fields)
        return await self.site.app.sync("config.yml", PlanOptions(prune=True), policy=self.policy)

    async def request(self, names: str, **fields: dict[str, str]) -> str:
        """Run a pass that leaves changes waiting, and return its held run."""
        result = await self.sync(names, **fields)
        assert result.exit_code is ExitCode.APPROVAL_MISSING
        assert result.held_run is not None
        return result.held_run.run_id

    async def list_requests(self) -> dict[str, str]:
        """Return the names of the tags in each request, by run id."""
        requests: dict[str, list[str]] = {}
        for change in await (await self.site.context.get_ledger()).approvals.list_waiting_changes(1, "tags"):
            requests.setdefault(change.approval.run_id, []).append(change.operation.identity["name"])
        return {run: "".join(sorted(names)) for run, names in requests.items()}

    async def approve(self, run: str, expected: str = "applied") -> None:
        await self.site.app.approve(run, reason="checked", token=self.token)
        result = await self.site.app.wait(run)
        assert result.status == expected, result.findings

    async def reject(self, run: str, *only: str) -> str | None:
        return (await self.site.app.reject(run, reason="no", only=only, token=self.token)).remainder

    @property
    def names(self) -> str:
        return "".join(sorted(self.site.read()))


@pytest.fixture
async def team(site: Installation) -> ApprovalTeam:
    return ApprovalTeam(site, SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text), Policy())


async def list_questions(team: ApprovalTeam) -> dict[str, bool]:
    """Return whether each request needs an approver, by the names of its tags."""
    ledger = await team.site.context.get_ledger()
    names = await team.list_requests()
    return {names[item.run_id]: item.request.needs_approver for item in await ledger.approvals.list_pending(1)}


async def find_request(team: ApprovalTeam, names: str) -> str:
    return next(run for run, listed in (await team.list_requests()).items() if listed == names)


async def require_intact(team: ApprovalTeam) -> None:
    assert all(report.is_intact for report in (await team.site.app.verify()).reports)
