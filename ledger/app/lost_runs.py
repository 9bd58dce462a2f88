"""Runs that the cache shows as applied, but that the ledger lacks because it was lost or restored from a backup.

Without them, the ledger has the wrong owners and row ids, so the next pass of each source is held.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.plan.files import MANIFEST_FILE
from ledger.plan.manifest import PlanManifest, decode_manifest, parse_manifest
from ledger.store.ledger import Ledger
from producers.run_directory import RUN_FILE, read_run_record


async def find_lost_run(ledger: Ledger, cache_dir: Path, binding: DestinationBinding, source: str) -> str | None:
    """Return the name of a run that was applied to a destination and that the ledger lacks, or None.

    A lost run no longer counts once the ledger has applied a newer plan of that run's source, or of ``source``.
    """
    run_dirs = await asyncio.to_thread(lambda: [path.parent for path in cache_dir.glob(f"*/*/{RUN_FILE}")])
    committed = await ledger.find_final_runs([path.name for path in run_dirs])
    unknown = [path for path in run_dirs if path.name not in committed]
    newest_by_source = await asyncio.to_thread(_read_newest_applied, unknown, binding)
    for lost_source, lost in newest_by_source.items():
        is_overtaken = [await _has_newer_plan(ledger, binding, name, lost) for name in (source, lost_source)]
        if not any(is_overtaken):
            return f"{lost_source}/{lost.run_id}"
    return None


def _read_newest_applied(run_dirs: Iterable[Path], binding: DestinationBinding) -> dict[str, PlanManifest]:
    """Return the manifest of each source's newest run that was applied to a destination."""
    manifests = []
    for run_dir in run_dirs:
        with suppress(ApplyLedgerError, OSError):  # The directory is damaged, or another process is removing it.
            if read_run_record(run_dir).status == "applied":
                manifests.append(parse_manifest(decode_manifest((run_dir / MANIFEST_FILE).read_bytes())))
    newest = {}
    for manifest in sorted(manifests, key=_get_creation_time):
        # infrahub-sync uses the same folder. Its plans name no source, and it applies them without a ledger.
        if manifest.source is not None and manifest.destination_binding == binding:
            newest[manifest.source] = manifest
    return newest


async def _has_newer_plan(ledger: Ledger, binding: DestinationBinding, source: str, lost: PlanManifest) -> bool:
    row = await ledger.get_binding(binding)
    baseline = await ledger.get_baseline_manifest(row.id, source) if row else None
    return baseline is not None and _get_creation_time(baseline) > _get_creation_time(lost)


def _get_creation_time(manifest: PlanManifest) -> datetime:
    return datetime.fromisoformat(manifest.created_at)
