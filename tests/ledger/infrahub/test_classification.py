"""What a response proves about a write. This is the one place that lists bad responses."""

import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.infrahub.responses import Exchange, Expectation, RequestEnd, ResponseCause, classify, parse_body

FIELD = "LabSiteUpsert"
UPDATE = Expectation(field_name=FIELD, action="update", node_id="id-1")
CREATE = Expectation(field_name=FIELD, action="create")
CREATE_WITH_ID = Expectation(field_name=FIELD, action="create", node_id="id-1")
DELETE = Expectation(field_name=FIELD, action="delete", node_id="id-1")
PROOFS = (ResponseCause.CONFIRMED, ResponseCause.STALE_ID, ResponseCause.ID_OF_OTHER_KIND)


def respond(body: Any, status: int = 200) -> Exchange:
    content = body if isinstance(body, bytes) else json.dumps(body).encode()
    return Exchange(RequestEnd.RESPONDED, status, body=parse_body(content))


def result(value: Any, status: int = 200) -> Exchange:
    return respond({"data": {FIELD: value}}, status)


def errors(*items: Any, data: Any = None) -> Exchange:
    return respond({"data": data, "errors": list(items)})


def error(code: Any, status: Any, message: str = "no", *, path: Any = (FIELD,), **data: Any) -> dict[str, Any]:
    return {"message": message, "path": path, "extensions": {"code": code, "http_status": status, "data": data}}


OK = {"ok": True, "object": {"id": "id-1"}}
STALE = error("NODE_NOT_FOUND", 404, node_kind="LabSite", identifier="id-1")
OTHER_KIND = {**STALE, "message": "Node with id id-1 exists, but it is a BuiltinTag, not LabSite"}
MISSING_PEER = error("NODE_NOT_FOUND", 404, node_kind="BuiltinTag", identifier="peer")
KEY_ON_MAIN = error("NODE_NOT_FOUND", 404, node_kind="LabSite", identifier="main-1")
IN_USE = error("ATTRIBUTE_CONSTRAINT_VIOLATION", 422, field_name="id", constraint="id-1 is already in use")
DEFUNCT = error("UNDEFINED_ERROR", 500, "Failed to read from defunct connection")

SAMPLES: list[tuple[ResponseCause, Exchange, Expectation | None]] = [
    (ResponseCause.CONFIRMED, result(OK), UPDATE),
    (ResponseCause.CONFIRMED, result(OK), CREATE),
    (ResponseCause.CONFIRMED, result({"ok": True}), DELETE),
    (ResponseCause.STALE_ID, errors(STALE, data={FIELD: None}), UPDATE),
    (ResponseCause.STALE_ID, errors(STALE), DELETE),
    (ResponseCause.ID_OF_OTHER_KIND, errors(OTHER_KIND), UPDATE),
    (ResponseCause.CLIENT_ID_IN_USE, errors(IN_USE), CREATE_WITH_ID),
    (ResponseCause.REFUSED, errors(IN_USE), CREATE),
    (ResponseCause.REFUSED, errors(IN_USE), replace(CREATE_WITH_ID, node_id="id-2")),
    (ResponseCause.KEY_ELSEWHERE, errors(KEY_ON_MAIN), CREATE),
    (ResponseCause.REFUSED, errors(KEY_ON_MAIN), replace(CREATE, data={"parent": {"id": "main-1"}})),
    (ResponseCause.REFUSED, errors(KEY_ON_MAIN), replace(CREATE, data={"children": [{"id": "main-1"}]})),
    (ResponseCause.REFUSED, errors(MISSING_PEER), CREATE),
    (ResponseCause.REFUSED, errors({}), UPDATE),
    (ResponseCause.REFUSED, respond({"errors": [STALE]}, 400), UPDATE),
    (ResponseCause.UNREACHABLE, Exchange(RequestEnd.REFUSED), UPDATE),
    (ResponseCause.UNREACHABLE, Exchange(RequestEnd.CONNECT_TIMEOUT), UPDATE),
    (ResponseCause.RESPONSE_LOST, Exchange(RequestEnd.TIMED_OUT), UPDATE),
    (ResponseCause.RESPONSE_LOST, Exchange(RequestEnd.CONNECTION_LOST), UPDATE),
    (ResponseCause.TOO_LARGE, Exchange(RequestEnd.TOO_LARGE), UPDATE),
    (ResponseCause.NOT_INFRAHUB, Exchange(RequestEnd.UNDECODABLE), UPDATE),
    (ResponseCause.NOT_INFRAHUB, respond(b"", 302), UPDATE),
    (ResponseCause.NOT_INFRAHUB, result(OK, 201), UPDATE),
    (ResponseCause.NOT_INFRAHUB, respond(b"<html>Sign in</html>"), UPDATE),
    (ResponseCause.NOT_INFRAHUB, respond(b"[" * 200_000), UPDATE),
    (ResponseCause.NOT_INFRAHUB, respond({}), UPDATE),
    (ResponseCause.BUSY, respond(b"slow down", 429), UPDATE),
    (ResponseCause.BUSY, errors(error("MERGE_IN_PROGRESS", 423)), UPDATE),
    (ResponseCause.SERVER_FAULT, result(OK, 500), UPDATE),
    (ResponseCause.SERVER_FAULT, errors(STALE, DEFUNCT), UPDATE),
    (ResponseCause.DATABASE_UNAVAILABLE, errors(DEFUNCT, error("UNDEFINED_ERROR", 503)), UPDATE),
    (ResponseCause.INVALID_REQUEST, errors({**DEFUNCT, "path": None}), UPDATE),
    (ResponseCause.NOT_UNIQUE, errors(error("UNDEFINED_ERROR", 422, "Violates uniqueness constraint 'name'")), CREATE),
    (ResponseCause.NOT_UNIQUE, errors(error("UNIQUENESS_VIOLATION", 422, "The name is taken")), CREATE),
    (ResponseCause.TOKEN_REFUSED, respond(b"<html>", 401), UPDATE),
    (ResponseCause.TOKEN_REFUSED, errors(error("TOKEN_EXPIRED", 401)), None),
    (ResponseCause.PERMISSION_DENIED, respond({"errors": [{"message": "no"}]}, 403), UPDATE),
    (ResponseCause.BRANCH_UNAVAILABLE, respond({"errors": ["Branch: nope not found."]}, 404), UPDATE),
    (ResponseCause.BRANCH_UNAVAILABLE, errors(error("BRANCH_ALREADY_MERGED", 400)), UPDATE),
]

UNCONFIRMED = {
    "no data": respond({"data": None}),
    "no result": result(None),
    "a second result": respond({"data": {FIELD: OK, "Other": None}}),
    "an empty list of errors": errors(data={FIELD: OK}),
    "malformed errors": errors("text", data={FIELD: OK}),
    "a result and an error": errors(STALE, data={FIELD: OK}),
    "ok is false": result({**OK, "ok": False}),
    "ok is 1": result({**OK, "ok": 1}),
    "ok is missing": result({"object": {"id": "id-1"}}),
    "no object": result({"ok": True, "object": None}),
    "a blank id": result({"ok": True, "object": {"id": " "}}),
    "another id": result({"ok": True, "object": {"id": "ID-1"}}),
}

INCONCLUSIVE = {
    "another code": errors(error("UNDEFINED_ERROR", 404, identifier="id-1")),
    "another status": errors(error("NODE_NOT_FOUND", 422, identifier="id-1")),
    "the status as text": errors(error("NODE_NOT_FOUND", "404", identifier="id-1")),
    "another id": errors(MISSING_PEER),
    "another path": errors({**STALE, "path": ["Other"]}),
    "a second error": errors(STALE, {"message": "and one more"}),
    "code and status apart": errors(error("NODE_NOT_FOUND", None, identifier="id-1"), error(None, 404)),
    "malformed data": errors(STALE, data=[]),
}


@pytest.mark.rules("G5", "G6", "P128", "P130")
@pytest.mark.parametrize(("cause", "exchange", "expected"), SAMPLES, ids=[sample[0].name for sample in SAMPLES])
def test_response_is_classified(cause: ResponseCause, exchange: Exchange, expected: Expectation | None) -> None:
    assert classify(exchange, expected) is cause


@pytest.mark.rules("G6")
@pytest.mark.parametrize("exchange", UNCONFIRMED.values(), ids=UNCONFIRMED)
def test_applied_needs_ok_and_the_recorded_id(exchange: Exchange) -> None:
    assert classify(exchange, UPDATE) is ResponseCause.UNCONFIRMED


@pytest.mark.rules("G5", "P39", "P133")
@pytest.mark.parametrize("exchange", INCONCLUSIVE.values(), ids=INCONCLUSIVE)
def test_stale_id_needs_complete_proof_in_one_error(exchange: Exchange) -> None:
    assert classify(exchange, UPDATE) not in PROOFS


@pytest.mark.rules("G5", "P133")
def test_no_response_proves_a_create_unwritten() -> None:
    assert classify(errors(STALE), CREATE_WITH_ID) not in PROOFS


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text("ab ", max_size=3),
    lambda values: st.lists(values, max_size=2) | st.dictionaries(st.text("ab ", max_size=3), values, max_size=2),
    max_leaves=4,
)


@st.composite
def damage(draw: st.DrawFn, document: Any) -> Any:
    """Replace one part of a JSON document, at any depth, with an arbitrary value."""
    if not isinstance(document, dict | list) or draw(st.integers(0, 4)) == 0:
        return draw(JSON)
    copy: Any = document.copy()
    key = draw(st.sampled_from(list(document) if isinstance(document, dict) else range(len(document))))
    copy[key] = draw(damage(document[key]))
    return copy


@pytest.mark.rules("G5", "G6")
@given(damage({"data": {FIELD: OK}}) | damage({"data": None, "errors": [{**STALE, "path": [FIELD]}]}))
@pytest.mark.slow
def test_damaged_response_is_proof_only_if_the_evidence_is_intact(document: Any) -> None:
    cause = classify(respond(document), UPDATE)
    if cause is ResponseCause.CONFIRMED:
        assert json.dumps(document) == json.dumps({"data": {FIELD: OK}})
    elif cause in PROOFS:
        extensions = document["errors"][0]["extensions"]
        assert (extensions["code"], extensions["http_status"]) == ("NODE_NOT_FOUND", 404)
        assert extensions["data"]["identifier"] == "id-1"
