"""The published message schemas match the messages that are sent."""

from __future__ import annotations

import json
import re
from typing import Any

import jsonschema_rs
import pytest

from ledger.events.catalog import BODIES
from ledger.kafka.commit_message import encode_commit
from ledger.kafka.event_message import encode_event
from scripts.docs.messages import DOCUMENTS, FOLDER, build_asyncapi, build_commit_schema, build_event_schema
from scripts.paths import ROOT
from tests.support.ledgers.events import EventLog
from tests.support.ledgers.store import make_commit


def test_commit_schema_matches_sent_fields() -> None:
    schema = build_commit_schema()
    body = json.loads(make_commit().canonical_bytes())
    assert set(schema["properties"]) == set(body)
    assert set(schema["required"]) <= set(body)
    assert schema["additionalProperties"] is False


def test_event_schema_has_closed_definition_per_kind() -> None:
    schema = build_event_schema()
    for kind, model in BODIES.items():
        shape = schema["$defs"][kind]
        assert set(shape["properties"]) == set(model.model_fields), kind
        assert shape["additionalProperties"] is False, kind
    assert {variant["$ref"] for variant in schema["anyOf"]} == {f"#/$defs/{kind}" for kind in BODIES}


@pytest.mark.rules("G8")
def test_g08_sent_headers_match_asyncapi() -> None:
    messages = build_asyncapi()["components"]["messages"]
    log = EventLog()
    log.commit(1)
    log.started(1)
    log.applied(0)
    sent = [("planCommit", encode_commit(make_commit()))] + [("ledgerEvent", encode_event(e)) for e in log.events]
    for name, message in sent:
        headers = messages[name]["headers"]
        actual = {key: value.decode() for key, value in message.headers}
        assert set(headers["required"]) <= set(actual) <= set(headers["properties"])
        for key, value in actual.items():
            assert headers["properties"][key].get("const", value) == value, key


def test_all_references_resolve() -> None:
    for name in DOCUMENTS:
        text = (FOLDER / name).read_text(encoding="utf-8")
        document = json.loads(text)
        for reference in re.findall(r'"\$ref": "([^"]+)"', text):
            if reference.startswith("#/"):
                assert _has_path(document, reference.removeprefix("#/").split("/")), f"{name}: {reference}"
            else:
                assert (FOLDER / reference).is_file(), f"{name}: {reference}"


ASYNCAPI_SCHEMA = ROOT / "tests/data/asyncapi/schema-3.0.0.json"


def _is_asyncapi(document: dict[str, Any]) -> bool:
    schema = json.loads(ASYNCAPI_SCHEMA.read_text(encoding="utf-8"))
    return jsonschema_rs.Draft7Validator(schema).is_valid(document)


def test_asyncapi_document_is_valid() -> None:
    document = build_asyncapi()
    assert _is_asyncapi(document)
    (channel, *_) = document["channels"]
    (operation, *_) = document["operations"]
    assert not _is_asyncapi(document | {"info": {"title": "no version"}})
    assert not _is_asyncapi(document | {"channels": {channel: document["channels"][channel] | {"adress": "typo"}}})
    wrong = document["operations"][operation] | {"action": "publish"}
    assert not _is_asyncapi(document | {"operations": {operation: wrong}})


def _has_path(document: dict[str, Any], path: list[str]) -> bool:
    for step in path:
        if step not in document:
            return False
        document = document[step]
    return True
