"""OpenAPI document of the HTTP API."""

from __future__ import annotations

import json
from typing import Any, cast

from ledger.settings.api import ApiLimits
from ledger.web.application import create_app
from ledger.web.limits import StreamSlots
from ledger.web.metrics import ApiMetrics
from ledger.web.service import ApiService
from scripts.paths import ROOT

PAGE = ROOT / "docs/reference/openapi.json"


def build_document() -> dict[str, Any]:
    """Return the OpenAPI document. No request is served, so the application needs no database."""
    unused = cast("Any", None)
    service = ApiService(
        reader=unused,
        watch=unused,
        submitter=None,
        limits=ApiLimits(),
        slots=StreamSlots(1, 1),
        metrics=ApiMetrics(),
        audits=unused,
        keys=unused,
        drift=unused,
        reviews=unused,
    )
    return create_app(service, None).app.openapi()


def render() -> str:
    """Return the document as JSON."""
    return json.dumps(build_document(), indent=1, ensure_ascii=False) + "\n"
