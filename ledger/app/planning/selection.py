"""Select the sync that a command refers to, and apply the defaults from its ``[[sync]]`` entry in the settings.

A user can select a sync by name or by file. Otherwise, the command uses ``config.yml`` in the current folder.

Suppose that ``netbox.yml`` defines a source named ``netbox``, and the settings have two entries for that file::

    [[sync]]                          [[sync]]
    config_file = "netbox.yml"        config_file = "netbox.yml"
    deliver = "proposed_change"       name = "netbox-staging"
                                      branch = "staging"

``_find_entries`` filters the entries in four steps:

1. Keep the entries for the requested source. If the user gave only a name, keep each entry whose own name or source
   name matches.
2. Keep the entries that use the given file. If there are none, the file may be a copy of an entry's file, so keep all
   entries except those that write to a different Infrahub server.
3. If an entry has the given name, select that entry.
4. Keep the entries for the given branch, if there are any.

If one entry remains, its defaults apply. If no entry remains, the sync runs without defaults. If several entries
remain, the command fails::

    sync netbox                                      opens a Proposed Change for main (step 3)
    sync netbox-staging                              writes to staging (step 1)
    sync --config-file netbox.yml --branch staging   writes to staging (step 4)
    sync --config-file netbox.yml                    fails, and asks for the name of an entry
    sync assets                                      finds the sync "assets" in this folder, and uses no defaults

Selection ignores errors in configuration files, so that one invalid file cannot stop other syncs. If a server's address
cannot be determined, step 2 keeps the entry. The error is reported later, when the invalid file is used to create a
plan.

An entry's branch and delivery also apply when the sync is run by hand. Without this rule, a manual sync would write
directly to the default branch, even if its entry specified another branch or a Proposed Change. The entry's ``prune``
setting applies to a manual sync only if deletes require approval and the sync reads its usual data.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from ledger.app.context import Context, ledger_exists
from ledger.app.lookup import find_plan_origin, parse_url_option
from ledger.app.planning.inputs import (
    ConfigSource,
    DocumentSource,
    Source,
    get_scheduled_source,
    prepare_source,
    resolve_source,
)
from ledger.app.producer_backend import get_backend
from ledger.app.settings import DestinationSettings, Settings, SyncSettings
from ledger.core.binding import DEFAULT_BRANCH, DestinationBinding
from ledger.core.errors import ApplyLedgerError, UsageError
from ledger.core.paths import exists
from ledger.core.text import with_close_match
from ledger.events.commit import Delivery, PlanCommit
from producers.config.generated import DEFAULT_CONFIG_FILE
from producers.config_loader import find_configuration, list_configurations, read_sync_name
from producers.planner.request import PlanOptions


@dataclass(frozen=True, slots=True)
class SyncQuery:
    """The caller's selection of a sync. Without a name or a file, ``config.yml`` is selected.

    Attributes:
        name: The name of an entry or of a source. With ``document``, the source that owns the document's values.
        directory: Where to search for ``name``, instead of the settings and the current folder.
        url: The destination of a document.
        branch: The destination's branch.
        settings: Values that replace the source's settings in a configuration file.
    """

    name: str | None = None
    config_file: Path | None = None
    document: Path | None = None
    directory: Path | None = None
    url: str | None = None
    branch: str | None = None
    settings: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def from_source(cls, source: Source) -> SyncQuery:
        """Return the query for a configuration file or a document."""
        if isinstance(source, DocumentSource):
            return cls(source.name, document=Path(source.path), url=source.url, branch=source.branch)
        if isinstance(source, ConfigSource):
            return cls(config_file=Path(source.path), branch=source.branch, settings=source.settings)
        return cls(config_file=Path(source))


@dataclass(frozen=True, slots=True)
class SelectedSync:
    """A sync that a caller runs by hand.

    Attributes:
        source: What to plan, with the entry's destination and branch unless the caller has named others.
        entry: Its ``[[sync]]``, if it has one.
        deliver: How its plans are delivered by default.
        reads_other_data: Whether the caller has changed the file or the source settings that the entry has.
    """

    source: ConfigSource | DocumentSource
    entry: SyncSettings | None = None
    deliver: Delivery = "direct"
    reads_other_data: bool = False


@dataclass(frozen=True, slots=True)
class Overrides:
    """The options for which an entry has a default. None takes that default."""

    prune: bool | None = None
    continue_on_error: bool | None = None
    deliver: Delivery | None = None


# Finding the sync


def select_sync(settings: Settings, query: SyncQuery) -> SelectedSync:
    """Return the sync that a query names, with its entry. A name is looked up in the settings, then in the folder.

    Raises:
        UsageError: There is no such sync, several fit, or an option does not apply to it.
    """
    if query.name is not None and query.document is None and query.directory is None:
        entry = find_declared_sync(settings, query.name, query.branch)
        source = _build_source(settings, query) if entry is None else get_scheduled_source(entry)
    else:
        source = _build_source(settings, query)
        entry = _find_entry_of_source(settings, source, query)

    branch = query.branch or (entry.branch if entry else None)
    if isinstance(source, DocumentSource):
        if query.settings:
            raise UsageError("--source-setting has no effect with a document.", next_action="omit --source-setting")
        source = replace(source, url=query.url or (entry.url if entry else None), branch=branch)
    else:
        if query.url is not None:
            raise UsageError("--url has no effect without a document.", next_action="omit --url")
        source = replace(source, branch=branch, settings=query.settings)
    if entry is None:
        return SelectedSync(source)
    reads_other_data = bool(query.settings) or not _has_path(entry, source.path)
    return SelectedSync(source, entry, _get_delivery(settings, entry, query.branch), reads_other_data)


def find_declared_sync(settings: Settings, name: str, branch: str | None = None) -> SyncSettings | None:
    """Return the entry with this name, or else the entry whose source has this name.

    Raises:
        UsageError: The source has several entries, and none of them has this name.
    """
    return _require_at_most_one(_find_entries(settings, name=name, branch=branch))


def get_source_name(settings: Settings, name: str) -> str:
    """Return the source behind the name of a sync. Its run directories have that name."""
    entry = settings.find_sync(name)
    return name if entry is None else entry.read_source_name() or name


def find_sync_file(settings: Settings, name: str, directory: Path | None = None) -> Path:
    """Return the file of a sync: from ``directory`` if that is given, or else from the settings or the current folder.

    Raises:
        UsageError: No sync has that name, or several files do.
    """
    if directory is not None:
        return find_configuration(directory, name)
    for entry in settings.sync:
        if name in (entry.name, entry.read_source_name()):
            return entry.path
    known = _list_names(settings)
    if name not in known:
        choice = f"use one of {', '.join(known)}, or pass" if known else "pass"
        raise UsageError(
            f"There is no sync {with_close_match(name, known)} in the settings or in this folder.",
            next_action=f"{choice} its file with --config-file or --document",
        )
    return find_configuration(Path(), name)


def _build_source(settings: Settings, query: SyncQuery) -> ConfigSource | DocumentSource:
    if query.document is not None:
        if query.name is None:
            raise UsageError(
                "--document requires --name.", next_action="name the source that will own the document's values"
            )
        return DocumentSource(query.document, query.name)
    if query.name is not None:
        return ConfigSource(find_sync_file(settings, query.name, query.directory))
    if query.config_file is None and not exists(DEFAULT_CONFIG_FILE):
        known = _list_names(settings)
        advice = "pass --config-file FILE, or run `apply-ledger init`"
        if known:
            advice = f"add the name of a sync to the command: {', '.join(known)}"
        raise UsageError(f"This folder has no {DEFAULT_CONFIG_FILE}.", next_action=advice)
    return ConfigSource(query.config_file or DEFAULT_CONFIG_FILE)


def _list_names(settings: Settings) -> list[str]:
    declared = {entry.name for entry in settings.sync if entry.name}
    return sorted(declared | set(list_configurations(Path()).values()))


def _find_entry_of_source(
    settings: Settings, source: ConfigSource | DocumentSource, query: SyncQuery
) -> SyncSettings | None:
    if not settings.sync:
        return None
    if isinstance(source, DocumentSource):
        source_name: str | None = source.name
        url = parse_url_option(query.url) if query.url else None
    else:
        source_name = read_sync_name(Path(source.path))
        destination = _find_destination(settings, replace(source, branch=query.branch))
        url = None if destination is None else destination.binding.url
    if source_name is None:  # The file is invalid, and loading it says why.
        return None
    entries = _find_entries(settings, source_name, source.path, url, name=query.name, branch=query.branch)
    return _require_at_most_one(entries)


def _find_entries(
    settings: Settings,
    source_name: str | None = None,
    path: Path | str | None = None,
    url: str | None = None,
    *,
    name: str | None = None,
    branch: str | None = None,
) -> list[SyncSettings]:
    """Return the matching entries, using the four steps in the module's docstring. None means "not given"."""
    if source_name is None:
        entries = [entry for entry in settings.sync if name in (entry.name, entry.read_source_name())]
    else:
        entries = [entry for entry in settings.sync if entry.read_source_name() == source_name]

    of_file = [entry for entry in entries if path is not None and _has_path(entry, path)]
    if of_file:
        entries = of_file
    elif url is not None:
        entries = [entry for entry in entries if not _is_for_other_server(settings, entry, url)]

    for entry in entries:
        if entry.name == name:
            return [entry]

    if branch is None or len(entries) < 2:
        return entries
    of_branch = [entry for entry in entries if _find_branch(settings, entry) == branch]
    return of_branch or entries


def _require_at_most_one(entries: Sequence[SyncSettings]) -> SyncSettings | None:
    if len(entries) > 1:
        names = " and ".join(f"'{entry.name}'" for entry in entries)
        raise UsageError(
            f"The settings have several [[sync]] entries for this source: {names}.",
            next_action=f"select the sync by its name, as in `--name {entries[0].name}`",
        )
    return entries[0] if entries else None


def _has_path(entry: SyncSettings, path: Path | str) -> bool:
    return entry.path.resolve() == Path(path).resolve()


def _find_destination(settings: Settings, source: Source) -> DestinationSettings | None:
    try:
        return resolve_source(settings, source).destination
    except ApplyLedgerError:  # If this source is the one to be planned, planning reports the error.
        return None


def _is_for_other_server(settings: Settings, entry: SyncSettings, url: str) -> bool:
    destination = _find_destination(settings, get_scheduled_source(entry))
    return destination is not None and url not in destination.addresses


def _find_branch(settings: Settings, entry: SyncSettings) -> str | None:
    destination = _find_destination(settings, get_scheduled_source(entry))
    return entry.branch if destination is None else destination.branch


# The defaults of its entry


def _get_delivery(settings: Settings, entry: SyncSettings, branch: str | None) -> Delivery:
    """Return the entry's delivery, or "direct" for a different branch. Only the default branch accepts proposals."""
    if entry.deliver == "direct" or branch in (None, DEFAULT_BRANCH):
        return entry.deliver
    return entry.deliver if _find_branch(settings, entry) in (None, branch) else "direct"


async def add_defaults(
    context: Context, sync: SelectedSync, options: PlanOptions, overrides: Overrides
) -> tuple[PlanOptions, Delivery]:
    """Return the options and the delivery of a manual plan or pass, and report what the entry has added.

    Raises:
        ApplyLedgerError: See ``prepare_source``.
    """
    entry = sync.entry
    deliver = overrides.deliver or sync.deliver
    options = replace(options, prune=bool(overrides.prune), continue_on_error=bool(overrides.continue_on_error))
    if entry is None:
        return options, deliver

    source = await prepare_source(context, sync.source)
    binding = source.destination.binding
    added, note = [], ""
    if overrides.deliver is None and deliver == "proposed_change":
        added.append("--propose")
    if overrides.continue_on_error is None and entry.continue_on_error:
        options = replace(options, continue_on_error=True)
        added.append("--continue-on-error")
    if overrides.prune is None and entry.prune and not options.prune_adopted:
        # The user did not type --prune, so prune only if deletes need approval and the sync reads its usual data.
        if not sync.reads_other_data and await _deletes_need_approval(context, binding, source.name):
            options = replace(options, prune=True, hold_adopted=entry.prune_adopted)
            added.append("--prune")
            if entry.prune_adopted:
                note = " Adopted objects (in Infrahub before their first sync) are deleted only after a decision."
        elif entry.prune_adopted:
            note = " Add --prune to delete objects, except adopted objects (in Infrahub before their first sync)."
        else:
            note = " Add --prune to delete objects as the scheduled sync does."
    defaults = f", with {' '.join(added)}" if added else ""
    context.reporter.info(f"Using the settings of sync '{entry.name}': it writes to {binding}{defaults}.{note}")
    return options, deliver


async def _deletes_need_approval(context: Context, binding: DestinationBinding, source: str) -> bool:
    if context.settings.server is None and not ledger_exists(context.settings):
        return False
    return await get_backend(context).deletes_need_approval(binding, source)


def choose_delivery(context: Context, commit: PlanCommit) -> Delivery:
    """Return the delivery of a new run whose committer did not specify it. The sync's entry provides the default."""
    settings, binding = context.settings, commit.binding
    if all(entry.deliver == "direct" for entry in settings.sync):
        return "direct"
    origin = find_plan_origin(settings.cache_dir, commit.artifact)
    if origin.reverts:  # A revert has the source's name, but was not planned by the sync.
        return "direct"
    path = origin.document or origin.configuration
    for entry in _find_entries(settings, commit.source, path, binding.url, branch=binding.branch):
        if _get_delivery(settings, entry, binding.branch) == "direct":
            continue
        context.reporter.info(f"Using the settings of sync '{entry.name}': it writes to {binding}, with --propose.")
        return "proposed_change"
    return "direct"
