"""Use the ledger's ownership records to detect a source name that is misspelt or has changed."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from difflib import get_close_matches
from itertools import product

from ledger.app.context import Context
from ledger.app.lookup import read_manifest
from ledger.app.producer_backend.interface import Backend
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
                f"The precedence setting lists '{name}', but no source with that name supplies any data. "
                f"Did you mean this sync, '{source}'?"
            )


async def find_renamed_sync(
    backend: Backend, bindings: Sequence[DestinationBinding], plan: Plan, ownership: Ownership, *, source_type: str
) -> str | None:
    """Return an existing sync that reads the same data as a new sync, if the new plan maps most of its objects."""
    manifest = read_manifest(plan.run_dir)
    fingerprints = manifest.source_fingerprints
    if not fingerprints or not ownership.objects:
        return None
    compared = ["address"]
    if source_type not in ("netbox", "nautobot"):
        compared.append("mapped kinds")  # The address is only a folder or an API. This fingerprint covers its files.
    claimants = await asyncio.to_thread(_list_covered_claimants, plan, ownership)
    for name, binding in product(sorted(claimants - {manifest.source}), bindings):
        status = await backend.read_source(binding, name)
        if all(status.fingerprints.get(key) == fingerprints[key] for key in compared):
            return name
    return None


def _list_covered_claimants(plan: Plan, ownership: Ownership) -> set[str]:
    """Return each source that has more than half of its objects mapped by the plan.

    A small overlap is normal. For example, the syncs of two sites share a few platforms.
    """
    shared: Counter[str] = Counter()
    for change in load_plan_artifact(plan.run_dir).claims or ():
        is_mapped = change.claim is not None and not change.claim.update_only
        if is_mapped and change.node in ownership.objects:
            shared.update(ownership.objects[change.node].claimants)
    if not shared:
        return set()
    totals: Counter[str] = Counter()
    for owned in ownership.objects.values():
        totals.update(owned.claimants)
    return {source for source, count in shared.items() if 2 * count > totals[source]}
