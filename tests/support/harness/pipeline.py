"""The real planner, client and writer, with a sandbox and the shared ledger."""

import uuid
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import httpx
from pydantic import SecretStr

from consumers.writer.run import RunOutcome
from consumers.writer.settings import WriterHooks
from consumers.writer.writer import BindingWriter
from ledger.app.tokens import generate_token
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.core.principal import Principal
from ledger.events.bodies.policy import ApprovalPolicy, Precedence
from ledger.events.catalog import EventKind
from ledger.events.commit import Delivery, PlanCommit, Policy
from ledger.events.envelope import StoredEvent
from ledger.infrahub.destination import InfrahubOpener, InfrahubWriteSurface
from ledger.infrahub.peers import InfrahubPeerResolver
from ledger.infrahub.reader import InfrahubReader, open_reader
from ledger.infrahub.settings import InfrahubSettings
from ledger.ownership.rules import Ownership
from ledger.plan.model import PlannedOperation
from ledger.plan.read import load_plan_artifact
from ledger.plan.report import list_occurrences
from ledger.store.ledger import Ledger
from producers.config.model import LoadedConfiguration
from producers.planner.result import Plan
from producers.planner.sync import make_plan
from scripts.servers.sandbox import JournalEntry
from tests.support.fakes.scripted_infrahub import RUN_ID, Guard
from tests.support.harness.real_writer import build_writer_settings
from tests.support.ledgers.run_documents import read_body
from tests.support.plans.committed import commit_of, in_order, save, with_default_freshness
from tests.support.plans.planning import build_request, write_config
from tests.support.servers.postgres import get_open_ledger, get_shared_dsns
from tests.support.servers.sandbox import (
    SCHEMA_CACHE,
    RunningSandbox,
    SandboxTransport,
    build_settings_lookup,
    dump_store,
)

Rows = Mapping[str, Sequence[Mapping[str, Any]]]


@dataclass
class Pipeline:
    """Plans and applies against one branch of a sandbox."""

    folder: Path
    sandbox: RunningSandbox
    branch: str
    log: list[StoredEvent] = field(default_factory=list)
    """The binding's events, as of the end of the last run or command."""
    binding_id: int = 0
    """The binding's id, once the ledger has been opened."""
    sent: list[dict[str, Any]] = field(default_factory=list)
    """The GraphQL requests of all writers, look-ups included, in order."""
    config: dict[str, Any] = field(default_factory=dict)
    """Further keys for the top of the file that :meth:`plan` writes."""
    runs: int = 0
    freshness_batch_size: int = 100
    precedence: Precedence = field(default_factory=Precedence)
    max_deletes: int | None = None
    require_approval: ApprovalPolicy | None = None
    deliver: Delivery | None = None
    scopes: dict[str, list[str]] | None = None
    require_scope: bool | None = None
    require_authentication: bool | None = None
    retention_days: float = 30.0
    hooks: WriterHooks = field(default_factory=WriterHooks)

    @property
    def binding(self) -> DestinationBinding:
        return DestinationBinding(url=self.sandbox.url, branch=self.branch)

    @property
    def root(self) -> Path:
        """The root of all artifacts."""
        return self.folder / "runs"

    def settings(self, **changes: Any) -> InfrahubSettings:
        values = {"url": self.sandbox.url, "branch": self.branch, "token": self.sandbox.token, "retry_wait": 0}
        return InfrahubSettings(**{**values, "retry_wait_max": 0, "request_timeout": 10, **changes})

    def open_reader(self, **changes: Any) -> AbstractAsyncContextManager[InfrahubReader]:
        """Open a reader for the branch, with some changes to its settings."""
        factory = partial(SandboxTransport, self.sandbox)
        return open_reader(self.settings(**changes), factory=factory, schema_cache=SCHEMA_CACHE)

    def _wire(self) -> httpx.AsyncBaseTransport:
        return SandboxTransport(self.sandbox, self.sent)

    # --- the destination

    def add(self, kind: str, /, **fields: Any) -> str:
        """Put an object into the branch; returns its id."""
        return self.sandbox.store.create(kind, fields, branch=self.branch)

    def values(self, kind: str, **identity: Any) -> dict[str, Any]:
        """Return the stored values of the only matching object."""
        matches = self._nodes(kind, identity)
        assert len(matches) == 1, f"{len(matches)} objects of {kind} with {identity}"
        return dict(matches[0].values)

    def count(self, kind: str) -> int:
        return self.sandbox.store.count(kind, branch=self.branch)

    def content(self) -> list[dict[str, Any]]:
        """Return the branch's objects without ids and timestamps."""
        return dump_store(self.sandbox.store, branch=self.branch)

    def mutations(self) -> list[JournalEntry]:
        """Return the mutations that reached the branch."""
        return [entry for entry in self.sandbox.journal.entries() if entry.branch == self.branch]

    def _nodes(self, kind: str, identity: Mapping[str, Any]) -> list[Any]:
        store = self.sandbox.store
        with store.lock:
            nodes = list(store.branches[self.branch].iter_nodes(kind))
        return [node for node in nodes if all(node.values.get(name) == value for name, value in identity.items())]

    # --- planning

    async def plan(
        self, rows: Rows, mapping: Sequence[Mapping[str, Any]], *, page_size: int = 50, **options: Any
    ) -> Plan:
        """Plan these rows with this mapping against the branch as it is now."""
        loaded = write_config(self.folder, rows, mapping, **self.config)
        return await self.plan_loaded(loaded, page_size=page_size, **options)

    async def plan_loaded(self, loaded: LoadedConfiguration, *, page_size: int = 50, **options: Any) -> Plan:
        """Plan a configuration whose rows are in place."""
        async with self.open_reader(page_size=page_size) as reader:
            return await make_plan(loaded, build_request(reader, self.root, **options), environ={})

    def saved_plans(self) -> list[Path]:
        """Return the paths of all saved manifests."""
        return sorted(self.root.glob("*/*/plan"))

    def hand_made(self, *operations: PlannedOperation) -> Path:
        """Save the operations as a plan, bypassing the planner."""
        self.runs += 1
        return save(self.root, f"hand-made-{self.runs}", in_order(operations), binding=self.binding)

    # --- applying

    @asynccontextmanager
    async def open_ledger(self, role: str = "writer") -> AsyncIterator[Ledger]:
        """Yield a connection to the shared ledger, and bring ``log`` up to date afterwards."""
        ledger = await get_open_ledger(get_shared_dsns()[role])
        self.binding_id = self.binding_id or await ledger.bindings.register(self.binding)
        try:
            yield ledger
        finally:
            self.log += [event async for event in ledger.events.iter_all(self.binding_id, after=len(self.log))]

    def build_commit(self, run: Plan | Path, *, policy: Policy | None = None, **commit: Any) -> PlanCommit:
        """Return the commit of a plan. ``commit`` overrides its fields."""
        run_dir = run if isinstance(run, Path) else run.run_dir
        manifest = load_plan_artifact(run_dir).manifest
        facts = {"config_version": manifest.config_version, "run_id": manifest.run_id, "ledger_position": None}
        return commit_of(self.root, run_dir, binding=self.binding, policy=policy, **(facts | commit))

    async def commit(self, run: Plan | Path, **options: Any) -> str:
        """Commit a plan without applying it, and return its run id."""
        commit = self.build_commit(run, **options)
        async with self.open_ledger() as ledger:
            await ledger.inbox.submit_commit(self.binding_id, commit)
        return commit.run_id

    async def apply(self, run: Plan | Path, **options: Any) -> RunOutcome:
        """Commit a plan and apply it. See :meth:`build_commit` for the options."""
        commit = self.build_commit(run, **options)
        async with self.open_ledger() as ledger:
            await ledger.inbox.submit_commit(self.binding_id, commit)
            return await self.writer().drain(commit.run_id, actor="ada")

    async def request_approval(self, run: Plan | Path, **options: Any) -> RunOutcome:
        """Commit a plan while the destination requires an approval of every change."""
        usual, self.require_approval = self.require_approval or "never", "always"
        try:
            return await self.apply(run, **options)
        finally:
            self.require_approval = usual

    async def drain(self, run_id: str) -> RunOutcome:
        """Execute commands until the run has ended."""
        async with self.open_ledger():
            return await self.writer().drain(run_id, actor="ada")

    async def resume(self, run_id: str, policy: Policy | None = None) -> RunOutcome:
        """Resume a run and apply it, by default with the freshness mode of the commit."""
        async with self.open_ledger() as ledger:
            commit = await ledger.inbox.get_run_commit(self.binding_id, run_id)
            policy = with_default_freshness(policy, commit and commit.policy.freshness)
            await ledger.inbox.submit_resume(
                self.binding_id, run_id=run_id, principal=Principal(name="ada"), reason="", policy=policy
            )
            return await self.writer().drain(run_id, actor="ada")

    async def stop(self, run_id: str) -> None:
        """Submit a stop command."""
        async with self.open_ledger() as ledger:
            await ledger.inbox.submit_stop(self.binding_id, run_id=run_id, principal=Principal(name="ada"), reason="")

    async def create_approver_token(self) -> SecretStr:
        """Return the token of a new approver."""
        token = generate_token()
        async with self.open_ledger("admin") as ledger:
            name = f"grace-{uuid.uuid4().hex[:8]}"
            await ledger.tokens.create(token.token_id, name=name, role="approver", digest=token.digest, seconds=None)
        return SecretStr(token.text)

    async def decide(self, kind: str, run_id: str, *targets: str) -> None:
        """Record an approver's decision, such as ``plan.approved``."""
        token = await self.create_approver_token()
        async with self.open_ledger("admin") as ledger:
            commit = await ledger.inbox.get_run_commit(self.binding_id, run_id)
            assert commit is not None
            await ledger.approvals.decide_plan(
                self.binding_id,
                run_id,
                EventKind(kind),
                commit.plan_checksum,
                reason="seen",
                by=token,
                targets=targets,
            )

    async def read_ownership(self) -> Ownership:
        """Return the ownership of the branch's objects."""
        async with self.open_ledger() as ledger:
            return await ledger.ownership.read(self.binding_id)

    def writer(self) -> BindingWriter:
        """Create a writer, as a new process would."""
        settings = build_writer_settings(
            self.root,
            settle_seconds=0.0,
            converge_wait=0.0,
            read_attempts=1,
            freshness_batch_size=self.freshness_batch_size,
            precedence=self.precedence,
            max_deletes=self.max_deletes,
            require_approval=self.require_approval,
            deliver=self.deliver,
            scopes=self.scopes,
            require_scope=self.require_scope,
            require_authentication=self.require_authentication,
            retention_days=self.retention_days,
        )
        opener = InfrahubOpener(
            lambda binding: self.settings(branch=binding.branch), factory=self._wire, schema_cache=SCHEMA_CACHE
        )
        return BindingWriter(get_shared_dsns()["writer"], self.binding, opener, settings, self.hooks)

    async def write_alone(self, operation: PlannedOperation, peers: InfrahubPeerResolver | None = None) -> str:
        """Send one operation, bypassing admission."""
        async with self._surface() as surface:
            return await surface.apply_planned_operation(
                operation=operation, peers=peers or surface.new_peer_resolver()
            )

    @asynccontextmanager
    async def resolver(self) -> AsyncIterator[InfrahubPeerResolver]:
        """Yield a peer resolver with an empty cache."""
        async with self._surface() as surface:
            yield surface.new_peer_resolver()

    @asynccontextmanager
    async def _surface(self) -> AsyncIterator[InfrahubWriteSurface]:
        opener = InfrahubOpener(build_settings_lookup(self.settings()), factory=self._wire, schema_cache=SCHEMA_CACHE)
        async with opener(self.binding, run_id=RUN_ID, guard=Guard()) as opened:
            assert isinstance(opened.writes, InfrahubWriteSurface)
            yield opened.writes

    async def converge(self, rows: Rows, mapping: Sequence[Mapping[str, Any]]) -> list[PlannedOperation]:
        """Plan, apply, plan again: the second plan must be empty. Returns the first plan's operations."""
        run = await self.plan(rows, mapping)
        outcome = await self.apply(run)
        assert outcome.exit_code is ExitCode.DONE, outcome
        again = await self.plan(rows, mapping)
        assert [operation.identity for operation in operations(again)] == []
        return operations(run)

    def events(self, kind: str) -> list[dict[str, Any]]:
        """Return the bodies of all events of a kind, oldest first."""
        return [read_body(event) for event in self.log if event.kind == kind]

    def body(self, kind: str) -> dict[str, Any]:
        """Return the body of the last event of a kind."""
        return self.events(kind)[-1]

    def kinds(self, run_id: str) -> list[str]:
        """Return the kinds of a run's events."""
        return [event.kind for event in self.log if event.run_id == run_id]

    def operation_events(self) -> list[str]:
        """Return the kinds of all operation events."""
        return [event.kind for event in self.log if event.kind.startswith("operation.")]


def open_branch(sandbox: RunningSandbox, folder: Path) -> Pipeline:
    """Return a pipeline for a new branch."""
    name = f"branch-{uuid.uuid4().hex[:12]}"  # The ledger is shared, and a later sandbox may get the same port.
    sandbox.store.create_branch(name)
    # Check before every operation, so that each test also shows that a run's own writes never make it stale.
    return Pipeline(folder, sandbox, name, freshness_batch_size=1)


def operations(run: Plan) -> list[PlannedOperation]:
    """Read the stored operations of a plan."""
    return list(load_plan_artifact(run.run_dir).operations)


def names(error: ApplyLedgerError) -> list[str]:
    """Return the codes of an error's findings."""
    return [finding.code for finding in list_occurrences(error.findings)]
