"""Fuzzing of pagination, which must return each object once and unchanged, or raise an expected error."""

from __future__ import annotations

import copy
import json
from random import Random
from typing import Any

import httpx

from ledger.core.errors import ApplyLedgerError
from ledger.infrahub.objects import FieldSelection, ObservedObject
from ledger.infrahub.reader import InfrahubReader
from tests.security.fuzz.responses.documents import corrupt, mutate, serialize
from tests.security.fuzz.responses.generate import build_intact, draw_response, randomize_transfer
from tests.security.fuzz.responses.leaks import leaks
from tests.security.fuzz.responses.oracle import Form
from tests.security.fuzz.responses.results import CaseResult, check_error_text
from tests.security.fuzz.responses.server import FuzzResponse, FuzzTransport
from tests.security.fuzz.responses.strict_json import read_strictly

_KIND = "LabDevice"
_FIELDS = FieldSelection(attributes=("name", "extra"), one=("site",), many=("tags",))
_PAGE = 3
_MAX_REQUESTS = 60


class Pages:
    """Runs the reader against generated pages."""

    def __init__(self, reader: InfrahubReader, layer: FuzzTransport, token: str) -> None:
        self._reader = reader
        self._layer = layer
        self._token = token

    async def run_random(self, random: Random) -> CaseResult:
        """Generate and run one case."""
        destination = _Destination(random, self._token)
        self._layer.response = destination.response
        read: list[ObservedObject] = []
        try:
            async for observed in self._reader.read(_KIND, _FIELDS):
                read.append(observed)
            outcome, violation = "pages read", _find_mismatch(read, destination)
        except ApplyLedgerError as error:
            outcome, violation = f"pages refused, {type(error).__name__}", check_error_text(error, self._token)
            if not destination.corrupted:
                violation = violation or f"right pages are refused: {error}"
        except Exception as error:  # noqa: BLE001  # Any other exception is a finding.
            outcome, violation = "defect", f"{type(error).__name__}: {error}"
        return CaseResult(f"pages, {destination.name}", outcome, destination.size, violation)


class _Destination:
    """Serves pages of devices. It may corrupt a response, or add or remove a device between pages."""

    def __init__(self, random: Random, token: str) -> None:
        self.name = "right"
        self.corrupted = False
        self.size = 0
        self.served: list[FuzzResponse] = []
        self._random = random
        self._token = token
        self._ids = [f"id-{number:03d}" for number in range(random.choice([0, 1, 2, 3, 4, 5, 7, 9]))]
        self._tags = {node_id: [f"tag-{n}" for n in range(random.choice([0, 1, 3, 5]))] for node_id in self._ids}
        self._corrupt_at = random.choice([None, 0, 0, 1, 1, 2, 3])
        self._moves_at = random.choice([None, None, None, 1, 2])

    def response(self, request: httpx.Request) -> FuzzResponse:
        if len(self.served) > _MAX_REQUESTS:
            raise AssertionError("the reader does not terminate")
        body = json.loads(request.content)
        number = len(self.served)
        if number == self._moves_at:
            self._move()
        served = self._build_page(body["variables"])
        if number == self._corrupt_at:
            served = self._corrupt(served)
        self.served.append(served)
        self.size += served.size
        return served

    def _build_page(self, variables: dict[str, Any]) -> FuzzResponse:
        start, stop = variables["offset"], variables["offset"] + variables["limit"]
        edges = [{"node": self._node(node_id)} for node_id in self._ids[start:stop]]
        document = {"data": {_KIND: {"count": len(self._ids), "edges": edges}}}
        return build_intact("right", json.dumps(document).encode())

    def _node(self, node_id: str) -> dict[str, Any]:
        return {
            "id": node_id,
            "__typename": _KIND,
            "name": {"value": f"name of {node_id}"},
            "extra": {"value": {"a": [1, None, "x"]}},
            "site": {"node": None if node_id.endswith("2") else {"id": "site-1", "__typename": "LabSite"}},
            "tags": {"edges": [{"node": {"id": tag, "__typename": "BuiltinTag"}} for tag in self._tags[node_id]]},
        }

    def _corrupt(self, valid: FuzzResponse) -> FuzzResponse:
        random, self.corrupted, self.name = self._random, True, "one answer wrong"
        if random.random() < 0.2:
            return draw_response(random, Form(_KIND, "create", None), self._token)
        document = copy.deepcopy(json.loads(valid.decoded or b"null"))
        for _ in range(random.choice([1, 1, 2, 3])):
            document = mutate(random, document, self._token)
        text = serialize(random, document)
        if random.random() < 0.2 and not leaks(text.decode("utf-8", "replace"), self._token):
            text = corrupt(random, text)
        return randomize_transfer(random, build_intact("page, changed", text))

    def _move(self) -> None:
        self.corrupted, self.name = True, "objects come and go"
        if self._ids and self._random.random() < 0.5:
            deleted = self._random.choice(self._ids)
            self._ids.remove(deleted)
        else:
            new = self._random.choice(["id-000a", "id-999"])
            self._ids = sorted({*self._ids, new})
            self._tags.setdefault(new, [])


def _find_mismatch(read: list[ObservedObject], destination: _Destination) -> str:
    """Describe the first mismatch between the objects read and the pages served, if any."""
    pages = [page for served in destination.served if (page := _page(served)) is not None]
    ids = [observed.id for observed in read]
    shown = [edge["node"] for page in pages for edge in page["edges"]]
    if len(set(ids)) != len(ids):
        return f"an object twice: {ids}"
    if any(page["count"] != len(ids) for page in pages if "count" in page):
        return f"{len(ids)} objects, the pages say otherwise"
    for observed in read:
        if not any(_matches(observed, node) for node in shown):
            return f"{observed.id} was not served like this"
    return ""


def _matches(observed: ObservedObject, node: Any) -> bool:
    return (
        (observed.id, observed.kind) == (node["id"], node["__typename"])
        and dict(observed.attributes) == {name: node[name]["value"] for name in observed.attributes}
        and len({peer.id for peer in observed.many["tags"]}) == len(node["tags"]["edges"])
    )


def _page(served: FuzzResponse) -> Any:
    """Return the page of objects in a response, or None if it has none."""
    document: Any = read_strictly(served.decoded) if served.decoded is not None and served.status == 200 else None
    match document:
        case {"data": {"LabDevice": {"count": int(), "edges": list()} as page}, **rest} if "errors" not in rest:
            return page
    return None
