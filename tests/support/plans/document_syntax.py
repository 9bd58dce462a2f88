"""A schema with every kind of field that documents treat differently, and helpers that parse against it."""

import json
from typing import Any

import pytest

from ledger.core.schema import parse_schema
from producers.documents.model import Document, DocumentRefusedError
from producers.documents.parser import parse_document
from producers.documents.reader import DocumentFile
from tests.support.plans.sandbox_schema import attribute, kind, relationship

NAME = attribute("name", optional=False, unique=True)
BY_NAME = ["name__value"]
HOST = kind(
    "Host",
    [
        NAME,
        attribute("note"),
        attribute("mtu", "Number", default_value=1500),
        attribute("enabled", "Boolean"),
        attribute("mac", "MacAddress"),
        attribute("bought", "DateTime"),
        attribute("extra", "JSON"),
        attribute("password", "Password"),
        attribute("serial", read_only=True),
    ],
    [
        relationship("place", "LabPlace", "place", max_count=1),
        relationship("tags", "LabTag", "tags", cardinality="many"),
        relationship("ports", "LabPort", "ports", cardinality="many", kind="Component", on_delete="cascade"),
    ],
    hfid=BY_NAME,
)
PORT = kind(
    "Port",
    [attribute("name", optional=False), attribute("speed", "Number")],
    [relationship("host", "LabHost", "ports", kind="Parent", optional=False, min_count=1, max_count=1)],
    hfid=["host__name__value", "name__value"],
    constraints=[["host", "name__value"]],
)
SCHEMA_DOCUMENT: dict[str, Any] = {
    "main": "documents",
    "generics": [kind("Place", [NAME], hfid=BY_NAME) | {"used_by": ["LabRoom", "LabSite"]}],
    "nodes": [
        kind("Site", [NAME], hfid=BY_NAME, generics=["LabPlace"]),
        kind("Room", [NAME, attribute("floor", "Number")], hfid=BY_NAME, generics=["LabPlace"]),
        kind("Tag", [NAME], hfid=BY_NAME),
        kind("Cable", [attribute("color")], [relationship("ends", "LabPort", "ends", cardinality="many")]),
        HOST,
        PORT,
    ],
}
SCHEMA = parse_schema(SCHEMA_DOCUMENT)


def operation(action: str, name: str, value: Any, **keys: Any) -> dict[str, Any]:
    return {"@type": action, "object": f"Lab{name}", "value": value, **keys}


def parse(*lines: Any) -> Document:
    """Parse a file named ``doc``. Lines that are not text are written as JSON."""
    text = "\n".join(line if isinstance(line, str) else json.dumps(line) for line in lines)
    return parse_document([DocumentFile("doc", text.encode(errors="surrogateescape"))], SCHEMA)


def list_errors(*lines: Any) -> list[str]:
    with pytest.raises(DocumentRefusedError) as raised:
        parse(*lines)
    return [finding.message for finding in raised.value.findings]
