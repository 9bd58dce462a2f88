"""Makes ``docs/reference/openapi.json``: the API as its own document says it.

``python -m scripts.docs.openapi`` writes the file; a test fails while it is stale.
"""

from __future__ import annotations

import json
from typing import Any, cast

from ledger.api.application import create_app
from ledger.api.http.dependencies import ApiService
from ledger.api.http.limits import StreamSlots
from ledger.api.http.metrics import ApiMetrics
from ledger.settings.api import ApiLimits
from scripts.paths import ROOT

PAGE = ROOT / "docs/reference/openapi.json"


def document() -> dict[str, Any]:
    """The document of an application that has nothing to read from: routes do not depend on it."""
    nothing = cast("Any", None)
    service = ApiService(
        reader=nothing,
        watch=nothing,
        submitter=None,
        limits=ApiLimits(),
        slots=StreamSlots(1, 1),
        metrics=ApiMetrics(),
        audits=nothing,
        keys=nothing,
    )
    return create_app(service, None).app.openapi()


def render() -> str:
    """The file's text."""
    return json.dumps(document(), indent=1, ensure_ascii=False) + "\n"


if __name__ == "__main__":
    PAGE.write_text(render(), encoding="utf-8")
