"""Read-only checks of an installation: destinations, syncs, receivers, ledger, Kafka and the artifact store."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, Container, Mapping, Sequence
from contextlib import ExitStack, aclosing, suppress
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path

from ledger.app.context import (
    Context,
    build_infrahub_settings,
    get_embedded_server,
    is_occupied,
    ledger_exists,
    open_infrahub_connector,
    require_ledger,
)
from ledger.app.notifications import create_client
from ledger.app.settings import DestinationSettings, SyncSettings
from ledger.approvals.rules import validate_approval_kinds
from ledger.core.diagnostics import Check, CheckResult, Diagnosis, failure, good, run_checks, skipped, warning
from ledger.core.errors import ApplyLedgerError, NotFoundError, UsageError
from ledger.core.schema import DestinationSchema
from ledger.core.text import format_count
from ledger.events.approval_policy import ApprovalRules
from ledger.infrahub.doctor import Validator, open_destination_checks
from ledger.kafka.topics import check_topics
from ledger.ownership.precedence import resolve_precedence
from ledger.store.diagnostics import DatabaseDiagnostics
from producers.config.binding import resolve_file_token
from producers.config.loader import LoadedConfiguration, load_configuration
from producers.config.settings import expand_variables
from producers.documents.parser import parse_document
from producers.documents.reader import DocumentFile, read_files
from producers.extract.mapping import compile_mapping
from producers.sources import Source, close_source, get_location, open_source
from producers.sources.context import SourceContext

Results = AsyncGenerator[CheckResult, None]

_MAPPING_CHECKS = ("kinds", "permissions")
"""The checks of a destination whose result depends on a sync's mapping."""
_MAX_FINDINGS = 10


class Doctor:
    """Checks an installation. Available as ``app.doctor``."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._settings = context.settings

    async def check(
        self, config_file: Path | None = None, *, branch: str | None = None, sync: str | None = None
    ) -> Results:
        """Yield the result of each check as soon as it is known.

        Args:
            config_file: Check this sync's source, destination and kinds instead of all that the settings declare.
            branch: The branch of the sync's destination.
            sync: Check only the ``[[sync]]`` of this name, and not the others.

        Raises:
            ConfigurationError: ``config_file`` is invalid. Any other problem is a failed check.
            NotFoundError: The settings have no such ``sync``.
        """
        if sync is not None and all(entry.name != sync for entry in self._settings.sync):
            raise NotFoundError(
                f"Sync '{sync}' does not exist.", next_action="use the name of a [[sync]] in apply-ledger.toml"
            )
        loaded = None if config_file is None else load_configuration(config_file)
        try:
            destinations = self._select_destinations(loaded, branch)
        except ApplyLedgerError as exc:
            yield CheckResult("destinations", "declared", _diagnose(exc))
            destinations = []
        syncs = [entry for entry in self._settings.sync if loaded is None and sync in (None, entry.name)]
        skip = _MAPPING_CHECKS if syncs else ()
        groups = [self._check_destination(item, loaded, skip, _get_policy_validators(item)) for item in destinations]
        groups += map(self._check_sync, syncs)
        groups.append(self._check_receivers() if loaded is None else self._check_source(loaded, destinations))
        for group in (*groups, self._check_ledger(), self._check_kafka(), self._check_artifact_store()):
            async with aclosing(group) as results:
                async for result in results:
                    yield result

    def _select_destinations(
        self, loaded: LoadedConfiguration | None, branch: str | None
    ) -> Sequence[DestinationSettings]:
        if loaded is not None:
            return [self._context.resolve_destination(loaded.config, branch)]
        if branch is not None:
            raise UsageError(
                "--branch requires --name or --config-file.",
                checked="--branch",
                expected="--config-file or --name",
                found="neither",
                next_action="run `apply-ledger doctor --config-file FILE --branch BRANCH`",
            )
        return self._settings.require_destinations()

    async def _check_destination(
        self,
        destination: DestinationSettings,
        loaded: LoadedConfiguration | None,
        skip: Container[str],
        validators: Mapping[str, Validator],
    ) -> Results:
        subject = str(destination.binding)
        try:
            token = None if loaded is None else resolve_file_token(loaded.config, environ=os.environ)
            infrahub = build_infrahub_settings(self._settings, destination, fallback=token)
        except ApplyLedgerError as exc:
            yield CheckResult(subject, "settings", _diagnose(exc))
            return
        identities = None if loaded is None else partial(_get_identifiers, loaded)
        async with (
            open_destination_checks(infrahub, identities, validators=validators) as checks,
            aclosing(run_checks(subject, [check for check in checks if check.name not in skip])) as results,
        ):
            async for result in results:
                yield await self._accept_read_only(result)

    async def _accept_read_only(self, result: CheckResult) -> CheckResult:
        """Pass a check for write permissions if this login leaves writing to a worker."""
        facts = result.diagnosis.facts
        is_write = "rights" in facts or "view" not in facts.get("actions", ["view"])
        with suppress(ApplyLedgerError):  # The checks of the ledger report this.
            if is_write and result.diagnosis.verdict == "failure" and self._settings.dsn:
                ledger = await self._context.get_ledger()
                return replace(result, diagnosis=good("a committer need not write")) if ledger.is_committer else result
        return result

    async def _check_sync(self, entry: SyncSettings) -> Results:
        subject = f"the sync {entry.name}"
        validators: dict[str, Validator] = {}
        try:
            if entry.config_file is None:
                validators["document"] = partial(_validate_document, read_files(Path(str(entry.document))))
                loaded, destination = None, self._context.select_destination(entry.url, entry.branch)
            else:
                loaded = load_configuration(entry.config_file)
                destination = self._context.resolve_destination(loaded.config, entry.branch)
        except ApplyLedgerError as exc:
            yield CheckResult(subject, "files", _diagnose(exc))
            return
        yield CheckResult(subject, "files", good(f"writes to {destination.binding} at '{entry.schedule}'"))
        # The destination has a report of its own, and its keep-alive check takes seconds.
        results = [result async for result in self._check_destination(destination, loaded, ["keep-alive"], validators)]
        for name in validators or _MAPPING_CHECKS:
            diagnoses = [result.diagnosis for result in results if result.check == name]
            for diagnosis in diagnoses or [skipped("skipped because the settings check failed")]:
                yield CheckResult(subject, name, diagnosis)
        if loaded is not None:
            async with aclosing(self._check_source(loaded, [destination])) as checks:
                async for result in checks:
                    yield result

    async def _check_receivers(self) -> Results:
        for receiver in self._settings.notification:
            try:
                create_client(receiver)
                diagnosis = good("has a valid URL; nothing was sent")
            except ApplyLedgerError as exc:
                diagnosis = _diagnose(exc)
            yield CheckResult("notifications", receiver.name, diagnosis)

    async def _check_source(self, loaded: LoadedConfiguration, destinations: Sequence[DestinationSettings]) -> Results:
        infrahub = None
        if destinations:
            with suppress(ApplyLedgerError):  # The checks of the destination report this.
                token = resolve_file_token(loaded.config, environ=os.environ)
                infrahub = build_infrahub_settings(self._settings, destinations[0], fallback=token)
        async with open_infrahub_connector(infrahub) as connector:
            checks = _SourceChecks(loaded, SourceContext(os.environ, loaded.config.schema_mapping, connector))
            async with aclosing(checks.run()) as results:
                async for result in results:
                    yield result

    async def _check_ledger(self) -> Results:
        subject = "the ledger"
        if self._settings.dsn is None:
            folder = get_embedded_server(self._settings).status().folder
            subject += f" ({folder}, embedded)"
            if not ledger_exists(self._settings) and not is_occupied(folder):
                yield CheckResult(subject, "database", good("none yet; plan and apply create one"))
                return
        try:
            require_ledger(self._settings)
            dsns = await self._context.get_dsns()
        except ApplyLedgerError as exc:
            yield CheckResult(subject, "database", _diagnose(exc))
            return
        diagnostics = DatabaseDiagnostics(dsns.writer, dsns.projector)
        try:
            async with aclosing(run_checks(subject, diagnostics.checks())) as results:
                async for result in results:
                    yield result
        finally:
            await diagnostics.close()

    async def _check_kafka(self) -> Results:
        kafka = self._settings.kafka
        if not kafka.is_configured:
            return
        subject = f"Kafka at {kafka.brokers}"
        try:
            await check_topics(kafka)
        except ApplyLedgerError as exc:
            yield CheckResult(subject, "brokers", _diagnose(exc))
            return
        yield CheckResult(subject, "brokers", good("reachable"))

    async def _check_artifact_store(self) -> Results:
        store = self._settings.artifact_root
        if isinstance(store, Path):
            return
        try:
            await asyncio.to_thread(store.has_run, "doctor/no-such-run")
            diagnosis = good("readable; write access was not tested")
        except ApplyLedgerError as exc:
            diagnosis = _diagnose(exc)
        yield CheckResult(f"runs in {store}", "bucket", diagnosis)


class _SourceChecks:
    """Checks that a source accepts its settings and has every mapped endpoint. Rows are counted but not read."""

    def __init__(self, loaded: LoadedConfiguration, context: SourceContext) -> None:
        self._context = context
        self._cleanup = ExitStack()
        self._config = loaded.config
        self._base_directory = loaded.base_directory

    async def run(self) -> Results:
        checks = [
            Check("settings", self._check_settings),
            Check("endpoints", lambda: asyncio.to_thread(self._check_endpoints), needs=("settings",)),
        ]
        with self._cleanup:
            async with aclosing(run_checks(f"the source of {self._config.name}", checks)) as results:
                async for result in results:
                    yield result

    @cached_property
    def _source(self) -> Source:
        settings = expand_variables(self._config.source.settings, os.environ)
        source = open_source(
            self._config.source.name, settings=settings, base_directory=self._base_directory, context=self._context
        )
        self._cleanup.callback(close_source, source)
        return source

    async def _check_settings(self) -> Diagnosis:
        return good(get_location(self._source) or f"accepted by {self._config.source.name}")

    def _check_endpoints(self) -> Diagnosis:
        names = dict.fromkeys(entry.mapping for entry in self._config.schema_mapping if entry.mapping)
        counts = {name: self._source.count(name) for name in names}
        rows = sum(count or 0 for count in counts.values())
        summary = f"{format_count(rows, 'row')} in {format_count(len(counts), 'endpoint')}"
        if empty := [name for name, count in counts.items() if count == 0]:
            return warning(f"no rows in {', '.join(empty)}; {summary}", "check that these endpoints should be empty")
        uncounted = sum(count is None for count in counts.values())
        return good(f"{summary}, of which {uncounted:,} cannot be counted" if uncounted else summary)


def _get_identifiers(loaded: LoadedConfiguration, schema: DestinationSchema) -> Mapping[str, Sequence[str]]:
    """Return the identifying fields of each kind that a sync writes."""
    mapping = compile_mapping(loaded.config, schema)
    return {kind: tuple(mapping.get_identifiers(kind)) for kind in mapping.kinds}


def _get_policy_validators(destination: DestinationSettings) -> dict[str, Validator]:
    """Return the check of the settings that name kinds, if the destination has any."""

    def validate(schema: DestinationSchema) -> Diagnosis:
        try:
            validate_approval_kinds(destination.require_approval, schema)
            resolve_precedence(destination.precedence, schema)
        except ApplyLedgerError as exc:
            return _diagnose(exc)
        return good("require_approval and precedence match the schema")

    has_rules = isinstance(destination.require_approval, ApprovalRules) or destination.precedence.needs_schema
    return {"policy": validate} if has_rules else {}


def _validate_document(files: list[DocumentFile], schema: DestinationSchema) -> Sequence[Diagnosis]:
    try:
        return [good(format_count(len(parse_document(files, schema).operations), "operation"))]
    except ApplyLedgerError as exc:
        return [failure(finding.message, finding.next_action) for finding in exc.findings[:_MAX_FINDINGS]]


def _diagnose(error: ApplyLedgerError) -> Diagnosis:
    return failure(error.findings[0].message, error.findings[0].next_action)
