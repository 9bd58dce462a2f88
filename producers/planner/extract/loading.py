"""Provides the entry points for reading the data that a plan is based on.

:func:`load_sides` reads both the source and the destination. :func:`read_destination` reads only the destination.
"""

import asyncio
from collections.abc import Callable
from functools import partial

from ledger.core.errors import ApplyLedgerError, Finding
from ledger.infrahub.errors import IncompleteExtractionError
from producers.cache import FullReadRequiredError
from producers.errors import PlanRefusedError
from producers.planner.extract.cache import CachingReader
from producers.planner.extract.destination import DestinationSide, load_destination
from producers.planner.extract.mapping import CompiledMapping
from producers.planner.extract.snapshots import SnapshotSet
from producers.planner.extract.source import SourceSide
from producers.planner.request import Explainer, ProgressReporter


async def load_sides(
    read_source: Callable[[Callable[[int, int | None], None]], SourceSide],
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
        read_source: Reads the source, and reports to the function that it is given. It blocks.
        reader: The destination.
        mapping: The compiled mapping.
        snapshots: Receives each object as it is read.
        reporter: Receives progress.
        concurrent: Read both sides at the same time.
        explain: Improves the error for an incomplete read of the destination.

    Raises:
        ApplyLedgerError: One side could not be read.
        PlanRefusedError: Neither side could be read in a concurrent read. Lists both errors (G11).
    """
    source_progress = reporter.bind_phase("reading source")
    destination_progress = reporter.bind_phase("reading destination")
    extract = partial(reporter.run_in_thread, read_source, source_progress)
    observe = partial(read_destination, reader, mapping, snapshots, destination_progress, explain)
    if not concurrent:
        return await extract(), await observe()
    extracted, observed = await asyncio.gather(extract(), observe(), return_exceptions=True)
    if isinstance(extracted, BaseException) or isinstance(observed, BaseException):
        raise _combine_errors([error for error in (extracted, observed) if isinstance(error, BaseException)])
    return extracted, observed


async def read_destination(
    reader: CachingReader,
    mapping: CompiledMapping,
    snapshots: SnapshotSet,
    progress: Callable[[int, int | None], None],
    explain: Explainer | None,
) -> DestinationSide:
    """Read the destination through its cache.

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
    """Return the exception to raise for one or two failures.

    An internal exception takes precedence: a bug, a cancellation, or the request to read again in full.
    """
    findings: list[Finding] = []
    for error in errors:
        if not isinstance(error, ApplyLedgerError):
            return error
        findings += error.findings
    if len(errors) == 1:
        return errors[0]
    return PlanRefusedError(
        "Neither the source nor Infrahub could be read.",
        findings=findings,
        next_action="correct both and plan again",
    )
