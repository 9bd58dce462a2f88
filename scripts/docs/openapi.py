"""OpenAPI document of the HTTP API."""

import json
from typing import Any

from ledger.app.settings import ApiSettings
from ledger.web.application import create_app
from scripts.paths import ROOT

PAGE = ROOT / "docs/reference/openapi.json"


def build_document() -> dict[str, Any]:
    """Return the OpenAPI document. No request is served, so the application needs no database."""
    return create_app(ApiSettings(), tokens=None).openapi()


def render() -> str:
    """Return the document as JSON."""
    return json.dumps(build_document(), indent=1, ensure_ascii=False) + "\n"
