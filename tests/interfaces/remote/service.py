"""A running service, and the teams that use it from other hosts."""

import uuid
from dataclasses import dataclass, replace
from pathlib import Path

from ledger.app.tokens import Role
from tests.support.harness.cli import CommandLine


@dataclass(frozen=True)
class Service:
    """A worker and its API. ``host`` runs commands with their database."""

    host: CommandLine
    url: str
    tokens: dict[Role, str]

    @property
    def approver(self) -> dict[str, str]:
        return {"APPLY_LEDGER_APPROVER_TOKEN": self.tokens[Role.APPROVER]}

    def add_team(self, folder: Path, *, has_token: bool = True) -> CommandLine:
        """Return the command line of a team with a branch of its own."""
        branch = f"team-{uuid.uuid4().hex[:8]}"
        self.host.sandbox.store.create_branch(branch)
        folder.mkdir(exist_ok=True)
        variables = {"XDG_CACHE_HOME": str(self.host.folder / "cache")}  # Parsing the schema costs more than a command.
        if has_token:
            variables |= {"APPLY_LEDGER_SERVER": self.url, "APPLY_LEDGER_TOKEN": self.tokens[Role.OPERATOR]}
            return CommandLine(folder, self.host.sandbox, branch, folder / "no-database", variables)
        variables["INFRAHUB_SYNC_CACHE_DIR"] = str(self.host.folder / "runs")
        return replace(self.host, folder=folder, branch=branch, variables=variables)
