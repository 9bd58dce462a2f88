"""Reading which source owns what, for the planner."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from difflib import get_close_matches
from itertools import product

from ledger.app.context import Context
from ledger.app.lookup import read_manifest
from ledger.core.binding import DestinationBinding
from ledger.database.log import BindingRow
from ledger.events.catalog import Precedence
from ledger.ownership.rules import Ownership
from ledger.plan.read import load_plan_artifact
from ledger.store.ledger import Ledger
from producers.planner.result import Plan


async def read_ownership(
    context: Context, binding: DestinationBinding, *, base: BindingRow | None = None, apply_here: bool = False
) -> Ownership:
    """Return the current ownership of a destination's objects, with the precedence that its writer will use.

    That is the precedence in the settings. If they have none, it is the recorded one, unless this process will be the
    writer and remove it. The result then has no precedence, and the user is warned.

    Args:
        context: The installation.
        binding: The destination.
        base: The server's default branch, if ``binding`` is another branch.
        apply_here: Whether this process will apply the plan, unless a worker serves the destination.
    """
    ledger = await context.get_ledger()
    row = await ledger.get_binding(binding)
    declared = context.settings.get_precedence(binding)
    if base is not None and all(life.branch != binding.branch for life in await ledger.list_open_lives(base.url)):
        # No run has been admitted to this branch yet, so it inherits everything.
        await ledger.wait_for_ownership(base.id)
        inherited = await ledger.read_ownership(base.id)
        ownership = replace(inherited, position=row.head_position if row else 0, inherited=inherited.objects)
    elif row is not None:
        await ledger.wait_for_ownership(row.id)
        ownership = await ledger.read_ownership(row.id)
    else:
        return Ownership({}, declared, 0)
    if declared.source_names:
        return replace(ownership, precedence=declared)
    if ownership.precedence.source_names and apply_here and await _will_record_precedence(context, row):
        context.reporter.warning(
            "These settings have no precedence, so applying this plan removes the recorded one. "
            "To keep it, use the apply-ledger.toml that has [destination.precedence]."
        )
        return replace(ownership, precedence=Precedence())
    return ownership


async def _will_record_precedence(context: Context, row: BindingRow | None) -> bool:
    """Return whether applying a plan here replaces the recorded precedence by that of the settings, even by none."""
    if not context.settings.restricts_destinations:  # There is no [[destination]], and only that sets a policy.
        return False
    ledger = await context.get_ledger()
    has_other_writer = ledger.is_committer or (row is not None and await ledger.is_served(row))
    return not has_other_writer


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
    ledger: Ledger, bindings: Sequence[DestinationBinding], plan: Plan, ownership: Ownership
) -> str | None:
    """Return a known sync that maps some objects of a new sync's plan, and reads them from the same address."""
    manifest = read_manifest(plan.run_dir)
    address = (manifest.source_fingerprints or {}).get("address")
    if address is None or not ownership.objects:
        return None
    claimants = await asyncio.to_thread(_collect_claimants, plan, ownership)
    for name, binding in product(sorted(claimants - {manifest.source}), bindings):
        row = await ledger.get_binding(binding)
        baseline = await ledger.get_baseline_manifest(row.id, name) if row else None
        if baseline is not None and (baseline.source_fingerprints or {}).get("address") == address:
            return name
    return None


def _collect_claimants(plan: Plan, ownership: Ownership) -> set[str]:
    claimants: set[str] = set()
    for change in load_plan_artifact(plan.run_dir).claims or ():
        if change.node in ownership.objects:
            claimants.update(ownership.objects[change.node].claimants)
    return claimants
