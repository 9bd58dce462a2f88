"""The ``[[notification]]`` tables of the settings file."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, Literal, get_args

from pydantic import BaseModel, ConfigDict, Field, model_validator

from ledger.settings.secret_files import read_secret_file

Subject = Literal["approval_needed", "run_failed", "new_conflict", "sync_failing"]


class NotificationSettings(BaseModel):
    """One receiver of notifications. Its URL contains credentials, so the settings only say where to find it."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    name: str = Field(pattern=r"^[A-Za-z0-9_.-]{1,64}$")
    url_env: str = "APPRISE_URL"
    url_file: Path | None = None
    subjects: tuple[Subject, ...] = get_args(Subject)

    @model_validator(mode="before")
    @classmethod
    def _validate_url_source(cls, table: Any) -> Any:
        if "://" in str(table):
            raise ValueError("the URL is a secret, so set url_env or url_file to the variable or file that holds it")
        if isinstance(table, dict) and table.keys() >= {"url_env", "url_file"}:
            raise ValueError("set url_env or url_file, not both")
        return table

    def read_url(self) -> str:
        """Return the Apprise URL, or "" if it is unset. Raise ``ConfigurationError`` if its file is unreadable."""
        return read_secret_file("url_file", self.url_file) if self.url_file else os.getenv(self.url_env, "").strip()
