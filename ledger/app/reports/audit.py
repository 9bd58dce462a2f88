"""Verify the ledger, and produce signed checkpoints and exports as audit evidence.

The ``url`` and ``branch`` arguments select destinations. If no destination matches them, the functions raise
``UsageError``.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import structlog

from ledger.app.context import Context, describe_ledger
from ledger.app.lookup import select_binding, select_bindings
from ledger.app.runs.endings import try_noticing_endings
from ledger.app.settings import Settings
from ledger.audit.integrity.checkpoint import (
    MalformedCheckpointError,
    PublishedCheckpoint,
    find_claimed_signers,
    find_signers,
    parse_checkpoint_event,
    publish_checkpoint,
    read_checkpoint,
    require_last_saved,
)
from ledger.audit.integrity.export import (
    ExportManifest,
    export_binding,
    open_export,
    read_export_checkpoint,
    sign_export,
    verify_export,
)
from ledger.audit.integrity.keys import KeyFolder, PublicKey, load_public_key
from ledger.audit.integrity.projections import verify_projections
from ledger.audit.integrity.results import Check, VerifyReport
from ledger.audit.integrity.runs import parse_valid_body
from ledger.audit.integrity.verify import verify_binding
from ledger.core.errors import ApplyLedgerError, ConfigurationError, NotFoundError, TamperingError, UsageError
from ledger.database.connections import Timeouts
from ledger.database.errors import LostEventsError
from ledger.database.log import BindingRow
from ledger.events.bodies.destination import Checkpoint
from ledger.store.ledger import Ledger

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Verification:
    """The result of verifying a ledger or an export.

    Attributes:
        subject: What was read, for display.
        reports: One report per binding.
    """

    subject: str
    reports: list[VerifyReport]

    @property
    def is_intact(self) -> bool:
        """Whether every check of every binding passed."""
        return all(report.is_intact for report in self.reports)


@dataclass(frozen=True, slots=True)
class RebuiltBinding:
    """The rebuilt projections of one binding. ``equal`` is False if any ``changed_tables`` had different rows."""

    binding: str
    position: int
    rows: int
    equal: bool
    changed_tables: list[str]


async def verify(
    context: Context,
    *,
    url: str | None = None,
    branch: str | None = None,
    checkpoints: Sequence[Path] = (),
    keys: Sequence[str] = (),
    log_only: bool = False,
) -> Verification:
    """Verify the log, and the tables derived from it. A failed check is reported in the result, not raised.

    Args:
        context: The open application.
        url: Verify only the bindings of this server.
        branch: Verify only the bindings of this branch.
        checkpoints: Checkpoint files that the log must extend.
        keys: The trusted public keys, or paths of key files. Defaults to the installation's keys. If any are given,
            the last checkpoint in the log counts as one of ``checkpoints``, provided that one of the keys signed it.
        log_only: Do not compare the tables, which takes most of the time and needs a temporary database.

    Raises:
        StoreError: The temporary database cannot be started, or is full.
        NotFoundError: The ledger is empty.
        ConfigurationError: A key cannot be read, or none of the keys signed a checkpoint.
        UsageError: ``url`` or ``branch`` leaves out the binding of a checkpoint.
        TamperingError: The binding of a checkpoint is missing, or the address of a binding was edited.
    """
    trusted_keys = _load_trusted_keys(context, keys)
    trusted_checkpoints = [_load_trusted_checkpoint(path, trusted_keys) for path in checkpoints]
    ledger = await context.get_existing_ledger()
    rows = await select_bindings(ledger, url, branch)
    for row in rows:
        _require_normal_address(row)
    for checkpoint in trusted_checkpoints:
        await _require_selected(ledger, checkpoint, rows)
    if not rows:
        raise NotFoundError(
            "The ledger is empty, so there is nothing to verify.",
            next_action="check APPLY_LEDGER_DATA_DIR and APPLY_LEDGER_DSN",
        )
    reports = []
    for row in rows:
        own_checkpoints = [checkpoint for checkpoint in trusted_checkpoints if checkpoint.binding == row.binding]
        if keys:
            own_checkpoints += await _find_recorded_checkpoint(ledger, row, trusted_keys)
        with context.reporter.progress("events") as show:
            report = await verify_binding(
                ledger, row.binding, checkpoints=own_checkpoints, keys=trusted_keys, progress=partial(show, "verifying")
            )
        reports.append(report)
    if not log_only:
        with context.reporter.progress("events") as show:
            await verify_projections(ledger, reports, partial(show, "recomputing the tables"))
    # A sync to a branch also registers the default branch, whose log can stay empty.
    relevant = [report for report in reports if report.head_position or not report.is_intact]
    return Verification(describe_ledger(context.settings), relevant or reports)


async def verify_on_server(
    settings: Settings, ledger: Ledger, row: BindingRow, *, log_only: bool = False
) -> VerifyReport:
    """Verify one binding as :func:`verify` does, with the installation's keys if this process may read them."""
    _require_normal_address(row)
    try:
        keys = KeyFolder(settings.checkpoint_keys).list_keys()
    except ConfigurationError as error:  # The folder has the private keys too, so a server may be kept out of it.
        _log.warning("signatures not checked", error=str(error))
        keys = []
    report = await verify_binding(ledger, row.binding, keys=keys)
    if not log_only:
        await verify_projections(ledger, [report])
    return report


async def verify_exported(
    context: Context,
    folder: Path,
    *,
    checkpoints: Sequence[Path] = (),
    keys: Sequence[str] = (),
    log_only: bool = False,
    accept_unsigned: bool = False,
) -> Verification:
    """Verify an export without the database. See :func:`verify` for the arguments.

    If ``keys`` are given, one of them must have signed the export's checkpoint, and events after the last signature
    fail the check unless ``accept_unsigned`` is set. Without ``keys`` the export may come from another installation,
    so an unknown signer causes only a warning. A forger gains nothing from that, because the result is the same as for
    a deleted checkpoint: no ``signed_position``.

    Raises:
        MalformedCheckpointError: No check has failed, but the export's checkpoint file is damaged.
        ApplyLedgerError: No check has failed, but the export claims a newer version and has additions.
    """
    has_explicit_keys = bool(keys)
    trusted_keys = _load_trusted_keys(context, keys)
    trusted_checkpoints = [_load_trusted_checkpoint(path, trusted_keys) for path in checkpoints]
    included = None
    checkpoint_error = None
    try:
        included = read_export_checkpoint(folder)
    except MalformedCheckpointError as error:
        checkpoint_error = error  # The log is still checked, so that a damaged file cannot hide a broken chain.
    if included is not None:
        if has_explicit_keys or find_claimed_signers(included, trusted_keys):
            trusted_checkpoints.append(included)
        else:
            context.reporter.warning(
                "The export's checkpoint was not checked, because none of this machine's keys signed it. "
                "Pass the signer's public key with --key."
            )
    with context.reporter.progress("events") as show:
        report = await verify_export(
            folder,
            checkpoints=trusted_checkpoints,
            keys=trusted_keys,
            log_only=log_only,
            progress=partial(show, "verifying"),
        )
    if checkpoint_error is not None:
        if report.problem_count == 0:
            raise checkpoint_error
        report.add_problem(Check.CHECKPOINTS, None, checkpoint_error.message)
    # Whoever passes a key relies on a signature. Deleting the checkpoint must not make a forgery look valid.
    if has_explicit_keys and report.problem_count == 0 and report.signed_position is None:
        raise NotFoundError(
            f"The export in {folder} has no checkpoint to check with the key.",
            next_action="pass a checkpoint with --checkpoint, or omit --key to check everything else",
        )
    # Replacing the checkpoint with an older one must not hide a forgery either.
    if has_explicit_keys and report.signed_position and report.unsigned_events and not accept_unsigned:
        advice = "Pass a later checkpoint with --checkpoint, or accept the unsigned events with --accept-unsigned."
        report.add_problem(Check.CHECKPOINTS, report.signed_position + 1, f"{report.describe_unsigned()} {advice}")
    if report.needs_upgrade:
        raise ApplyLedgerError(
            "Not verified: this export claims a newer version.", next_action="upgrade before you trust it"
        )
    return Verification(f"the export in {folder}", [report])


@asynccontextmanager
async def open_exported(
    context: Context,
    folder: Path,
    *,
    checkpoints: Sequence[Path] = (),
    keys: Sequence[str] = (),
    accept_unsigned: bool = False,
) -> AsyncIterator[tuple[Verification, Ledger]]:
    """Verify an export as :func:`verify_exported` does, and load it as the first binding of a temporary ledger.

    Raises:
        TamperingError: The export fails verification.
        ApplyLedgerError: Only a newer version can verify the export.
        StoreError: The temporary database cannot be started, or is full.
    """
    verification = await verify_exported(
        context, folder, checkpoints=checkpoints, keys=keys, accept_unsigned=accept_unsigned
    )
    [report] = verification.reports
    if not report.is_intact:
        raise TamperingError(
            f"The export in {folder} fails verification. {report.problems[0]}",
            next_action="list all problems with `apply-ledger verify` and the same --export, --key and --checkpoint",
        )
    async with open_export(folder) as ledger:
        yield verification, ledger


async def export(
    context: Context, folder: Path, *, url: str | None = None, branch: str | None = None
) -> ExportManifest:
    """Export the events and plans of one binding to a new or empty folder.

    If the installation has a signing key, the log is verified and its head is signed. That checkpoint is saved only in
    the folder.
    Otherwise the export gets the latest checkpoint in the log.

    Raises:
        TamperingError: The log must not be signed. It has been exported nevertheless, as evidence.
    """
    ledger = await context.get_existing_ledger()
    await try_noticing_endings(context, url)
    row = await select_binding(ledger, url, branch)
    read_at = datetime.now(UTC)
    with context.reporter.progress("events") as show:
        manifest = await export_binding(ledger, row, folder, progress=partial(show, "exporting"))
        keys = KeyFolder(context.settings.checkpoint_keys)
        try:
            if row.head_position and keys.list_active_keys():
                await require_last_saved(ledger, row, context.settings.checkpoint_dir)
                await context.witness.check(ledger, row.binding)
                manifest = await sign_export(folder, row, keys, read_at, progress=partial(show, "verifying"))
        except ConfigurationError as error:  # An auditor may export, but is kept away from the private keys.
            context.reporter.warning(f"The export was not signed. {error.message}")
        except (TamperingError, LostEventsError) as error:
            message = f"{error.message} The log was exported to {folder} as evidence."
            raise TamperingError(message, next_action=error.next_action) from error
    return manifest


async def publish_checkpoints(
    context: Context, folder: Path | None = None, *, url: str | None = None, branch: str | None = None
) -> list[PublishedCheckpoint]:
    """Sign the head of each binding that has events. ``folder`` defaults to the ``checkpoint_dir`` setting.

    Raises:
        ConfigurationError: There is no usable signing key.
        TamperingError: A log does not extend an earlier checkpoint. The others have been signed nevertheless.
    """
    keys = KeyFolder(context.settings.checkpoint_keys)
    ledger = await context.get_existing_ledger()
    folder = folder or context.settings.checkpoint_dir
    published, errors = [], []
    for row in await select_bindings(ledger, url, branch):
        if row.head_position == 0:
            continue
        try:
            published.append(await publish_checkpoint(ledger, row, keys, folder, context.witness))
        except (TamperingError, LostEventsError) as error:
            errors.append(error)
        except ApplyLedgerError:
            if not errors:  # Otherwise it would hide the tampering.
                raise
            break
    if errors:
        raise TamperingError(" ".join(error.message for error in errors), next_action=errors[0].next_action)
    return published


async def list_checkpoints(
    context: Context, *, url: str | None = None, branch: str | None = None, limit: int = 20
) -> list[Checkpoint]:
    """Return the latest checkpoints that the log records, newest first. They are not verified."""
    ledger = await context.get_existing_ledger()
    events = []
    for row in await select_bindings(ledger, url, branch):
        events += await ledger.events.list_checkpoints(row.id, limit=limit)
    events.sort(key=lambda event: event.recorded_at, reverse=True)
    return [parse_checkpoint_event(event) for event in events[:limit]]


async def rebuild_projections(context: Context) -> list[RebuiltBinding]:
    """Compute the projection tables again from the log, compare them with the live rows and replace those (G9)."""
    await context.get_existing_ledger()  # Raises if there is none, whereas get_dsns() would create one.
    dsns = await context.get_dsns()
    results = []
    # One statement deletes all rows of a binding, which can take longer than the usual limit.
    async with await Ledger.open(dsns.writer, timeouts=Timeouts(statement=3600)) as ledger:
        for row in await ledger.bindings.list_all():
            position, rows, changed_tables = await ledger.projections.rebuild(row.id)
            results.append(RebuiltBinding(str(row.binding), position, rows, not changed_tables, changed_tables))
    return results


def _load_trusted_keys(context: Context, keys: Sequence[str]) -> list[PublicKey]:
    if keys:
        return [load_public_key(key) for key in keys]
    return KeyFolder(context.settings.checkpoint_keys).list_keys()


def _load_trusted_checkpoint(path: Path, keys: Sequence[PublicKey]) -> Checkpoint:
    """Read a checkpoint. A wrong key is an error of the caller, so it must not be reported as a tampered ledger."""
    checkpoint = read_checkpoint(path)
    if not find_signers(checkpoint, keys):
        raise ConfigurationError(
            f"The checkpoint {path} has no valid signature by a trusted key.",
            next_action="pass the signer's public key with --key; if you already passed that key,"
            " the checkpoint file has been altered",
        )
    return checkpoint


async def _find_recorded_checkpoint(ledger: Ledger, row: BindingRow, keys: Sequence[PublicKey]) -> list[Checkpoint]:
    event = await ledger.events.get_last_checkpoint(row.id, until=row.head_position)
    body = parse_valid_body(event) if event else None
    return [body] if isinstance(body, Checkpoint) and find_signers(body, keys) else []


def _require_normal_address(row: BindingRow) -> None:
    """Detect a binding that was given an address under which it would escape verification."""
    if row.binding != row.binding.normalised():
        raise TamperingError(
            f"The address of the destination {row.binding} is not in the format that apply-ledger stores.",
            next_action="compare the table ledger.binding with a backup",
        )


async def _require_selected(ledger: Ledger, checkpoint: Checkpoint, selected: Sequence[BindingRow]) -> None:
    if any(row.binding == checkpoint.binding for row in selected):
        return
    message = f"A checkpoint belongs to {checkpoint.binding}, which is not among the destinations to verify."
    if any(row.binding == checkpoint.binding for row in await ledger.bindings.list_all()):
        raise UsageError(message, next_action="omit --url and --branch")
    raise TamperingError(
        message, next_action="check that this is the right ledger; if it is, the destination's log has been removed"
    )
