"""Settings of scheduled syncs."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Self
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError
from pydantic import BaseModel, ConfigDict, Field, field_validator, model_validator

from ledger.events.commit import SourceName

_ALIASES = {"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@weekly": "0 0 * * 0", "@monthly": "0 0 1 * *"}


class SyncSettings(BaseModel):
    """A ``[[sync]]`` entry of the settings file. ``timeout`` is in seconds."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    name: SourceName
    config_file: Path | None = None
    document: Path | None = None
    schedule: str
    timezone: ZoneInfo | None = None
    url: str | None = None
    branch: str | None = None
    prune: bool = False
    approve_deletes: bool = True
    continue_on_error: bool = False
    timeout: float = Field(default=3600.0, gt=0, allow_inf_nan=False)

    @field_validator("schedule")
    @classmethod
    def _validate_schedule(cls, schedule: str) -> str:
        schedule = _ALIASES.get(schedule, schedule)
        try:
            next(CronSim(schedule, datetime.now(UTC)))
        except (CronSimError, StopIteration) as exc:
            problem = str(exc).lower() or "it never matches"
            raise ValueError(f"{schedule!r} is not a cron expression like '*/5 * * * *' ({problem})") from None
        return schedule

    @model_validator(mode="after")
    def _validate_input(self) -> Self:
        if (self.config_file is None) == (self.document is None):
            raise ValueError(f"sync '{self.name}' needs either config_file or document")
        for key in ("prune", "continue_on_error") if self.document else ("url",):
            if getattr(self, key):
                raise ValueError(f"{key} does not apply to a {'document' if self.document else 'config_file'}")
        return self

    def resolve_paths(self, folder: Path) -> Self:
        """Return a copy whose relative paths start at ``folder``."""
        paths = {key: folder / value.expanduser() for key, value in self if isinstance(value, Path)}
        return self.model_copy(update=paths)

    def get_next_pass(self, now: datetime) -> datetime:
        """Return the first scheduled time after ``now``."""
        return next(CronSim(self.schedule, now.astimezone(self.timezone or UTC))).astimezone(UTC)
