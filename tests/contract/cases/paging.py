"""The content and order of pages, using the reader's own queries."""

from __future__ import annotations

import uuid
from collections.abc import Iterable
from typing import Any

from ledger.infrahub.objects import FieldSelection
from ledger.infrahub.queries import build_count_query, build_page_query
from tests.contract.harness.case import case
from tests.contract.harness.objects import create_site, create_tag
from tests.contract.harness.session import Reply, Session, peer, peers, values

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
def objects_as_the_kind_orders_them(t: Session) -> None:
    """By default, results follow the kind's ``order_by``."""
    tags = [create_tag(t, name) for name in "ba"]
    for name in ("l2", "l3", "l1"):
        t.write("ProbeLeafUpsert", {**values(name=t.name(name)), "tags": peers(*tags)})
    text = "query L($tags: [ID]) { ProbeLeaf(tags__ids: $tags) { count edges { node { id name { value } } } } }"
    reply = t.post(text, {"tags": tags[:1]}, call="in the order of the kind")
    t.note("names", [edge["node"]["name"]["value"] for edge in reply.document["data"]["ProbeLeaf"]["edges"]])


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
def peers_of_one_object(t: Session) -> None:
    """A peer list, read from an offset and as part of a page of objects."""
    ids = _ids(t, len(_NAMES))
    for position in _MADE:
        t.write("ProbeTagCreate", {"id": ids[position], **values(name=t.name(_NAMES[position]))})
    site = create_site(t)
    device = t.write(
        "ProbeDeviceUpsert",
        {**values(name=t.name("device")), "site": peer(site), "tags": peers(*(ids[position] for position in _MADE))},
    ).id
    text = (
        "query Peers($ids: [ID!]!, $offset: Int!, $limit: Int!) { ProbeDevice(ids: $ids) { edges { node "
        "{ id tags(offset: $offset, limit: $limit) { count edges { node { id __typename } } } } } } }"
    )
    for offset, limit in ((0, 2), (1, 2), (2, 2), (3, 5), (0, 5), (5, 2)):
        reply = t.post(text, {"ids": [device], "offset": offset, "limit": limit}, call="peers")
        _note_order(t, f"{limit} peers behind {offset}", "tags", Reply(reply.status, {"data": reply.node}, ""))
    reply = t.read("ProbeDevice", device, "id tags { count edges { node { id } } }")
    _note_order(t, "all of them", "tags", Reply(reply.status, {"data": reply.node}, ""))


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
