"""Queries for the write history of objects, based on stored plans and outcomes."""

from __future__ import annotations

import json
import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import count

from ledger.events.catalog import PolicyChanged
from ledger.events.policy import Precedence
from ledger.plan.canonical import canonical_json_text
from ledger.plan.manifest import PlanManifest, SourceRevision, decode_manifest, parse_manifest
from ledger.store.database import Session, build_record

_SEARCH_SCAN_LIMIT = 200_000
"""The number of plan lines that a search reads, starting with the newest plan."""


@dataclass(frozen=True, slots=True)
class ObjectOutcome:
    """An outcome event with its plan line and its run's commit."""

    position: int
    event_id: uuid.UUID
    kind: str
    recorded_at: datetime
    run_id: str
    operation_id: str
    ordinal: int
    attempt: int
    writer_epoch: int | None
    body: bytes
    plan_checksum: str
    line: bytes
    commit: bytes


@dataclass(frozen=True, slots=True)
class RecentOutcome:
    """A summary of an outcome event with its plan line."""

    position: int
    kind: str
    recorded_at: datetime
    run_id: str
    object_key: bytes
    line: bytes
    body: bytes


@dataclass(frozen=True, slots=True)
class Resumption:
    """A ``run.started`` or ``run.resumed`` event. After a resume command, ``body`` has the actor and reason."""

    position: int
    recorded_at: datetime
    body: bytes


class ObjectHistoryQueries:
    """The object history methods of ``Ledger``."""

    _session: Session

    async def has_other_sources(self, binding_id: int, source: str) -> bool:
        """Return whether any source but ``source`` can have claims."""
        return bool(await self._session.fetch_value("has_other_sources", binding_id, source))

    async def get_last_policy(self, binding_id: int) -> tuple[int, PolicyChanged]:
        """Return the position and body of the last ``policy.changed``, or 0 and the defaults."""
        row = await self._session.fetch_one("last_policy", binding_id)
        if row is None:
            return 0, PolicyChanged(precedence=Precedence())
        return row["position"], PolicyChanged.model_validate_json(row["body"])

    async def get_source_revision(
        self, binding_id: int, source: str, *, without_run: str | None = None
    ) -> SourceRevision:
        """Return how far a source has got, optionally leaving out the effects of one run."""
        row = await self._session.fetch_one("source_revision", binding_id, source, without_run)
        return SourceRevision(**row)

    async def get_last_applied_manifest(self, binding_id: int, source: str) -> bytes | None:
        """Return the raw manifest of the source's last fully applied run, or None."""
        manifest: bytes | None = await self._session.fetch_value("last_applied_manifest", binding_id, source, 0)
        return manifest

    async def get_baseline_manifest(self, binding_id: int, source: str) -> bytes | None:
        """Return the raw manifest of the last applied run that read the source and has not been reverted.

        If all of them have been reverted, return that of the first. A revert that was itself reverted does not count.
        """
        baseline: bytes | None = None
        reverted: set[str] = set()
        for offset in count():
            raw = await self._session.fetch_value("last_applied_manifest", binding_id, source, offset)
            if raw is None:
                break
            manifest = json.loads(raw)
            is_reverted = manifest["run_id"] in reverted
            if "reverts" not in manifest:
                baseline = raw
                if not is_reverted:
                    break
            elif not is_reverted:
                reverted.add(manifest["reverts"])
        return baseline

    async def list_manifests(self, binding_id: int, source: str) -> list[PlanManifest]:
        """Return the manifests of a source's started runs, finished or not, newest first."""
        rows = await self._session.fetch_all("started_manifests", binding_id, source)
        return [parse_manifest(decode_manifest(row["manifest"])) for row in rows]

    async def list_node_keys(self, binding_id: int, node_id: str) -> list[bytes]:
        """Return the object keys of the creates and updates of a node."""
        return [row["object_key"] for row in await self._session.fetch_all("node_keys", binding_id, node_id)]

    async def list_object_outcomes(self, binding_id: int, object_key: bytes) -> list[ObjectOutcome]:
        """Return the outcomes of all operations with an object key, oldest first."""
        rows = await self._session.fetch_all("object_history", binding_id, object_key)
        return [
            build_record(
                ObjectOutcome,
                row,
                body=row["body"].encode(),
                plan_checksum=row["plan_checksum"].hex(),
                line=row["line"].encode(),
                commit=row["commit_body"].encode(),
            )
            for row in rows
        ]

    async def list_recent_outcomes(self, binding_id: int, *, scan_limit: int) -> list[RecentOutcome]:
        """Return the outcomes in the last ``scan_limit`` events of a binding, newest first."""
        rows = await self._session.fetch_all("recent_outcomes", binding_id, scan_limit)
        return [build_record(RecentOutcome, row, line=row["line"].encode(), body=row["body"].encode()) for row in rows]

    async def list_resumptions(self, binding_id: int, run_id: str) -> list[Resumption]:
        """Return the start and resume events of a run, oldest first."""
        rows = await self._session.fetch_all("resumptions", binding_id, run_id)
        return [Resumption(row["position"], row["recorded_at"], row["body"].encode()) for row in rows]

    async def list_known_kinds(self, binding_id: int, *, scan_limit: int) -> list[str]:
        """Return the sorted object kinds in up to ``scan_limit`` lines of the newest plans."""
        return [row["kind"] for row in await self._session.fetch_all("known_kinds", binding_id, scan_limit)]

    async def search_plan_lines(
        self, binding_id: int, kind: str | None, *, limit: int, containing: Sequence[str] = ()
    ) -> list[bytes]:
        """Return up to ``limit`` lines of recent plans that match ``kind`` and every text in ``containing``."""
        texts = [canonical_json_text(text)[1:-1] for text in containing]
        if kind is not None:
            texts.append(f'"kind":{canonical_json_text(kind)}')
        return [
            row["line"].encode()
            for row in await self._session.fetch_all("search_plan_lines", binding_id, texts, limit, _SEARCH_SCAN_LIMIT)
        ]
