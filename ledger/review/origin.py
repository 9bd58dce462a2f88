"""The inputs of a plan as recorded in ``run.json``, which the plan checksum does not cover."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from rich.text import Text

from ledger.core.text import sanitize_message
from ledger.plan.describe import SENSITIVE, SecretFields, format_name
from ledger.plan.saved import Resource
from ledger.review.page import Page


@dataclass(frozen=True, slots=True)
class EndpointCount:
    """The number of rows read from an endpoint, and the number excluded by filters."""

    read: int
    left_out: int


@dataclass(frozen=True, slots=True)
class PlanOrigin:
    """The inputs of a plan. All fields are empty for a plan written by another tool.

    Attributes:
        configuration: The path of the configuration file.
        document: The path of the document instead, or ``-`` for standard input.
        source: The name of the source.
        location: The directory or URL that the source read from.
        overrides: Source settings given on the command line.
        rows: Row counts by endpoint, in reading order.
        warnings: Warnings raised during planning.
        reverts: The id of the run that the plan undoes.
        prune: ``created`` or ``adopted``, if the plan was asked to prune such objects.
        destination_read: Whether the destination was read in full or incrementally, in words.
    """

    configuration: str | None = None
    location: str | None = None
    overrides: Mapping[str, str] = field(default_factory=dict)
    rows: Mapping[str, EndpointCount] = field(default_factory=dict)
    warnings: Sequence[str] = ()
    document: str | None = None
    source: str = ""
    reverts: str | None = None
    prune: str | None = None
    destination_read: str | None = None

    @property
    def config_file(self) -> Path | None:
        """The configuration file, if one is recorded."""
        return Path(self.configuration) if self.configuration else None

    @property
    def is_standalone(self) -> bool:
        """Whether the plan was made without a configuration file, for a destination that its user chose."""
        return bool(self.document or self.reverts) and not self.configuration

    def format_header(self) -> dict[str, str]:
        """Return the rows of the review header, by label."""
        read = {"extract": sanitize_message(self.destination_read)} if self.destination_read else {}
        if self.document is not None:
            return {"document": "standard input" if self.document == "-" else format_name(self.document)} | read
        if self.configuration is None:
            return {"file": "not recorded (no run.json)"}
        header = {"file": format_name(self.configuration)}
        if self.location is not None:
            header["read from"] = sanitize_message(self.location)
        if self.overrides:
            header["overrides"] = ", ".join(f"{name}={value}" for name, value in self._mask_overrides().items())
        return header | read

    def record(self) -> dict[str, Any]:
        """Return the origin as plain JSON values."""
        return {
            "configuration": self.configuration or self.document,
            "location": None if self.location is None else sanitize_message(self.location),
            "source_settings": self._mask_overrides(),
            "source_rows": {
                name: {"read": count.read, "left_out": count.left_out} for name, count in self.rows.items()
            },
            "warnings": [sanitize_message(warning) for warning in self.warnings],
        }

    def _mask_overrides(self) -> dict[str, str]:
        """Return the overrides with secrets masked, because ``run.json`` is untrusted (G12)."""
        secrets = SecretFields()
        return {
            format_name(name): SENSITIVE if secrets.is_secret("", name) else sanitize_message(value)
            for name, value in self.overrides.items()
        }


def print_warnings(page: Page, origin: PlanOrigin | None) -> None:
    """Print the warnings raised during planning."""
    warnings = origin.warnings if origin is not None else ()
    if not warnings:
        return
    page.add_line(Text(f"Warnings from planning ({len(warnings):,})", style="bold yellow"))
    for warning in warnings:
        page.add_line(Text(f"* {sanitize_message(warning)}"), 2)
    page.add_blank()


def print_filtered_rows(page: Page, origin: PlanOrigin | None, resources: Sequence[Resource], kind: str | None) -> None:
    """Print the number of filtered source rows per endpoint, optionally only for the endpoints of ``kind``."""
    counts = {name: count for name, count in (origin.rows if origin is not None else {}).items() if count.left_out}
    if kind is not None:
        endpoints = {
            item.line.entry.name for item in resources if item.line is not None and item.line.entry is not None
        }
        counts = {name: count for name, count in counts.items() if name in endpoints}
    if not counts:
        return
    total = sum(count.left_out for count in counts.values())
    page.add_line(Text(f"Source rows excluded by filters ({total:,})", style="bold"))
    for name, count in counts.items():
        page.add_line(Text(f"{count.left_out:,} of {count.read:,} rows of {format_name(name)}"), 2)
    page.add_blank()
