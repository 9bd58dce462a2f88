"""The ``Backend`` interface, which defines the ledger operations needed to create, review and commit plans."""

import asyncio
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Protocol

from pydantic import BaseModel, Field

from ledger.app.destinations import Target
from ledger.app.runs.submit import DryRunResult, Receipt
from ledger.app.settings import DestinationSettings
from ledger.core.binding import DestinationBinding
from ledger.core.models import View
from ledger.events.commit import PlanCommit, SourceName
from ledger.infrahub.branches import Branch
from ledger.infrahub.settings import InfrahubSettings
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import PassSummary, SyncTarget
from ledger.ownership.former_values import FormerValue, RowName
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.manifest import PlanManifest
from ledger.plan.read import PlanArtifact
from ledger.plan.report import Problem
from ledger.review.context import ReviewContext
from producers.planner.request import LedgerState


class StateQuery(BaseModel, frozen=True):
    """The source that is about to be planned, and the branch and server that the planner found at the destination."""

    source: SourceName
    branch: Branch
    deployment_id: str | None


class SourceStatus(View):
    """The fingerprints of a source's last applied plan, and its runs that have not ended.

    Attributes:
        is_known: Whether the name belongs to a schedule, or was used by a source on any branch of the destination.
        waiting_runs: The runs that wait for a decision.
        queued_runs: The runs that are queued or running, in the order of the queue.
        has_uncommitted_upload: Whether a plan was uploaded since the last commit. Its own commit may be in Kafka.
    """

    is_known: bool = False
    fingerprints: dict[str, str] = Field(default_factory=dict)
    waiting_runs: tuple[str, ...] = ()
    queued_runs: tuple[str, ...] = ()
    has_uncommitted_upload: bool = False


class PassRecord(BaseModel, frozen=True):
    """The status that a pass records for its sync. ``SyncQueries.record_pass`` describes the fields."""

    is_idle: bool = False
    error: str = ""
    error_code: str = Field(default="", pattern=r"^\w*$")
    problems: tuple[Problem, ...] | None = None
    warnings: tuple[str, ...] = ()
    summary: PassSummary | None = None
    is_document: bool | None = Field(
        default=None,
        description="Whether the source is a document (a file of objects that needs no mapping). Null if unknown.",
    )
    only_if_in_sync: bool = Field(
        default=False, description="If true, this record is ignored unless the sync's current state is `in_sync`."
    )
    is_waiting: bool = Field(
        default=False,
        description="If true, no new result is recorded. Instead, the sync's previous result is marked as outdated.",
    )

    @property
    def ends_pass(self) -> bool:
        """Whether this is the last record of its pass: either the result with its problems, or a failure."""
        is_failure = bool(self.error_code) and self.summary is None
        return self.problems is not None or is_failure


class Backend(Protocol):
    """The ledger, as a producer sees it.

    Both implementations raise the same errors and send the same notices to the context's reporter. Any method can raise
    ``LedgerUnavailableError``.
    """

    # Planning

    async def read_state(
        self,
        destination: DestinationSettings,
        query: StateQuery,
        infrahub: InfrahubSettings | None,
        *,
        apply_here: bool,
    ) -> LedgerState:
        """Return what the ledger knows about a source, once pending checks and merges are recorded.

        Args:
            destination: Where the plan will go.
            query: The source, and the branch and server that have answered.
            infrahub: The client settings for checking merges. If None, that check is left to the workers.
            apply_here: Whether this process will apply the plan if it can, and no worker serves the destination.
        """

    async def read_ownership_of_others(
        self, binding: DestinationBinding, source: str, position: int, node_ids: Sequence[str] | None
    ) -> Mapping[str, str]:
        """Return the records that a source's state lacks, as JSON text: all, or those that concern some nodes.

        ``position`` is that of the state's ownership. See ``ledger.ownership.partial``.
        """

    async def read_source(
        self, binding: DestinationBinding, source: str, *, needs_fingerprints: bool = True
    ) -> SourceStatus:
        """Return the status of any source, which is empty if the ledger does not know it.

        Without ``needs_fingerprints``, they may be left out.
        """

    async def deletes_need_approval(self, binding: DestinationBinding, source: str) -> bool:
        """Return whether the recorded policy requires approval for a source's deletes, apart from exempt kinds."""

    async def find_read_times(
        self, binding: DestinationBinding, base_branch: str | None, source: str, node_keys: Sequence[str]
    ) -> Mapping[str, datetime]:
        """Return, by node key, when the source was read for its last applied write to each node.

        A key is a node id, or an object key in hex. For a node that the source has never written, its first run counts.
        The time is the ``source_log_time`` of that run's plan or, if it has none, its ``created_at``.
        """

    async def list_former_values(
        self, binding: DestinationBinding, base_branch: str | None, source: str, names: Sequence[RowName]
    ) -> Sequence[FormerValue]:
        """Return the values that a source's ``update_only`` rows with these names last supplied for other nodes."""

    async def find_concurrent_run(self, binding: DestinationBinding, position: int) -> str | None:
        """Return the run in flight, or else the last one that wrote after ``position``."""

    # Reviewing

    async def read_review_context(self, binding: DestinationBinding, manifest: PlanManifest) -> ReviewContext:
        """Return whether a plan is stale, committed or decided."""

    async def read_ownership(
        self, binding: DestinationBinding, node_ids: Sequence[str]
    ) -> Mapping[str, ObjectOwnership]:
        """Return the present ownership of some nodes."""

    async def read_plan(self, run_id: str) -> tuple[DestinationBinding, PlanArtifact]:
        """Return a run's destination and the ledger's copy of its plan, or raise ``NotFoundError``."""

    # Applying

    async def check(self, commit: PlanCommit, destination: DestinationSettings) -> DryRunResult:
        """Check the commit of a plan in ``cache_dir`` as the writer would, without submitting it."""

    async def require_unfrozen(self, binding: DestinationBinding) -> None:
        """Raise ``DestinationFrozenError`` if a destination is frozen."""

    async def submit(self, commit: PlanCommit, destination: DestinationSettings) -> Receipt:
        """Make a plan in ``cache_dir`` available to the writer, and send its commit. Repeating this is safe (G7)."""

    async def is_consumed(self, binding: DestinationBinding, run_id: str, message: str, body: bytes | None) -> bool:
        """Return whether a published commit is in the inbox. Raise ``RefusalError`` if the intake has refused it.

        ``message`` is the commit's ``topic/partition/offset``, and ``body`` is the published message.
        """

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
        """Return a run once it ends, or ``stop`` or ``detach`` is set.

        The result has ``already_finished`` set if the run had ended before the call.

        Without ``binding``, ``target`` selects the destination. ``WaitOptions`` describes the other arguments.
        """

    async def get_run(self, run: str) -> Run:
        """Return a committed run, or the latest one of a plan that has several. Raise ``NotFoundError`` if none."""

    async def list_run_ids(self, ending: str, source: str | None, checksum: str | None = None) -> Sequence[str]:
        """Return a few committed run IDs with this ending, ignoring case. An exact match comes first."""

    async def list_earlier_runs(self, binding: DestinationBinding, run_id: str, checksum: str) -> Sequence[Run]:
        """Return the runs that a plan already has under this ID, on any branch of the binding's server."""

    # The rest of a pass

    async def adds_to_baseline(self, binding: DestinationBinding, source: str, manifest: PlanManifest) -> bool:
        """Return whether the settings of a plan without writes differ from the settings of the last applied run."""

    async def check_retry(self, binding: DestinationBinding, run_id: str) -> bool:
        """Return whether applying a run again resumes it. If an unfinished run will not be resumed, report why."""

    async def resume(self, binding: DestinationBinding, run_id: str, reason: str) -> Receipt:
        """Queue a run again, with the policy of its commit."""

    async def release(self, binding: DestinationBinding, run_id: str, checksum: str, reason: str) -> None:
        """Release held changes that need no approver. This never ends a rejection."""

    async def reject(self, run: Run, reason: str) -> None:
        """Reject the held changes of a run that needs no approver."""

    async def record_pass(self, target: SyncTarget, record: PassRecord) -> None:
        """Store the status of a sync."""

    async def record_missed_nodes(self, target: SyncTarget, fingerprints: Mapping[str, str]) -> None:
        """Replace a source's missed nodes, given by node id. The status of its sync stays as it is."""

    async def find_final_runs(self, run_ids: Sequence[str]) -> Mapping[str, bool]:
        """Return whether each run has ended permanently. Runs that were never committed are omitted."""
