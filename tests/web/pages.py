"""The URL of each kind of page in the scenario, by a short name, for tests and screenshots."""

from __future__ import annotations

from tests.web.scenario import ENDLESS, OBJECT_PAGES, REVERSED, SCRIPT, SITE_PAGE

_RUN = "/bindings/1/runs/run-hostile"

PAGES = {
    "home": "/",
    "binding": "/bindings/1",
    "binding-hostile": "/bindings/2",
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
    "objects-found": "/objects?kind=BuiltinTag&identity=name%3Dred",
    "object": f"/bindings/1/objects/{OBJECT_PAGES['red']}",
    "object-deleted": f"/bindings/1/objects/{OBJECT_PAGES['green']}",
    "object-script": f"/bindings/1/objects/{OBJECT_PAGES[SCRIPT]}",
    "object-reversed": f"/bindings/1/objects/{OBJECT_PAGES[REVERSED]}",
    "object-endless": f"/bindings/1/objects/{OBJECT_PAGES[ENDLESS]}",
    "object-reference": f"/bindings/1/objects/{SITE_PAGE}",
    "inbox": "/inbox",
    "inbox-of-one": "/inbox?binding=1",
    "refused": "/refused",
    "verification": "/verification",
    "conflicts": "/conflicts",
    "workers": "/workers",
    "events": "/bindings/1/events",
    "checkpoints": "/bindings/1/events?kind=checkpoint.published",
    "event": "/bindings/1/events/24",
}
