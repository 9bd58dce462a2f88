"""Queries for the inbox, which holds the commit, resume and stop commands for a binding's writer."""

from __future__ import annotations

import hashlib
import json
import uuid
from collections.abc import Sequence
from typing import Any

from pydantic import ValidationError

from ledger.core.errors import Finding
from ledger.events.catalog import PlanCommitted, PlanRefused, new_event
from ledger.events.commit import MAX_ACTOR_BYTES, MAX_REASON_BYTES, PlanCommit, Policy
from ledger.plan.canonical import canonical_json_bytes
from ledger.store.errors import CommandRefusedError, StoreError, UnreadableValueError
from ledger.store.log import BindingQueries
from ledger.store.records import BindingRow, CommandKind, MessageLocation, Receipt, RunCommand, build_record

_AUDIT_PAGE_SIZE = 20_000
"""Commands per audit page. It is large because each page scans all inbox IDs of the binding."""


class InboxQueries(BindingQueries):
    """The command methods of ``Ledger``."""

    is_committer = False
    """Whether the login has ``ledger_committer`` and cannot be a writer."""

    async def submit_commit(self, binding_id: int, commit: PlanCommit) -> Receipt:
        """Add a commit to the inbox and append ``plan.committed``, in one transaction.

        A duplicate returns the original row, even if its timestamp, actor, reason or trace differs.

        Raises:
            CommitConflictError: The commit exists with a different artifact, or is open with different content.
            RunChecksumConflictError: The run was committed with a different plan.
            PolicyConflictError: The run is open under a different policy.
            StoreError: The commit is for another binding.
            CommandRefusedError: The plan's ledger position is beyond the head.
            CommandRefusedError: The commit, its reason or its actor is too large.
        """
        row = await self._validate_commits(binding_id, [commit])
        if self.is_committer:
            return await self._submit(binding_id, None, "commit", commit.run_id, commit.model_dump(mode="json"))
        receipt = await self._session.fetch_one(
            "submit_commit", *_build_commit_arguments(row, commit), action=f"commit run {commit.run_id}"
        )
        return build_record(Receipt, receipt)

    async def _validate_commits(self, binding_id: int, commits: Sequence[PlanCommit]) -> BindingRow:
        """Validate commits against their binding and return its row."""
        row = await self.get_binding(commits[0].binding)
        if row is None or row.id != binding_id:
            row = await self._require_binding(binding_id)
        for commit in commits:
            _check_text_sizes(commit.actor, commit.reason)
            if not commit.binding.same_as(row.binding):
                raise StoreError(
                    f"Run {commit.run_id} targets {commit.binding}, but was submitted to {row.binding}.",
                    checked="the binding of a commit",
                    expected=str(row.binding),
                    found=str(commit.binding),
                    next_action="submit it to its own binding",
                )
            _check_position(commit, row.head_position)
        return row

    async def submit_resume(
        self,
        binding_id: int,
        *,
        run_id: str,
        by: str,
        reason: str,
        policy: Policy,
        command_id: uuid.UUID | None = None,
    ) -> Receipt:
        """Submit a command to resume a stopped, failed, interrupted or refused run.

        If the run already has an open resume command, return its receipt.

        Args:
            binding_id: The run's binding.
            run_id: The run to resume.
            by: The actor, as reported by the caller.
            reason: Free text of at most 64 KiB.
            policy: The policy for the rest of the run.
            command_id: An idempotency key. Generated if omitted.

        Raises:
            UnknownRunError, RunFinishedError, RunStillOpenError: The run cannot be resumed.
            CommandConflictError: An open resume command has a different policy.
        """
        body = {"actor": by, "policy": policy.model_dump(mode="json"), "reason": reason}
        return await self._submit(binding_id, command_id, "resume", run_id, body)

    async def submit_stop(
        self, binding_id: int, *, run_id: str, by: str, reason: str, command_id: uuid.UUID | None = None
    ) -> Receipt:
        """Submit a command to stop a run after its current operation.

        Raises:
            UnknownRunError, RunFinishedError: The run is not open.
        """
        return await self._submit(binding_id, command_id, "stop", run_id, {"actor": by, "reason": reason})

    async def refuse_message(
        self, location: MessageLocation, *, digest: bytes, findings: Sequence[Finding], binding: BindingRow | None
    ) -> bool:
        """Record an invalid Kafka message and return whether the record is new (G10).

        Args:
            location: The message's topic, partition and offset.
            digest: The SHA-256 of its body. The body is not stored.
            findings: The reasons for refusing it.
            binding: Its binding, if registered, which gets a ``plan.refused`` event. The event has no run ID, so that
                an untrusted message cannot end a run.
        """
        event: tuple[Any, ...] = (None, None, None)
        if binding is not None:
            # A re-created topic re-uses offsets, and each refused message needs its own event ID.
            is_reused = await self.get_message_refusal(location) is not None
            refusal = new_event(
                "plan.refused",
                PlanRefused(findings=list(findings)),
                url=binding.url,
                branch=binding.branch,
                n=f"{location}/{digest.hex()}" if is_reused else str(location),
            )
            event = (binding.id, refusal.event_id, refusal.body.decode())
        reason = "\n".join(str(finding) for finding in findings)
        first = await self._session.fetch_value(
            "refuse_message", location.topic, location.partition, location.offset, digest, reason, *event
        )
        return bool(first)

    async def get_message_refusal(self, location: MessageLocation, body: bytes | None = None) -> str | None:
        """Return the reasons why a message was refused, one per line, or None.

        Pass the message's ``body`` to ignore other messages that had this location before the topic was re-created.
        """
        digest = None if body is None else hashlib.sha256(body).digest()
        reason = await self._session.fetch_value(
            "message_refusal", location.topic, location.partition, location.offset, digest
        )
        return None if reason is None else str(reason)

    async def list_open_commands(self, binding_id: int) -> list[RunCommand]:
        """Return the open commands of a binding, oldest first."""
        return [parse_command(row) for row in await self._session.fetch_all("open_commands", binding_id)]

    async def get_pending_stop(self, binding_id: int, run_id: str) -> RunCommand | None:
        """Return the open stop command of a run, or None."""
        row = await self._session.fetch_one("pending_stop", binding_id, run_id)
        return None if row is None else parse_command(row)

    async def get_command(self, binding_id: int, command_id: uuid.UUID) -> RunCommand | None:
        """Return a command in any state, or None."""
        row = await self._session.fetch_one("command_by_id", binding_id, command_id)
        return None if row is None else parse_command(row)

    async def get_run_commit(self, binding_id: int, run_id: str) -> PlanCommit | None:
        """Return the commit of a run, or None. Raise ``UnreadableValueError`` if it is malformed."""
        body = await self._session.fetch_value("run_commit", binding_id, run_id)
        return None if body is None else parse_commit(body, run_id)

    async def _submit(
        self, binding_id: int, command_id: uuid.UUID | None, kind: CommandKind, run_id: str, body: dict[str, Any]
    ) -> Receipt:
        _check_text_sizes(body["actor"], body["reason"])
        text = canonical_json_bytes(body).decode()
        receipt = await self._session.fetch_one(
            "submit_checked" if self.is_committer else "submit_command",
            *(binding_id, command_id or uuid.uuid4(), kind, run_id, text),
            action=f"{kind} run {run_id}",
        )
        return build_record(Receipt, receipt)


def _check_text_sizes(by: str, reason: str) -> None:
    """Limit the actor and reason, so that later events that include them fit the body limit."""
    for name, text, limit in (("actor", by, MAX_ACTOR_BYTES), ("reason", reason, MAX_REASON_BYTES)):
        size = len(text.encode("utf-8", "surrogatepass"))
        if size > limit:
            raise CommandRefusedError(
                f"The {name} is {size:,} bytes long, but the limit is {limit:,}.",
                checked=f"the {name}",
                expected=f"at most {limit} bytes",
                found=f"{size} bytes",
                next_action=f"shorten the {name}",
            )


def parse_commit(body: str, run_id: str) -> PlanCommit:
    """Parse a commit from the inbox. Raise ``UnreadableValueError`` if it is malformed."""
    try:
        return PlanCommit.model_validate_json(body)
    except ValidationError as exc:
        fields = sorted({".".join(map(str, error["loc"])) for error in exc.errors()})
        raise UnreadableValueError(
            f"The stored commit of run {run_id} is malformed.",
            checked=f"the commit of run {run_id} in the inbox",
            expected="a valid commit",
            found=f"invalid fields: {', '.join(fields)}",
            next_action="run 'apply-ledger verify', and find out who changed it",
        ) from None  # The validation error would quote stored values.


def _check_position(commit: PlanCommit, head: int) -> None:
    """Reject a position beyond the head, which would bypass the staleness check."""
    if commit.ledger_position is not None and commit.ledger_position > head:
        raise CommandRefusedError(
            f"Run {commit.run_id} was planned at position {commit.ledger_position}, but this ledger ends at {head}.",
            checked=f"the ledger position of run {commit.run_id}",
            expected=f"at most {head}, the last event of {commit.binding} in this ledger",
            found=str(commit.ledger_position),
            next_action="create a new plan with this ledger",
        )


def _build_commit_arguments(row: BindingRow, commit: PlanCommit) -> tuple[Any, ...]:
    """Return the arguments of ``submit_commit``."""
    event = new_event(
        "plan.committed",
        PlanCommitted(commit=commit),
        url=row.url,
        branch=row.branch,
        run_id=commit.run_id,
        n=commit.commit_id,
    )
    body = commit.canonical_bytes().decode()
    return (row.id, uuid.uuid4(), event.event_id, body)


def parse_command(row: Any) -> RunCommand:
    """Convert an inbox row to a command."""
    return build_record(RunCommand, row, body=json.loads(row["body"]))
