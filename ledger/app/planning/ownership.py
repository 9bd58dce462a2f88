"""Use the ledger's ownership records to detect a sync whose name has changed."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from itertools import product

from ledger.app.lookup import read_manifest
from ledger.app.producer_backend.interface import Backend
from ledger.core.binding import DestinationBinding
from ledger.ownership.rules import Ownership
from ledger.plan.read import load_plan_artifact
from producers.planner.result import Plan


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
    shared = await asyncio.to_thread(_count_shared_objects, plan, ownership)
    for name, binding in product(sorted(shared.keys() - {manifest.source}), bindings):
        status = await backend.read_source(binding, name)
        if any(status.fingerprints.get(key) != fingerprints[key] for key in compared):
            continue
        # A small overlap is normal. For example, the syncs of two sites share a few platforms.
        if 2 * shared[name] > await asyncio.to_thread(_count_mapped_objects, name, ownership):
            return name
    return None


def _count_shared_objects(plan: Plan, ownership: Ownership) -> Counter[str]:
    """Return for each source how many of its objects the plan maps."""
    shared: Counter[str] = Counter()
    for change in load_plan_artifact(plan.run_dir).claims or ():
        is_mapped = change.claim is not None and not change.claim.update_only
        if is_mapped and change.node in ownership.objects:
            shared.update(ownership.objects[change.node].claimants)
    return shared


def _count_mapped_objects(source: str, ownership: Ownership) -> int:
    ownership.load(None)
    return sum(source in owned.claimants for owned in ownership.objects.values())
