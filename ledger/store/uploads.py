"""Store uploaded plan files in the database until the writer no longer needs them.

Each upload is stored together with the plan's commit (the request to apply the plan), which identifies the uploader.
"""

import asyncio
import hashlib
import io
import zlib
from collections.abc import Mapping
from datetime import datetime
from typing import NamedTuple

from ledger.core.principal import ProofFields
from ledger.database.connections import Session
from ledger.database.plans import StoredArtifact
from ledger.events.commit import PlanCommit
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.coverage import is_changed
from ledger.plan.files import COVERAGE_FILE
from ledger.store.inbox import parse_commit


class ExpiredUpload(NamedTuple):
    """An upload that can be removed."""

    id: int
    uploaded_at: datetime


class UploadQueries:
    """The files of uploaded plans, each by its path in the run directory."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def store(self, commit: PlanCommit, files: Mapping[str, bytes], *, sent: PlanCommit) -> None:
        """Store the files of a commit. Retrying is safe.

        Args:
            commit: The commit with its uploader's identity.
            files: The plan and its source snapshots.
            sent: The commit as its uploader may publish it.
        """
        contents = await asyncio.to_thread(lambda: [zlib.compress(data, level=1) for data in files.values()])
        body = commit.canonical_bytes().decode()
        await self._session.fetch_value(
            "store_upload",
            digest=_hash_commit(sent),
            token_id=commit.via,
            body=body,
            paths=list(files),
            contents=contents,
        )

    async def has_files(self, commit: PlanCommit) -> bool:
        """Return whether the database has the files of a commit."""
        return bool(await self._session.fetch_value("has_uploaded_files", bytes.fromhex(commit.artifact_digest)))

    async def read_files(self, commit: PlanCommit) -> dict[str, bytes]:
        """Return the files of a commit, or none if the database does not have them."""
        row = await self._session.fetch_optional("uploaded_files", bytes.fromhex(commit.artifact_digest))
        if row is None:
            return {}
        contents = await asyncio.to_thread(lambda: [zlib.decompress(data) for data in row["contents"]])
        return dict(zip(row["paths"], contents, strict=True))

    async def read_coverage(self, stored: StoredArtifact) -> list[bytes] | None:
        """Return all changed coverage lines from a plan's upload.

        Return None if the ledger already stores all these lines, or if the upload has been removed.
        """
        recorded = stored.coverage
        if recorded is None or not recorded.unstored:
            return None
        compressed = await self._session.fetch_value("uploaded_file", bytes.fromhex(stored.digest), COVERAGE_FILE)
        if compressed is None:
            return None
        return await asyncio.to_thread(_unpack_changed_lines, compressed, recorded.digest)

    async def find_commit(self, published: PlanCommit) -> PlanCommit | None:
        """Return a published commit with the identity of its uploader, or None if no valid token has uploaded it."""
        body = await self._session.fetch_value("uploaded_commit", _hash_commit(published))
        return None if body is None else parse_commit(body, published.run_id)

    async def names_upload(self, commit: PlanCommit) -> bool:
        """Return whether a commit has the digest or the run ID of an upload whose uploader is proven."""
        digest = bytes.fromhex(commit.artifact_digest)
        return bool(await self._session.fetch_value("names_upload", digest, commit.run_id))

    async def count_uncommitted(self, commit: PlanCommit) -> int:
        """Return how many other uploads of a commit's token have no commit in the inbox."""
        digest = bytes.fromhex(commit.artifact_digest)
        return int(await self._session.fetch_value("count_uncommitted_uploads", commit.via, digest))

    async def list_expired(self, retention_days: float) -> list[ExpiredUpload]:
        """Return the uploads of finished runs, and the old ones that were abandoned or never committed."""
        return [ExpiredUpload(**row) for row in await self._session.fetch_all("expired_uploads", retention_days)]

    async def remove(self, upload: ExpiredUpload) -> None:
        """Remove an upload from the database, unless it has been repeated since it was listed."""
        await self._session.fetch_value("remove_upload", upload.id, upload.uploaded_at)


def _unpack_changed_lines(compressed: bytes, digest: str) -> list[bytes] | None:
    data = zlib.decompress(compressed)
    if hashlib.sha256(data).hexdigest() != digest:  # It is not the file that the writer has verified.
        return None
    return [line for line in io.BytesIO(data) if is_changed(line)]


def _hash_commit(commit: PlanCommit) -> bytes:
    # The receiver of a commit sets these fields, whatever its sender has put there.
    content = commit.model_dump(mode="json", exclude={"authenticated", "triggered_by", *ProofFields.model_fields})
    return hashlib.sha256(canonical_json_bytes(content)).digest()
