"""A sandbox with two further behaviours of Infrahub, which only an edited plan can turn against a rule.

* A create with a template also creates the template's components.
* A peer's ``id`` can be the value of its kind's default filter, such as ``po1``.
"""

import uuid
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any
from unittest import mock

from ledger.core.schema import TEMPLATE_FIELD
from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.model import KindModel, RelationshipEnd
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.store import peers
from scripts.servers.sandbox.store.writes import BranchWriter
from tests.simulations.forgeries.network import DEVICE, PORT, SCHEMA_DOCUMENT
from tests.support.servers.sandbox import RunningSandbox

_create = BranchWriter._create
_find_peer_by_id = peers._find_peer_by_id


@contextmanager
def run_server(seed: int) -> Iterator[RunningSandbox]:
    """Yield an empty sandbox. The seed decides its node ids, on which the order of a plan's operations depends."""
    with (
        mock.patch.object(BranchWriter, "_create", _create_with_components),
        mock.patch.object(peers, "_find_peer_by_id", _find_peer_by_id_or_name),
        RunningSandbox(SCHEMA_DOCUMENT, token="forgeries-token", seed=str(seed)) as sandbox,
    ):
        sandbox.store.deployment_id = str(uuid.uuid4())  # The shared ledger may have seen this seed before.
        yield sandbox


def _create_with_components(writer: BranchWriter, kind: KindModel, data: Mapping[str, Any], *, upserting: bool) -> Node:
    created = _create(writer, kind, data, upserting=upserting)
    if kind.name != DEVICE or "interfaces" in data:
        return created
    for template in _list_peers(writer._branch, created, TEMPLATE_FIELD):
        for component in _list_peers(writer._branch, template, "interfaces"):
            port = {"name": {"value": component.read("name"), "source": component.id}, "device": {"id": created.id}}
            for lag in _list_peers(writer._branch, component, "lag"):
                port["lag"] = {"id": lag.id}
            writer.create(PORT, port)
    return created


def _list_peers(branch: BranchStore, node: Node, field: str) -> list[Node]:
    return [branch.nodes[peer_id] for peer_id in node.peer_ids(node.kind.ends[field].slot)]


def _find_peer_by_id_or_name(branch: BranchStore, end: RelationshipEnd, peer_id: str | None) -> Node:
    named: list[Node] = []
    for kind in end.concrete_peers:
        if branch.model.kinds[kind].default_filter:
            named += branch.find_by_value(kind, "name", peer_id).values()
    return named[0] if len(named) == 1 else _find_peer_by_id(branch, end, peer_id)
