"""Finds the run that the user names: ``<sync-name>/<run-id>``, or a whole run id if only one sync has it."""

from __future__ import annotations

import shlex
from collections.abc import Collection
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, ConfigurationError, UsageError
from ledger.core.text import escape_text, with_close_match
from ledger.plan.format.layout import PLAN_DIRECTORY, require_run_id
from ledger.plan.storage.files import unreadable_error

if TYPE_CHECKING:
    from ledger.store.ledger import ApiLedger, BindingRow

UrlOption = Annotated[str | None, typer.Option("--url", help="Only the binding with this url.")]
BranchOption = Annotated[str | None, typer.Option("--branch", help="Only the binding with this branch.")]


def normalised_url(url: str) -> str:
    """A url in the one spelling under which bindings are kept.

    Raises:
        UsageError: it is none.
    """
    try:
        return DestinationBinding(url=url, branch="main").normalised().url
    except ConfigurationError as exc:
        raise UsageError(
            checked="--url", expected=exc.expected, found=exc.found, next_action="name it in full"
        ) from exc


async def chosen_bindings(
    ledger: ApiLedger, url: str | None, branch: str | None, run_id: str | None = None
) -> list[BindingRow]:
    """The bindings that were asked for: one by its run, or all that match url and branch.

    Raises:
        UsageError: url or branch match none.
        RunNotFoundError: the run was never committed here.
    """
    if run_id is not None:
        return [await binding_of_run(ledger, run_id)]
    rows = await ledger.list_bindings()
    wanted = None if url is None else normalised_url(url)
    chosen = [row for row in rows if wanted in (None, row.url) and branch in (None, row.branch)]
    if not chosen and (url is not None or branch is not None):
        raise UsageError(
            checked="--url and --branch",
            expected=_listed(rows) or "a binding of this ledger; it has none yet",
            found=f"{url or 'any url'} [{branch or 'any branch'}]",
            next_action="apply-ledger runs lists what was committed where",
        )
    return chosen


async def one_binding(ledger: ApiLedger, url: str | None, branch: str | None, run_id: str | None = None) -> BindingRow:
    """The one binding that was asked for.

    Raises:
        UsageError: url and branch match none or several.
        RunNotFoundError: the run was never committed here.
    """
    rows = await chosen_bindings(ledger, url, branch, run_id)
    if len(rows) == 1:
        return rows[0]
    raise UsageError(
        checked="which destination is meant",
        expected="one binding",
        found=_listed(rows) or "none in this ledger",
        next_action="name it with --url and --branch"
        if rows
        else "commit a plan first; `apply-ledger runs` lists them",
    )


def _listed(rows: list[BindingRow]) -> str:
    return ", ".join(str(row.binding) for row in rows)


if TYPE_CHECKING:
    from ledger.store.ledger import ApiLedger, BindingRow

NEWEST = 5
"""Saved plans that a refusal names."""
LOOKED_AT = 1000
"""Committed runs among which the one that was meant is looked for."""


class RunNotFoundError(ApplyLedgerError):
    """No run, or several, have the name that was given."""


def run_id_of(name: str) -> str:
    """The run id in ``<sync-name>/<run-id>`` or ``<run-id>``."""
    return require_run_id(name.rsplit("/", 1)[-1])


def find_run_directory(root: Path, name: str) -> Path:
    """The run directory below ``root``; nothing outside of it is ever looked at.

    Raises:
        RunNotFoundError: none, or a bare run id that several syncs have.
        PlanArtifactUnreadableError: the folders of the runs must not be read.
    """
    run_id = run_id_of(name)
    sync = require_run_id(name.rsplit("/", 1)[0]) if "/" in name else None
    try:
        named = [root / sync / run_id] if sync is not None else root.glob(f"*/{run_id}")
        found = sorted(path for path in named if path.is_dir())
    except OSError as exc:  # pathlib passes over what is not there, not over what must not be looked at
        raise unreadable_error(root, exc.strerror or type(exc).__name__) from exc
    if len(found) == 1:
        return found[0]
    if found:
        raise RunNotFoundError(
            checked=f"the run {name!r} below {root}",
            expected="exactly one run directory",
            found=", ".join(f"{path.parent.name}/{path.name}" for path in found),
            next_action="name it as <sync-name>/<run-id>",
        )
    raise _no_such_plan(root, name)


def _no_such_plan(root: Path, name: str) -> RunNotFoundError:
    """Names what the user may have meant: a slip of the hand, else the newest saved plans."""
    saved = sorted((path for path in root.glob(f"*/*/{PLAN_DIRECTORY}")), key=lambda path: path.parent.name)
    names = [f"{path.parent.parent.name}/{path.parent.name}" for path in reversed(saved)]
    meant = with_close_match(name, names if "/" in name else [each.rsplit("/", 1)[-1] for each in names])
    newest = f"the newest saved plans there: {', '.join(names[:NEWEST])}" if names else "nothing is planned there yet"
    return RunNotFoundError(
        checked=f"the run {name!r} below {root}",
        expected="exactly one run directory",
        found="none" if meant == name else f"none of the name {meant}",
        next_action=f"{newest}; `apply-ledger plan` makes one, and INFRAHUB_SYNC_CACHE_DIR moves the root",
    )


def plan_command(root: Path, run: str) -> str:
    """The command that makes a fresh plan like that of a run: of the same file, as far as this host has the run."""
    from ledger.review import PlanOrigin

    try:
        origin = origin_of(find_run_directory(root, run))
    except ApplyLedgerError:
        origin = PlanOrigin()
    return fresh_plan(origin)


async def binding_of_run(ledger: ApiLedger, run_id: str) -> BindingRow:
    """The binding to which a run was committed.

    Raises:
        RunNotFoundError: it was never committed to this ledger.
    """
    for row in await ledger.list_bindings():
        if await ledger.get_run_commit(row.id, run_id) is not None:
            return row
    committed = [row.run_id for row in await ledger.list_runs(behind=None, limit=LOOKED_AT)]
    meant = with_close_match(run_id, committed)
    raise RunNotFoundError(
        checked=f"the run {run_id} in the ledger",
        expected="a committed run, by its whole id",
        found="no commit of it" if meant == run_id else f"no commit of {meant}",
        next_action="`apply-ledger runs` lists what was committed",
    )


if TYPE_CHECKING:
    from ledger.review import PlanOrigin


def origin_of(run_dir: Path) -> PlanOrigin:
    """The configuration, overrides and rows of a run; empty where there is no usable ``run.json``."""
    from ledger.review import EndpointCount, PlanOrigin
    from producers.errors import RunDirectoryError
    from producers.runs.run_directory import read_run_record

    try:
        record = read_run_record(run_dir)
    except RunDirectoryError:
        return PlanOrigin()
    return PlanOrigin(
        configuration=record.configuration,
        location=record.source_location,
        overrides=record.source_settings,
        warnings=tuple(record.warnings),
        rows={name: EndpointCount(rows.read, rows.left_out) for name, rows in record.source_rows.items()},
    )


if TYPE_CHECKING:
    from ledger.review import PlanOrigin


def fresh_plan(origin: PlanOrigin) -> str:
    """The command, ready to be copied as far as it is known what was read; a secret among the settings stays hidden."""
    settings = origin.record()["source_settings"]
    given = [word for name, value in settings.items() for word in ("--source-setting", f"{name}={value}")]
    named = ("--config-file", escape_text(origin.configuration or "FILE"), *given)
    return " ".join(("apply-ledger plan", *map(shlex.quote, named)))


def require_kind(kind: str | None, kinds: Collection[str], *, option: str = "--kind", of: str = "this plan") -> None:
    """Do nothing where no kind is named, or one that is there.

    Raises:
        UsageError: another one; the one that may have been meant is named.
    """
    if kind is None or kind in kinds:
        return
    raise UsageError(
        checked=option,
        expected=f"a kind of {of}: {', '.join(sorted(kinds)) or 'it has none'}",
        found=with_close_match(kind, sorted(kinds)),
        next_action=f"name one of them, or leave {option} out",
    )
