"""The backend of a producer that has only the URL of a server and a token. ``ledger.web.producers`` answers it."""

from __future__ import annotations

import asyncio
import os
import ssl
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from importlib.metadata import version
from pathlib import Path
from typing import Any, TypeVar

import httpx
from pydantic import ValidationError
from tenacity import AsyncRetrying, retry_if_exception_type, stop_after_delay, wait_exponential

from ledger.app.backend.interface import PassRecord, SourceStatus, StateQuery
from ledger.app.backend.messages import (
    Access,
    Answer,
    Notice,
    RunProgress,
    StateMessage,
    StoredPlan,
    UploadResult,
    to_json,
)
from ledger.app.context import Context
from ledger.app.destinations import Target
from ledger.app.lookup import parse_run_id, parse_url_option
from ledger.app.runs.dry_run import DryRunResult
from ledger.app.runs.local_writer import POLL_INTERVAL
from ledger.app.runs.submit import Receipt, publish
from ledger.app.settings import DestinationSettings
from ledger.app.tokens import parse_token_id
from ledger.core.binding import DestinationBinding
from ledger.core.connection import Route
from ledger.core.errors import (
    ApplyLedgerError,
    ConfigurationError,
    Finding,
    ForbiddenError,
    RefusalError,
    format_sentence,
)
from ledger.core.models import View
from ledger.database.errors import LedgerUnavailableError
from ledger.events.commit import PlanCommit
from ledger.infrahub.settings import InfrahubSettings
from ledger.lifecycle.run import Run
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.manifest import PlanManifest
from ledger.plan.read import PlanArtifact, RawPlanArtifact, parse_artifact
from ledger.projections.ownership_table import StoredOwnership
from ledger.review.context import ReviewContext
from ledger.store.syncs import SyncTarget
from producers.commit import read_run_files
from producers.planner.request import LedgerState, PastWrites

T = TypeVar("T")

RETRY_SECONDS = 30.0
"""How long a request is repeated, which covers the restart of a server or the failover of its database."""

_OUTAGE_ADVICE = "check APPLY_LEDGER_SERVER and that `apply-ledger serve` runs there"
_TIMEOUT = httpx.Timeout(600, connect=10)
"""Before it answers a planner, the server may wait for a settle period or a merge."""

_LOGIN_ADVICE = "set APPLY_LEDGER_TOKEN to a token from `apply-ledger token create NAME --role operator`"


class RemoteBackend:
    """Implements ``Backend`` on the HTTP API. The server decides who the caller is, and which destinations exist."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._url = str(context.settings.server)
        self._reported: set[Notice] = set()

    async def read_state(
        self,
        destination: DestinationSettings,
        query: StateQuery,
        infrahub: InfrahubSettings | None,
        *,
        apply_here: bool,
    ) -> LedgerState:
        binding = destination.binding
        message = await self._call("state", StateMessage, binding=binding, query=query)
        state = message.decode()
        if message.deleted is None:
            return state

        async def read_last_ownership(node_ids: Sequence[str]) -> Mapping[str, ObjectOwnership]:
            documents = await self._call("last-ownership", dict[str, str], binding=binding, node_ids=node_ids)
            return StoredOwnership.from_documents(documents)

        async def list_replaced_values(after: int) -> Sequence[tuple[str, str, Any]]:
            arguments = {"binding": binding, "source": query.source, "after": after, "until": state.position}
            return await self._call("replaced-values", list[tuple[str, str, Any]], **arguments)

        past_writes = PastWrites(
            deleted=message.deleted,
            deleted_directly=message.deleted_directly,
            read_last_ownership=read_last_ownership,
            list_replaced_values=list_replaced_values,
        )
        return replace(state, past_writes=past_writes)

    async def read_source(self, binding: DestinationBinding, source: str) -> SourceStatus:
        return await self._call("source", SourceStatus, binding=binding, source=source)

    async def find_concurrent_run(self, binding: DestinationBinding, position: int) -> str | None:
        return await self._call("concurrent-run", str, binding=binding, position=position) or None

    async def read_review_context(self, binding: DestinationBinding, manifest: PlanManifest) -> ReviewContext:
        return await self._call("review-context", ReviewContext, binding=binding, manifest=manifest)

    async def read_ownership(
        self, binding: DestinationBinding, node_ids: Sequence[str]
    ) -> Mapping[str, ObjectOwnership]:
        documents = await self._call("ownership", dict[str, str], binding=binding, node_ids=node_ids)
        return StoredOwnership.from_documents(documents)

    async def read_plan(self, run_id: str) -> tuple[DestinationBinding, PlanArtifact]:
        stored = await self._call("plan", StoredPlan, run_id=run_id)
        files = {name: text.encode() for name, text in stored.files.items()}
        return stored.binding, await asyncio.to_thread(parse_artifact, RawPlanArtifact(Path(run_id), files))

    async def check(self, commit: PlanCommit, destination: DestinationSettings) -> DryRunResult:
        return await self._post("producer/dry-run", DryRunResult, files=await self._read_parts(commit))

    async def submit(self, commit: PlanCommit, destination: DestinationSettings) -> Receipt:
        options = {"will_publish": self._context.settings.kafka.is_configured}
        upload = await self._post("uploads", UploadResult, files=await self._read_parts(commit), params=options)
        return upload.receipt or await publish(self._context, upload.commit, upload.binding_id)

    async def _read_parts(self, commit: PlanCommit) -> dict[str, bytes]:
        files = await asyncio.to_thread(read_run_files, self._context.settings.cache_dir, commit)
        return {"commit": commit.canonical_bytes(), **files}

    async def is_consumed(self, binding: DestinationBinding, run_id: str, message: str, body: bytes | None) -> bool:
        return await self._call("intake", bool, binding=binding, run_id=run_id, message=message, body=body)

    async def wait_for_run(
        self,
        run_id: str,
        binding: DestinationBinding | None,
        target: Target,
        stop: asyncio.Event,
        detach: asyncio.Event,
        *,
        may_write: bool,
    ) -> Run:
        selection = binding or target
        url = parse_url_option(selection.url) if selection.url else None  # This removes any credentials (G12).
        read_progress = partial(self._call, "progress", RunProgress, run_id=run_id, url=url, branch=selection.branch)
        progress = await read_progress()
        was_pending = progress.is_pending
        interval = POLL_INTERVAL / 5  # Most runs are short.
        with self._context.reporter.progress("operations") as report_progress:
            while progress.is_pending and not (stop.is_set() or detach.is_set()):
                if progress.done:
                    report_progress("following", progress.done, None)
                await asyncio.sleep(interval)
                interval = min(1.5 * interval, 2 * POLL_INTERVAL)
                progress = await read_progress()
        run = await self._call("run", Run, run_id=run_id, binding_id=progress.binding_id)
        return run.model_copy(update={"already_finished": not was_pending})

    async def get_run(self, run: str) -> Run:
        return await self._call("run", Run, run_id=parse_run_id(run))

    async def adds_to_baseline(
        self, binding: DestinationBinding, source: str, manifest: PlanManifest, operation_ids: Sequence[str]
    ) -> bool:
        return await self._call(
            "baseline", bool, binding=binding, source=source, manifest=manifest, operation_ids=operation_ids
        )

    async def resume(self, binding: DestinationBinding, run_id: str, reason: str) -> Receipt:
        return await self._call("resume", Receipt, binding=binding, run_id=run_id, reason=reason, key=uuid.uuid4())

    async def release(self, binding: DestinationBinding, run_id: str, checksum: str, reason: str) -> None:
        await self._call("release", object, binding=binding, run_id=run_id, checksum=checksum, reason=reason)

    async def record_pass(self, target: SyncTarget, record: PassRecord) -> None:
        binding = DestinationBinding(url=target.url, branch=target.branch)
        await self._call("pass", object, binding=binding, source=target.source, record=record)

    async def find_final_runs(self, run_ids: Sequence[str]) -> Mapping[str, bool]:
        return await self._call("final-runs", dict[str, bool], run_ids=run_ids)

    async def read_access(self, bindings: Sequence[DestinationBinding]) -> Access:
        """Return what the token may do. Raise ``ConfigurationError`` if the server does not declare a destination."""
        return await self._call("access", Access, bindings=bindings)

    # HTTP

    async def _call(self, name: str, result_type: type[T], /, **arguments: object) -> T:
        headers = {"Content-Type": "application/json"}
        return await self._post(f"producer/{name}", result_type, content=to_json(arguments), headers=headers)

    async def _post(self, path: str, result_type: type[T], **request: Any) -> T:
        """Send a request until it is answered, report the server's notices, and return the result."""
        retrying = AsyncRetrying(
            retry=retry_if_exception_type(LedgerUnavailableError),
            stop=stop_after_delay(RETRY_SECONDS),
            wait=wait_exponential(multiplier=0.2, max=3),
            reraise=True,
        )
        content: bytes = await retrying(self._send, path, request)
        try:
            answer = Answer[result_type].model_validate_json(content)  # type: ignore[valid-type]
        except ValidationError:
            raise self._build_mismatch_error("a document that this version cannot read") from None
        for notice in answer.notices:
            if notice not in self._reported:  # Each look at a waiting run has the same ones.
                self._reported.add(notice)
                getattr(self._context.reporter, notice.level)(notice.text)
        return answer.result

    @cached_property
    def _route(self) -> Route:
        return Route.from_environment(self._url, os.environ).with_places(url="APPLY_LEDGER_SERVER")

    @cached_property
    def _client_options(self) -> dict[str, Any]:
        return self._route.build_client_options(self._url)  # Loading the authorities is slow.

    async def _send(self, path: str, request: Mapping[str, Any]) -> bytes:
        try:
            # Redirects are not followed, so the token goes to no other address (G12).
            async with httpx.AsyncClient(
                headers=self._build_headers(), timeout=_TIMEOUT, **self._client_options
            ) as client:
                response = await client.post(f"{self._url}/api/v1/{path}", **request)
        except (httpx.RequestError, ssl.SSLError) as error:
            diagnosis = self._route.diagnose(error)
            raise self._build_outage_error(diagnosis.reason, diagnosis.advice) from None
        if not response.is_success:
            raise self._build_error(response)
        return response.content

    def _build_headers(self) -> dict[str, str]:
        token = self._context.settings.token
        if token is None:  # A server that runs with --local needs none.
            return {}
        text = token.get_secret_value().strip()
        if parse_token_id(text) is None:  # Another system's secret must not reach the server.
            raise ConfigurationError("APPLY_LEDGER_TOKEN is not a token of apply-ledger.", next_action=_LOGIN_ADVICE)
        return {"Authorization": f"Bearer {text}"}

    def _build_error(self, response: httpx.Response) -> ApplyLedgerError:
        status = response.status_code
        if status == httpx.codes.UNAUTHORIZED:
            return ForbiddenError(
                f"The token for {self._url} is missing, invalid, expired or revoked.", next_action=_LOGIN_ADVICE
            )
        if status == httpx.codes.REQUEST_ENTITY_TOO_LARGE:
            return ApplyLedgerError(
                f"The plan is larger than {self._url} accepts.",
                next_action="split the source into several syncs, or raise api.max_upload_bytes and any proxy's limit",
            )
        with suppress(ValidationError):
            return _Problem.model_validate_json(response.content).to_error()
        diagnosis = self._route.diagnose_error_page(self._url, status)
        if diagnosis is not None and status == httpx.codes.PROXY_AUTHENTICATION_REQUIRED:
            return ConfigurationError(format_sentence(diagnosis.reason), next_action=diagnosis.advice)
        if response.is_server_error:  # A proxy has answered.
            return self._build_outage_error(f"HTTP {status}", _OUTAGE_ADVICE)
        return self._build_mismatch_error(f"HTTP {status}")

    def _build_outage_error(self, cause: str, advice: str) -> LedgerUnavailableError:
        return LedgerUnavailableError(
            f"Cannot reach the ledger at {self._url}: {cause.removesuffix('.')}.",
            next_action=f"{advice}; it is safe to try again",
        )

    def _build_mismatch_error(self, found: str) -> ConfigurationError:
        return ConfigurationError(
            f"The server at {self._url} answered with {found}.",
            next_action=f"check that APPLY_LEDGER_SERVER is the URL of apply-ledger {version('apply-ledger')}",
        )


class _Problem(View):
    """An error response of the API."""

    code: str
    message: str
    next_action: str
    findings: list[Finding]

    def to_error(self) -> ApplyLedgerError:
        """Return the error that the server has raised, so that callers catch it and exit as they would locally."""
        classes = {error_class.code: error_class for error_class in _list_subclasses(ApplyLedgerError)}
        error_class = classes.get(self.code, ApplyLedgerError)
        error = error_class.__new__(error_class)  # Many constructors take the facts from which they build the message.
        ApplyLedgerError.__init__(error, self.message, next_action=self.next_action, findings=self.findings)
        if isinstance(error, RefusalError):
            first = error.findings[0]
            error.checked, error.expected, error.found, error.remedy = (
                first.checked,
                first.expected,
                first.found,
                first.remedy,
            )
        return error


def _list_subclasses(base: type[ApplyLedgerError]) -> Iterator[type[ApplyLedgerError]]:
    for subclass in base.__subclasses__():
        yield subclass
        yield from _list_subclasses(subclass)
