"""The content and order of pages, using the reader's own queries."""

import uuid
from collections.abc import Iterable
from typing import Any

from ledger.infrahub.nodes import FieldSelection
from ledger.infrahub.queries import build_count_query, build_page_query
from tests.real_servers.contract.harness.case import case
from tests.real_servers.contract.harness.objects import create_site, create_tag
from tests.real_servers.contract.harness.session import Reply, Session, peer, peers, values

_NAMES = ("d", "b", "e", "a", "c")
"""The names of five objects, in id order."""
_MADE = (2, 0, 4, 1, 3)
"""The creation order, which differs from both id order and name order."""


def _ids(t: Session, count: int) -> list[str]:
    """Return sorted client ids, numbered in the transcript."""
    return [
        t.alias(new, f"id {number}") for number, new in enumerate(sorted(str(uuid.uuid4()) for _ in range(count)), 1)
    ]


def _leaves(t: Session, branch: str | None = None) -> list[str]:
    ids = _ids(t, len(_NAMES))
    for position in _MADE:
        t.write("ProbeLeafCreate", {"id": ids[position], **values(name=t.name(_NAMES[position]))}, branch=branch)
    return ids


def _note_order(t: Session, call: str, kind: str, reply: Reply) -> None:
    """Record the order of the results, because edges are sorted in the transcript."""
    t.note(call, [edge["node"]["id"] for edge in reply.document["data"][kind]["edges"]])


@case("paging")
def objects_by_id(t: Session) -> None:
    """Pages are in id order and have the total count. A page past the end is empty."""
    branch = t.new_branch("pages")  # Isolated from other cases.
    _leaves(t, branch)
    text = build_page_query("ProbeLeaf", FieldSelection(("name",), many=("tags",))).replace("tags {", "tags { count")
    for offset, limit in ((0, 2), (1, 2), (2, 2), (3, 5), (0, 5), (4, 2), (5, 2), (9, 2)):
        reply = t.post(text, {"offset": offset, "limit": limit}, branch=branch, call="a page")
        _note_order(t, f"{limit} behind {offset}", "ProbeLeaf", reply)


@case("paging")
def objects_that_change_between_pages(t: Session) -> None:
    """An update does not reorder pages, but a delete shifts all later objects."""
    ids = _leaves(t)
    text = build_page_query("ProbeLeaf", FieldSelection(("name",)))

    def pages(call: str) -> None:
        t.write("ProbeLeafUpsert", {"id": ids[0], **values(name=t.name(call))})
        for offset in (0, 2):
            _note_order(t, f"{call}, behind {offset}", "ProbeLeaf", _read_page(t, ids, text, offset))

    pages("changed")
    t.write("ProbeLeafDelete", {"id": ids[1]})
    pages("one deleted")


def _read_page(t: Session, ids: Iterable[str], text: str, offset: int) -> Reply:
    """Read a page of two, limited to these objects because other cases also create leaves."""
    text = text.replace("query Page(", "query Page($ids: [ID], ").replace("(offset:", "(ids: $ids, offset:")
    return t.post(text, {"ids": list(ids), "offset": offset, "limit": 2}, call="a page")


@case("paging")
def many_peers_within_a_page(t: Session) -> None:
    """A peer list in a page of objects is not truncated."""
    tags = [create_tag(t, f"tag {number}") for number in range(12)]
    site = t.write("ProbeSiteUpsert", {**values(name=t.name(), asset=t.name()), "tags": peers(*tags)}).id
    node = t.read("ProbeSite", site, "tags { count edges { node { display_label } } }").node
    t.note("peers in the answer", len(node["tags"]["edges"]))


@case("paging")
def counts(t: Session) -> None:
    """Several kinds are counted with the reader's count query."""
    text = build_count_query(("ProbeSite", "ProbePlace"))
    path, result = f"/graphql/{t.target.branch}", list[dict[str, Any]]()
    for _ in range(2):
        reply = t.send("POST", path, {"query": text}, call="counts", shown=False)
        result.append(reply.document["data"])
        site = create_site(t, f"site {len(result)}")
        t.write("ProbeRackUpsert", {**values(name="r"), "site": peer(site)})
    # the count depends on earlier cases
    t.note("more than before", {kind: result[1][kind]["count"] - result[0][kind]["count"] for kind in result[0]})
    t.note("shown of each", {kind: len(page["edges"]) for kind, page in result[1].items()})
