"""The result of a verification, by level."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from ledger.audit.model.errors import LedgerTamperedError
from ledger.core.errors import Finding
from ledger.events.chain import BreakKind

MAX_FINDINGS = 200
"""Number of findings listed per level. Further findings are only counted."""

COMPARE_WITH_BACKUP = "stop the writers of this binding and compare with a backup or a published checkpoint"
COMPARE_WITH_EXPORT = "find the first event that differs from another copy: `apply-ledger verify --against EXPORT`"
"""The next action for a checkpoint mismatch, which does not identify the modified event."""

CHAIN_BREAK_MESSAGES: Mapping[str, str] = {
    BreakKind.GAP: "One or more events are missing before event {position:,}.",
    BreakKind.ORDER: "Event {position:,} is duplicated or out of order.",
    BreakKind.LINK: "Event {position:,} does not link to the hash of the previous event.",
    BreakKind.HASH: "The content of event {position:,} does not match its hash.",
    BreakKind.BINDING: "Event {position:,} belongs to a different binding.",
}


class Level(StrEnum):
    """A group of related checks."""

    POSITIONS = "positions"
    CHAIN = "chain"
    HEAD = "head"
    CATALOGUE = "catalogue"
    PLANS = "plans"
    OUTCOMES = "outcomes"
    APPROVALS = "approvals"
    COMMANDS = "commands"
    GUARDS = "guards"
    CHECKPOINTS = "checkpoints"
    PROJECTIONS = "projections"
    OWNERSHIP = "ownership"
    FILES = "files"
    TABLES = "tables"


EXPORT_LEVELS = frozenset({Level.FILES, Level.TABLES})
"""Levels that apply only to exports."""


LEVEL_DESCRIPTIONS: Mapping[Level, str] = {
    Level.POSITIONS: "every position from 1 to the head occurs exactly once, in order",
    Level.CHAIN: "each event's hash covers its fields and the hash of the previous event",
    Level.HEAD: "the binding's head matches the last event, and its epoch matches the last lease claim",
    Level.CATALOGUE: "each event has a known kind and version, has a valid canonical body, and is consistent with"
    " earlier events",
    Level.PLANS: "each stored plan is sealed and matches its checksum, digests, commit and index columns",
    Level.OUTCOMES: "outcomes follow the plan's operations in order, with no gaps or duplicates",
    Level.APPROVALS: "each run that needed an approval started only after another person approved its checksum",
    Level.COMMANDS: "the inbox contains every command that the log refers to, in the state that the log implies",
    Level.GUARDS: "the database's triggers, unique keys and functions are enabled and match the migrations",
    Level.CHECKPOINTS: "the log matches each checkpoint that was stored outside this database",
    Level.PROJECTIONS: "each stored projection equals one rebuilt from the events",
    Level.OWNERSHIP: "the stored ownership equals one rebuilt from the events and plans",
    Level.FILES: "every file belongs to the export and has the size and digest listed in the manifest",
    Level.TABLES: "the query tables and the manifest match the events and plans, row for row",
}

LEVEL_UNITS: Mapping[Level, str] = {
    Level.POSITIONS: "events",
    Level.CHAIN: "events",
    Level.HEAD: "heads",
    Level.CATALOGUE: "events",
    Level.PLANS: "plans",
    Level.OUTCOMES: "outcomes",
    Level.APPROVALS: "runs",
    Level.COMMANDS: "commands",
    Level.GUARDS: "databases",
    Level.CHECKPOINTS: "checkpoints",
    Level.PROJECTIONS: "documents",
    Level.OWNERSHIP: "documents",
    Level.FILES: "files",
    Level.TABLES: "rows",
}
"""The unit of each level's ``checked`` count."""


class Status(StrEnum):
    """The result of one level."""

    PASSED = "held"
    FAILED = "failed"
    NOT_CHECKED = "not checked"
    EMPTY = "nothing there"


@dataclass(frozen=True, slots=True, order=True)
class Break:
    """The location of a failed check.

    Attributes:
        position: The event at which the check failed.
        kind: The name of the finding.
        level: The level that reported it.
        after: None if the event itself is wrong. For a checkpoint mismatch, the position of the last matching
            checkpoint (0 if none): the change is after it, and at or before ``position``.
    """

    position: int
    kind: str
    level: Level
    after: int | None = field(default=None, compare=False)

    @property
    def location(self) -> str:
        """The location, formatted for display."""
        if self.after is None:
            return f"event {self.position:,}"
        earlier = f"the checkpoint at event {self.after:,} still matches" if self.after else "no earlier one matches"
        return f"at or before event {self.position:,}, where a checkpoint does not match ({earlier})"


@dataclass(slots=True)
class LevelReport:
    """The results of one level, which counts as not checked until :meth:`finish` is called.

    Attributes:
        checked: The number of items checked.
        findings: The first :data:`MAX_FINDINGS` findings.
        total: The number of all findings.
        unchecked: What was skipped, and why.
        notes: Additional information, such as the range that a checkpoint covers.
        first: The earliest break among the findings that have a position.
    """

    level: Level
    checked: int = 0
    findings: list[Finding] = field(default_factory=list)
    total: int = 0
    unchecked: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    first: Break | None = None
    _finished: bool = False
    _unlisted_skips: int = 0

    @property
    def status(self) -> Status:
        """The level's result. It passes only if it finished and checked at least one item."""
        if self.total:
            return Status.FAILED
        if self._finished and self.checked:
            return Status.PASSED
        return Status.NOT_CHECKED if self.unchecked or not self._finished else Status.EMPTY

    def finish(self) -> None:
        """Mark the level as completely checked, apart from the items in ``unchecked``."""
        self._finished = True
        if self._unlisted_skips:
            self.unchecked.append(f"and {self._unlisted_skips:,} more")

    def skip(self, description: str) -> None:
        """Record a skipped item. Items beyond :data:`MAX_FINDINGS` are only counted."""
        if len(self.unchecked) < MAX_FINDINGS:
            self.unchecked.append(description)
        else:
            self._unlisted_skips += 1

    def add(
        self,
        name: str,
        message: str,
        *,
        checked: str,
        expected: str,
        found: str,
        position: int | None = None,
        after: int | None = None,
        next_action: str = COMPARE_WITH_BACKUP,
    ) -> None:
        """Record a finding. See :class:`Break` for ``position`` and ``after``."""
        self.total += 1
        if position is not None and (self.first is None or position < self.first.position):
            self.first = Break(position, name, self.level, after)
        if len(self.findings) < MAX_FINDINGS:
            self.findings.append(
                Finding(
                    code=name, message=message, checked=checked, expected=expected, found=found, next_action=next_action
                )
            )


@dataclass(frozen=True, slots=True)
class VerifyReport:
    """The result of verifying one binding.

    Attributes:
        head_position: The binding's head when verification started.
        events: The number of events read.
        levels: One report per level, in order.
        covered_to: The last position covered by a trusted checkpoint that matches the log, if any.
    """

    url: str
    branch: str
    head_position: int
    head_hash: bytes
    events: int
    levels: tuple[LevelReport, ...]
    covered_to: int | None = None

    @property
    def is_intact(self) -> bool:
        """Whether no level failed."""
        return all(level.status is not Status.FAILED for level in self.levels)

    @property
    def first_break(self) -> Break | None:
        """The earliest break, or None if no finding has a position."""
        return min((level.first for level in self.levels if level.first is not None), default=None)

    @property
    def findings_total(self) -> int:
        """The number of findings, including those that are not listed."""
        return sum(level.total for level in self.levels)

    @property
    def findings(self) -> tuple[Finding, ...]:
        """The listed findings of all levels."""
        return tuple(finding for level in self.levels for finding in level.findings)

    def get_level(self, level: Level) -> LevelReport:
        """Return the report of one level."""
        return next(report for report in self.levels if report.level is level)

    def require_intact(self) -> None:
        """Raise :class:`LedgerTamperedError` with all findings if any level failed."""
        if not self.is_intact:
            raise LedgerTamperedError(
                f"The ledger of {self.url} [{self.branch}] failed verification.",
                checked=f"the ledger of {self.url} [{self.branch}]",
                findings=self.findings,
                next_action=COMPARE_WITH_BACKUP,
            )

    def to_dict(self) -> dict[str, Any]:
        """Return the report as a JSON object."""
        return {
            "url": self.url,
            "branch": self.branch,
            "holds": self.is_intact,
            "head_position": self.head_position,
            "head_hash": self.head_hash.hex(),
            "events": self.events,
            "covered_to": self.covered_to,
            "first_break": None
            if (first := self.first_break) is None
            else {
                "position": first.position,
                "kind": first.kind,
                "level": str(first.level),
                "after": first.after,
            },
            "levels": [
                {
                    "level": str(level.level),
                    "description": LEVEL_DESCRIPTIONS[level.level],
                    "status": str(level.status),
                    "checked": level.checked,
                    "findings": [finding.model_dump(mode="json") for finding in level.findings],
                    "findings_total": level.total,
                    "unchecked": level.unchecked,
                    "notes": level.notes,
                }
                for level in self.levels
            ],
        }
