"""The entry points of extraction: read both *sides*, the source and the destination, or only the destination."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ledger.core.errors import ApplyLedgerError, Finding
from ledger.infrahub.errors import IncompleteExtractionError
from producers.cache import FullReadRequiredError
from producers.errors import PlanRefusedError
from producers.planner.extract.cache import CachingReader
from producers.planner.extract.destination import DestinationSide, load_destination
from producers.planner.extract.mapping import CompiledMapping
from producers.planner.extract.snapshots import SnapshotSet
from producers.planner.extract.source import SourceSide, load_source
from producers.planner.request import Explainer, ProgressReporter
from producers.sources import Source


async def load_sides(
    source: Source,
    reader: CachingReader,
    mapping: CompiledMapping,
    snapshots: SnapshotSet,
    reporter: ProgressReporter,
    *,
    concurrent: bool,
    explain: Explainer | None = None,
) -> tuple[SourceSide, DestinationSide]:
    """Read the source in a thread and the destination in the event loop.

    Args:
        source: The source plug-in.
        reader: The destination.
        mapping: The compiled mapping.
        snapshots: Receives each object as it is read.
        reporter: Receives progress.
        concurrent: Read both sides at the same time.
        explain: Improves the error for an incomplete read of the destination.

    Raises:
        ApplyLedgerError: One side could not be read.
        PlanRefusedError: Neither side could be read. Lists both errors (G11).
    """
    source_read = reporter.run_in_thread(load_source, source, mapping, snapshots, reporter.bind_phase("reading source"))
    destination_read = observe(reader, mapping, snapshots, reporter.bind_phase("reading destination"), explain)
    if not concurrent:
        try:
            source_side = await source_read
        except BaseException:  # Close the coroutine, which will never be awaited.
            destination_read.close()
            raise
        return source_side, await destination_read
    extracted, observed = await asyncio.gather(source_read, destination_read, return_exceptions=True)
    if isinstance(extracted, BaseException) or isinstance(observed, BaseException):
        raise _combine_errors([error for error in (extracted, observed) if isinstance(error, BaseException)])
    return extracted, observed


async def observe(
    reader: CachingReader,
    mapping: CompiledMapping,
    snapshots: SnapshotSet,
    progress: Callable[[int, int | None], None],
    explain: Explainer | None,
) -> DestinationSide:
    """Read the destination, and save its cache.

    Raises:
        IncompleteExtractionError: A full read was inconsistent. ``explain`` may have added the reason.
        FullReadRequiredError: An incremental read was inconsistent.
    """
    await reader.open(mapping)
    try:
        return await load_destination(reader, mapping, snapshots, progress)
    except IncompleteExtractionError as exc:
        if reader.mode == "incremental":
            raise FullReadRequiredError("the cache does not match the destination") from exc
        if explain is None:
            raise
        raise await explain(exc) from exc


def _combine_errors(errors: list[BaseException]) -> BaseException:
    """Return the exception to raise for one or two failures. An unexpected exception takes precedence."""
    findings: list[Finding] = []
    for error in errors:
        if not isinstance(error, ApplyLedgerError):
            return error
        findings += error.findings
    if len(errors) == 1:
        return errors[0]
    return PlanRefusedError(
        "Neither the source nor the destination could be read.",
        findings=findings,
        next_action="correct both and plan again",
    )
