"""The final phase of an episode, in which one healthy writer finishes the remaining runs."""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Sequence
from pathlib import Path

from pydantic import SecretStr

from consumers.writer.settings import WriterSettings
from consumers.writer.writer import BindingWriter
from ledger.core.binding import DestinationBinding
from ledger.events.commit import Policy
from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.settings import InfrahubSettings
from ledger.store.errors import CommandRefusedError, LeaseHeldError
from ledger.store.ledger import Ledger
from tests.resilience.faults.campaign.operator_process import submit
from tests.resilience.faults.campaign.runs import SavedRun
from tests.resilience.faults.campaign.trail import Trail
from tests.resilience.faults.campaign.writer_process import TaggingTransport, WriterState, logging_connector
from tests.support.harness.real_writer import TOKEN
from tests.support.servers.sandbox import build_settings_lookup

_WITHIN = 40.0


async def finish_runs(dsn: str, url: str, folder: Path, runs: Sequence[SavedRun], times: dict[str, float]) -> list[str]:
    """Commit every run again and resume it until it is applied or fails permanently."""
    retrying = {**times, "request_timeout": 5.0, "lease_ttl": 8.0}
    settings = WriterSettings(artifact_root=folder / "runs", **retrying)
    trail, wrong = Trail(folder / "last.trail"), []
    async with await Ledger.open(dsn) as ledger:
        for run in runs:
            await submit(ledger, run.commit.binding, "commit", run.commit, run.commit.policy)
        for run in runs:
            writer = _writer(dsn, url, WriterState("last", run.branch, trail), settings)
            try:
                async with asyncio.timeout(_WITHIN):
                    await _finish_run(ledger, writer, run)
            except TimeoutError:
                wrong.append(f"run {run.files.run_id} did not come to rest within {_WITHIN:g} s")
            except Exception:  # noqa: BLE001 - reported with its traceback
                wrong.append(f"run {run.files.run_id} at rest: {traceback.format_exc()}")
    return wrong


async def _finish_run(ledger: Ledger, writer: BindingWriter, run: SavedRun) -> None:
    policy = Policy(on_unknown="converge", allow_stale=run.script.resume_stale, allow_deletes=True)
    before = ""
    while (ending := await _drain(writer, run.files.run_id)) not in ("run.applied", before):
        # The same ending twice is permanent.
        stays = ending in ("run.failed", "plan.refused") or run.files.doomed is not None
        before = ending if stays else ""
        try:
            await submit(ledger, run.commit.binding, "resume", run.commit, policy)
        except CommandRefusedError as exc:
            if exc.sqlstate != "LG017":  # The run is still open.
                return


async def _drain(writer: BindingWriter, run_id: str) -> str:
    while True:
        try:
            return (await writer.drain(run_id, by="the campaign")).ending
        except LeaseHeldError as held:
            await asyncio.sleep(max(0.01, float(held.facts.get("seconds", 0.05))))


def _writer(dsn: str, url: str, state: WriterState, settings: WriterSettings) -> BindingWriter:
    infrahub = InfrahubSettings(
        url=url, branch=state.branch, token=SecretStr(TOKEN), request_timeout=settings.request_timeout
    )
    return BindingWriter(
        dsn,
        DestinationBinding(url=url, branch=state.branch),
        InfrahubOpener(build_settings_lookup(infrahub), factory=lambda: TaggingTransport(state)),
        settings,
        connect=logging_connector(settings, state),
        failpoints=state,
    )
