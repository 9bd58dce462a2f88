# mypy: ignore-errors
"""The classification table, checked against every observation and against sample responses."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest

from ledger.infrahub.classification import (
    TABLE,
    Diagnosis,
    Expectation,
    Observation,
    Result,
    Row,
    Status,
    Verdict,
    classify,
    get_planning_advice,
    observe,
)
from ledger.infrahub.errors import OutcomeUnknownError
from ledger.infrahub.responses import NEVER_SENT, Event, Exchange, ResponseBody, Shape, parse_body
from tests.unit.infrahub.client.response_samples import SAMPLES, UPDATE, Sample

CODES = [None, "SOMETHING_NEW", *sorted({code for row in TABLE for code in row.codes or ()})]


def iter_observations() -> Iterator[Observation]:
    """Yield every possible observation."""
    for event in Event:
        if event is not Event.RESPONDED:
            yield Observation(event=event)
    for status in Status:
        if status is not Status.OK:
            yield Observation(event=Event.RESPONDED, status=status)
    for shape, diagnosis, code, result in itertools.product(Shape, Diagnosis, CODES, Result):
        yield Observation(
            event=Event.RESPONDED, status=Status.OK, shape=shape, diagnosis=diagnosis, code=code, result=result
        )


@pytest.mark.rules("G5", "G6")
def test_g05_table_is_complete_and_every_row_is_reachable() -> None:
    reached = {classify(observation).name for observation in iter_observations()}
    assert reached == {row.name for row in TABLE}
    assert len({row.name for row in TABLE}) == len(TABLE)


@pytest.mark.rules("G5", "P130", "P132", "P133")
def test_g05_only_stale_id_proves_unwritten() -> None:
    proofs = [row for row in TABLE if row.verdict is Verdict.UNWRITTEN]
    assert {diagnosis for row in proofs for diagnosis in row.diagnoses or ()} == {
        Diagnosis.STALE_ID,
        Diagnosis.STALE_ID_OTHER_KIND,
    }
    for observation in iter_observations():
        if classify(observation).verdict is Verdict.UNWRITTEN:
            assert observation.shape is Shape.ERRORS
            assert observation.diagnosis in (Diagnosis.STALE_ID, Diagnosis.STALE_ID_OTHER_KIND)


@pytest.mark.rules("G6")
def test_g06_only_ok_with_node_id_is_applied() -> None:
    for observation in iter_observations():
        if classify(observation).verdict is Verdict.APPLIED:
            assert (observation.status, observation.shape, observation.result) == (Status.OK, Shape.DATA, Result.DONE)


@pytest.mark.rules("G5", "G11")
@pytest.mark.parametrize("row", TABLE, ids=lambda row: row.name)
def test_g05_row_has_specific_error_and_next_action(row: Row) -> None:
    assert row.next_action
    if row.verdict in (Verdict.UNKNOWN, Verdict.READ_BACK):
        assert row.error is not None
        assert issubclass(row.error, OutcomeUnknownError)
        assert row.error is not OutcomeUnknownError
    else:
        assert row.error is None


@pytest.mark.rules("G5", "G6", "P128", "P130")
@pytest.mark.parametrize("row", TABLE, ids=lambda row: row.name)
def test_g05_row_matches_its_samples(row: Row) -> None:
    samples = [sample for sample in SAMPLES if sample.row == row.name]
    assert samples, f"no sample answer for row {row.name!r}"
    for sample in samples:
        assert classify(observe_sample(sample)).name == row.name, sample


def observe_sample(sample: Sample) -> Observation:
    return observe(sample.exchange, parse_body(sample.exchange), sample.expected)


@pytest.mark.rules("P39", "P133", "G5")
@pytest.mark.parametrize(
    "change",
    [
        {"code": "UNDEFINED_ERROR"},
        {"code": None},
        {"http_status": 422},
        {"http_status": None},
        {"http_status": "404"},
        {"path": ["SomethingElse"]},
        {"path": []},
        {"path": None},
        {"identifier": "another-id"},
        {"identifier": None},
        {"status": 404},
        {"status": 500},
        {"data": {"LabSiteUpsert": {"ok": True, "object": {"id": "id-1"}}}},
        {"second": True},
    ],
    ids=str,
)
def test_g05_stale_id_needs_complete_proof_in_one_error(change: dict[str, object]) -> None:
    assert classify(_not_found({})).verdict is Verdict.UNWRITTEN
    assert classify(_not_found(change)).verdict is Verdict.UNKNOWN


@pytest.mark.rules("P39", "G5")
def test_g05_code_and_status_in_separate_errors_prove_nothing() -> None:
    halves = [
        {"message": "a", "path": ["LabSiteUpsert"], "extensions": {"code": "NODE_NOT_FOUND", "http_status": 500}},
        {"message": "b", "path": ["LabSiteUpsert"], "extensions": {"code": "UNDEFINED_ERROR", "http_status": 404}},
    ]
    for half in halves:
        half["extensions"]["data"] = {"identifier": "id-1"}  # type: ignore[index]  # the literal above is a mapping
    observation = observe(_build_exchange({"data": {"LabSiteUpsert": None}, "errors": halves}), _read(halves), UPDATE)
    assert classify(observation).verdict is Verdict.UNKNOWN


@pytest.mark.rules("P133", "G5")
def test_g05_response_never_proves_create_unwritten() -> None:
    create = Expectation(field="LabSiteUpsert", action="create", node_id="id-1")
    exchange = _build_exchange(_not_found_document({}))
    assert classify(observe(exchange, parse_body(exchange), create)).verdict is Verdict.UNKNOWN


@pytest.mark.rules("G5")
def test_g05_sent_is_false_only_if_nothing_was_sent() -> None:
    assert {event for event in Event if not Exchange(event).sent} == NEVER_SENT
    assert Exchange(Event.RESPONDED, status=429, headers={"x-infrahub-admission": "shed"}).sent


def _build_exchange(document: object, status: int = 200) -> Exchange:
    import json

    return Exchange(Event.RESPONDED, status=status, body=json.dumps(document).encode())


def _read(errors: object) -> ResponseBody:
    return parse_body(_build_exchange({"data": {"LabSiteUpsert": None}, "errors": errors}))


def _not_found(change: dict[str, object]) -> Observation:
    status = change.get("status", 200)
    assert isinstance(status, int)
    exchange = _build_exchange(_not_found_document(change), status)
    return observe(exchange, parse_body(exchange), UPDATE)


def _not_found_document(change: dict[str, object]) -> dict[str, object]:
    error = {
        "message": "Unable to find the node id-1 / LabSite in the database.",
        "path": change.get("path", ["LabSiteUpsert"]),
        "extensions": {
            "code": change.get("code", "NODE_NOT_FOUND"),
            "http_status": change.get("http_status", 404),
            "data": {"node_kind": "LabSite", "identifier": change.get("identifier", "id-1")},
        },
    }
    errors = [error, {"message": "and one more thing"}] if change.get("second") else [error]
    return {"data": change.get("data", {"LabSiteUpsert": None}), "errors": errors}


@pytest.mark.rules("G11")
@pytest.mark.parametrize("row", TABLE, ids=lambda row: row.name)
def test_g11_planning_advice_never_suggests_resume(row: Row) -> None:
    advice = get_planning_advice(row)
    assert advice
    assert "resume" not in advice


@pytest.mark.rules("G5", "G11")
@pytest.mark.parametrize("row", [row for row in TABLE if row.next_action != "nothing"], ids=lambda row: row.name)
def test_g11_next_action_is_resume_or_fresh_plan(row: Row) -> None:
    """The writer retries automatically only if the next action is to resume."""
    assert row.is_final is ("resume the run" not in row.next_action)
    assert "resume the run" in row.next_action or "fresh plan" in row.next_action


@pytest.mark.rules("G11")
def test_g11_key_conflict_advice_lists_possible_locations() -> None:
    """A fresh plan alone would not help, because it cannot see the conflicting object either."""
    actions = {row.name: row.next_action for row in TABLE if row.name in ("key elsewhere", "uniqueness")}
    assert len(actions) == 2
    for action in actions.values():
        assert all(word in action for word in ("main", "rebase", "sibling kind", "fresh plan"))
