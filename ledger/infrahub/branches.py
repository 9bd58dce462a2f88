"""The branches of an Infrahub server, and what the server tells about their merges."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from ledger.core.errors import ApplyLedgerError, format_sentence
from ledger.infrahub.classification import classify
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.responses import Shape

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
    """The time of a merge in UTC, the name of the account that made it, and its Proposed Change if it had one."""

    at: str
    by: str | None
    proposal_id: str | None


class BranchClient:
    """Reads, creates and deletes branches. A read that fails raises ``DestinationReadError``."""

    def __init__(self, gateway: InfrahubGateway) -> None:
        self.binding = gateway.settings.binding
        self._gateway = gateway

    async def find(self, name: str) -> Branch | None:
        """Return the branch with this name, or None."""
        return next(iter(await self._fetch(_BY_NAME, {"name": name})), None)

    async def read_own(self) -> Branch:
        """Return the branch that this client is connected to."""
        branch = await self.find(self.binding.branch)
        if branch is None:
            raise DestinationReadError(f"{self.binding} does not exist.", next_action="create the branch in Infrahub")
        return branch

    async def list_branches(self, ids: Collection[str] | None = None) -> list[Branch]:
        """Return those of some branches that exist. Without ``ids``, return the server's first 1,000."""
        return await self._fetch(_BY_IDS, {"ids": None if ids is None else sorted(ids)})

    async def create(self, name: str, description: str = "") -> None:
        """Create a branch from the default branch. After an error it may exist, so call :meth:`find` first."""
        await self._write(_CREATE, {"name": name, "description": description}, f"create branch '{name}'")

    async def delete(self, name: str) -> None:
        """Delete a branch. After an error it may be gone, so call :meth:`find` first."""
        await self._write(_DELETE, {"name": name}, f"delete branch '{name}'")

    async def find_merge(self, name: str, since: str | None) -> Merge | None:
        """Return the merge of the branch that had a name at a time, or None if Infrahub's events do not show one.

        None proves nothing: events arrive late, expire after a week by default, and need a service that can be down.
        """
        subject = f"the events of branch '{name}'"
        try:
            # A merge after a deletion would be that of another branch with the same name.
            data = await self._gateway.fetch(_FIRST_ENDING, {"name": name, "since": since}, subject)
            with self._gateway.parsing(subject):
                events = [edge["node"] for edge in data["InfrahubEvent"]["edges"]]
                if not events or events[0]["event"] != "infrahub.branch.merged":
                    return None
                merged_at = datetime.fromisoformat(events[0]["occurred_at"]).astimezone(UTC)
                account_id, proposal = events[0]["account_id"], events[0]["primary_node"]
                proposal_id = None if proposal is None else self._gateway.redact(proposal["id"])
        except DestinationReadError:
            return None
        return Merge(merged_at.isoformat(timespec="microseconds"), await self._find_account(account_id), proposal_id)

    async def _find_account(self, account_id: str | None) -> str | None:
        if account_id is not None:
            # The account may be deleted, or hidden from ours.
            with suppress(DestinationReadError), self._gateway.parsing("the account"):
                data = await self._gateway.fetch(_ACCOUNT, {"id": account_id}, "the account")
                return self._gateway.redact(data["CoreGenericAccount"]["edges"][0]["node"]["name"]["value"])
        return None

    async def _fetch(self, query: str, variables: Mapping[str, Any]) -> list[Branch]:
        data = await self._gateway.fetch(query, variables, "the branches")
        with self._gateway.parsing("the branches"):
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
        exchange = await self._gateway.write(mutation, variables)
        if exchange.status == 200 and exchange.body.shape is Shape.DATA:
            return
        message = format_sentence(f"Could not {action} at {self.binding.url}: {self._gateway.describe(exchange)}")
        is_transient = exchange.is_transient or exchange.server_code == "MERGE_IN_PROGRESS"
        error = DestinationUnavailableError if is_transient else ApplyLedgerError
        raise error(message, next_action=f"{classify(exchange).advice}, then try again")
