"""The ``[[notification]]`` tables of the settings file."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Literal, Self, get_args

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

    @model_validator(mode="after")
    def _validate_url_source(self) -> Self:
        if {"url_env", "url_file"} <= self.model_fields_set:
            raise ValueError("set url_env or url_file, not both")
        if ":/" in str(self.url_file or self.url_env):
            raise ValueError("name the variable or file that holds the URL, not the URL itself")
        return self

    def read_url(self) -> str:
        """Return the Apprise URL, or "" if it is unset. Raise ``ConfigurationError`` if its file is unreadable."""
        return read_secret_file("url_file", self.url_file) if self.url_file else os.getenv(self.url_env, "").strip()
