"""The sandbox's Proposed Changes. They have no checks, reviews or comments."""

import threading
from dataclasses import dataclass
from typing import Protocol

from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.errors import ResolverError, build_validation_error


class BranchingStore(Protocol):
    """What Proposed Changes need of the store that has their branches."""

    lock: threading.RLock
    branches: dict[str, BranchStore]

    def now(self) -> str:
        """Return the current time in Infrahub's format."""

    def new_id(self) -> str:
        """Return an unused id."""

    def merge_branch(self, name: str, *, proposal_id: str | None = None) -> None:
        """Merge a branch into the default one."""


@dataclass(slots=True)
class ProposedChange:
    """A Proposed Change. ``state`` is open, merged, closed or canceled."""

    id: str
    name: str
    source_branch: str
    description: str
    updated_at: str
    updated_by: str = "admin"
    state: str = "open"


class ProposedChanges:
    """All Proposed Changes of a store, in ``items``, oldest first. Its methods raise ``ResolverError``."""

    def __init__(self, store: BranchingStore) -> None:
        self._store = store
        self.items: list[ProposedChange] = []

    def list_open(self, branch: str | None = None) -> list[ProposedChange]:
        """Return the open Proposed Changes of one branch, or of all."""
        return [item for item in self.items if item.state == "open" and branch in (None, item.source_branch)]

    def create(self, branch: str, *, name: str = "Change", description: str = "") -> ProposedChange:
        """Propose to merge a branch into the default one."""
        with self._store.lock:
            if self.list_open(branch):
                raise build_validation_error(f"An open proposed change already exists for branch '{branch}'")
            if branch not in self._store.branches:
                raise build_validation_error("The specified source branch for this proposed change was not found")
            if self._store.branches[branch].info.status == "MERGED":
                raise build_validation_error(f"Cannot create proposed change: branch '{branch}' has been merged")
            self.items.append(ProposedChange(self._store.new_id(), name, branch, description, self._store.now()))
            return self.items[-1]

    def close(self, change_id: str, *, by: str = "admin", description: str | None = None) -> ProposedChange:
        """Close a Proposed Change, and keep its branch."""
        with self._store.lock:
            change = self._require_open(change_id)
            if description is not None:
                change.description = description
            return self._set_state(change, "closed", by)

    def merge(self, change_id: str, *, by: str = "admin") -> ProposedChange:
        """Merge the branch of a Proposed Change."""
        with self._store.lock:
            change = self._require_open(change_id)
            self._store.merge_branch(change.source_branch, proposal_id=change.id)
            return self._set_state(change, "merged", by)

    def cancel(self, branch: str) -> None:
        """Cancel the open Proposed Change of a branch that was merged or deleted."""
        for change in self.list_open(branch):
            self._set_state(change, "canceled", "admin")

    def _require_open(self, change_id: str) -> ProposedChange:
        change = next((item for item in self.items if item.id == change_id), None)
        if change is None:
            raise ResolverError(f"Unable to find the node {change_id} in the database.", "NODE_NOT_FOUND", 404)
        if change.state != "open":
            raise build_validation_error(f"A proposed change in the {change.state} state is not allowed to be updated")
        return change

    def _set_state(self, change: ProposedChange, state: str, account: str) -> ProposedChange:
        change.state, change.updated_by, change.updated_at = state, account, self._store.now()
        return change
