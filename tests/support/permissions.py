"""The Infrahub roles of the documentation, so that tests use exactly what readers are told to grant."""

from collections.abc import Sequence
from typing import Any

from scripts.paths import ROOT

_DECISIONS = {"deny": 1, "allow_default": 2, "allow_other": 4, "allow_all": 6}


def read_documented_role(heading: str, namespaces: Sequence[str] = ()) -> list[str]:
    """Return the identifiers of the permissions under a heading, for a mapping that writes to ``namespaces``."""
    page = (ROOT / "docs/reference/permissions.md").read_text(encoding="utf-8")
    section = page.split(f"## {heading}\n\n```text\n")[1]
    identifiers = []
    for line in section.split("```")[0].splitlines():
        if ":Dcim:" in line:
            identifiers += [line.replace("Dcim", namespace) for namespace in namespaces]
        else:
            identifiers.append(line)
    return identifiers


def parse_permission(identifier: str) -> tuple[str, dict[str, Any]]:
    """Return ``global`` or ``object``, and the attributes of the permission with this identifier."""
    scope, *parts, decision = identifier.split(":")
    names = ["action"] if scope == "global" else ["namespace", "name", "action"]
    return scope, dict(zip(names, parts, strict=True)) | {"decision": _DECISIONS[decision]}
