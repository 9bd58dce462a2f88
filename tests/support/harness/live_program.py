"""Run the CLI in subprocesses against a real Infrahub server and an embedded database."""

import json
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ledger.plan.model import PlannedOperation
from ledger.plan.read import PlanArtifact, load_plan_artifact
from tests.support.harness.cli import run_main
from tests.support.servers.live_infrahub import LiveBranch


@dataclass(frozen=True)
class LiveProgram:
    """A CLI runner for one branch, with artifacts in ``folder`` and the ledger in ``database``."""

    folder: Path
    database: Path
    branch: LiveBranch
    variables: Mapping[str, str] = field(default_factory=dict)
    """Additional environment variables."""

    @property
    def _artifacts(self) -> Path:
        return self.folder / "runs"

    @property
    def environment(self) -> dict[str, str]:
        """The environment without the user's settings, and with the test branch as destination."""
        excluded_prefixes = ("INFRAHUB", "APPLY_LEDGER")
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(excluded_prefixes) and not name.lower().endswith("_proxy")
        }
        return inherited | {
            "INFRAHUB_ADDRESS": self.branch.url,
            "INFRAHUB_DEFAULT_BRANCH": self.branch.name,
            "INFRAHUB_API_TOKEN": self.branch.token,
            "INFRAHUB_SYNC_CACHE_DIR": str(self._artifacts),
            "APPLY_LEDGER_DATA_DIR": str(self.database),
            "XDG_CONFIG_HOME": str(self.folder / "config"),
            "XDG_CACHE_HOME": str(self.database.parent / "cache"),
            **self.variables,
        }

    def plan(self, configuration: Path, *options: str) -> dict[str, Any]:
        """Create a plan and return the command's JSON output."""
        planned: dict[str, Any] = json.loads(self.run("plan", "--config-file", str(configuration), *options))
        return planned

    def sync(self, configuration: Path, *options: str) -> dict[str, Any]:
        """Plan and apply, and return the command's JSON output."""
        synced: dict[str, Any] = json.loads(self.run("sync", "--config-file", str(configuration), "--yes", *options))
        return synced

    def sync_document(self, document: Path, name: str, *options: str) -> dict[str, Any]:
        """Plan and apply a document, and return the command's JSON output."""
        return dict(json.loads(self.run("sync", "--document", str(document), "--name", name, "--yes", *options)))

    def revert(self, run: str) -> dict[str, Any]:
        """Plan the revert of a run, apply it, and return the plan."""
        planned: dict[str, Any] = json.loads(self.run("revert", run))
        self.run("apply", planned["run"], "--expected-checksum", planned["plan_checksum"], "--allow-deletes")
        return planned

    def snapshot(self, *options: str) -> str:
        """Return a snapshot of the branch."""
        return self.run("snapshot", *options, as_json=False)

    def operations(self, planned: dict[str, Any]) -> tuple[PlannedOperation, ...]:
        """Return the operations of a stored plan."""
        return tuple(self.artifact(planned).operations)

    def artifact(self, planned: dict[str, Any]) -> PlanArtifact:
        """Load a stored plan."""
        return load_plan_artifact(self._artifacts / planned["run"])

    def apply(self, planned: dict[str, Any], *options: str, code: int = 0) -> dict[str, Any]:
        """Commit and apply a plan, and return the run summary."""
        options += ("--expected-checksum", planned["plan_checksum"])
        summary: dict[str, Any] = json.loads(self.run("apply", planned["run"], *options, code=code))
        return summary

    def events(self, planned: dict[str, Any]) -> Iterator[dict[str, Any]]:
        """Yield the recorded events of a run."""
        yield from json.loads(self.run("replay", "--run", planned["run_id"]))

    def verify(self) -> None:
        """Fail unless the ledger passes verification."""
        self.run("verify")

    def run(self, *arguments: str, code: int = 0, as_json: bool = True) -> str:
        """Run a command, check its exit code and return its standard output."""
        command = (*arguments, "--output", "json") if as_json else arguments
        result = run_main(command, cwd=self.folder, env=self.environment)
        if result.returncode != code:
            output = result.stderr + result.stdout[:6000]
            raise AssertionError(f"apply-ledger {' '.join(arguments)} ended with {result.returncode}\n{output}")
        return result.stdout


def assert_snapshot_restores(original: LiveProgram, empty: LiveProgram) -> None:
    """Assert that a snapshot gives an equal one on an empty branch, and that applying it again does nothing."""
    path = original.folder / "snapshot.ndjson"
    path.write_text(snapshot := original.snapshot(), encoding="utf-8")
    assert empty.sync_document(path, "restore")["plan"]["counts"]["create"] > 0
    assert empty.snapshot() == snapshot
    assert empty.sync_document(path, "restore")["outcome"] == "unchanged"
