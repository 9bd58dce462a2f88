"""Manage the branches and Proposed Changes of an Infrahub server, and look up the time and author of a merge."""

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from ledger.core.errors import ApplyLedgerError, format_sentence
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.responses import Shape, classify
from ledger.infrahub.versions import require_supported_version

MAX_LISTED_BRANCHES = 1000
"""The server's limit for a list of all branches."""

_MAX_MERGE_SECONDS = 300.0
"""How long a write waits for a merge that blocks it."""

_DEPLOYMENT_ID = re.compile(r"[A-Za-z0-9_-]{1,128}")

_FIELDS = "id name status is_default origin_branch branched_from description"
_BY_NAME = f"query Branch($name: String!) {{ Branch(name: $name) {{ {_FIELDS} }} }}"
_BY_IDS = f"query Branches($ids: [ID!]) {{ Branch(ids: $ids) {{ {_FIELDS} }} }}"
_CREATE = """mutation Create($name: String!, $description: String!) {
  BranchCreate(data: {name: $name, description: $description, sync_with_git: false}) { ok } }"""
_DELETE = "mutation Delete($name: String!) { BranchDelete(data: {name: $name}) { ok } }"
_FIRST_ENDING = """query Ending($name: String!, $since: DateTime) {
  InfrahubEvent(event_type: ["infrahub.branch.deleted"], event_type_filter: {branch_merged: {branches: [$name]}},
                since: $since, order: ASC, limit: 1) {
    edges { node { event occurred_at account_id primary_node { id } } } } }"""
_PROPOSED_CHANGES = """query ProposedChanges($branches: [String]) {
  CoreProposedChange(source_branch__values: $branches) {
    edges { node { id state { value } } node_metadata { updated_at updated_by { display_label } } } } }"""
_DESCRIPTION = """query Description($id: ID!) {
  CoreProposedChange(ids: [$id]) { edges { node { state { value } description { value } } } } }"""
_PROPOSE = """mutation Propose($branch: String!, $base: String!, $name: String!, $description: String!) {
  CoreProposedChangeCreate(data: {source_branch: {value: $branch}, destination_branch: {value: $base},
                                  name: {value: $name}, description: {value: $description}}) { ok } }"""
_CLOSE = """mutation Close($id: String!, $description: String!) {
  CoreProposedChangeUpdate(data: {id: $id, state: {value: "closed"}, description: {value: $description}}) { ok } }"""
_LAST_UPDATE = """query LastUpdate($name: String!) { InfrahubBranch(name__value: $name) {
  edges { node_metadata { updated_at updated_by { name { value } } } } } }"""
_ACCOUNT = "query Account($id: ID!) { CoreGenericAccount(ids: [$id]) { edges { node { name { value } } } } }"


@dataclass(frozen=True, slots=True)
class Branch:
    """A branch as Infrahub lists it. A name can be used again after a deletion, but an id cannot.

    Attributes:
        status: Infrahub's ``BranchStatus``, such as ``OPEN``, ``MERGING`` or ``MERGED``.
        base: The name of the default branch, or None if this is the default branch.
        branched_from: The time of its creation or last rebase, by Infrahub's clock.
    """

    id: str
    name: str
    status: str
    base: str | None
    branched_from: str
    description: str

    @property
    def is_default(self) -> bool:
        """Whether this is the server's default branch."""
        return self.base is None

    @property
    def has_ended(self) -> bool:
        """Whether the branch will never accept a write again."""
        return self.status in ("MERGED", "DELETING")


@dataclass(frozen=True, slots=True)
class Merge:
    """The time of a merge in UTC, the name of the account that made it, and its Proposed Change, as far as known."""

    at: str | None
    by: str | None
    proposal_id: str | None


@dataclass(frozen=True, slots=True)
class ProposedChange:
    """A Proposed Change. ``state`` is open, merging, merged, closed or canceled, and ``updated_by`` is an account."""

    id: str
    state: str
    updated_at: str | None
    updated_by: str | None

    @property
    def has_ended(self) -> bool:
        """Whether the Proposed Change is neither open nor being merged. A failed merge reopens it."""
        return self.state not in ("open", "merging")


class BranchClient:
    """Reads and changes branches and their Proposed Changes. A read that fails raises ``DestinationReadError``.

    Attributes:
        before_write: A callback that is awaited before each write request. It can raise to prevent the write.
    """

    def __init__(self, gateway: InfrahubGateway) -> None:
        self.binding = gateway.settings.binding
        self.before_write: Callable[[], Awaitable[None]] | None = None
        self._gateway = gateway

    async def read_deployment_id(self) -> str | None:
        """Return the id of the server's database, or None if the server does not report an id.

        Planners and writers call this method first, so it also checks the server's version in the same response.

        Raises:
            ConfigurationError: The server is too old.
        """
        try:
            info = await self._gateway.get("/api/info", "the server's id")
        except DestinationUnavailableError:
            raise
        except DestinationReadError:  # A proxy may pass on only some paths.
            return None
        require_supported_version(self._gateway.redact(str(info.get("version"))), self.binding.url)
        value = info.get("deployment_id")
        return self._gateway.redact(value) if isinstance(value, str) and _DEPLOYMENT_ID.fullmatch(value) else None

    async def find(self, name: str) -> Branch | None:
        """Return the branch with this name, or None."""
        return next(iter(await self._fetch(_BY_NAME, {"name": name})), None)

    async def read_own(self) -> Branch:
        """Return the branch that this client is connected to."""
        try:
            branch = await self.find(self.binding.branch)
        except DestinationUnavailableError:
            raise
        except DestinationReadError:
            with suppress(DestinationUnavailableError):
                await self.read_deployment_id()  # This names the version, if the server is too old even for this query.
            raise
        if branch is None:
            raise DestinationReadError(f"{self.binding} does not exist.", next_action="create the branch in Infrahub")
        return branch

    async def list_branches(self, ids: Collection[str] | None = None) -> list[Branch]:
        """Return the existing branches with these ids. Without ``ids``, return up to ``MAX_LISTED_BRANCHES``."""
        return await self._fetch(_BY_IDS, {"ids": None if ids is None else sorted(ids)})

    async def is_merging(self) -> bool:
        """Return whether any branch is being merged. Infrahub then blocks writes to it and to the default branch."""
        return any(branch.status == "MERGING" for branch in await self.list_branches())

    async def create(self, name: str, description: str = "") -> None:
        """Create a branch from the default branch.

        The branch may exist even after an error, so call :meth:`find` before trying again.
        """
        await self._write(_CREATE, {"name": name, "description": description}, f"create branch '{name}'")

    async def delete(self, name: str) -> None:
        """Delete a branch. An error is raised only if it is still there."""
        try:
            await self._write(_DELETE, {"name": name}, f"delete branch '{name}'")
        except ApplyLedgerError:
            # Infrahub 1.11 can delete a branch and then fail to cancel its closed Proposed Change.
            if await self.find(name) is not None:
                raise

    async def list_proposed_changes(self, names: Collection[str]) -> list[ProposedChange]:
        """Return the Proposed Changes of the branches with these names, in any state."""
        changes = []
        async with self._gateway.fetch(_PROPOSED_CHANGES, {"branches": sorted(names)}, "the Proposed Changes") as data:
            for edge in data["CoreProposedChange"]["edges"]:
                node, update = edge["node"], edge["node_metadata"]
                change_id = self._gateway.redact(node["id"])
                updated_at = update["updated_at"] and _format_time(update["updated_at"])
                updated_by = update["updated_by"] and self._gateway.redact(update["updated_by"]["display_label"])
                changes.append(ProposedChange(change_id, node["state"]["value"], updated_at, updated_by))
        return changes

    async def propose(self, branch: str, name: str, description: str) -> None:
        """Open a Proposed Change from ``branch`` into this client's branch.

        The Proposed Change may exist even after an error, so look for it before trying again.
        """
        variables = {"branch": branch, "base": self.binding.branch, "name": name, "description": description}
        await self._write(_PROPOSE, variables, f"open a Proposed Change for branch '{branch}'")

    async def close_proposed_change(self, change_id: str, reason: str) -> None:
        """Close a Proposed Change if it is open, and put the reason above its description in the same request."""
        description = await self._read_open_description(change_id)
        if description is None:
            return
        variables = {"id": change_id, "description": f"{reason}\n\n{description}"}
        for is_last_attempt in (False, True):  # The request may have been lost, and is safe to repeat.
            try:
                await self._write(_CLOSE, variables, "close the Proposed Change")
            except ApplyLedgerError:
                # The response may have been lost, or a person may have been faster.
                if await self._read_open_description(change_id) is None:
                    return
                if is_last_attempt:
                    raise
            else:
                return

    async def _read_open_description(self, change_id: str) -> str | None:
        async with self._gateway.fetch(_DESCRIPTION, {"id": change_id}, "the Proposed Change") as data:
            for edge in data["CoreProposedChange"]["edges"]:
                if edge["node"]["state"]["value"] == "open":
                    return str(edge["node"]["description"]["value"] or "")
        return None

    async def find_merge(self, name: str, since: str | None) -> Merge | None:
        """Return the merge of the branch called ``name`` at the time ``since``, or None if no event shows a merge.

        None proves nothing: events arrive late, expire after a week by default, and need a service that can be down.
        """
        subject = f"the events of branch '{name}'"
        try:
            # A merge after a deletion would belong to another branch with the same name.
            async with self._gateway.fetch(_FIRST_ENDING, {"name": name, "since": since}, subject) as data:
                events = [edge["node"] for edge in data["InfrahubEvent"]["edges"]]
                if not events or events[0]["event"] != "infrahub.branch.merged":
                    return None
                merged_at = _format_time(events[0]["occurred_at"])
                account_id, proposal = events[0]["account_id"], events[0]["primary_node"]
                proposal_id = None if proposal is None else self._gateway.redact(proposal["id"])
        except DestinationReadError:
            return None
        return Merge(merged_at, await self._find_account(account_id), proposal_id)

    async def read_merge(self, branch: Branch) -> Merge | None:
        """Return the merge of a branch with the status ``MERGED``, or None if the server does not report it.

        Infrahub publishes the merge event with a delay. This method reads the branch's last update instead, which is
        the update that set the status.
        """
        subject = f"the last update of branch '{branch.name}'"
        try:
            async with self._gateway.fetch(_LAST_UPDATE, {"name": branch.name}, subject) as data:
                update = data["InfrahubBranch"]["edges"][0]["node_metadata"]
                account = update["updated_by"] and self._gateway.redact(update["updated_by"]["name"]["value"])
                merged_at = _format_time(update["updated_at"])
                branched_from = _format_time(branch.branched_from)
            changes = await self.list_proposed_changes([branch.name])
        except DestinationReadError:
            return None
        for change in changes:
            if change.state == "merging":
                return Merge(merged_at, account, change.id)
        for change in changes:
            # A Proposed Change merged before this branch began belongs to an earlier branch with the same name.
            is_of_this_branch = change.updated_at is not None and change.updated_at > branched_from
            if change.state == "merged" and is_of_this_branch:
                return Merge(merged_at, account, change.id)
        return Merge(merged_at, account, None)

    async def _find_account(self, account_id: str | None) -> str | None:
        if account_id is not None:
            # The account may be deleted, or hidden from ours.
            with suppress(DestinationReadError):
                async with self._gateway.fetch(_ACCOUNT, {"id": account_id}, "the account") as data:
                    return self._gateway.redact(data["CoreGenericAccount"]["edges"][0]["node"]["name"]["value"])
        return None

    async def _fetch(self, query: str, variables: Mapping[str, Any]) -> list[Branch]:
        async with self._gateway.fetch(query, variables, "the branches") as data:
            return [self._parse_branch(row) for row in data["Branch"]]

    def _parse_branch(self, row: Mapping[str, Any]) -> Branch:
        return Branch(
            id=self._gateway.redact(row["id"]),
            name=row["name"],
            status=self._gateway.redact(row["status"]),
            base=None if row["is_default"] else self._gateway.redact(row["origin_branch"]),
            branched_from=self._gateway.redact(row["branched_from"]),
            description=row["description"] or "",
        )

    async def _write(self, mutation: str, variables: Mapping[str, Any], action: str) -> None:
        """Raise ``DestinationUnavailableError`` if a later attempt may succeed, and else ``ApplyLedgerError``."""
        deadline = time.monotonic() + _MAX_MERGE_SECONDS
        while True:
            if self.before_write is not None:
                await self.before_write()
            exchange = await self._gateway.write(mutation, variables)
            if exchange.server_code != "MERGE_IN_PROGRESS" or time.monotonic() >= deadline:
                break
            await asyncio.sleep(self._gateway.settings.retry_wait_max)
        if exchange.status == 200 and exchange.body.shape is Shape.DATA:
            return
        message = format_sentence(f"Could not {action} at {self.binding.url}: {self._gateway.describe(exchange)}")
        is_transient = exchange.is_transient or exchange.server_code == "MERGE_IN_PROGRESS"
        error = DestinationUnavailableError if is_transient else ApplyLedgerError
        advice = (exchange.diagnosis or classify(exchange)).advice
        raise error(message, next_action=f"{advice}, then try again")


def _format_time(text: str) -> str:
    """Return a time in UTC with microseconds, so that times can be sorted as text."""
    return datetime.fromisoformat(text).astimezone(UTC).isoformat(timespec="microseconds")
