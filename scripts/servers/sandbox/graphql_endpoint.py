"""The ``POST /graphql`` and ``POST /graphql/{branch}`` endpoint."""

import asyncio
import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Literal

from graphql import GraphQLSyntaxError
from starlette.requests import ClientDisconnect, Request
from starlette.types import Receive, Scope, Send

from scripts.servers.sandbox.admin import Authenticator, Credential
from scripts.servers.sandbox.faults import ActiveFault, RequestSummary, SandboxFaults
from scripts.servers.sandbox.graphql.documents import InvalidRequestError
from scripts.servers.sandbox.graphql.execution import Engine, GraphQLResult, MutationField, PreparedRequest
from scripts.servers.sandbox.graphql.permissions import list_viewed_kinds
from scripts.servers.sandbox.journal import SENDER_HEADER, Journal, JournalEntry
from scripts.servers.sandbox.model.errors import PlainServerError
from scripts.servers.sandbox.model.overlap import ReadSnapshot
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.responses import (
    HttpResponse,
    build_branch_not_found,
    build_crash_response,
    build_fault_response,
    build_forbidden,
    build_json_response,
    build_unauthorized,
    fake_success,
)
from scripts.servers.sandbox.store.store import DEFAULT_BRANCH

_PERMISSIONS = {"Create": ("create",), "Upsert": ("create", "update"), "Update": ("update",), "Delete": ("delete",)}
"""The permissions that each mutation needs."""

_MAX_WRITE_BYTES = 750_000
"""Request size in bytes above which the connection is dropped after the response.

Infrahub fails to send change events over 1.5 MB, which contain each value twice. The old values count too, but the
sandbox ignores them.
"""


class GraphQLEndpoint:
    """Authenticates and runs GraphQL requests, applying any matching fault rule."""

    def __init__(self, engine: Engine, auth: Authenticator, faults: SandboxFaults, journal: Journal) -> None:
        self._engine = engine
        self._auth = auth
        self._faults = faults
        self._journal = journal

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        try:
            response = await self._respond(Request(scope, receive))
        except ClientDisconnect:  # The client was killed before it had sent the body.
            return
        await response(scope, receive, send)

    async def _respond(self, request: Request) -> HttpResponse:
        credential = self._auth.identify(request)
        if credential == "invalid":
            return build_unauthorized("Invalid token")
        name = request.path_params.get("branch", DEFAULT_BRANCH)
        branch = self._engine.store.branches.get(name)
        if branch is None:
            return build_branch_not_found(name)
        raw = await request.body()
        body = json.loads(raw)
        variables = body.get("variables") or {}
        sender = request.headers.get(SENDER_HEADER)
        try:
            prepared = self._engine.prepare(branch, body["query"], variables)
        except GraphQLSyntaxError:
            return build_crash_response()
        except InvalidRequestError as exc:
            self._record_invalid(name, exc, variables, sender)
            return self._check_write_access(
                credential, name, [mutation_name for _, mutation_name in exc.mutations]
            ) or build_json_response(exc.result)
        mutations = [mutation.name for mutation in prepared.mutations]
        if credential == "reader" and not mutations:
            viewed = list_viewed_kinds(prepared.plan, self._engine.store.model)
            scope = "default" if name == DEFAULT_BRANCH else "other"
            if viewed:
                return _deny([self._engine.format_permission(kind, "view", on=scope) for kind in viewed])
        response = self._check_write_access(credential, name, mutations) or await self._serve(prepared, body, sender)
        return replace(response, drop_next=True) if mutations and len(raw) > _MAX_WRITE_BYTES else response

    def _check_write_access(self, credential: Credential, branch: str, mutations: Sequence[str]) -> HttpResponse | None:
        """Return an error response if the credential may not write. It takes precedence over validation errors."""
        if credential == "none":
            return build_unauthorized() if mutations else None
        needed = (
            [permission for name in mutations for permission in self._list_permissions(name)]
            if credential == "reader"
            else []
        )
        if not needed or (branch != DEFAULT_BRANCH and self._engine.store.granted.issuperset(needed)):
            return None
        if branch == DEFAULT_BRANCH:
            return build_forbidden("You are not allowed to change data in the default branch")
        return _deny(needed)

    def _list_permissions(self, mutation: str) -> list[str]:
        """Return the permissions needed to mutate a kind. Branch mutations need none."""
        kind, action = self._engine.split_mutation_name(mutation)
        if kind is None or action is None:
            return []
        return [self._engine.format_permission(kind, permission) for permission in _PERMISSIONS[action]]

    async def _serve(self, prepared: PreparedRequest, body: dict[str, Any], sender: str | None) -> HttpResponse:
        entries = {mutation.key: self._record(prepared, mutation, body, sender) for mutation in prepared.mutations}
        fault = self._faults.match(_describe_request(prepared, body))
        if fault is None:
            return self._serve_normally(prepared, entries)
        for entry in entries.values():
            entry.fault = fault.rule.answer.value
        return await self._serve_with_fault(fault, prepared, entries)

    async def _serve_with_fault(
        self, fault: ActiveFault, prepared: PreparedRequest, entries: dict[str, JournalEntry]
    ) -> HttpResponse:
        rule = fault.rule
        if fault.before is not None:
            fault.before()
        await _wait(fault, rule.delay_before_write, held=rule.hold == "before-write")
        snapshot = None
        if rule.hold == "amid-write":
            snapshot = self._engine.take_snapshot(prepared)
            await _wait(fault, 0.0, held=True)
        result: GraphQLResult = fake_success(prepared.mutations)
        if rule.writes:
            try:
                result = self._run(prepared, entries, snapshot)
            except PlainServerError:
                return build_crash_response()
        else:
            for entry in entries.values():
                entry.finish()
        await _wait(fault, rule.delay_before_answer, held=rule.hold == "before-answer")
        return build_fault_response(rule.answer, result, prepared.mutations)

    def _serve_normally(self, prepared: PreparedRequest, entries: dict[str, JournalEntry]) -> HttpResponse:
        try:
            return build_json_response(self._run(prepared, entries))
        except PlainServerError:
            return build_crash_response()

    def _run(
        self, prepared: PreparedRequest, entries: dict[str, JournalEntry], snapshot: ReadSnapshot | None = None
    ) -> GraphQLResult:
        if not prepared.mutations:
            return self._engine.run_query(prepared)

        def on_write(mutation: MutationField, node: Node | None) -> None:
            entries[mutation.key].written = True
            entries[mutation.key].object_id = node.id if node is not None else mutation.data.get("id")

        try:
            return self._engine.run_mutations(prepared, on_write, snapshot)
        finally:
            for entry in entries.values():
                entry.finish()

    def _record_invalid(
        self, branch: str, error: InvalidRequestError, variables: dict[str, Any], sender: str | None
    ) -> None:
        """Record the mutations of an invalid request in the journal, although they never ran."""
        for key, name in error.mutations:
            kind, action = self._engine.split_mutation_name(name)
            entry = self._journal.receive(
                branch=branch,
                mutation=name,
                key=key,
                kind=kind,
                action=action,
                data={},
                variables=variables,
                sender=sender,
            )
            entry.finish()

    def _record(
        self, prepared: PreparedRequest, mutation: MutationField, body: dict[str, Any], sender: str | None
    ) -> JournalEntry:
        return self._journal.receive(
            branch=prepared.branch.info.name,
            mutation=mutation.name,
            key=mutation.key,
            kind=mutation.kind,
            action=mutation.action,
            data=mutation.data,
            variables=body.get("variables") or {},
            sender=sender,
        )


def _deny(needed: Sequence[str]) -> HttpResponse:
    return build_forbidden(f"You do not have one of the following permissions: {' | '.join(needed)}")


async def _wait(fault: ActiveFault, seconds: float, *, held: bool) -> None:
    if seconds:
        await asyncio.sleep(seconds)
    if held:
        fault.reached.set()
        # A threading.Event, because any thread may release it.
        await asyncio.to_thread(fault.released.wait)


def _describe_request(prepared: PreparedRequest, body: dict[str, Any]) -> RequestSummary:
    operation: Literal["mutation", "query"] = "mutation" if prepared.mutations else "query"
    names = [root.selected.name for root in prepared.plan.roots]
    roots = tuple((m.name, m.kind, m.action) for m in prepared.mutations) or tuple((n, n, None) for n in names)
    return RequestSummary(operation, prepared.branch.info.name, roots, lambda: json.dumps(body, ensure_ascii=False))
