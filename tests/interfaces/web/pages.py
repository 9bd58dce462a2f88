"""The URL of each kind of page in the scenario, by a short name, for tests and screenshots."""

from urllib.parse import quote

from tests.support.web.scenario import ENDLESS, OBJECT_PAGES, PICTURE, REVERSED, SCRIPT, SITE_PAGE

_RUN = "/bindings/1/runs/run-hostile"

PAGES = {
    "home": "/",
    "home-month": "/?period=30d",
    "search": "/search?q=r",
    "search-value": "/search?q=warm",
    "search-hostile": f"/search?q={quote(PICTURE + REVERSED)}",
    "runs": "/runs",
    "run-failed": _RUN,
    "run-refused": "/bindings/1/runs/run-refused",
    "run-applied": "/bindings/1/runs/run-create",
    "run-waits": "/bindings/1/runs/run-waits",
    "operations": f"{_RUN}/operations",
    "operation": f"{_RUN}/operations/0",
    "operation-unknown": f"{_RUN}/operations/5",
    "resume": f"{_RUN}/resume",
    "stop": "/bindings/1/runs/run-waits/stop",
    "review": f"{_RUN}/review",
    "review-unverified": "/bindings/2/runs/run-lost/review",
    "plans": "/plans",
    "objects": "/objects",
    "object": f"/bindings/1/objects/{OBJECT_PAGES['red']}",
    "object-earlier": f"/bindings/1/objects/{OBJECT_PAGES['red']}?at=8",
    "object-deleted": f"/bindings/1/objects/{OBJECT_PAGES['green']}",
    "object-script": f"/bindings/1/objects/{OBJECT_PAGES[SCRIPT]}",
    "object-reversed": f"/bindings/1/objects/{OBJECT_PAGES[REVERSED]}",
    "object-endless": f"/bindings/1/objects/{OBJECT_PAGES[ENDLESS]}",
    "object-reference": f"/bindings/1/objects/{SITE_PAGE}",
    "history": "/history",
    "conflicts": "/conflicts",
    "status": "/status",
}

EMPTY_PAGES = ("home", "search", "runs", "plans", "objects", "history", "conflicts", "status")
"""The pages that exist in an empty ledger."""
