"""The use cases of ``Application.audit``.

The export and Kafka modules are imported where they are used, because pyarrow and the Kafka client are slow to load.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from contextlib import ExitStack, aclosing, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from ledger.app.audit.binding import BindingAudit, Progress
from ledger.app.audit.models import (
    ChangeRecord,
    CopyComparison,
    Evidence,
    Proof,
    RebuiltProjection,
    StateRecord,
    Verification,
    VerificationInfo,
)
from ledger.app.context import Context, describe_ledger
from ledger.app.lookup import find_run_binding, parse_run_id, parse_url_option, select_binding, select_bindings
from ledger.app.projector import get_projected_ledger
from ledger.audit.checkpoints.keys import KeyFolder, load_trusted_keys
from ledger.audit.checkpoints.note_files import publish_and_save
from ledger.audit.checkpoints.proof_check import MAX_PROOF_BYTES, ProofReport, check_proof
from ledger.audit.checkpoints.publish import PublishedCheckpoint
from ledger.audit.checkpoints.published import RecordedCheckpoint, list_all_checkpoints
from ledger.audit.checkpoints.signed_note import MAX_NOTE_BYTES
from ledger.audit.checkpoints.verifier import require_known_bindings
from ledger.audit.export.layout import EVENT_ROW_GROUP_SIZE, MANIFEST, ExportManifest, describe_file, find_file
from ledger.audit.history.lookup import require_known_kind
from ledger.audit.history.objects import AttributeBlame, ObjectHistory, require_histories
from ledger.audit.history.window import Bound, resolve_lower_bound, resolve_upper_bound
from ledger.audit.model.source import AuditSource
from ledger.audit.verification.compare import compare_copies
from ledger.audit.verification.verify import is_normalised
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, UsageError
from ledger.events.catalog import StoredEvent
from ledger.plan.canonical import object_key
from ledger.projections.errors import ProjectionDriftedError
from ledger.store.projection_rebuild import rebuild
from ledger.store.projections import ProjectionStore

Identity = Mapping[str, Any]


class NothingToVerifyError(ApplyLedgerError):
    """The ledger or the topic has no events to verify."""


class Audit:
    """Verifies the ledger, queries its history and produces evidence.

    ``url`` and ``branch`` select bindings; a filter that matches none raises ``UsageError``. ``keys`` are public keys
    or paths of key files, and default to the installation's keys. Tampering is reported in the result, not raised.

    Attributes:
        keys: The installation's checkpoint keys.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self.keys = KeyFolder(context.settings.checkpoint_keys)

    async def verify(
        self,
        *,
        url: str | None = None,
        branch: str | None = None,
        checkpoints: Sequence[Path] = (),
        resume_from: Path | None = None,
        keys: Sequence[str] = (),
        ownership: bool = False,
    ) -> Verification:
        """Verify the hash chain, stored plans, outcomes and projections.

        The ledger must extend each of ``checkpoints``. With ``resume_from``, the events up to that checkpoint are
        trusted, and only bindings with a given checkpoint are verified. Beyond 100,000 events, the ownership
        projection is checked only with ``ownership``.

        Raises:
            NothingToVerifyError: The ledger is empty.
            CheckpointBindingError: A checkpoint belongs to none of the selected bindings.
        """
        evidence = self._load_evidence(keys, checkpoints, resume_from)
        ledger = await self._context.get_existing_ledger()
        info = VerificationInfo(describe_ledger(self._context.settings), evidence)
        rows = await select_bindings(ledger, url, branch)
        # A binding with a non-normalised URL is forged. It appears as a finding in the reports of the others.
        rows = [row for row in rows if is_normalised(row)] or rows
        require_known_bindings(evidence.checkpoints, rows)
        if not rows:
            raise NothingToVerifyError(
                "The ledger is empty, so there is nothing to verify.",
                checked=info.subject,
                expected="at least one binding",
                found="none",
                next_action="check APPLY_LEDGER_DATA_DIR and APPLY_LEDGER_DSN",
            )
        reports = []
        for row in rows:
            if resume_from is None or any(note.belongs_to(row.url, row.branch) for note in evidence.checkpoints):
                with self._track("verifying") as progress:
                    reports.append(await BindingAudit(ledger, row, progress).verify(evidence, ownership=ownership))
        return Verification(reports, info)

    async def verify_export(
        self, folder: Path, *, checkpoints: Sequence[Path] = (), keys: Sequence[str] = ()
    ) -> Verification:
        """Verify an export without the database."""
        from ledger.audit.export.verifier import verify_export

        evidence = self._load_evidence(keys, checkpoints, None)
        info = VerificationInfo(describe_export(folder), evidence)
        with self._track("verifying") as progress:
            report = await verify_export(folder, evidence.keys, checkpoints=evidence.checkpoints, progress=progress)
        return Verification([report], info)

    async def verify_proof(self, path: Path, *, keys: Sequence[str] = ()) -> ProofReport:
        """Verify a proof file without the database."""
        return check_proof(_read_file(path, MAX_PROOF_BYTES), load_trusted_keys(keys, self.keys))

    async def compare(
        self, against: Path, *, export: Path | None = None, url: str | None = None, branch: str | None = None
    ) -> CopyComparison:
        """List the events that differ between the ledger (or ``export``) and the export ``against``.

        Raises:
            UsageError: The two copies are of different bindings.
        """
        from ledger.audit.export.reader import ExportedLedger

        url = None if url is None else parse_url_option(url)
        with ExitStack() as stack:
            source: AuditSource
            if export is None:
                source, subject = await self._context.get_existing_ledger(), describe_ledger(self._context.settings)
            else:
                source, subject = stack.enter_context(closing(ExportedLedger(export))), describe_export(export)
            other = stack.enter_context(closing(ExportedLedger(against)))
            [other_row] = await other.list_bindings()
            row = await source.get_binding(other_row.binding)
            if row is None or url not in (None, row.url) or branch not in (None, row.branch):
                raise UsageError(
                    f"The export in {against} is of a different binding, {other_row.binding}.",
                    checked="--against",
                    expected="a binding that is in both copies and matches --url and --branch",
                    found=str(other_row.binding),
                    next_action="compare two copies of the same binding",
                )
            info = VerificationInfo(f"{subject}, compared with {describe_export(against)}")
            return CopyComparison(row.binding, await compare_copies(source, row, other, other_row), info)

    async def rebuild(self) -> list[RebuiltProjection]:
        """Recompute all projections from the events, compare them with the live ones and replace those."""
        ledger = await self._context.get_existing_ledger()
        dsn = (await self._context.get_dsns()).projector
        async with await ProjectionStore.open(dsn) as projections:
            try:
                await projections.catch_up()
            except ProjectionDriftedError as exc:  # expected after a restore from backup; the rebuild repairs it
                self._context.reporter.warning(f"The live projections do not match the events: {exc.found}.")
        results = await rebuild(dsn)
        names = {row.id: str(row.binding) for row in await ledger.list_bindings()}
        return [
            RebuiltProjection(
                item.projection, names[item.binding_id], item.position, item.documents, item.equal, item.digest
            )
            for item in results
        ]

    async def replay(
        self,
        *,
        url: str | None = None,
        branch: str | None = None,
        run: str | None = None,
        operation_id: str | None = None,
        kind: str | None = None,
        identities: Sequence[Identity] = (),
        after: int = 0,
        start: Bound | None = None,
        end: Bound | None = None,
    ) -> AsyncGenerator[StoredEvent, None]:
        """Yield the events that match all filters, in order within each binding.

        ``kind`` and ``identities`` select the outcomes of one object, as in :meth:`history`. ``start`` and ``end`` are
        inclusive positions or times; ``after`` is an exclusive position.

        Raises:
            RunNotFoundError, NeverWrittenError: The run or the object is not in the ledger.
        """
        if kind is not None and not identities:
            raise ValueError("kind and identities must be given together")
        run_id = None if run is None else parse_run_id(run)
        ledger = await self._context.get_existing_ledger()
        if run_id is not None:
            await find_run_binding(ledger, run_id)
        rows = await select_bindings(ledger, url, branch)
        histories = await require_histories(ledger, rows, kind, identities) if identities else []
        for row in rows:
            lower = max(after, await resolve_lower_bound(ledger, row, start))
            upper = await resolve_upper_bound(ledger, row, end)
            ranges = [(lower, upper)] if lower < upper else []
            if identities:
                own = [history for history in histories if (history.url, history.branch) == (row.url, row.branch)]
                positions = sorted(write.outcome.position for history in own for write in history.assertions)
                ranges = [(position - 1, position) for position in positions if lower < position <= upper]
            for low, high in ranges:
                async for event in ledger.iter_events(row.id, after=low, until=high, run_id=run_id):
                    if operation_id in (None, event.operation_id):
                        yield event

    async def state(
        self,
        *,
        url: str | None = None,
        branch: str | None = None,
        at: Bound | None = None,
        kind: str | None = None,
        identities: Sequence[Identity] = (),
    ) -> AsyncGenerator[StateRecord, None]:
        """Yield the recorded state of each object at a position or time, by default the latest.

        ``identities`` selects one object, as in :meth:`history`.
        """
        ledger = await self._context.get_existing_ledger()
        rows = await select_bindings(ledger, url, branch)
        histories = await require_histories(ledger, rows, kind, identities) if identities else []
        selected = {history.node.id or object_key(history.kind, history.identity) for history in histories}
        empty = True
        for row in rows:
            with self._track("replaying") as progress:
                audit = BindingAudit(ledger, row, progress)
                async with aclosing(audit.iter_states(await audit.resolve(at), kind)) as records:
                    async for record in records:
                        empty = False
                        if not selected or (record.state.node_id or record.state.object_key) in selected:
                            yield record
        if empty and kind is not None:
            await require_known_kind(ledger, rows, kind)

    async def diff(
        self, start: Bound, end: Bound, *, url: str | None = None, branch: str | None = None, kind: str | None = None
    ) -> AsyncGenerator[ChangeRecord, None]:
        """Yield the objects of one binding whose recorded state differs between two positions or times."""
        ledger = await self._context.get_existing_ledger()
        row = await select_binding(ledger, url, branch)
        empty = True
        with self._track("replaying") as progress:
            audit = BindingAudit(ledger, row, progress)
            records = audit.iter_changes(await audit.resolve(start), await audit.resolve(end), kind)
            async with aclosing(records):
                async for record in records:
                    empty = False
                    yield record
        if empty and kind is not None:
            await require_known_kind(ledger, [row], kind)

    async def history(
        self,
        kind: str | None,
        identity: Identity,
        *alternatives: Identity,
        url: str | None = None,
        branch: str | None = None,
    ) -> list[ObjectHistory]:
        """Return every attempt to write an object, with one history per binding and node.

        Any identity that a node has had finds it, and so does ``{"id": node_id}``, which needs no kind. If several
        nodes have had the identity, the one that has it now comes first.
        ``alternatives`` are other readings of the identity, such as ``{"vid": 10}`` for ``{"vid": "10"}``.

        Raises:
            NeverWrittenError: The ledger has no write of this object.
        """
        ledger = await get_projected_ledger(self._context)
        rows = await select_bindings(ledger, url, branch)
        return await require_histories(ledger, rows, kind, [identity, *alternatives])

    async def blame(
        self, kind: str | None, identity: Identity, *, url: str | None = None, branch: str | None = None
    ) -> list[AttributeBlame]:
        """Return the write that last set each attribute of an object in one binding."""
        row = await select_binding(await self._context.get_existing_ledger(), url, branch)
        histories = await self.history(kind, identity, url=row.url, branch=row.branch)
        return histories[0].blame_attributes()

    async def publish_checkpoints(
        self, folder: Path | None = None, *, url: str | None = None, branch: str | None = None
    ) -> list[tuple[PublishedCheckpoint, Path]]:
        """Sign the head of each binding, and return each checkpoint with the path of its file.

        ``folder`` defaults to the ``checkpoint_dir`` setting. Empty bindings are skipped unless ``url`` is given.

        Raises:
            CannotSignError: There is no private key, or nothing to sign.
            CheckpointRefusedError: The ledger does not extend an earlier checkpoint.
        """
        signing_keys, public_keys = self.keys.load_signing_keys(), self.keys.load_public_keys()
        ledger = await self._context.get_existing_ledger()
        folder = folder or self._context.settings.checkpoint_dir
        return [
            await publish_and_save(ledger, row, signing_keys, folder, known=public_keys)
            for row in await select_bindings(ledger, url, branch)
            if row.head_position or url is not None
        ]

    async def list_checkpoints(
        self, *, url: str | None = None, branch: str | None = None
    ) -> list[tuple[DestinationBinding, RecordedCheckpoint]]:
        """Return the recorded checkpoints with their bindings, newest first. They are not verified."""
        ledger = await self._context.get_existing_ledger()
        rows = await select_bindings(ledger, url, branch)
        checkpoints = [(row.binding, item) for row in rows for item in await list_all_checkpoints(ledger, row)]
        return sorted(checkpoints, key=lambda pair: pair[1].recorded_at, reverse=True)

    async def export(
        self,
        folder: Path,
        *,
        url: str | None = None,
        branch: str | None = None,
        row_group_size: int = EVENT_ROW_GROUP_SIZE,
        ndjson: bool = True,
    ) -> ExportManifest:
        """Export the events, runs, plans and latest checkpoint of one binding to a new or empty folder."""
        ledger = await self._context.get_existing_ledger()
        row = await select_binding(ledger, url, branch)
        with self._track("exporting") as progress:
            return await BindingAudit(ledger, row, progress).export(
                folder, row_group_size=row_group_size, ndjson=ndjson
            )

    async def prove(self, run: str, operation_id: str) -> Proof:
        """Build a proof of one operation's outcome that does not reveal the rest of its plan.

        Raises:
            OperationNotProvableError: The run has no outcome for this operation.
            NoCheckpointForProofError: No checkpoint covers the outcome yet.
        """
        ledger, run_id = await self._context.get_existing_ledger(), parse_run_id(run)
        return await BindingAudit(ledger, await find_run_binding(ledger, run_id)).prove(run_id, operation_id)

    def _load_evidence(self, keys: Sequence[str], checkpoints: Sequence[Path], resume_from: Path | None) -> Evidence:
        notes = {str(path): _read_file(path, MAX_NOTE_BYTES) for path in [*checkpoints, resume_from] if path}
        return Evidence.load(load_trusted_keys(keys, self.keys), notes, str(resume_from) if resume_from else None)

    @contextmanager
    def _track(self, phase: str, unit: str = "events") -> Iterator[Progress]:
        with self._context.reporter.progress(unit) as report:
            yield partial(report, phase)


def describe_export(folder: Path) -> str:
    """Identify an export by its path and the digest of its manifest, which covers all other files."""
    digest = "unknown"
    if manifest := find_file(folder, MANIFEST):
        with suppress(OSError):  # reported when the export is read
            digest = describe_file(folder, manifest).sha256
    return f"the export in {folder.absolute()}, manifest with sha256 {digest}"


def _read_file(path: Path, max_size: int) -> bytes:
    """Read up to one byte more than ``max_size``, so that the parser can reject an oversized file."""
    try:
        with path.open("rb") as file:
            return file.read(max_size + 1)
    except OSError as exc:
        raise UsageError(
            f"Cannot read {path}: {exc.strerror}.",
            checked=f"the file {path}",
            expected="a readable file",
            found=str(exc.strerror),
            next_action="pass a file written by `apply-ledger checkpoint publish` or `apply-ledger prove`",
        ) from exc
