"""Background information that a review shows alongside a plan.

``PlanOrigin`` describes the plan's inputs, such as the configuration file. ``ReviewContext`` holds information from the
ledger, such as whether the plan has been committed or approved.
"""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.core.errors import Finding
from ledger.core.text import sanitize_message
from ledger.lifecycle.approvals import Approval
from ledger.plan.describe import SENSITIVE, escape_name, looks_secret
from ledger.plan.report import DeleteCause, EndpointRows, Problem, SelectedObject


@dataclass(frozen=True, slots=True)
class ReviewContext:
    """The ledger's view of a plan. All fields are empty if no ledger is available.

    Attributes:
        stale: The changes in the ledger since planning that would make the writer refuse the plan.
        position: The position of the destination's last event.
        committed: Whether the run has been committed.
        approval: The run's request for approval, if it has one.
        rejected: The targets of the changes whose rejection still holds.
        outdated: A warning that the source may no longer ask for the waiting changes.
        successor: The run that replaced this run, if the request was superseded.
        other_destination: Where the committed run writes, if the plan names another destination or none.
    """

    stale: Sequence[Finding] = ()
    committed: bool = False
    approval: Approval | None = None
    rejected: Set[str] = frozenset()
    outdated: str | None = None
    position: int | None = None
    successor: str | None = None
    other_destination: DestinationBinding | None = None

    @property
    def waivers(self) -> list[str]:
        """A sentence for each check that an approval of the run would waive."""
        return self.approval.waivers if self.approval else []


NO_LEDGER = ReviewContext()


@dataclass(frozen=True, slots=True)
class PlanOrigin:
    """The inputs of a plan as recorded in ``run.json``, which the plan checksum does not cover.

    All fields are empty for a plan written by another tool.

    Attributes:
        configuration: The path of the configuration file.
        document: The path of the document instead, or ``-`` for standard input.
        source: The name of the source.
        location: The directory or URL that the source read from.
        overrides: Source settings given on the command line.
        rows: Row counts by endpoint, in reading order.
        warnings: Warnings raised during planning.
        problems: What the plan cannot apply, by root cause.
        reverts: The id of the run that the plan undoes.
        prune: ``created`` or ``adopted``, if planning again takes an option to prune such objects.
        only: The kinds and objects to which the plan was narrowed.
        selected: The result for each of those objects.
        unmatched_rows: The names of the rows of ``update_only`` entries that have no object.
        delete_causes: Why a sync asks for the plan's deletes.
        destination_read: Whether the destination was read in full or incrementally, in words.
        source_read: The same for the source, if it has a change log.
    """

    configuration: str | None = None
    location: str | None = None
    overrides: Mapping[str, str] = field(default_factory=dict)
    rows: Mapping[str, EndpointRows] = field(default_factory=dict)
    warnings: Sequence[str] = ()
    problems: Sequence[Problem] = ()
    document: str | None = None
    source: str = ""
    reverts: str | None = None
    prune: str | None = None
    only: Sequence[str] = ()
    selected: Sequence[SelectedObject] = ()
    unmatched_rows: Sequence[str] = ()
    delete_causes: Sequence[DeleteCause] = ()
    destination_read: str | None = None
    source_read: str | None = None

    @property
    def config_file(self) -> Path | None:
        """The configuration file, if one is recorded."""
        return Path(self.configuration) if self.configuration else None

    @property
    def is_standalone(self) -> bool:
        """Whether the plan was made without a configuration file, for a destination that its user chose."""
        return bool(self.document or self.reverts) and not self.configuration

    def format_header(self, *, verbose: bool) -> dict[str, str]:
        """Return the rows of the review header, by label. ``verbose`` adds the file and how each side was read."""
        read = {"extract": sanitize_message(self.destination_read)} if verbose and self.destination_read else {}
        if self.document is not None:
            return {"document": "standard input" if self.document == "-" else escape_name(self.document)} | read
        if self.configuration is None:
            return {"file": "not recorded (no run.json)"}
        header = {"file": escape_name(self.configuration)} if verbose else {}
        if self.location is not None:
            header["read from"] = sanitize_message(self.location)
        if verbose and self.source_read is not None:
            header["source read"] = sanitize_message(self.source_read)
        if self.overrides:
            header["overrides"] = ", ".join(f"{name}={value}" for name, value in self.mask_overrides().items())
        return header | read

    def to_dict(self) -> dict[str, Any]:
        """Return the origin as plain JSON values."""
        return {
            "configuration": self.configuration or self.document,
            "location": None if self.location is None else sanitize_message(self.location),
            "source_settings": self.mask_overrides(),
            "source_rows": {
                name: {"read": count.read, "left_out": count.left_out} for name, count in self.rows.items()
            },
            **({"selected": [item.model_dump() for item in self.selected]} if self.selected else {}),
            **({"unmatched_rows": list(map(sanitize_message, self.unmatched_rows))} if self.unmatched_rows else {}),
            "warnings": [sanitize_message(warning) for warning in self.warnings],
        }

    def mask_overrides(self) -> dict[str, str]:
        """Return the overrides with secrets masked, because ``run.json`` is untrusted (G12)."""
        return {
            escape_name(name): SENSITIVE if looks_secret(name, value) else sanitize_message(value)
            for name, value in self.overrides.items()
        }
