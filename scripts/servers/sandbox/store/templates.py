"""What a new object gets from its template. Components and resource pools are not simulated."""

from collections.abc import Mapping
from typing import Any

from ledger.core.schema import TEMPLATE_FIELD
from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.model import KindModel
from scripts.servers.sandbox.store.peers import InvalidPeersError, resolve_peers


def fill_from_template(branch: BranchStore, kind: KindModel, data: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the input of a create, with the values and links of its template in the fields that it omits.

    As in Infrahub, a copied attribute has the template as its ``source``, and a copied link has no source.
    """
    if not data.get(TEMPLATE_FIELD):
        return data
    try:
        [template_id] = resolve_peers(branch, kind.ends[TEMPLATE_FIELD], data[TEMPLATE_FIELD])
    except InvalidPeersError:  # The create itself reports that.
        return data
    template = branch.nodes[template_id]
    copied: dict[str, Any] = {}
    for name in template.kind.attributes.keys() & kind.attributes.keys():
        if template.read(name) is not None:
            copied[name] = {"value": template.read(name), "source": template.sources.get(name, template.id)}
    for name in template.kind.ends.keys() & kind.ends.keys():
        end = template.kind.ends[name]
        peers = [{"id": peer_id} for peer_id in template.peer_ids(end.slot)]
        if peers and end.peer == kind.ends[name].peer:  # The peers of a component link are templates themselves.
            copied[name] = peers if end.many else peers[0]
    return {**copied, **data}
