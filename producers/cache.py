"""Provide the file storage and the expiry rules for the source cache and the destination cache (ADR 0034).

A cache lets a sync read only the objects that have changed since the previous read. A sync reads everything again if
the cache is missing, unreadable or expired.
"""

import gzip
import zlib
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import ClassVar, Literal, Self

from pydantic import AwareDatetime, BaseModel

from ledger.plan.files import write_durably

ReadMode = Literal["full", "incremental"]

MAX_AGE = timedelta(days=1)


class FullReadRequiredError(Exception):
    """An incremental read does not suffice."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


@dataclass(frozen=True, slots=True)
class CachePolicy:
    """Where the caches of a sync are, and when to read in full.

    Attributes:
        full_resync_every: The number of incremental reads between two full reads. Zero means no limit.
        full_reason: The reason to force a full read, if any. A forced read still fills the caches.
    """

    directory: Path
    now: datetime
    full_resync_every: int
    full_reason: str | None = None


class CacheFile(BaseModel):
    """Base class for the data that a read saves for the next read.

    Attributes:
        incremental_reads: The number of reads since the last full read.
    """

    FILE_NAME: ClassVar[str]

    full_read_at: AwareDatetime
    incremental_reads: int = 0

    @classmethod
    def load(cls, policy: CachePolicy) -> Self:
        """Return the saved cache.

        Raises:
            FullReadRequiredError: There is no usable cache, or the policy does not allow its use.
        """
        if policy.full_reason:
            raise FullReadRequiredError(policy.full_reason)
        try:
            cache = cls.model_validate_json(gzip.decompress((policy.directory / cls.FILE_NAME).read_bytes()))
        except FileNotFoundError:
            raise FullReadRequiredError("no cache yet") from None
        except OSError, EOFError, ValueError, zlib.error:  # This includes a file in another version's format.
            raise FullReadRequiredError("the cache is unreadable") from None
        is_from_future = cache.full_read_at - policy.now >= MAX_AGE  # The clock has been set back.
        if policy.now >= cache.get_expiry(policy) or is_from_future:
            raise FullReadRequiredError("periodic")
        return cache

    def get_expiry(self, policy: CachePolicy) -> datetime:
        """Return the time from which the next read must be a full one."""
        is_used_up = 0 < policy.full_resync_every <= self.incremental_reads
        return policy.now if is_used_up else self.full_read_at + MAX_AGE

    def continue_from(self, previous: CacheFile) -> None:
        """Count this read as an incremental one that builds on ``previous``."""
        self.full_read_at = previous.full_read_at
        self.incremental_reads = previous.incremental_reads + 1

    def save(self, policy: CachePolicy) -> None:
        """Replace the file atomically, or raise ``ApplyLedgerError``."""
        content = gzip.compress(self.model_dump_json().encode(), compresslevel=1)
        write_durably(policy.directory / self.FILE_NAME, content)
