"""Define the fields that identify an object in a report, such as the list of conflicts."""

from collections.abc import Mapping
from typing import Any, Self

from ledger.database.log import BindingRow
from ledger.plan.describe import format_name, mask_identity
from ledger.plan.masking import Maskable
from ledger.plan.model import NODE_ID
from ledger.store.history import Node


class NodeView(Maskable):
    """An object at a destination."""

    url: str
    branch: str
    node_id: str
    kind: str
    name: str
    identity: dict[str, Any]

    @staticmethod
    def describe_claimed(row: BindingRow, node_id: str, kind: str, nodes: Mapping[str, Node]) -> dict[str, Any]:
        """Return the values of these fields for a claimed object. An object that is only enriched may have no name."""
        node = nodes.get(node_id)
        identity = node.identity if node else {NODE_ID: node_id}
        name = node.name if node else format_name(identity)
        return {
            "url": row.url,
            "branch": row.branch,
            "node_id": node_id,
            "kind": kind,
            "name": name,
            "identity": identity,
        }

    def get_sort_key(self) -> tuple[str, str, str]:
        """Return the key by which lists are ordered: the kind, then the name."""
        return self.kind, self.name, self.node_id

    def mask(self) -> Self:
        """Return a copy with secrets masked."""
        return self.model_copy(update={"identity": mask_identity(self.identity)})
