"""The implementation of ``Backend`` that reaches the ledger through the HTTP API.

The client needs only the server's URL and an API token. The matching routes are in ``ledger.web.producers``.
"""

import asyncio
import uuid
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from ledger.app.context import Context
from ledger.app.destinations import Target
from ledger.app.lookup import parse_run_id, parse_url_option
from ledger.app.producer_backend.client import ApiClient
from ledger.app.producer_backend.interface import PassRecord, SourceStatus, StateQuery
from ledger.app.producer_backend.messages import (
    Access,
    RunProgress,
    StateMessage,
    StoredPlan,
    UploadResult,
    to_json,
)
from ledger.app.reports.bindings import BindingView
from ledger.app.runs.local_writer import POLL_INTERVAL
from ledger.app.runs.submit import DryRunResult, Receipt, publish
from ledger.app.settings import DestinationSettings
from ledger.core.binding import DestinationBinding
from ledger.events.commit import PlanCommit
from ledger.infrahub.settings import InfrahubSettings
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import SyncTarget
from ledger.ownership.former_values import FormerValue, RowName
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.manifest import PlanManifest
from ledger.plan.read import PlanArtifact, RawPlanArtifact, parse_artifact
from ledger.projections.ownership_table import StoredOwnership
from ledger.review.context import ReviewContext
from producers.commit import read_run_files
from producers.planner.request import LedgerState, PastWrites

_NAME_BYTES_PER_REQUEST = 2 * 1024**2


class RemoteBackend:
    """Implements ``Backend`` on the HTTP API. The server decides who the caller is, and which destinations exist."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._client = ApiClient(context)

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

    async def read_ownership_of_others(
        self, binding: DestinationBinding, source: str, position: int, node_ids: Sequence[str] | None
    ) -> Mapping[str, str]:
        arguments = {"binding": binding, "source": source, "position": position, "node_ids": node_ids}
        return await self._call("ownership-of-others", dict[str, str], **arguments)

    async def read_source(
        self,
        binding: DestinationBinding,
        source: str,
        *,
        needs_fingerprints: bool = True,
    ) -> SourceStatus:
        return await self._call("source", SourceStatus, binding=binding, source=source)

    async def deletes_need_approval(self, binding: DestinationBinding, source: str) -> bool:
        return await self._call("delete-rule", bool, binding=binding, source=source)

    async def find_read_times(
        self, binding: DestinationBinding, base_branch: str | None, source: str, node_keys: Sequence[str]
    ) -> Mapping[str, datetime]:
        arguments = {"binding": binding, "base_branch": base_branch, "source": source, "node_keys": node_keys}
        return await self._call("read-times", dict[str, datetime], **arguments)

    async def list_former_values(
        self, binding: DestinationBinding, base_branch: str | None, source: str, names: Sequence[RowName]
    ) -> Sequence[FormerValue]:
        arguments = {"binding": binding, "base_branch": base_branch, "source": source}
        values = []
        for batch in _split_names(names):
            values += await self._call("former-values", list[FormerValue], names=batch, **arguments)
        return values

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
        return await self._client.call("producer/dry-run", DryRunResult, files=await self._read_parts(commit))

    async def require_unfrozen(self, binding: DestinationBinding) -> None:
        await self._call("unfrozen", object, binding=binding)

    async def submit(self, commit: PlanCommit, destination: DestinationSettings) -> Receipt:
        options = {"will_publish": self._context.settings.kafka.is_configured}
        upload = await self._client.call("uploads", UploadResult, files=await self._read_parts(commit), params=options)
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
        run_id = parse_run_id(run)
        bindings = await self._client.get("bindings", list[BindingView], run=run_id)
        return await self._client.get(f"bindings/{bindings[-1].id}/runs/{run_id}", Run)

    async def list_run_ids(self, ending: str, source: str | None, checksum: str | None = None) -> Sequence[str]:
        return await self._client.get("run-ids", list[str], ending=ending, source=source, checksum=checksum)

    async def list_earlier_runs(self, binding: DestinationBinding, run_id: str, checksum: str) -> Sequence[Run]:
        return await self._call("earlier-runs", list[Run], binding=binding, run_id=run_id, checksum=checksum)

    async def adds_to_baseline(self, binding: DestinationBinding, source: str, manifest: PlanManifest) -> bool:
        return await self._call("baseline", bool, binding=binding, source=source, manifest=manifest)

    async def check_retry(self, binding: DestinationBinding, run_id: str) -> bool:
        return await self._call("retry", bool, binding=binding, run_id=run_id)

    async def resume(self, binding: DestinationBinding, run_id: str, reason: str) -> Receipt:
        return await self._call("resume", Receipt, binding=binding, run_id=run_id, reason=reason, key=uuid.uuid4())

    async def release(self, binding: DestinationBinding, run_id: str, checksum: str, reason: str) -> None:
        await self._call("release", object, binding=binding, run_id=run_id, checksum=checksum, reason=reason)

    async def reject(self, run: Run, reason: str) -> None:
        body = {"reason": reason, "expected_checksum": run.plan_checksum}
        await self._client.post(f"bindings/{run.binding_id}/runs/{run.run_id}/reject", object, body)

    async def record_pass(self, target: SyncTarget, record: PassRecord) -> None:
        binding = DestinationBinding(url=target.url, branch=target.branch)
        await self._call("pass", object, binding=binding, source=target.source, record=record)

    async def record_missed_nodes(self, target: SyncTarget, fingerprints: Mapping[str, str]) -> None:
        binding = DestinationBinding(url=target.url, branch=target.branch)
        await self._call("missed-nodes", object, binding=binding, source=target.source, fingerprints=fingerprints)

    async def find_final_runs(self, run_ids: Sequence[str]) -> Mapping[str, bool]:
        return await self._call("final-runs", dict[str, bool], run_ids=run_ids)

    async def read_access(self, bindings: Sequence[DestinationBinding]) -> Access:
        """Return what the token may do. Raise ``ConfigurationError`` if the server does not declare a destination."""
        return await self._call("access", Access, bindings=bindings)

    async def _call[T](self, name: str, result_type: type[T], /, **arguments: object) -> T:
        headers = {"Content-Type": "application/json"}
        return await self._client.call(f"producer/{name}", result_type, content=to_json(arguments), headers=headers)


def _split_names(names: Sequence[RowName]) -> Iterator[list[RowName]]:
    """Yield batches that the server accepts. The limit is in bytes, because one name can have many members."""
    batch, size = [], 0
    for name in names:
        batch.append(name)
        size += len(to_json(name))
        if size >= _NAME_BYTES_PER_REQUEST:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch
