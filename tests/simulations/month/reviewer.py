"""The reviewer. He merges and closes Proposed Changes in Infrahub, and knows nothing of the ledger."""

import random

from scripts.servers.sandbox.model.errors import ResolverError
from scripts.servers.sandbox.model.merge_checks import list_conflicts
from scripts.servers.sandbox.store.proposed_changes import ProposedChange
from tests.simulations.month.servers import Servers

REVIEWER = "alan"


class Reviewer:
    """Decides on the Proposed Changes of all sources."""

    def __init__(self, rng: random.Random, servers: Servers, log: list[str]) -> None:
        self._rng = rng
        self._servers = servers
        self._store = servers.infrahub.store
        self._log = log

    def list_open(self, source: str) -> list[ProposedChange]:
        return [change for change in self._store.proposed_changes.list_open() if change.name.startswith(source)]

    def merge(self, change: ProposedChange) -> bool:
        """Merge a Proposed Change, or return False if Infrahub refuses."""
        if self._rng.random() < 0.7:
            self._resolve_conflicts(change.source_branch)
        try:
            self._store.proposed_changes.merge(change.id, by=REVIEWER)
        except ResolverError as error:
            self._log.append(f"  he cannot merge {change.name}: {error}")
            return False
        self._log.append(f"  he merges {change.name}")
        return True

    def close(self, change: ProposedChange) -> None:
        self._store.proposed_changes.close(change.id, by=REVIEWER)
        self._log.append(f"  he closes {change.name}")

    def tidy_up(self) -> None:
        """Delete some merged branches. Infrahub may also forget who merged them."""
        for name, branch in list(self._store.branches.items()):
            if branch.info.status == "MERGED" and self._rng.random() < 0.3:
                self._store.delete_branch(name)
                self._log.append(f"  he deletes the merged branch {name}")
        if self._rng.random() < 0.2:
            self._store.events.clear()
            self._log.append("  Infrahub's events expire")

    def _resolve_conflicts(self, branch: str) -> None:
        """Keep the default branch's value of each attribute that has changed on both sides."""
        nodes = self._servers.read_nodes()
        for path in list_conflicts(self._store.branches[branch], self._store.default_branch):
            _, node_id, field, *_ = path.split("/")
            self._servers.edit(nodes[node_id], field, nodes[node_id].stored[field], branch)
            self._log.append(f"  he resolves a conflict, and keeps the {field} of {nodes[node_id]}")
