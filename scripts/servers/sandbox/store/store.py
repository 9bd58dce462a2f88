"""The sandbox's store: branches, id generation and clock."""

import hashlib
import re
import threading
import uuid
from collections.abc import Callable, Mapping
from copy import deepcopy
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from scripts.servers.sandbox.model.branch import BranchInfo, BranchStore
from scripts.servers.sandbox.model.branch_changes import copy_changes
from scripts.servers.sandbox.model.errors import ResolverError, build_validation_error
from scripts.servers.sandbox.model.merge_checks import (
    find_changed_fields,
    find_violations,
    has_conflicts,
    list_conflicts,
)
from scripts.servers.sandbox.model.model import SchemaModel, read_model
from scripts.servers.sandbox.model.overlap import ReadSnapshot
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.store.proposed_changes import ProposedChange, ProposedChanges
from scripts.servers.sandbox.store.writes import BranchWriter

DEFAULT_BRANCH = "main"
MERGED = "MERGED"
"""The status of a merged, read-only branch."""
MERGING = "MERGING"
DEFAULT_NAMESPACE_KIND = "IpamNamespace"
_MIN_BRANCH_NAME = 3
_FIRST_ID = 0x18000000
"""The starting prefix of generated ids. Infrahub's ids start with a timestamp."""
GLOBAL_BRANCH = "-global-"
"""Infrahub's internal branch for shared data, which clients cannot access."""
_INVALID_BRANCH_NAME = re.compile(r"[\x00-\x20\x7f~^:?*\[\\]|\.\.|@\{")
"""Patterns that Git, and therefore Infrahub, forbids in branch names."""


def utc_now() -> datetime:
    """Return the current time in UTC."""
    return datetime.now(UTC)


@dataclass(frozen=True, slots=True)
class BranchEvent:
    """An event such as ``infrahub.branch.merged``. ``proposal_id`` is that of the Proposed Change that caused it."""

    event: str
    branch: str
    occurred_at: str
    proposal_id: str | None = None


@dataclass(frozen=True, slots=True)
class Backup:
    """The contents of a store at one moment."""

    branches: dict[str, BranchStore]
    proposed_changes: list[ProposedChange]
    events: list[BranchEvent]
    used_ids: set[str]


class SandboxStore:
    """In-memory branches and their objects.

    With a ``seed``, the same writes always generate the same ids. Hold ``lock`` when accessing ``branches`` directly
    while the server is running. ``granted`` holds the write permissions of the reader's token on other branches than
    the default one, such as ``object:Dcim:Device:delete:allow_other``. Clear ``events`` to let them expire.
    """

    def __init__(
        self,
        schema_document: Mapping[str, Any],
        *,
        seed: str | None = None,
        clock: Callable[[], datetime] = utc_now,
    ) -> None:
        self.model: SchemaModel = read_model(schema_document)
        self.lock = threading.RLock()
        self.used_ids: set[str] = set()
        self.granted: set[str] = set()
        self.proposed_changes = ProposedChanges(self)
        self.events: list[BranchEvent] = []
        self.sequence = 0
        self._seed = seed if seed is not None else uuid.uuid4().hex
        self._counter = 0
        self._clock = clock
        self.deployment_id = self.new_id()
        main = BranchInfo(self.new_id(), DEFAULT_BRANCH, "Default Branch", True, self.now(), True, 0)
        self.branches: dict[str, BranchStore] = {DEFAULT_BRANCH: BranchStore(main, self.model)}
        if DEFAULT_NAMESPACE_KIND in self.model.kinds:
            namespace = self.create(DEFAULT_NAMESPACE_KIND, {"name": "default"})
            self.branches[DEFAULT_BRANCH].set_values(self.branches[DEFAULT_BRANCH].nodes[namespace], {"default": True})

    def now(self) -> str:
        """Return the current time in Infrahub's format."""
        return self._clock().astimezone(UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")

    def new_id(self) -> str:
        """Return an unused id. As in Infrahub, ids increase, so new objects appear on the last page."""
        while True:
            self._counter += 1
            digest = hashlib.sha256(f"{self._seed}:{self._counter}".encode()).digest()
            prefix = (_FIRST_ID + self._counter).to_bytes(4, "big")
            node_id = str(uuid.UUID(bytes=prefix + digest[4:16], version=4))
            if node_id not in self.used_ids:
                return node_id

    def next_sequence(self) -> int:
        """Return the next creation sequence number."""
        self.sequence += 1
        return self.sequence

    @property
    def default_branch(self) -> BranchStore:
        """The ``main`` branch."""
        return self.branches[DEFAULT_BRANCH]

    def back_up(self) -> Backup:
        """Return a copy of all branches, Proposed Changes and events."""
        with self.lock:
            return self._copy(Backup(self.branches, self.proposed_changes.items, self.events, self.used_ids))

    def restore(self, backup: Backup) -> None:
        """Go back to a backup, with its ids and update times. The clock goes on, and no id is generated twice."""
        with self.lock:
            restored = self._copy(backup)
            self.branches = restored.branches
            self.proposed_changes.items = restored.proposed_changes
            self.events = restored.events
            self.used_ids = restored.used_ids

    def migrate(self, schema_document: Mapping[str, Any], renamed: Mapping[str, str]) -> None:
        """Change the schema of all branches. Objects follow a ``renamed`` kind, and go with a removed one."""
        with self.lock:
            self.model = read_model(schema_document)
            for name, old in self.branches.items():
                for node in list(old.nodes.values()):
                    if renamed.get(node.kind.name, node.kind.name) not in self.model.kinds:
                        old.remove(node)
                new = self.branches[name] = BranchStore(old.info, self.model)
                new.nodes = old.nodes
                for node in new.nodes.values():
                    node.kind = self.model.kinds[renamed.get(node.kind.name, node.kind.name)]
                    node.unique_keys = ()
                    for added in node.kind.attributes.keys() - node.values.keys():
                        node.values[added] = node.kind.attributes[added].default
                        node.defaults.add(added)
                        node.changed_at[added] = node.created_at
                    new.by_kind[node.kind.name][node.id] = node
                    new.reindex(node)

    def _copy(self, backup: Backup) -> Backup:
        shared = [self.model, *self.model.kinds.values()]  # The schema is large, and is not part of a backup.
        return deepcopy(backup, {id(item): item for item in shared})

    def create_branch(self, name: str, *, description: str = "", sync_with_git: bool = False) -> BranchStore:
        """Fork the default branch.

        Raises:
            ResolverError: The name is invalid or already in use.
        """
        if len(name) < _MIN_BRANCH_NAME:
            raise build_validation_error("invalid field name: String should have at least 3 characters")
        if _INVALID_BRANCH_NAME.search(name):
            reason = "disallowed ASCII characters/patterns"
            raise build_validation_error(f"Branch name contains invalid patterns or characters: {reason}")
        with self.lock:
            if name in self.branches or name == GLOBAL_BRANCH:
                raise ResolverError(f"The branch {name} already exists", http_status=422)
            info = BranchInfo(self.new_id(), name, description, False, self.now(), sync_with_git, self.sequence)
            self.branches[name] = self.default_branch.fork(info)
            return self.branches[name]

    def delete_branch(self, name: str) -> None:
        """Delete a branch and its changes.

        Raises:
            ResolverError: The branch does not exist or is the default branch.
        """
        with self.lock:
            if name == DEFAULT_BRANCH:
                raise build_validation_error(f"Unable to delete {name} it is the default branch.")
            if name not in self.branches:
                raise ResolverError(f"Branch: {name} not found.", "BRANCH_NOT_FOUND", 400, {"branch_name": name})
            del self.branches[name]
            self.proposed_changes.cancel(name)
            self.events.append(BranchEvent("infrahub.branch.deleted", name, self.now()))

    def begin_merge(self, name: str) -> None:
        """Block the writes to a branch and to the default branch until :meth:`merge_branch` is called."""
        with self.lock:
            self.branches[name].info = replace(self.branches[name].info, status=MERGING)

    def require_no_merge(self, branch: BranchInfo) -> None:
        """Raise ``ResolverError`` if a merge in progress blocks the writes to a branch."""
        for other in self.branches.values():
            if other.info.status == MERGING and (branch.is_default or branch.name == other.info.name):
                message = "A merge is currently in progress; writes are temporarily blocked. Please retry shortly."
                data = {"branch_name": branch.name, "merging_branch": other.info.name}
                raise ResolverError(message, "MERGE_IN_PROGRESS", 423, data)

    def merge_branch(self, name: str, *, proposal_id: str | None = None) -> None:
        """Merge a branch into the default branch and make it read-only.

        Raises:
            ResolverError: The branch is unknown or merged, has conflicts, or would violate a constraint.
        """
        with self.lock:
            branch = self._require_open_branch(name, f"Branch '{name}' has already been merged")
            if has_conflicts(branch, self.default_branch):
                raise build_validation_error(
                    f"Branch {name} contains conflicts with the default branch. Please create a Proposed Change to"
                    " resolve the conflicts or manually update them before merging."
                )
            trial = self.default_branch.fork(self.default_branch.info)
            copy_changes(branch, trial, self.now(), self.next_sequence())
            if messages := list(find_violations(branch, trial, find_changed_fields(branch, self.default_branch))):
                raise build_validation_error(",\n".join(messages))
            copy_changes(branch, self.default_branch, self.now(), self.next_sequence())
            branch.info = replace(branch.info, status=MERGED, merged_at=self.now())
            self.proposed_changes.cancel(name)
            self.events.append(BranchEvent("infrahub.branch.merged", name, self.now(), proposal_id))

    def rebase_branch(self, name: str) -> None:
        """Reapply the changes of a branch to a new fork of the default branch.

        Raises:
            ResolverError: The branch is unknown or merged, or has conflicts.
        """
        with self.lock:
            merged_message = f"Branch '{name}' has been merged and is read-only. Rebase is not allowed."
            branch = self._require_open_branch(name, merged_message)
            if conflicts := list_conflicts(branch, self.default_branch):
                raise build_validation_error(
                    f"Branch {name} contains conflicts with the default branch that must be addressed before rebasing."
                    " Resolve these conflicts in favor of the branch, in a proposed change or with the"
                    " ResolveDiffConflict mutation, or update the data so that both branches agree:"
                    f" {', '.join(conflicts)}."
                )
            info = replace(branch.info, branched_from=self.now(), fork_sequence=self.sequence)
            self.branches[name] = self.default_branch.fork(info)
            copy_changes(branch, self.branches[name], info.branched_from, self.next_sequence())

    def _require_open_branch(self, name: str, merged_message: str) -> BranchStore:
        if name not in self.branches:
            raise ResolverError(f"Branch: {name} not found.", "BRANCH_NOT_FOUND", 400, {"branch_name": name})
        if self.branches[name].info.status == MERGED:
            raise build_validation_error(merged_message)
        return self.branches[name]

    def get_writer(self, branch: str = DEFAULT_BRANCH, snapshot: ReadSnapshot | None = None) -> BranchWriter:
        """Return a validating writer for a branch, which optionally acts on an earlier ``snapshot``."""
        return BranchWriter(self, self.branches[branch], snapshot)

    def create(self, kind: str, fields: Mapping[str, Any], *, branch: str = DEFAULT_BRANCH) -> str:
        """Create an object from plain attribute values and peer ids, and return its id."""
        with self.lock:
            return self.get_writer(branch).create(kind, self._build_input(kind, fields)).id

    def update(
        self, node_id: str, fields: Mapping[str, Any], *, branch: str = DEFAULT_BRANCH, account: str | None = None
    ) -> None:
        """Change an object as another client would, by default with the administrator's account."""
        with self.lock:
            node = self.branches[branch].nodes[node_id]
            last_update = node.updated_at
            self.get_writer(branch).update(node, self._build_input(node.kind.name, fields))
            if account is not None and node.updated_at != last_update:
                node.editors[node.updated_at] = account

    def delete(self, node_id: str, *, branch: str = DEFAULT_BRANCH) -> None:
        """Delete an object as another client would, with the server's checks and cascades."""
        with self.lock:
            node = self.branches[branch].nodes[node_id]
            self.get_writer(branch).delete(node.kind.name, {"id": node_id})

    def get(self, node_id: str, *, branch: str = DEFAULT_BRANCH) -> Node | None:
        """Return a copy of an object, or None if it is not on the branch."""
        with self.lock:
            node = self.branches[branch].nodes.get(node_id)
            return node.copy() if node is not None else None

    def count(self, kind: str, *, branch: str = DEFAULT_BRANCH) -> int:
        """Return the number of objects of a kind or generic."""
        with self.lock:
            return self.branches[branch].count(kind)

    def _build_input(self, kind: str, fields: Mapping[str, Any]) -> dict[str, Any]:
        model = self.model.kinds[kind]
        return {name: _wrap_value(model.ends.get(name), value) for name, value in fields.items()}


def _wrap_value(end: Any, value: Any) -> Any:
    if end is None:
        return {"value": value}
    if isinstance(value, str):
        return {"id": value}
    return value if value is None else [{"id": item} for item in value]
