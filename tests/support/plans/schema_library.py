"""Infrahub's schema library, whole or in part."""

import json
import lzma
from collections.abc import Set
from functools import cache
from typing import Any

from scripts.paths import ROOT


@cache
def load_library() -> dict[str, Any]:
    """Return schema library 2.0 in the format of ``GET /api/schema``."""
    document: dict[str, Any] = json.loads(
        lzma.decompress((ROOT / "tests/data/schema-library/schema-api.json.xz").read_bytes())
    )
    return document


def select_library_kinds(names: Set[str]) -> dict[str, Any]:
    """Return some node kinds of the schema library with their generics, and without the links to other kinds."""
    library = load_library()
    nodes = [dict(item) for item in library["nodes"] if item["kind"] in names]
    kinds = set(names).union(*(item["inherit_from"] for item in nodes))
    generics = [dict(generic) for generic in library["generics"] if generic["kind"] in kinds]
    for generic in generics:
        generic["used_by"] = sorted(kinds.intersection(generic["used_by"]))
    for definition in nodes + generics:
        definition["relationships"] = [item for item in definition["relationships"] if item["peer"] in kinds]
    return {"main": "folder", "nodes": nodes, "generics": generics}
