"""The probe kinds that the contract cases use, and their loading into a real server."""

import json
from typing import Any

import httpx
import yaml

from scripts.paths import ROOT
from tests.support.servers.patient_client import PatientClient

PROBE_FILE = ROOT / "tests/data/probe-kinds/declared.yml"
SERVED_FILE = ROOT / "tests/data/probe-kinds/served.json"
INVENTORY_FILE = ROOT / "examples/data/schema-api.json"

_LOAD_SECONDS = 300.0
_VOLATILE_KEYS = frozenset({"id", "hash", "include_in_menu", "order_weight"})
"""Schema keys that differ between servers with the same kinds."""


def sandbox_document() -> dict[str, Any]:
    """Return the inventory schema combined with the probe kinds."""
    inventory: dict[str, Any] = json.loads(INVENTORY_FILE.read_text(encoding="utf-8"))
    probe = json.loads(SERVED_FILE.read_text(encoding="utf-8"))
    return {**inventory, **{part: [*inventory[part], *probe[part]] for part in ("nodes", "generics")}}


def ensure_probe_kinds(url: str, token: str) -> None:
    """Load the probe kinds if the default branch lacks any of their fields. This takes about ten seconds.

    Raises:
        RuntimeError: The server refuses the schema.
    """
    served = {name: _fields(raw) for name, (_, raw) in _probe_kinds(url, token).items()}
    document = yaml.safe_load(PROBE_FILE.read_text(encoding="utf-8"))
    if all(fields <= served.get(name, set()) for name, fields in _declared(document).items()):
        return
    with _client(url, token) as http:
        response = http.post("/api/schema/load", params={"branch": "main"}, json={"schemas": [document]})
    if response.status_code != 200 or response.json().get("errors"):
        raise RuntimeError(f"the probe kinds were not loaded: HTTP {response.status_code} {response.text[:500]}")


def fetch_probe_kinds(url: str, token: str) -> dict[str, Any]:
    """Fetch the probe kinds from ``GET /api/schema``, without server-specific keys."""
    kinds = _probe_kinds(url, token)
    parts: dict[str, Any] = {"nodes": [], "generics": []}
    for name in sorted(kinds):
        part, raw = kinds[name]
        parts[part].append(_drop_volatile(raw))
    return parts


def _declared(document: dict[str, Any]) -> dict[str, set[str]]:
    kinds = (*document["generics"], *document["nodes"])
    return {f"{kind['namespace']}{kind['name']}": _fields(kind) for kind in kinds}


def _fields(kind: dict[str, Any]) -> set[str]:
    """Return the field names, plus ``__kind__`` so that a kind without fields is also required."""
    return {"__kind__", *(item["name"] for part in ("attributes", "relationships") for item in kind.get(part) or ())}


def _probe_kinds(url: str, token: str) -> dict[str, tuple[str, dict[str, Any]]]:
    with _client(url, token) as http:
        document = http.get("/api/schema", params={"branch": "main"}).raise_for_status().json()
    wanted = set(_declared(yaml.safe_load(PROBE_FILE.read_text(encoding="utf-8"))))
    result = ((part, raw) for part in ("nodes", "generics") for raw in document[part])
    return {raw["kind"]: (part, raw) for part, raw in result if raw["kind"] in wanted}


def _drop_volatile(value: Any) -> Any:
    match value:
        case dict():
            return {name: _drop_volatile(item) for name, item in sorted(value.items()) if name not in _VOLATILE_KEYS}
        case list():
            return [_drop_volatile(item) for item in value]
        case _:
            return value


def sort_fields(value: Any) -> Any:
    """Sort fields by name, because their order depends on how the schema was loaded."""
    match value:
        case dict():
            return {name: sort_fields(item) for name, item in value.items()}
        case list() if all(isinstance(item, dict) and "name" in item for item in value):
            return [sort_fields(item) for item in sorted(value, key=lambda item: str(item["name"]))]
        case _:
            return value


def _client(url: str, token: str) -> httpx.Client:
    return PatientClient(url, token=token, timeout=_LOAD_SECONDS)
