"""Store plans in the database, and read them back.

A plan's content is stored under its checksum, so runs with identical plans share one copy. The manifest, which contains
the plan's metadata, is stored separately for each run. Plan files are read line by line, and each line includes its
trailing newline.

This module also stores event *details*, such as the text of an error message. The event itself contains only the
SHA-256 digest of its detail.
"""

import asyncio
import io
import json
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ledger.database.connections import PAGE_SIZE, Session
from ledger.database.errors import StoreError
from ledger.plan.canonical import object_key
from ledger.plan.files import CLAIMS_FILE, COVERAGE_FILE, MANIFEST_FILE, OPERATIONS_FILE, split_lines
from ledger.plan.manifest import CoverageRecord, encode_checksum_body, parse_manifest
from ledger.plan.model import PlannedOperation
from ledger.plan.read import PlanArtifact, RawPlanArtifact, parse_artifact


@dataclass(frozen=True, slots=True)
class StoredArtifact:
    """The verified manifest of a run."""

    run_id: str
    checksum: str
    source: str
    manifest: bytes
    digest: str

    @property
    def coverage(self) -> CoverageRecord | None:
        """What the manifest records about the coverage report, if the plan has one."""
        record = json.loads(self.manifest).get("coverage")
        return CoverageRecord.model_validate(record) if record else None

    def parse_part(self, operations: Sequence[str], coverage: Sequence[str]) -> PlanArtifact:
        """Return a plan that has this manifest, but only some lines of its operations and of its coverage report."""
        document = json.loads(self.manifest)
        return PlanArtifact(
            manifest=parse_manifest(document),
            manifest_document=document,
            operations=tuple(PlannedOperation.model_validate_json(line) for line in operations),
            raw=RawPlanArtifact(Path(self.run_id), {COVERAGE_FILE: "".join(coverage).encode()}),
        )


@dataclass(frozen=True, slots=True)
class PlanExcerpt:
    """The totals of a stored plan, and the lines of some of the objects that it writes.

    Attributes:
        writes: The number of objects that the plan writes, without cascades.
        counts: The objects by kind and action, cascades included. A delete that is only recorded counts as ``kept``.
        operations: The lines of the selected objects by ordinal, in plan order and with their steps.
        coverage: The coverage lines of those objects.
    """

    writes: int
    counts: dict[str, dict[str, int]]
    operations: dict[int, bytes]
    coverage: list[bytes]


class PlanQueries:
    """The stored plans. Checksums are in hex. The iterators raise ``StoreError`` for an unknown checksum."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def store(self, binding_id: int, artifact: PlanArtifact, *, source: str) -> None:
        """Store a verified plan and the manifest of its run, so that an audit needs only the database.

        Retrying is safe. See :meth:`store_content` and :meth:`store_artifact` for errors.
        """
        manifest, raw = artifact.manifest, artifact.raw
        # A large plan takes seconds here, and the lease must be renewed meanwhile.
        keys = await asyncio.to_thread(lambda: [object_key(item.kind, item.identity) for item in artifact.operations])
        await self.store_content(
            checksum=manifest.plan_checksum,
            body=encode_checksum_body(artifact.manifest_document),
            lines=io.BytesIO(raw.operations_bytes),
            object_keys=keys,
            coverage=raw.iter_stored_coverage(),
            claims=[raw.files.get(CLAIMS_FILE, b"")],
        )
        await self.store_artifact(
            binding_id=binding_id,
            run_id=manifest.run_id,
            checksum=manifest.plan_checksum,
            source=source,
            manifest=raw.manifest_bytes,
            digest=raw.artifact_digest,
        )

    async def store_content(
        self,
        *,
        checksum: str,
        body: bytes,
        lines: Iterable[bytes],
        object_keys: Sequence[bytes],
        coverage: Iterable[bytes] | None,
        claims: Iterable[bytes] | None = None,
    ) -> None:
        """Store a plan's content, unless it is already stored. Runs with the same checksum share this content.

        Args:
            checksum: The plan checksum. The database recomputes it.
            body: The checksummed part of the manifest.
            lines: The operation lines in plan order.
            object_keys: The 32-byte object key of each line.
            coverage: The changed lines of the coverage report.
            claims: The claims file, line by line or whole. A whole file is not copied.

        Raises:
            IntegrityError: The content does not match the checksum.
        """
        await self._session.fetch_value(
            "store_plan",
            checksum=bytes.fromhex(checksum),
            body=body.decode(),
            lines=[line.decode() for line in lines],
            object_keys=object_keys,
            coverage=[line.decode() for line in coverage or ()],
            claims=b"".join(claims or ()),
        )

    async def get_body(self, checksum: str) -> str | None:
        """Return the checksummed part of a plan's manifest as JSON, or None if the plan is not stored."""
        body: str | None = await self._session.fetch_value("plan", bytes.fromhex(checksum))
        return body

    def iter_plan_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the operation lines of a plan in order."""
        return self._iter_lines("plan_lines", checksum)

    def iter_coverage_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the stored lines of a plan's coverage report in order."""
        return self._iter_lines("coverage_lines", checksum)

    async def iter_claim_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the lines of a plan's claims file in order."""
        claims: str | None = await self._session.fetch_value("plan_claims", bytes.fromhex(checksum))
        if claims is None:
            raise _not_stored_error(checksum)
        for line in split_lines(claims.encode()):
            yield line

    async def _iter_lines(self, query: str, checksum: str) -> AsyncIterator[bytes]:
        ordinal = 0
        while True:
            rows = await self._session.fetch_all(query, bytes.fromhex(checksum), ordinal, PAGE_SIZE)
            if not rows and await self.get_body(checksum) is None:
                raise _not_stored_error(checksum)
            for row in rows:
                yield row["line"].encode()
            if len(rows) < PAGE_SIZE:
                return
            ordinal = rows[-1]["ordinal"] + 1

    async def read_plan_excerpt(self, checksum: str, objects: int) -> PlanExcerpt:
        """Return a plan's totals, and the lines of up to ``objects`` objects: deletes, then updates, then creates."""
        plan = bytes.fromhex(checksum)
        totals = await self._session.fetch_one("plan_excerpt", plan, objects)
        counts: dict[str, dict[str, int]] = {}
        for kind, action, count in map(json.loads, totals["counts"]):
            counts.setdefault(kind, {})[action] = count
        rows = await self._session.fetch_all("excerpt_lines", plan, totals["ordinals"])
        return PlanExcerpt(
            writes=totals["writes"],
            counts=counts,
            operations={row["ordinal"]: row["line"].encode() for row in rows},
            coverage=[row["coverage"].encode() for row in rows if row["coverage"]],
        )

    async def find_coverage(self, checksum: str, operation: Mapping[str, Any]) -> dict[str, Any] | None:
        """Return the coverage record of a decoded operation, with the values that the plan observed, or None.

        A step shares the record of its main update. A step of a new object has none.
        """
        plan = bytes.fromhex(checksum)
        if "step" in operation:
            line = await self._session.fetch_value("coverage_of_update", plan, operation.get("destination_id"))
        else:
            line = await self._session.fetch_value("coverage_of_operation", plan, operation.get("operation_id"))
        return None if line is None else dict(json.loads(line))

    async def store_artifact(
        self, *, binding_id: int, run_id: str, checksum: str, source: str, manifest: bytes, digest: str
    ) -> None:
        """Store the raw manifest of a run, which is a JSON object. Retrying with the same content is safe.

        Raises:
            IntegrityError: The run already has a different artifact.
            StoreError: The plan has not been stored.
        """
        is_partial = json.loads(manifest).get("only") is not None
        await self._session.fetch_value(
            "store_artifact",
            binding_id=binding_id,
            run_id=run_id,
            plan_checksum=bytes.fromhex(checksum),
            source=source,
            manifest=manifest,
            artifact_digest=bytes.fromhex(digest),
            is_partial=is_partial,
        )

    async def get_artifact(self, binding_id: int, run_id: str) -> StoredArtifact | None:
        """Return the stored manifest of a run, or None if the run was never verified."""
        row = await self._session.fetch_optional("artifact", binding_id, run_id)
        if row is None:
            return None
        return StoredArtifact(
            run_id=row["run_id"],
            checksum=row["plan_checksum"].hex(),
            source=row["source"],
            manifest=row["manifest"],
            digest=row["artifact_digest"].hex(),
        )

    async def read(self, binding_id: int, run_id: str) -> PlanArtifact:
        """Return the ledger's copy of a run's plan, whose coverage report lacks the unchanged and unstored lines.

        Raises:
            StoreError: The plan has not been stored.
        """
        stored = await self.get_artifact(binding_id, run_id)
        if stored is None:
            raise _not_stored_error(run_id)
        files = {
            MANIFEST_FILE: stored.manifest,
            OPERATIONS_FILE: b"".join([line async for line in self.iter_plan_lines(stored.checksum)]),
        }
        manifest = json.loads(stored.manifest)
        if manifest.get("coverage"):
            files[COVERAGE_FILE] = b"".join([line async for line in self.iter_coverage_lines(stored.checksum)])
        if manifest.get("claims"):
            files[CLAIMS_FILE] = b"".join([line async for line in self.iter_claim_lines(stored.checksum)])
        return await asyncio.to_thread(parse_artifact, RawPlanArtifact(Path(run_id), files))

    async def read_repairs(self, binding_id: int, run_id: str, targets: Sequence[str]) -> PlanArtifact:
        """Return the part of a run's plan that undoes manual edits of some targets, without steps and claims.

        Raises:
            StoreError: The plan has not been stored.
        """
        stored = await self.get_artifact(binding_id, run_id)
        if stored is None:
            raise _not_stored_error(run_id)
        rows = await self._session.fetch_all("repair_lines", bytes.fromhex(stored.checksum), targets)
        return stored.parse_part([row["operation"] for row in rows], [row["coverage"] for row in rows])

    async def read_part(
        self, binding_id: int, run_id: str, operations: Sequence[str], coverage: Sequence[str]
    ) -> PlanArtifact:
        """Return the part of a run's plan that consists of some of its stored lines, each in the order of its file.

        Raises:
            StoreError: The plan has not been stored.
        """
        stored = await self.get_artifact(binding_id, run_id)
        if stored is None:
            raise _not_stored_error(run_id)
        return await asyncio.to_thread(stored.parse_part, operations, coverage)

    async def store_detail(self, data: bytes) -> str:
        """Store an event's detail, and return its SHA-256 in hex. The event itself contains only this digest."""
        digest: bytes = await self._session.fetch_value("store_detail", data)
        return digest.hex()


def _not_stored_error(plan: str) -> StoreError:
    return StoreError(
        f"Plan {plan} is not stored in the ledger.",
        next_action="read the plan's files in its run directory instead",
    )
