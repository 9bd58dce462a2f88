"""A writer with a real ledger and either a sandbox or a real Infrahub."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

from pydantic import SecretStr

from consumers.writer.settings import WriterHooks, WriterSettings
from consumers.writer.writer import BindingWriter
from ledger.core.binding import DestinationBinding
from ledger.core.principal import Principal
from ledger.events.catalog import OUTCOME_KINDS
from ledger.events.commit import PlanCommit, Policy
from ledger.events.envelope import StoredEvent
from ledger.infrahub.destination import DestinationOpener, InfrahubOpener
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.model import PlannedOperation
from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from scripts.servers.sandbox import JournalEntry
from tests.support.ledgers.run_documents import read_body
from tests.support.plans.committed import CREATED_AT, SOURCE, commit_of, in_order, save, with_default_freshness
from tests.support.servers.sandbox import SCHEMA_CACHE, RunningSandbox, build_settings_lookup, dump_store

REAL_SCHEMA = ROOT / "examples/data/schema-api.json"
TOKEN = "sandbox-token"


def build_writer_settings(root: Path, **changes: Any) -> WriterSettings:
    """Return writer settings with short delays, and with timeouts that a busy machine does not reach."""
    values: dict[str, Any] = {
        "artifact_root": root,
        "lease_ttl": 90.0,
        "request_timeout": 60.0,
        "margin": 0.2,
        "settle_seconds": 0.3,
        "converge_wait": 0.05,
        "poll_interval": 0.05,
        "stop_poll_interval": 0.0,
        "read_attempts": 2,
        "read_retry_wait": 0.01,
        "allow_unsafe_fsync": True,
    }
    return WriterSettings(**(values | changes))


def settings_for(url: str, branch: str, token: str, request_timeout: float) -> InfrahubSettings:
    """Return client settings for a sandbox branch, with one immediate retry of unsent requests."""
    return InfrahubSettings(
        url=url, branch=branch, token=SecretStr(token), request_timeout=request_timeout, attempts=2, retry_wait=0.01
    )


def opener_for(url: str, branch: str, token: str, request_timeout: float) -> InfrahubOpener:
    """Return an opener that uses the real client."""
    return InfrahubOpener(build_settings_lookup(settings_for(url, branch, token, request_timeout)))


@dataclass(kw_only=True)
class WriterOnLedger:
    """One branch of an Infrahub, its binding in a real ledger, and an artifact root."""

    dsn: str
    ledger: Ledger
    url: str
    token: str
    branch: str
    root: Path
    changes: dict[str, Any] = field(default_factory=dict)

    @property
    def binding(self) -> DestinationBinding:
        """The destination."""
        return DestinationBinding(url=self.url, branch=self.branch)

    @property
    def settings(self) -> WriterSettings:
        """The writer's settings, including ``changes``."""
        return build_writer_settings(self.root, **self.changes)

    async def binding_id(self) -> int:
        """Return the binding's id."""
        return await self.ledger.bindings.register(self.binding)

    @property
    def destination(self) -> InfrahubSettings:
        """The client settings for the branch."""
        return settings_for(self.url, self.branch, self.token, self.settings.request_timeout)

    def writer(
        self, opener: DestinationOpener | None = None, *, dsn: str | None = None, hooks: WriterHooks | None = None
    ) -> BindingWriter:
        """Create a writer in this process, by default with the real client and a direct connection."""
        return BindingWriter(
            dsn or self.dsn,
            self.binding,
            opener or InfrahubOpener(build_settings_lookup(self.destination), schema_cache=SCHEMA_CACHE),
            self.settings,
            hooks,
        )

    async def commit(
        self,
        run_id: str,
        operations: Sequence[PlannedOperation],
        *,
        source: str = SOURCE,
        policy: Policy | None = None,
        position: int = 0,
        created_at: datetime = CREATED_AT,
    ) -> list[PlannedOperation]:
        """Save a plan and commit it; returns the operations in stored order."""
        ordered = in_order(operations)
        run_dir = save(self.root, run_id, ordered, source=source, binding=self.binding, created_at=created_at)
        await self.submit(
            commit_of(self.root, run_dir, binding=self.binding, policy=policy, ledger_position=position, source=source)
        )
        return ordered

    async def submit(self, commit: PlanCommit) -> None:
        """Put a commit into the inbox."""
        await self.ledger.inbox.submit_commit(await self.binding_id(), commit)

    async def resume(self, run_id: str, policy: Policy | None = None) -> None:
        """Submit a resume command, by default with the freshness mode of the commit."""
        commit = await self.ledger.inbox.get_run_commit(await self.binding_id(), run_id)
        await self.ledger.inbox.submit_resume(
            await self.binding_id(),
            run_id=run_id,
            principal=Principal(name="grace"),
            reason="looked at it",
            policy=with_default_freshness(policy, commit and commit.policy.freshness),
        )

    async def stop(self, run_id: str) -> None:
        """Submit a stop command."""
        await self.ledger.inbox.submit_stop(
            await self.binding_id(), run_id=run_id, principal=Principal(name="grace"), reason="window closed"
        )

    async def head(self) -> int:
        """Return the binding's head position."""
        row = await self.ledger.bindings.get(self.binding)
        return 0 if row is None else row.head_position

    async def events(self, run_id: str | None = None) -> list[StoredEvent]:
        """Return the events of a run or of the whole binding."""
        return [event async for event in self.ledger.events.iter_all(await self.binding_id(), run_id=run_id)]

    async def kinds(self, run_id: str) -> list[str]:
        """Return the kinds of a run's events."""
        return [event.kind for event in await self.events(run_id)]

    async def outcomes(self, run_id: str) -> list[tuple[int | None, str, int | None]]:
        """Return the ordinal, outcome and attempt number of each recorded outcome."""
        result = await self.events(run_id)
        return [(e.ordinal, e.kind.removeprefix("operation."), e.attempt) for e in result if e.kind in OUTCOME_KINDS]

    async def body(self, run_id: str, kind: str) -> dict[str, Any]:
        """Return the body of the last event of a kind."""
        return read_body([e for e in await self.events(run_id) if e.kind == kind][-1])


@dataclass(kw_only=True)
class RealWriter(WriterOnLedger):
    """A writer on a sandbox, with access to its journal and objects."""

    sandbox: RunningSandbox
    url: str = ""
    token: str = TOKEN

    def __post_init__(self) -> None:
        self.url = self.url or self.sandbox.url

    def sent(self, *, after: int = 0) -> list[JournalEntry]:
        """Return this branch's mutations after a journal position."""
        return [entry for entry in self.sandbox.journal.entries(after=after) if entry.branch == self.branch]

    def content(self) -> list[dict[str, Any]]:
        """Return the branch's objects without ids and timestamps."""
        return dump_store(self.sandbox.store, branch=self.branch)
