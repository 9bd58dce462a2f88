"""The product in the small world: a sandbox Infrahub, a ledger, and one scheduled sync of sheets that ``init`` mapped.

The search returns to earlier states thousands of times, so a snapshot must be cheap. Copying the database would cost
more than a step, because new sessions have to plan every query again. The tables are therefore restored in place.
"""

import os
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Hashable, Mapping, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, chdir
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import NamedTuple
from unittest import mock

import asyncpg
import httpx
import pytest
from pydantic import SecretStr

from ledger import Application, load_settings
from ledger.app.context import Context
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role, create_token
from ledger.app.worker.scheduler import run_pass
from ledger.core.principal import Principal
from ledger.lifecycle.approvals import Approval
from ledger.lifecycle.run import Run
from ledger.plan.saved import SavedPlan
from ledger.review.document import build_review_document
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.store.store import Backup
from tests.simulations.fuzz.installation import APPROVER, bypass_http, read_schema
from tests.simulations.fuzz.small_world.sheets import FIRST_CABLE, FIRST_ROWS, write_sheets
from tests.simulations.fuzz.small_world.states import Request, State
from tests.simulations.fuzz.small_world.variants import GRACE_DAYS, Variant
from tests.support.harness.cli import TOKEN, CommandLine, accept_test_cluster
from tests.support.harness.held_claims import read_rejected_claims
from tests.support.ledgers.clock import LedgerClock
from tests.support.ledgers.table_copies import TableCopies
from tests.support.servers.postgres import get_shared_server, reuse_query_plans
from tests.support.servers.sandbox import RunningSandbox
from tests.support.servers.sessions import close_sessions, keep_sessions
from tests.support.skipped_claims import check_skipped_claims

_BINDING_ID = 1
_SHEETS_FOLDER = "inventory"
_LINKS_BY_KIND = {
    "LocationSite": (),
    "LocationRack": ("site",),
    "OrganizationManufacturer": (),
    "DcimDeviceType": ("manufacturer",),
    "DcimDevice": ("location", "device_type"),
    "InterfacePhysical": ("device",),
    "DcimCable": ("connected_endpoints",),
    "IpamIPAddress": ("interface",),
}

_Answers = dict[Hashable, tuple[int, httpx.Headers, bytes]]
"""The status, the headers and the body of the sandbox's answer to each query."""


class Snapshot(NamedTuple):
    number: int
    infrahub: Backup
    files: Mapping[Path, bytes]
    answers: _Answers
    clock_jumps: Sequence[tuple[datetime, int]]


class World:
    """Runs passes and decisions, and reads their results. ``open_world`` returns one."""

    def __init__(
        self,
        context: Context,
        sandbox: RunningSandbox,
        tables: TableCopies,
        folder: Path,
        token: SecretStr,
        variant: Variant,
        clock: LedgerClock,
    ) -> None:
        self.variant, self._clock = variant, clock
        self._context, self._sandbox, self._tables, self._folder, self._token = context, sandbox, tables, folder, token
        self._person = Application(context.on_behalf_of(Principal(name=APPROVER, proof="database_login")))
        [self._entry] = context.settings.sync
        self._requests: dict[str, Request] = {}  # By run id. A plan never changes.
        self._answers: _Answers = {}  # Since the last write to Infrahub.
        self._contents: dict[bytes, bytes] = {}  # Lets snapshots share the files that they have in common.

    # Actions

    def publish(self, state: State) -> None:
        folder = self._folder / _SHEETS_FOLDER
        write_sheets(folder, state.rows, state.edited_ports, has_mass_deletes=self.variant.has_mass_deletes)

    def pass_grace_period(self) -> None:
        self._clock.advance(days=GRACE_DAYS + 1)

    async def sync(self) -> None:
        await run_pass(self._context, self._entry)

    async def approve(self, request: Request) -> Run:
        """Approve a request, and return its run when that has ended."""
        await self._person.approve(request.run_id, reason="Yes.", token=self._select_token(request))
        return await Application(self._context).wait(request.run_id)

    async def reject(self, request: Request, node_ids: Sequence[str]) -> Request | None:
        """Reject a request or, if there are ``node_ids``, only their deletes. Return the remainder, if any."""
        token = self._select_token(request)
        approval = await self._person.reject(request.run_id, reason="No.", only=node_ids, token=token)
        return await self._read_request(approval.remainder) if approval.remainder else None

    async def lift(self, request: Request) -> None:
        token = self._select_token(request)
        await self._person.reopen(request.run_id, reason="Ask again.", token=token)

    def _select_token(self, request: Request) -> SecretStr | None:
        """Return the token only if the request needs it, so that every confirmation is shown to work without one."""
        return self._token if request.needs_approver else None

    # Observations

    async def observe(self, state: State) -> State:
        """Return a state with what Infrahub and the status of the sync have now."""
        status = await get_sync(self._context, self._entry.name)
        requests = [await self._read_request(run_id) for run_id in status.waiting_runs]
        rejected_changes = await self._read_rejected_changes(status.source)
        return replace(
            self.observe_infrahub(state),
            status=status.state,
            error=status.error,
            warnings=[*status.warnings, *(problem.message for problem in status.problems)],
            requests=sorted(requests),
            rejected=[request for request in state.rejected if request.run_id in rejected_changes],
            rejected_changes=rejected_changes,
        )

    def observe_infrahub(self, state: State) -> State:
        """Return a state with the objects that Infrahub has now, which are read without the product's help."""
        names = self._read_names()
        links, descriptions = {}, {}
        for node_id, name in names.items():
            node = self._nodes[node_id]
            links[name] = {link: _name_peers(node, link, names) for link in _LINKS_BY_KIND[node.kind.name]}
            if node.kind.name == "InterfacePhysical":
                descriptions[name] = str(node.values.get("description"))
        ids = {name: node_id for node_id, name in names.items()}
        return replace(state, ids=ids, links=links, descriptions=descriptions)

    @property
    def _nodes(self) -> Mapping[str, Node]:
        return self._sandbox.store.default_branch.nodes

    def _read_names(self) -> dict[str, str]:
        """Return the name of each object by its node id. A duplicate gets a name that no row describes."""
        names: dict[str, str] = {}
        for node in self._nodes.values():
            if node.kind.name in _LINKS_BY_KIND:
                name = self._name_node(node)
                names[node.id] = f"another {name}" if name in names.values() else name
        return names

    def _name_node(self, node: Node) -> str:
        match node.kind.name:
            case "DcimCable":
                label = str(node.values["label"])
                return FIRST_CABLE if "sw1" in label else label  # A made-up label names the ends.
            case "IpamIPAddress":
                return str(node.values["address"])
            case "InterfacePhysical":
                [device_id] = node.peer_ids(node.kind.ends["device"].slot)
                return f"{self._nodes[device_id].values['name']}:{node.values['name']}"
        return re.split("[ /]", str(node.values["name"]))[-1]  # A name may be qualified, as in Leeds/R2.

    async def _read_request(self, run_id: str) -> Request:
        if run_id not in self._requests:
            shown = await self._person.review(run_id)
            approval = (await self._person.get_run(run_id)).approval
            assert approval is not None
            self._requests[run_id] = _read_review(approval, shown.plan, self._read_names())
        return self._requests[run_id]

    async def _read_rejected_changes(self, source: str) -> dict[str, Hashable]:
        ledger, names = await self._context.get_ledger(), self._read_names()
        by_run: dict[str, set[Hashable]] = defaultdict(set)
        for held in await ledger.approvals.list_rejected_changes(_BINDING_ID, source):
            cascade = frozenset(names.get(member.id) for member in held.change.cascade)
            by_run[held.approval.run_id].add((names.get(held.target), cascade, held.doubts_source))
        if self.variant.has_grace_period:
            for claim in await read_rejected_claims(ledger, _BINDING_ID, source):
                by_run[claim.approval.run_id].add(names.get(claim.target))
        return {run_id: frozenset(changes) for run_id, changes in by_run.items()}

    # Snapshots

    async def save(self) -> Snapshot:
        files = {}
        for path in self._list_files():
            content = path.read_bytes()
            files[path] = self._contents.setdefault(content, content)
        number = await self._tables.save()
        return Snapshot(number, self._sandbox.store.back_up(), files, self._answers, tuple(self._clock.jumps))

    async def restore(self, snapshot: Snapshot) -> None:
        await self._tables.restore(snapshot.number)
        self._clock.jumps = list(snapshot.clock_jumps)
        self._context.witness._heads.clear()  # Otherwise the product would notice that its log has lost events.
        if snapshot.answers is not self._answers:  # Each write to Infrahub starts a new set of answers.
            self._sandbox.store.restore(snapshot.infrahub)
            self._answers = snapshot.answers
        for path in self._list_files():
            if path not in snapshot.files:
                path.unlink()
        for folder, _, _ in os.walk(self._folder, topdown=False):
            if not os.listdir(folder):
                os.rmdir(folder)
        for path, content in snapshot.files.items():
            if not path.exists() or path.read_bytes() != content:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content)

    def _list_files(self) -> list[Path]:
        return [Path(folder, name) for folder, _, names in os.walk(self._folder) for name in names]

    def repeat_answers(self) -> AbstractContextManager[object]:
        """Repeat the sandbox's answer to a query until something is written, which saves a third of the time."""
        send = httpx.AsyncHTTPTransport.handle_async_request

        async def answer(transport: httpx.AsyncHTTPTransport, request: httpx.Request) -> httpx.Response:
            if b"mutation" in request.content:
                try:
                    return await send(transport, request)
                finally:
                    self._answers = {}
            answers = self._answers
            query = (request.method, str(request.url), request.content, request.headers.get("if-none-match"))
            if query not in answers:
                response = await send(transport, request)
                body = b"".join([chunk async for chunk in response.aiter_raw()])
                answers[query] = (response.status_code, response.headers, body)
            status, headers, body = answers[query]
            return httpx.Response(status, headers=headers, stream=httpx.ByteStream(body))

        return mock.patch.object(httpx.AsyncHTTPTransport, "handle_async_request", answer)


@asynccontextmanager
async def open_world(folder: Path, variant: Variant) -> AsyncIterator[World]:
    """Yield a world whose sheets have their first rows, and whose Infrahub is empty. This needs ``lend_sessions``."""
    async with AsyncExitStack() as stack:
        monkeypatch = stack.enter_context(pytest.MonkeyPatch.context())
        accept_test_cluster(monkeypatch)
        postgres = get_shared_server()
        database = postgres.create_ledger()
        stack.callback(postgres.drop_database, database)
        dsn = postgres.dsn(database)
        await reuse_query_plans(dsn)
        keep_sessions([dsn])
        stack.callback(close_sessions, [dsn])
        admin = await asyncpg.connect(dsn)
        stack.push_async_callback(admin.close)
        tables = TableCopies(admin)
        await tables.prepare()

        sandbox = stack.enter_context(RunningSandbox(read_schema(_LINKS_BY_KIND), token=TOKEN, seed="1"))
        variables = {"APPLY_LEDGER_DSN": dsn, "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "0"}
        cli = CommandLine(folder, sandbox, "main", folder, variables)
        write_sheets(folder / _SHEETS_FOLDER, FIRST_ROWS, set(), has_mass_deletes=variant.has_mass_deletes)
        cli.expect(0, "init", _SHEETS_FOLDER)
        if variant.has_grace_period:
            mapping = folder / "config.yml"
            mapping.write_text(f"{mapping.read_text()}\nprune_after: {GRACE_DAYS}d\n")
        cli.declare(*variant.build_settings())

        stack.enter_context(chdir(folder))
        stack.enter_context(mock.patch.dict(os.environ, cli.environment, clear=True))
        stack.enter_context(bypass_http(sandbox))
        stack.enter_context(check_skipped_claims())
        context = await stack.enter_async_context(Context.open(load_settings()))
        token = await create_token(context, APPROVER, Role.APPROVER)
        world = World(context, sandbox, tables, folder, SecretStr(token.text), variant, LedgerClock(monkeypatch))
        stack.enter_context(world.repeat_answers())
        yield world


def _name_peers(node: Node, link: str, names: Mapping[str, str]) -> frozenset[str]:
    return frozenset(names[peer_id] for peer_id in node.peer_ids(node.kind.ends[link].slot))


def _read_review(approval: Approval, plan: SavedPlan, names: Mapping[str, str]) -> Request:
    """Read a request from its review. ``names`` has the names of Infrahub's objects, by node id."""
    document = build_review_document(plan)
    deletes: set[str] = set()
    nameable, writes = set(), []
    for resource in document["resources"]:
        if not resource["executed"]:
            continue
        if resource["action"] == "remove":
            nameable.add(names[resource["destination_id"]])
            deletes.update(names[member["id"]] for member in resource["cascade"])
        else:
            writes.append(f"{resource['action']} {resource['kind']}")
    in_grace = {resource["destination_id"] for resource in document["resources"] if "due_at" in resource}
    releases = set()
    for change in plan.claims or ():
        if change.claim is None and change.node in in_grace:
            releases.add(names[change.node])
            if change.loss:
                nameable.add(names[change.node])
    holds = document["holds"]
    return Request(
        approval.run_id,
        deletes=tuple(sorted(deletes)),
        releases=tuple(sorted(releases)),
        nameable=tuple(sorted(nameable)),
        writes=tuple(sorted(writes)),
        causes=tuple(sorted({hold["cause"] for hold in holds})),
        is_flagged=any(hold["cause"] == "mass_delete" or "limit" in hold for hold in holds),
        needs_approver=approval.request.needs_approver,
        names_keeper=any(APPROVER in hold["reason"] for hold in holds),
    )
