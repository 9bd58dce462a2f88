"""Read and parse a saved plan.

:func:`read_raw_artifact` reads each file once. Verification and parsing both work on its result, so the bytes that are
verified are the bytes that are applied (G1).
"""

import io
import os
import stat
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from itertools import filterfalse, pairwise
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ValidationError

from ledger.core.errors import Finding
from ledger.plan.canonical import object_key, parse_json
from ledger.plan.changes import PlanContent, join_records
from ledger.plan.claims import ClaimChange, check_claims
from ledger.plan.coverage import (
    CoverageLine,
    check_coverage_order,
    check_unique_resources,
    is_changed,
    is_stored,
    read_observed_values,
)
from ledger.plan.describe import format_object, short_repr
from ledger.plan.errors import (
    REPLAN,
    PlanArtifactError,
    PlanFormatApplyUnsupportedError,
    UnserializablePayloadValueError,
    build_finding,
    raise_for_findings,
)
from ledger.plan.files import (
    CLAIMS_FILE,
    COVERAGE_FILE,
    MANIFEST_FILE,
    MAX_FILE_BYTES,
    OPERATIONS_FILE,
    PLAN_DIRECTORY,
    PLAN_FILES,
    read_regular,
    resolve_inside,
    split_lines,
    unreadable_error,
)
from ledger.plan.manifest import (
    APPLICABLE_FORMATS,
    EXTENDED_FORMAT_VERSION,
    FORMAT_VERSION,
    PlanManifest,
    artifact_digest,
    decode_manifest,
    parse_manifest,
)
from ledger.plan.model import PlannedOperation, format_validation_error, list_deletes
from ledger.plan.sharing import ValuePool

ObservedValues = Mapping[str, dict[str, Any]]
"""The previous values of changed fields, by node id and field name."""

MAX_INVALID_LINES = 100
"""The number of invalid lines after which the rest of a file is not checked."""

_MAX_LISTED_REFERENCES = 20


class _Place(BaseModel):
    """The fields of a coverage line by which a review groups its counts."""

    kind: str
    tier: int


@dataclass(frozen=True)
class RawPlanArtifact:
    """The unparsed bytes of a plan. ``files`` has those of :data:`PLAN_FILES` that exist."""

    run_dir: Path
    files: Mapping[str, bytes] = field(repr=False)

    @property
    def manifest_bytes(self) -> bytes:
        """The manifest, or no bytes if it is missing."""
        return self.files.get(MANIFEST_FILE, b"")

    @property
    def operations_bytes(self) -> bytes:
        """The operations, or no bytes if they are missing."""
        return self.files.get(OPERATIONS_FILE, b"")

    def iter_coverage(self) -> Iterator[bytes]:
        """Yield all lines of the coverage report with their newlines."""
        return io.BytesIO(self.files.get(COVERAGE_FILE, b""))

    def iter_stored_coverage(self) -> Iterator[bytes]:
        """Yield the lines of the coverage report that the ledger stores."""
        return filter(is_stored, self.iter_coverage())

    @property
    def claims_lines(self) -> list[bytes] | None:
        """The lines of the claims file with their newlines, or None if there is none."""
        return split_lines(self.files[CLAIMS_FILE]) if CLAIMS_FILE in self.files else None

    @property
    def artifact_digest(self) -> str:
        """The SHA-256 hex digest of the manifest and the operations, which a commit records."""
        return artifact_digest(self.manifest_bytes, self.operations_bytes)


@dataclass(frozen=True)
class PlanArtifact:
    """A parsed plan. ``operations`` are in stored order, which is the order of writes.

    ``coverage`` and ``claims`` are parsed on first use, because not every caller needs them. They raise
    ``InvalidPlanError`` if their file is malformed, which cannot happen once the plan has passed ``check_plan``.
    """

    manifest: PlanManifest
    manifest_document: dict[str, Any]
    operations: tuple[PlannedOperation, ...] = field(repr=False)
    raw: RawPlanArtifact

    @property
    def lines(self) -> list[bytes]:
        """The exact bytes of each operation, with its newline."""
        return split_lines(self.raw.operations_bytes)

    @cached_property
    def coverage(self) -> tuple[CoverageLine, ...] | None:
        """The changed lines of the coverage report, or None if the plan has no report."""
        if COVERAGE_FILE not in self.raw.files or self.manifest.coverage is None:
            return None
        numbered = enumerate(self.raw.iter_coverage(), start=1)
        changed = ((number, line) for number, line in numbered if is_changed(line))
        coverage, findings = _parse_lines(CoverageLine, changed, COVERAGE_FILE)
        raise_for_findings(findings + check_coverage_order(coverage) + check_unique_resources(coverage))
        return coverage

    @cached_property
    def unchanged(self) -> list[CoverageLine]:
        """The unchanged lines of the coverage report.

        Malformed lines are skipped. This is safe, because the plan's author could have omitted them anyway.
        """
        lines = []
        for line in filterfalse(is_changed, self.raw.iter_coverage()):
            with suppress(ValueError):
                lines.append(_parse_line(CoverageLine, line))
        return lines

    @cached_property
    def unchanged_counts(self) -> Counter[tuple[str, int]]:
        """The number of unchanged lines by kind and tier. This is much faster than :attr:`unchanged`."""
        # Keys are sorted, so from "kind" on, most lines of a kind are the same. Each such ending is parsed once.
        lines = filterfalse(is_changed, self.raw.iter_coverage())
        endings = Counter(line.rpartition(b',"kind":')[2] for line in lines)
        counts: Counter[tuple[str, int]] = Counter()
        for ending, count in endings.items():
            with suppress(ValidationError):
                place = _Place.model_validate_json(b'{"kind":' + ending)
                counts[place.kind, place.tier] += count
        return counts

    @cached_property
    def claims(self) -> tuple[ClaimChange, ...] | None:
        """The changed claims, or None if the plan was made without knowledge of ownership."""
        if CLAIMS_FILE not in self.raw.files or self.manifest.claims is None:
            return None
        lines = io.BytesIO(self.raw.files[CLAIMS_FILE])
        claims, findings = _parse_lines(ClaimChange, enumerate(lines, start=1), CLAIMS_FILE)
        raise_for_findings(findings + check_claims(claims))
        return claims

    @cached_property
    def content(self) -> PlanContent:
        """The plan's changes. This parses ``coverage`` and ``claims``."""
        return join_records(self.operations, self.coverage, self.claims)

    @cached_property
    def observed(self) -> ObservedValues | None:
        """The values that the updates of a verified plan replace, or None without ``partial_updates``."""
        if COVERAGE_FILE not in self.raw.files or not self.manifest.partial_updates:
            return None
        return read_observed_values(self.raw.iter_stored_coverage())

    @property
    def lacks_observed_values(self) -> bool:
        """Whether the plan updates objects without saying which values it replaces, as other tools' plans do."""
        if self.manifest.coverage is not None:
            return False
        return any(operation.action == "update" and operation.destination_id for operation in self.operations)

    def describe_origin(self, operation: PlannedOperation) -> str:
        """Return an operation's place in its document and the entries that it refers to, or "" if it has none."""
        if self.manifest.reverts is not None:
            return ""  # The origins in a revert are explanations, not places.
        target = operation.created_by or operation.target
        for line in self.coverage or ():
            if line.origin is not None and target in (line.operation_id, line.destination_id):
                origin = f"{line.origin}, client id {line.client_id}" if line.client_id else line.origin
                references = list(self._describe_references(operation))[:_MAX_LISTED_REFERENCES]
                return f"At {'; '.join([origin, *references])}."
        return ""

    def _describe_references(self, operation: PlannedOperation) -> Iterator[str]:
        fields_by_peer = {}
        for reference in operation.relationships or ():
            for kind, identity in reference.typed_peers:
                fields_by_peer[object_key(kind, identity)] = reference.field
        for line in (*(self.coverage or ()), *self.unchanged):
            name = fields_by_peer.get(object_key(line.kind, line.identity)) if line.client_id else None
            if name is not None:
                node = line.destination_id or "from this run"
                yield f"{name} is {line.kind} {node} (plan reference #{line.client_id})"


def read_raw_artifact(run_dir: Path) -> RawPlanArtifact:
    """Read each file of a plan once, without parsing it.

    Raises:
        PlanArtifactError: There is no ``plan/`` directory.
        PlanArtifactUnreadableError: A file exists but cannot be read, or is larger than ``MAX_FILE_BYTES``.
        InvalidPlanError: A file is a symbolic link that points outside the run directory.
    """
    require_plan_directory(run_dir)
    files = {}
    for name in PLAN_FILES:
        data = read_regular(resolve_inside(run_dir, name), max_size=MAX_FILE_BYTES)
        if data is not None:
            files[name] = data
    return RawPlanArtifact(run_dir, files)


def require_plan_directory(run_dir: Path) -> None:
    """Check that a run has a ``plan/`` directory. See :func:`read_raw_artifact` for errors."""
    path = run_dir / PLAN_DIRECTORY
    try:
        mode = os.stat(path).st_mode
    except FileNotFoundError:
        raise PlanArtifactError(
            f"Run {run_dir.name} has no saved plan.",
            checked=f"the run {run_dir.name}",
            expected=f"a directory {PLAN_DIRECTORY}/ with a saved plan",
            found="none: the run uses the older plan.parquet format, or its plan was never written or was removed",
            next_action=REPLAN,
        ) from None
    except OSError as exc:
        raise unreadable_error(path, exc.strerror or type(exc).__name__) from exc
    if not stat.S_ISDIR(mode):
        raise unreadable_error(path, "not a directory")


def parse_artifact(raw: RawPlanArtifact) -> PlanArtifact:
    """Parse the manifest and the operations of a plan, without verifying its checksum.

    Raises:
        InvalidPlanError: The plan is incomplete or malformed. ``findings`` lists the problems.
        PlanArtifactError: The format version is unknown.
    """
    document = decode_manifest(raw.manifest_bytes)
    manifest = parse_manifest(document)
    raise_for_findings(list(check_line_count(raw, manifest.operations_count)))
    lines = enumerate(io.BytesIO(raw.operations_bytes), start=1)
    operations, findings = _parse_lines(PlannedOperation, lines, OPERATIONS_FILE)
    raise_for_findings(findings + check_operations(operations, manifest.format_version))
    return PlanArtifact(manifest=manifest, manifest_document=document, operations=operations, raw=raw)


def parse_deletes(raw: RawPlanArtifact) -> list[PlannedOperation]:
    """Return the executed deletes of a plan, without parsing its other operations.

    Raises:
        InvalidPlanError: A delete is malformed.
    """
    # The keys of a canonical line are sorted, so the action comes first. The writer refuses any other line.
    numbered = enumerate(io.BytesIO(raw.operations_bytes), start=1)
    lines = ((number, line) for number, line in numbered if line.startswith(b'{"action":"delete"'))
    operations, findings = _parse_lines(PlannedOperation, lines, OPERATIONS_FILE)
    raise_for_findings(findings)
    return list_deletes(operations)


def load_plan_artifact(run_dir: Path) -> PlanArtifact:
    """Read and parse a saved plan without verifying it.

    Raises:
        PlanArtifactError: See :func:`read_raw_artifact` and :func:`parse_artifact`.
    """
    return parse_artifact(read_raw_artifact(run_dir))


def check_line_count(raw: RawPlanArtifact, recorded: object) -> Iterator[Finding]:
    """Check that the operations exist, and have the number of lines that the manifest records."""
    count = len(split_lines(raw.operations_bytes))
    exists = OPERATIONS_FILE in raw.files
    if not exists or count != recorded:
        yield build_finding(
            f"The plan is incomplete or damaged: {OPERATIONS_FILE} is missing or has the wrong number of lines.",
            checked=OPERATIONS_FILE,
            expected=f"{short_repr(recorded)} lines",
            found=f"{count} lines" if exists else "no such file",
        )


def require_applicable(manifest: PlanManifest) -> None:
    """Check that the format of a plan can be applied.

    Raises:
        PlanFormatApplyUnsupportedError: The plan has format 2, whose updates have no destination id.
    """
    version = manifest.format_version
    if version not in APPLICABLE_FORMATS:
        raise PlanFormatApplyUnsupportedError(
            f"A plan in format {version} cannot be applied because it does not record the ids of the objects to "
            "update.",
            checked=f"the plan format of run {manifest.run_id}",
            expected=f"plan format {FORMAT_VERSION} or {EXTENDED_FORMAT_VERSION}",
            found=f"format {version}, which can only be reviewed",
            next_action=REPLAN,
        )


def _parse_lines[Record: (PlannedOperation, CoverageLine, ClaimChange)](
    model: type[Record], lines: Iterable[tuple[int, bytes]], name: str
) -> tuple[tuple[Record, ...], list[Finding]]:
    """Return the records of the valid numbered lines of the file ``name``, and a finding for each invalid line."""
    records: list[Record] = []
    findings: list[Finding] = []
    pool = ValuePool()
    for number, line in lines:
        try:
            record = _parse_line(model, line)
            pool.share_fields(record)
            records.append(record)
        except ValueError as exc:
            message = f"Line {number} of {name} is invalid: {exc}."
            if len(findings) + 1 == MAX_INVALID_LINES:
                message += " The rest of the file was not checked."
            checked = f"line {number} of {name}"
            findings.append(build_finding(message, checked=checked, expected="a canonical record", found=str(exc)))
        if len(findings) == MAX_INVALID_LINES:
            break
    return tuple(records), findings


def _parse_line[Record: (PlannedOperation, CoverageLine, ClaimChange)](model: type[Record], line: bytes) -> Record:
    """Return the record on a line, or raise a ``ValueError`` that says what was found instead."""
    if line.isspace():
        raise ValueError("a blank line")
    if not line.endswith(b"\n"):
        raise ValueError("an unterminated line")
    if line.endswith(b"\r\n"):
        raise ValueError("a CRLF line ending")
    try:
        record = model.model_validate(parse_json(line))
    except ValidationError as exc:
        raise ValueError(format_validation_error(exc)) from None
    except UnserializablePayloadValueError as exc:
        raise ValueError(exc.found) from None
    # This one comparison rejects other formatting, repeated keys, explicit nulls and unsorted peers.
    if record.line() != line:
        raise ValueError("a record that is not in canonical form")
    return record


def check_operations(operations: Sequence[PlannedOperation], format_version: int) -> list[Finding]:
    """Check that individually valid operations, in the given order, form a valid plan of this format."""
    return [
        *_check_order(operations),
        *_check_unique_ids(operations),
        *_check_format(operations, format_version),
        *_check_steps(operations),
    ]


def _check_order(operations: Sequence[PlannedOperation]) -> Iterator[Finding]:
    for previous, operation in pairwise(operations):
        if operation.order < previous.order:
            found = f"it follows {previous.operation_id} of tier {previous.tier}"
            yield _report(operation, "is out of order", expected="order by tier and id", found=found)


def _check_unique_ids(operations: Sequence[PlannedOperation]) -> Iterator[Finding]:
    seen: set[str] = set()
    for operation in operations:
        if operation.operation_id in seen:
            expected = "one operation for each action, kind and identity"
            yield _report(operation, "occurs more than once", expected=expected, found="a second one")
        seen.add(operation.operation_id)


def _check_format(operations: Sequence[PlannedOperation], version: int) -> Iterator[Finding]:
    for operation in operations:
        if version != EXTENDED_FORMAT_VERSION and operation.needs_extended_format:
            yield _report(
                operation,
                f"needs plan format {EXTENDED_FORMAT_VERSION}",
                expected=f"an operation of plan format {version}",
                found="a cascade, a step, peer_kinds, a node id as identity, or cardinality one without a peer",
            )
        needs_id = version >= FORMAT_VERSION  # An update of format 2 must not have one.
        has_id = operation.destination_id is not None or operation.created_by is not None
        if operation.action == "update" and has_id != needs_id:
            expected = "a destination_id" if needs_id else "no destination_id"
            found = "a destination_id" if has_id else "none"
            yield _report(operation, f"must have {expected} in plan format {version}", expected=expected, found=found)


def _check_steps(operations: Sequence[PlannedOperation]) -> Iterator[Finding]:
    """Check that each step belongs to a main operation. A step of a new object must come after its create."""
    main_operations = {(item.action, item.kind, item.target): item for item in operations if item.step is None}
    for step in operations:
        if step.created_by is not None:
            create = main_operations.get(("create", step.kind, step.target))
            if create is None or create.order > step.order:
                expected = f"an earlier create {step.created_by} of the same kind"
                yield _report(step, f"needs {expected}", expected=expected, found="no such operation")
        elif step.step is not None and ("update", step.kind, step.target) not in main_operations:
            expected = "an update of the same node without a step"
            yield _report(step, f"needs {expected}", expected=expected, found="no such operation")


def _report(operation: PlannedOperation, problem: str, *, expected: str, found: str) -> Finding:
    message = f"The operation to {operation.action} {format_object(operation.kind, operation.identity)} {problem}."
    return build_finding(message, checked=f"operation {operation.operation_id}", expected=expected, found=found)
