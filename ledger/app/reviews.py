"""Paginated reviews of stored and saved plans, for the HTTP API and the dashboard."""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import islice
from operator import attrgetter
from pathlib import Path
from typing import Any, Literal
from weakref import WeakValueDictionary

from pydantic import BaseModel, ConfigDict, Field

from ledger.app.lookup import get_run_name, read_plan_origin
from ledger.app.plans import find_staleness
from ledger.app.queries.models import View, get_outcome
from ledger.app.queries.runs import RunDetail
from ledger.app.settings import Settings
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, NotFoundError
from ledger.plan import read_saved_plan
from ledger.plan.errors import REPLAN, PlanArtifactError
from ledger.plan.files import MANIFEST_FILE
from ledger.plan.manifest import PlanManifest, decode_manifest, parse_manifest
from ledger.review.index import CATEGORIES, Category, Change, ChangeIndex, build_change, is_unchanged
from ledger.store.ledger import ApiLedger

MAX_CACHED_CHANGES = 200_000
"""The total size of the cached indexes. The latest one is kept even if it is larger."""
MAX_CACHED_PLANS = 16
MAX_SAVED_PLANS = 200

_OUTCOMES = ("unknown", "failed", "not_attempted", "skipped", "applied")
"""An object that takes several writes shows the first of these that occurs."""


class ReviewFilter(BaseModel):
    """Selects a page of changes. Plans are immutable, so offsets are stable."""

    model_config = ConfigDict(extra="forbid")

    text: str = Field(default="", max_length=200, description="Words to find in names, fields and values.")
    kind: str | None = Field(default=None, max_length=128)
    category: Literal[Category, "write"] | None = Field(default=None, description="`write`: create, update or delete.")
    start: int = Field(default=0, ge=0, le=2**31)
    limit: int = Field(default=50, ge=1, le=500)


class PlanReview(View):
    """The totals of a plan and one page of its changes, with deletes and conflicts first."""

    run_id: str
    source: str
    destination: DestinationBinding | None
    plan_checksum: str
    reverts: str | None
    run: RunDetail | None = Field(default=None, description="The commit and approval. Null for a saved plan.")
    warnings: Sequence[str] = ()
    counts: dict[str, dict[Category, int]] = Field(description="Objects by kind and category, cascades included.")
    totals: dict[Category, int]
    matches: int = Field(description="The number of changes that pass the filters.")
    changes: list[Change]


class Reviews:
    """Reads plans for review, and caches their indexes. Safe for concurrent use."""

    def __init__(self, ledger: ApiLedger, settings: Settings) -> None:
        self._ledger = ledger
        self._settings = settings
        self._indexes: OrderedDict[str, ChangeIndex] = OrderedDict()
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def get_stored(self, run: RunDetail, filters: ReviewFilter) -> PlanReview:
        """Return the review of a committed run from the ledger alone. It is empty until a writer has verified it."""
        checksum, index = run.plan_checksum or "", ChangeIndex([], [])
        if run.plan_stored:
            index = await self._get_index(checksum, partial(self._index_stored, checksum))
        row = await self._ledger.get_binding_by_id(run.binding_id)
        review = PlanReview(
            run_id=run.run_id,
            source=run.source,
            destination=row.binding if row else None,
            plan_checksum=checksum,
            reverts=run.approval.request.reverts if run.approval else None,
            run=run,
            **await asyncio.to_thread(_select_page, index, filters),
        )
        if run.started_at:
            await self._add_outcomes(run, checksum, [change for change in review.changes if change.ordinals])
        return review

    async def get_saved(self, source: str, run_id: str, filters: ReviewFilter) -> PlanReview:
        """Return the review of a plan in this host's ``cache_dir``.

        Raises:
            NotFoundError, PlanArtifactError: The plan is missing or damaged.
        """
        run_dir = self._settings.cache_dir / source / run_id
        manifest = _read_manifest(run_dir)
        checksum, binding = manifest.plan_checksum, manifest.destination_binding
        index = await self._get_index(f"saved {checksum}", partial(asyncio.to_thread, _index_saved, run_dir, checksum))
        row = await self._ledger.get_binding(self._settings.resolve_alias(binding)) if binding else None
        stale = await find_staleness(self._ledger, row.id, manifest, run_dir) if row else []
        return PlanReview(
            run_id=run_id,
            source=source,
            destination=binding,
            plan_checksum=checksum,
            reverts=manifest.reverts,
            warnings=[*(f"This plan is stale. {item.message}" for item in stale), *read_plan_origin(run_dir).warnings],
            **await asyncio.to_thread(_select_page, index, filters),
        )

    async def list_saved(self) -> list[str]:
        """Return ``<source>/<run-id>`` for the latest saved plans that are neither empty nor committed."""
        run_dirs = await asyncio.to_thread(list, self._settings.cache_dir.glob("*/[0-9]*"))
        committed = await self._ledger.find_final_runs([path.name for path in run_dirs])
        saved = sorted((path for path in run_dirs if path.name not in committed), key=attrgetter("name"), reverse=True)
        return await asyncio.to_thread(list, map(get_run_name, islice(filter(_has_content, saved), MAX_SAVED_PLANS)))

    async def _get_index(self, key: str, build: Callable[[], Awaitable[ChangeIndex]]) -> ChangeIndex:
        cache = self._indexes
        async with self._locks.setdefault(key, asyncio.Lock()):
            index = cache[key] = cache.pop(key) if key in cache else await build()
        while len(cache) > MAX_CACHED_PLANS or (
            len(cache) > 1 and sum(len(item.entries) for item in cache.values()) > MAX_CACHED_CHANGES
        ):
            cache.popitem(last=False)
        return index

    async def _index_stored(self, checksum: str) -> ChangeIndex:
        operations = [line async for line in self._ledger.iter_plan_lines(checksum)]
        coverage = [line async for line in self._ledger.iter_coverage_lines(checksum) if not is_unchanged(line)]
        return await asyncio.to_thread(ChangeIndex, operations, coverage)

    async def _add_outcomes(self, run: RunDetail, checksum: str, changes: list[Change]) -> None:
        ordinals = [ordinal for change in changes for ordinal in change.ordinals]
        rows = await self._ledger.get_operations_at(run.binding_id, run.run_id, checksum, ordinals)
        outcomes = {row.ordinal: get_outcome(row) for row in rows}
        positions = [row.state.success.position for row in rows if row.state and row.state.success]
        node_ids = await self._ledger.get_written_nodes(run.binding_id, positions)
        for change in changes:
            change.outcome = min((outcomes[ordinal] for ordinal in change.ordinals), key=_OUTCOMES.index)
            change.node_id = change.node_id or node_ids.get(change.ordinals[0])


def _select_page(index: ChangeIndex, filters: ReviewFilter) -> dict[str, Any]:
    matches = index.search(filters.text, filters.kind, filters.category)
    totals: Counter[Category] = sum(index.counts.values(), Counter())
    return {
        "counts": index.counts,
        "totals": {name: totals[name] for name in CATEGORIES if name in totals},
        "matches": len(matches),
        "changes": [build_change(entry) for entry in matches[filters.start : filters.start + filters.limit]],
    }


def _read_manifest(run_dir: Path) -> PlanManifest:
    try:
        return parse_manifest(decode_manifest((run_dir / MANIFEST_FILE).read_bytes()))
    except OSError:
        raise NotFoundError(
            f"Saved plan {get_run_name(run_dir)} does not exist.", next_action="check this server's cache_dir"
        ) from None


def _has_content(run_dir: Path) -> bool:
    try:
        manifest = _read_manifest(run_dir)
    except ApplyLedgerError:  # Planning failed or has not finished.
        return False
    skipped = manifest.coverage and manifest.coverage.counts.get("skip")
    return bool(manifest.operations_count or skipped or (manifest.claims and manifest.claims.count))


def _index_saved(run_dir: Path, checksum: str) -> ChangeIndex:
    plan = read_saved_plan(run_dir)
    if plan.problems or plan.manifest.plan_checksum != checksum:
        raise PlanArtifactError(
            "The plan has changed since it was saved.",
            checked="the files of the plan",
            expected=f"checksum {checksum}",
            found="other content",
            next_action=REPLAN,
        )
    return ChangeIndex([item.line() for item in plan.operations], (item.line() for item in plan.coverage or ()))
