"""Build the commit for a saved plan. A commit is the message that asks the writer to apply the plan."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, Finding, RefusalError, Remedy
from ledger.events.commit import PlanCommit, Policy, commit_id, format_utc
from ledger.plan.errors import REPLAN, DeletesNotAllowedError, InvalidPlanError, PlanArtifactError, raise_for_findings
from ledger.plan.files import MAX_FILE_BYTES, PLAN_FILES, SOURCE_SIDE, read_regular, resolve_inside, unreadable_error
from ledger.plan.manifest import PlanManifest, decode_manifest, parse_manifest
from ledger.plan.model import collect_removed
from ledger.plan.read import RawPlanArtifact, check_line_count, parse_deletes, read_raw_artifact, require_applicable
from ledger.plan.verify import check_canonical_manifest, check_checksum, check_plan, check_run_id
from producers.config_loader import load_configuration
from producers.documents.reader import compute_digest, read_files
from producers.errors import UnexpectedChecksumError
from producers.run_directory import RUN_FILE, RunRecord, read_run_record


def build_commit(
    run_dir: Path,
    *,
    actor: str,
    reason: str,
    policy: Policy,
    expected_checksum: str | None = None,
    configuration: Path | None = None,
    select_binding: Callable[[DestinationBinding | None], DestinationBinding | None] | None = None,
) -> PlanCommit:
    """Return the commit for the plan in a run directory.

    The configuration or document is read again, and must still have the version that the manifest records.
    The checksum shows whether the operations are damaged, so only the deletes are parsed here. The writer parses and
    validates every operation before it writes anything.

    Args:
        run_dir: ``<root>/<sync-name>/<run_id>``.
        actor: Who requests the apply. This is not authenticated.
        reason: Why the plan is applied, at most 64 KiB.
        policy: How the writer handles crashes and unknown outcomes.
        expected_checksum: The checksum that was reviewed. None accepts any.
        configuration: The configuration file. Defaults to the path in ``run.json``.
        select_binding: Receives the manifest's destination and returns a different destination to apply to, or None.

    Raises:
        PlanArtifactError: The plan is incomplete, cannot be applied, or has deletes that the policy does not allow.
        InvalidPlanError, UnexpectedChecksumError: The plan is not the one that was saved, or reviewed.
        RunDirectoryError: ``run.json`` is missing or damaged.
        ConfigurationError, RefusalError: The configuration is unreadable or has changed.
    """
    raw = read_raw_artifact(run_dir)
    with _reporting_all_damage(raw, configuration):
        document = decode_manifest(raw.manifest_bytes)
        manifest = parse_manifest(document)
        require_applicable(manifest)
        _require_unaltered(raw, document)
        _require_checksum(manifest, expected_checksum)
        removed = collect_removed(parse_deletes(raw))
        may_delete = policy.allow_deletes or bool(manifest.holds)  # The approval of a held plan is the consent.
        if removed and not may_delete:
            raise DeletesNotAllowedError.for_run(manifest.run_id, len(removed))
        record = _load_run_record(run_dir, configuration)
        if not manifest.reverts:  # A revert was planned from the ledger.
            _require_same_input(run_dir, record, manifest.config_version, configuration)
    with _report_invalid_fields(manifest):
        override = select_binding(manifest.destination_binding) if select_binding else None
        return PlanCommit(
            commit_id=commit_id(manifest.run_id, manifest.plan_checksum),
            run_id=manifest.run_id,
            binding=override or _get_planned_binding(manifest),
            plan_checksum=manifest.plan_checksum,
            artifact_digest=raw.artifact_digest,
            format_version=manifest.format_version,
            operations_count=manifest.operations_count,
            config_version=manifest.config_version,
            source=manifest.source or run_dir.parent.name,
            artifact=f"{run_dir.parent.name}/{run_dir.name}",
            # A position is meaningful only within the binding that the plan was made for.
            ledger_position=record.ledger_position if _keeps_destination(manifest, override) else None,
            actor=actor,
            reason=reason,
            policy=policy,
            committed_at=format_utc(datetime.now(UTC)),
        )


@contextmanager
def _reporting_all_damage(raw: RawPlanArtifact, configuration: Path | None) -> Iterator[None]:
    """If the block refuses a plan whose files are damaged, name all of its faults in one error (G11).

    The writer runs the same checks on every committed plan, so they only need to run here after a refusal.
    """
    try:
        yield
    except ApplyLedgerError as error:
        try:
            _, findings = check_plan(raw, run_id=raw.run_dir.name, config_version=None)
        except PlanArtifactError as unreadable:
            findings = list(unreadable.findings)
        if not findings:
            raise
        for finding in (*error.findings, *_check_input(raw, configuration)):
            if all(finding.message != known.message for known in findings):
                findings.append(finding)
        raise_for_findings(findings)


def _check_input(raw: RawPlanArtifact, configuration: Path | None) -> Sequence[Finding]:
    try:
        document = decode_manifest(raw.manifest_bytes)
    except PlanArtifactError:  # It is not known what the fields of this manifest mean.
        return ()
    version = document.get("config_version")
    if document.get("reverts") or not isinstance(version, str):
        return ()
    try:
        _require_same_input(raw.run_dir, _load_run_record(raw.run_dir, configuration), version, configuration)
    except ApplyLedgerError as error:
        return error.findings
    return ()


def _require_checksum(manifest: PlanManifest, expected_checksum: str | None) -> None:
    if expected_checksum is not None and expected_checksum != manifest.plan_checksum:
        raise UnexpectedChecksumError(
            f"The plan of run {manifest.run_id} does not have the expected checksum.",
            checked=f"the plan of run {manifest.run_id}",
            expected=f"checksum {expected_checksum}, which was reviewed",
            found=manifest.plan_checksum,
            next_action="review this plan, or commit the run that was reviewed",
        )


def _require_unaltered(raw: RawPlanArtifact, document: dict[str, Any]) -> None:
    """Verify the manifest before using any of its values. The writer verifies it again (G1)."""
    findings = [
        *check_line_count(raw, document["operations_count"]),
        *check_canonical_manifest(raw, document),
        *check_checksum(raw, document),
        *check_run_id(document, raw.run_dir.name),
    ]
    raise_for_findings(findings)


@contextmanager
def _report_invalid_fields(manifest: PlanManifest) -> Iterator[None]:
    """Convert a validation error of the commit, which a plan written by another tool can cause."""
    try:
        yield
    except ValidationError as exc:
        fields = sorted({".".join(map(str, error["loc"])) for error in exc.errors(include_input=False)})
        raise InvalidPlanError(
            f"The plan cannot be committed because these fields are invalid: {', '.join(fields)}.",
            checked=f"the commit of plan {manifest.plan_checksum}",
            expected="names of letters, digits, '.', '_' and '-', and valid UTF-8 text",
            found=f"unusable: {', '.join(fields)}",
            next_action="correct these values and plan again",
        ) from None  # The cause would show the values.


def _keeps_destination(manifest: PlanManifest, override: DestinationBinding | None) -> bool:
    planned = manifest.destination_binding
    return override is None or (planned is not None and planned.same_as(override))


def _load_run_record(run_dir: Path, configuration: Path | None) -> RunRecord:
    """Return the run record. A plan from another tool may lack one if ``configuration`` is given."""
    if configuration is not None and not (run_dir / RUN_FILE).exists():
        return RunRecord(status="planned")
    return read_run_record(run_dir)


def _get_planned_binding(manifest: PlanManifest) -> DestinationBinding:
    if manifest.destination_binding is None:
        raise InvalidPlanError(
            f"The plan of run {manifest.run_id} does not record a destination.",
            checked=f"the destination of run {manifest.run_id}",
            expected="a destination_binding in the manifest",
            found="none: the plan was made before plans recorded their destination",
            next_action="name the destination with --url, or make a fresh plan",
        )
    return manifest.destination_binding


def _require_same_input(run_dir: Path, record: RunRecord, version: str, configuration: Path | None) -> None:
    run_id = run_dir.name
    path = configuration or record.find_input(run_dir)
    if path is None:
        raise RefusalError(
            f"Run {run_id} does not record the path of its configuration file.",
            checked=f"the configuration of run {run_id}",
            expected="its path in run.json, or on the command line",
            found="neither",
            next_action="name the configuration file when committing",
        )
    if record.document:
        noun, current = "document", compute_digest(read_files(path))
    else:
        noun, current = "configuration", load_configuration(path, source_settings=record.source_settings).config_version
    if current != version:
        raise RefusalError(
            f"The {noun} {path} has changed since run {run_id} was planned.",
            checked=f"the {noun} {path}",
            expected=f"version {version}, from which run {run_id} was planned",
            found=f"version {current}",
            next_action=f"make a new plan with the current {noun}",
            remedy=Remedy.REPLAN,
        )


def read_run_files(root: Path, commit: PlanCommit) -> dict[str, bytes]:
    """Return the source snapshots and the plan of a commit by their path in its run directory, the manifest last.

    Raises:
        InvalidPlanError: The plan below ``root`` differs from the committed one.
        PlanArtifactError: A file is unreadable.
    """
    run_dir = resolve_inside(root, commit.artifact)
    raw = read_raw_artifact(run_dir)
    if raw.artifact_digest != commit.artifact_digest:
        raise InvalidPlanError(
            f"The plan of run {commit.run_id} was modified while it was being committed.",
            checked=f"the plan of run {commit.run_id}, when it was read to be stored",
            expected=f"the bytes that are committed, digest {commit.artifact_digest}",
            found=f"digest {raw.artifact_digest}",
            next_action=REPLAN,
        )
    manifest = parse_manifest(decode_manifest(raw.manifest_bytes))
    paths = [record.path for record in manifest.source_snapshot if record.path.startswith(f"{SOURCE_SIDE}/")]
    snapshots = {path: _read_snapshot(resolve_inside(run_dir, path)) for path in paths}
    return snapshots | {name: raw.files[name] for name in PLAN_FILES if name in raw.files}


def _read_snapshot(path: Path) -> bytes:
    data = read_regular(path, max_size=MAX_FILE_BYTES)
    if data is None:
        raise unreadable_error(path, "no such file")
    return data
