"""The published JSON Schema agrees with the parser and accepts the examples."""

import itertools
import json
import re
from typing import Any

import jsonschema_rs
import yaml

from producers.documents.model import DocumentRefusedError
from producers.documents.parser import OPERATION_KEYS
from scripts.docs.document_schema import render
from scripts.paths import ROOT
from tests.support.plans.document_syntax import operation, parse

VALIDATOR = jsonschema_rs.validator_for(json.loads(render()))


def is_accepted(line: Any) -> bool:
    try:
        parse(line)
    except DocumentRefusedError:
        return False
    return True


def test_schema_and_parser_agree_on_the_shape_of_operations() -> None:
    changes: list[dict[str, Any]] = [
        {},
        {"id": "a"},
        {"scoep": {}},
        {"object": 1},
        *({"value": value} for value in json.loads("[null, {}, []]")),
        *({"matchOn": key} for key in json.loads('["*", "name", ["name"], [], null]')),
        *({"scope": scope} for scope in ({"name": "a"}, {"name": None}, {}, None)),
    ]
    for action, change in itertools.product([*OPERATION_KEYS, "merge"], changes):
        value: Any = {"name": "a"} if action in ("update", "destroy") else {"a": {"name": "a"}}
        line = operation(action, "Tag", value) | ({"id": "a"} if action == "update" else {}) | change
        assert VALIDATOR.is_valid(line) == is_accepted(line), line


def test_examples_are_valid() -> None:
    page = (ROOT / "docs/reference/documents.md").read_text(encoding="utf-8")
    texts = re.findall(r"```(?:yaml|json)\n(.*?)```", page, re.DOTALL)
    assert [len(parse(text).operations) for text in texts] == [2, 3, 49]
    paths = [path for path in (ROOT / "examples").rglob("*") if path.suffix in (".yml", ".yaml", ".ndjson")]
    for text in (*texts, *(path.read_text(encoding="utf-8") for path in paths)):
        if "@type" in text:
            for value in map(json.loads, text.splitlines()) if text.startswith("{") else yaml.safe_load_all(text):
                VALIDATOR.validate(value)
