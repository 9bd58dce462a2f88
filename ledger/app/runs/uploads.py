"""Upload a plan's files to the database, so that any worker can apply the plan (ADR 0050).

Uploaded plans are not trusted. The checks in this module only catch invalid uploads early, and the writer verifies the
files again before applying the plan (G1). Uploads are removed when they are no longer needed.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from ledger.app.context import Context
from ledger.app.runs.submit import DryRunResult, Receipt, refuse_if_frozen, send_commit, validate_reason
from ledger.app.settings import DestinationSettings
from ledger.core.errors import ApplyLedgerError, ConflictError, UsageError
from ledger.events.commit import PlanCommit
from ledger.kafka.messages import decode_commit, encode_commit
from ledger.plan.describe import short_repr
from ledger.plan.errors import PlanArtifactUnreadableError, raise_for_findings
from ledger.plan.files import is_run_file, resolve_inside, write_run_files
from ledger.plan.manifest import decode_manifest, parse_manifest
from ledger.plan.read import RawPlanArtifact
from ledger.plan.trial_read import try_reading_snapshots
from ledger.plan.verify import verify_plan
from producers.commit import read_run_files

MAX_UNCOMMITTED_UPLOADS = 50
"""The number of a token's uploads that may wait for their commit to be published."""


async def upload_plan(context: Context, commit: PlanCommit) -> None:
    """Copy a plan from ``cache_dir`` to the database, where a writer in any folder or on any host finds it.

    The plan is uploaded even if this process expects to apply it, because the process may be killed, or the run may be
    approved or resumed later.

    Raises:
        DestinationFrozenError: The commit is new, and its destination is frozen.
    """
    ledger = await context.get_ledger()
    await refuse_if_frozen(ledger, commit)
    with suppress(PlanArtifactUnreadableError):  # The writer records the refusal, with all its reasons (G11).
        files = await asyncio.to_thread(read_run_files, context.settings.cache_dir, commit)
        await ledger.uploads.store(commit, files, sent=commit)


async def accept_upload(
    context: Context, sent: PlanCommit, files: Mapping[str, bytes], *, will_publish: bool
) -> Receipt | None:
    """Store a remote producer's plan, and submit its commit in the name of the context's caller.

    Returns:
        The receipt, or None if the commit is new and the producer ``will_publish`` it to Kafka.

    Raises:
        UsageError, RefusalError, ErrorGroup: The commit is invalid, or the files are not its plan.
        ConflictError: The token has too many uploads whose commits have not arrived.
        DestinationFrozenError: The commit is new, and its destination is frozen.
    """
    validate_reason(context, sent.reason)
    commit, destination = _adopt_commit(context, sent)
    ledger = await context.get_ledger()
    await context.witness.check(ledger, commit.binding)
    await refuse_if_frozen(ledger, commit)
    if await ledger.uploads.count_uncommitted(commit) >= MAX_UNCOMMITTED_UPLOADS:
        raise ConflictError(
            f"This token has uploaded {MAX_UNCOMMITTED_UPLOADS} plans that were never committed.",
            next_action="check that a worker reads the commit topic, or ask for a new token",
        )
    async with _unpack(commit, files) as root:
        listed_files = await asyncio.to_thread(read_run_files, root, commit)
    await ledger.uploads.store(commit, listed_files, sent=sent)

    row = await ledger.bindings.get(commit.binding)
    is_repeat = row is not None and await ledger.inbox.get_run_commit(row.id, commit.run_id) is not None
    if will_publish and not is_repeat:  # Only the inbox can report the effect of a repeated commit immediately.
        return None
    return await send_commit(context, commit, destination)


async def check_upload(context: Context, sent: PlanCommit, files: Mapping[str, bytes]) -> DryRunResult:
    """Check a remote producer's plan as the writer would, and keep nothing."""
    from ledger.app.runs.dry_run import check_commit  # The writer's checks are slow to import.

    commit, destination = _adopt_commit(context, sent)
    async with _unpack(commit, files) as root:
        return await check_commit(context, commit, destination, root)


def _adopt_commit(context: Context, sent: PlanCommit) -> tuple[PlanCommit, DestinationSettings]:
    """Return the commit, attributed to the actual caller, and its declared destination."""
    decode_commit(encode_commit(sent))  # An uploaded commit must pass the same checks as a published one.
    if sent.artifact != f"{sent.source}/{sent.run_id}":  # It could take the place of another source's plan.
        raise UsageError(
            "The commit's `artifact` field does not match its source and run ID.",
            next_action=f"set it to {sent.source}/{sent.run_id}",
        )
    destination = context.settings.get_destination(sent.binding)
    return sent.model_copy(update={"binding": destination.binding}).attribute_to(context.principal), destination


@asynccontextmanager
async def _unpack(commit: PlanCommit, files: Mapping[str, bytes]) -> AsyncIterator[Path]:
    """Yield a temporary folder with the verified run directory of a commit."""
    for name in files:
        if not is_run_file(name):
            raise UsageError(
                f"The upload has a file {short_repr(name)}, which is not part of a plan.",
                next_action="send only the files in plan/ and A/, each named by its path in the run directory",
            )
    with TemporaryDirectory(prefix="apply-ledger-upload-") as root:
        run_dir = Path(root, commit.artifact)
        await asyncio.to_thread(write_run_files, run_dir, files)
        await asyncio.to_thread(_verify, commit, RawPlanArtifact(run_dir, files))
        yield Path(root)


def _verify(commit: PlanCommit, raw: RawPlanArtifact) -> None:
    # This comes first, because an invalid manifest could have the same snapshot read any number of times.
    manifest = parse_manifest(decode_manifest(raw.manifest_bytes))
    try_reading_snapshots([resolve_inside(raw.run_dir, record.path) for record in manifest.source_snapshot])
    raise_for_findings(verify_plan(artifact=raw, run_id=commit.run_id, config_version=commit.config_version))
    if manifest.source not in (None, commit.source):
        raise UsageError(
            f"The plan belongs to source {short_repr(manifest.source)}, but its commit names '{commit.source}'.",
            next_action="copy the source from the plan's manifest",
        )


async def remove_expired_uploads(context: Context) -> None:
    """Remove the uploads that no writer will read. After an error, warn and leave the rest to the next call."""
    try:
        ledger = await context.get_ledger()
        for upload in await ledger.uploads.list_expired(context.settings.retention_days):
            await ledger.uploads.remove(upload)
    except ApplyLedgerError as error:
        context.reporter.warning(f"Old uploads could not be removed. {error}")
