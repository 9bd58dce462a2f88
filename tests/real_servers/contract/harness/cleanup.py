"""Tracking and removal of the objects and branches that contract cases create."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import batched
from typing import Any

import httpx

_DEFAULT = "main"
_PROBE_NAMESPACE = "Probe"
_BATCH_SIZE = 100
"""The number of ids per query."""

_FIND_NODES = "query There($ids: [ID]) { CoreNode(ids: $ids) { edges { node { id __typename } } } }"
_BRANCHES = "query Branches { Branch { name } }"
_DELETE_BRANCH = "mutation B($data: BranchDeleteInput!) { BranchDelete(data: $data) { ok } }"


@dataclass
class CreatedResources:
    """The created branches and the ids of objects on the default branch, oldest first."""

    ids: dict[str, None] = field(default_factory=dict)
    branches: dict[str, None] = field(default_factory=dict)
    _ids_by_branch: dict[str, dict[str, None]] = field(default_factory=dict)

    def track(self, path: str, request: Any, response: Any) -> None:
        """Record what a request created. Objects on a branch need cleanup only if it is merged."""
        branch = path.partition("?")[0].removeprefix("/graphql").strip("/") or _DEFAULT
        ids = self.ids if branch == _DEFAULT else self._ids_by_branch.setdefault(branch, {})
        for payload in _payloads(response):
            node = payload.get("object")
            if isinstance(node, dict) and isinstance(node.get("id"), str):
                ids[node["id"]] = None
        if not isinstance(request, dict) or not any(payload.get("ok") is True for payload in _payloads(response)):
            return
        text, variables = str(request.get("query")), request.get("variables") or {}
        if "BranchCreate(" in text:
            self.branches[str(variables["data"]["name"])] = None
        elif "BranchMerge(" in text:
            self.ids.update(self._ids_by_branch.get(str(variables["name"]), {}))

    def remove(self, http: httpx.Client) -> None:
        """Delete the remaining branches, then the objects on the default branch, newest first."""
        existing = {branch["name"] for branch in _execute(http, _BRANCHES, {})["Branch"]}
        for name in reversed(self.branches):
            if name in existing:
                _execute(http, _DELETE_BRANCH, {"data": {"name": name}})
        for node_id, kind in list(self.remaining(http)):
            text = f"mutation D($data: DeleteInput!) {{ {kind}Delete(data: $data) {{ ok }} }}"
            # Errors are ignored, because a component is already deleted with its parent.
            http.post("/graphql/main", json={"query": text, "variables": {"data": {"id": node_id}}})

    def remaining(self, http: httpx.Client) -> Iterator[tuple[str, str]]:
        """Yield the id and kind of each tracked object that is still on the default branch, newest first.

        Only probe kinds are included, so that unrelated data can never be deleted.
        """
        for batch in batched(reversed(self.ids), _BATCH_SIZE, strict=False):
            edges = _execute(http, _FIND_NODES, {"ids": batch})["CoreNode"]["edges"]
            kinds = {edge["node"]["id"]: edge["node"]["__typename"] for edge in edges}
            kinds = {node_id: kind for node_id, kind in kinds.items() if kind.startswith(_PROBE_NAMESPACE)}
            yield from ((node_id, kinds[node_id]) for node_id in batch if node_id in kinds)


def _payloads(response: Any) -> Iterator[dict[str, Any]]:
    data = response.get("data") if isinstance(response, dict) else None
    for payload in data.values() if isinstance(data, dict) else ():
        if isinstance(payload, dict):
            yield payload


def _execute(http: httpx.Client, text: str, variables: dict[str, Any]) -> Any:
    response = http.post("/graphql/main", json={"query": text, "variables": variables})
    document = response.json()
    if response.status_code != 200 or document.get("errors"):
        raise RuntimeError(f"cleanup failed: HTTP {response.status_code} {response.text[:500]}")
    return document["data"]
