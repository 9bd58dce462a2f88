"""Noticing from the ownership of objects that a source is misspelt or was renamed."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from difflib import get_close_matches
from itertools import product

from ledger.app.backend.interface import Backend
from ledger.app.context import Context
from ledger.app.lookup import read_manifest
from ledger.core.binding import DestinationBinding
from ledger.ownership.rules import Ownership
from ledger.plan.read import load_plan_artifact
from producers.planner.result import Plan


def warn_about_misspelt_source(context: Context, source: str, ownership: Ownership) -> None:
    """Warn if the precedence lacks ``source`` but has a similar name that claims nothing."""
    names = ownership.precedence.source_names
    if source in names:
        return
    for name in get_close_matches(source, sorted(names), n=1, cutoff=0.6):
        if not any(name in item.claims for item in ownership.objects.values()):
            context.reporter.warning(
                f"The precedence names '{name}', which claims nothing. Did you mean this sync, '{source}'?"
            )


async def find_renamed_sync(
    backend: Backend, bindings: Sequence[DestinationBinding], plan: Plan, ownership: Ownership
) -> str | None:
    """Return a known sync that maps some objects of a new sync's plan, and reads them from the same address."""
    manifest = read_manifest(plan.run_dir)
    address = (manifest.source_fingerprints or {}).get("address")
    if address is None or not ownership.objects:
        return None
    claimants = await asyncio.to_thread(_collect_claimants, plan, ownership)
    for name, binding in product(sorted(claimants - {manifest.source}), bindings):
        status = await backend.read_source(binding, name)
        if status.fingerprints.get("address") == address:
            return name
    return None


def _collect_claimants(plan: Plan, ownership: Ownership) -> set[str]:
    claimants: set[str] = set()
    for change in load_plan_artifact(plan.run_dir).claims or ():
        if change.node in ownership.objects:
            claimants.update(ownership.objects[change.node].claimants)
    return claimants
