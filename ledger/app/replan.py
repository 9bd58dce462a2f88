"""Fresh plans for ``--freshness replan``.

A sync's file can send any environment variable to any address, so a commit never selects the file. It is one that the
settings list, or the one from which this process's user planned the run that they are applying (ADR 0028).
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir

from consumers.freshness.errors import FreshnessUnavailableError
from ledger.app.context import Context
from ledger.app.destinations import read_destination
from ledger.app.inputs import ResolvedSource
from ledger.app.settings import DestinationSettings
from ledger.core.errors import ApplyLedgerError
from ledger.events.commit import PlanCommit
from ledger.infrahub.errors import DestinationUnavailableError
from ledger.plan.files import resolve_inside
from ledger.plan.model import PlannedOperation
from ledger.plan.read import PlanArtifact, parse_artifact, read_raw_artifact
from ledger.store.errors import StoreError
from producers.config.loader import LoadedConfiguration, load_configuration
from producers.documents.reader import DocumentFile, compute_digest, read_files
from producers.planner.request import PlanOptions, PlanRequest
from producers.run_directory import read_run_record

_Input = LoadedConfiguration | tuple[Path, list[DocumentFile]]


@dataclass(frozen=True, slots=True)
class SourceReplanner:
    """Implements :data:`consumers.freshness.replan.Replanner` for one destination.

    Attributes:
        own_run: The id of the run that this process's user asked for. A worker has none.
        config_file: The configuration that this user named for it, if it has moved.
    """

    context: Context
    destination: DestinationSettings
    own_run: str | None = None
    config_file: Path | None = None

    async def __call__(self, commit: PlanCommit, reviewed: PlanArtifact) -> Sequence[PlannedOperation]:
        """Return the operations of a fresh plan, which is not saved.

        Raises:
            FreshnessUnavailableError: No trusted file has the plan's configuration, or planning failed.
            DestinationUnavailableError, StoreError: A later attempt may succeed.
        """
        loaded = await asyncio.to_thread(self._load_input, commit)
        try:
            return await self._plan(commit.source, loaded, reviewed)
        except (DestinationUnavailableError, StoreError):
            raise
        except ApplyLedgerError as exc:
            raise _build_error(commit, str(exc.findings[0]), "fix that and resume the run") from exc

    def _load_input(self, commit: PlanCommit) -> _Input:
        problems = [f"this writer has no configuration with version {commit.config_version}"]
        for path, overrides in self._iter_trusted_files(commit):
            with suppress(ApplyLedgerError):
                if compute_digest(files := read_files(path)) == commit.config_version:
                    return path, files
            try:
                loaded = load_configuration(path, source_settings=overrides)
            except ApplyLedgerError as exc:
                problems.append(exc.message)
                continue
            if (loaded.config.name, loaded.config_version) == (commit.source, commit.config_version):
                return loaded
        advice = "list the unchanged file in the writer's `replan_configs` and plan without --source-setting"
        raise _build_error(commit, "; ".join(problems), advice)

    def _iter_trusted_files(self, commit: PlanCommit) -> Iterator[tuple[Path, Mapping[str, str]]]:
        """Yield each file that this process may run, with the overrides of its source settings."""
        settings = self.context.settings
        if commit.run_id == self.own_run:
            with suppress(ApplyLedgerError, OSError):  # The run may have been planned on another host.
                run_dir = resolve_inside(settings.cache_dir, commit.artifact)
                record = read_run_record(run_dir)
                if (path := record.find_input(run_dir)) and run_dir.stat().st_uid == os.getuid():
                    yield self.config_file or path, record.source_settings
            if self.config_file:
                yield self.config_file, {}
        yield from ((path, {}) for path in settings.replan_configs)

    async def _plan(self, name: str, loaded: _Input, reviewed: PlanArtifact) -> Sequence[PlannedOperation]:
        from ledger.app.planning import read_ledger_state, run_planner

        # These guards protect a plan that will be applied. Here, whatever they let through shows as a difference.
        options = PlanOptions(
            continue_on_error=True,
            allow_rowcount_drop=True,
            confirm_renames=True,
            confirm_prune=True,
            use_cache=False,
            prune=reviewed.manifest.prune is not None,
            prune_adopted=reviewed.manifest.prune == "adopted",
            rebind_rows=reviewed.manifest.rebind_rows,
            force_conflicts=await asyncio.to_thread(_has_forced_conflict, reviewed),
        )
        source = ResolvedSource(
            name, self.destination, loaded if isinstance(loaded, LoadedConfiguration) else loaded[0]
        )
        state = replace(await read_ledger_state(self.context, source, PlanOptions()), baseline=None)
        if reviewed.claims is None:
            state = replace(state, ownership=None)
        async with read_destination(self.context.settings, self.destination) as reader:
            with TemporaryDirectory(prefix="replan-", dir=gettempdir()) as root:
                planned = await run_planner(self.context, source, PlanRequest(reader, Path(root), options, state))
                return await asyncio.to_thread(_read_operations, planned.run_dir)


def _has_forced_conflict(artifact: PlanArtifact) -> bool:
    records = (json.loads(line) for line in artifact.raw.coverage_lines or () if b'"forced"' in line)
    return any(conflict["status"] == "forced" for record in records for conflict in record.get("conflicts", ()))


def _read_operations(run_dir: Path) -> list[PlannedOperation]:
    return list(parse_artifact(read_raw_artifact(run_dir)).operations)


def _build_error(commit: PlanCommit, reason: str, advice: str) -> FreshnessUnavailableError:
    return FreshnessUnavailableError(
        f"The writer cannot make a fresh plan for source {commit.source}.",
        checked=f"--freshness replan for source {commit.source}",
        expected="a source that the writer can read",
        found=reason,
        next_action=f"{advice}, or use --freshness objects",
    )
