"""Fuzzed responses get the correct outcome, raise only expected errors and leak no secret.

The cases come from Hypothesis, which shrinks failures, and from a fixed range of the standalone runner's seeds.
"""

from __future__ import annotations

import json
from random import Random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.security.fuzz.responses.documents import nested
from tests.security.fuzz.responses.generate import build_intact, in_use, stale
from tests.security.fuzz.responses.leaks import echoes, leaks, list_disguises
from tests.security.fuzz.responses.oracle import expect_outcome
from tests.security.fuzz.responses.results import CaseResult
from tests.security.fuzz.responses.server import FuzzResponse
from tests.security.fuzz.responses.trials import SyncTrials
from tests.security.fuzz.responses.writes import FORMS, TOKEN

randoms = st.randoms(use_true_random=False)
FUZZ_SETTINGS = settings(
    deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow], derandomize=True
)


def assert_passed(result: CaseResult) -> None:
    assert not result.violation, f"{result.name}: {result.violation}"


@pytest.mark.rules("G5", "G6", "G12", "P127", "P128", "P130", "P131", "P132", "P133", "P134")
@given(random=randoms)
@settings(FUZZ_SETTINGS, max_examples=400)
def test_g05_g06_write_outcome_matches_oracle(hostile: SyncTrials, random: Random) -> None:
    assert_passed(hostile.run(hostile.trials.writes.run_random(random)))


@pytest.mark.rules("G12", "P79", "P80", "P81", "P82", "P83")
@given(random=randoms)
@settings(FUZZ_SETTINGS, max_examples=150)
def test_ff20_lookup_never_returns_wrong_peer(hostile: SyncTrials, random: Random) -> None:
    assert_passed(hostile.run(hostile.trials.lookups.run_random(random)))


@pytest.mark.rules("G12", "C37")
@given(random=randoms)
@settings(FUZZ_SETTINGS, max_examples=150)
def test_ff01_pages_are_read_completely_or_rejected(hostile: SyncTrials, random: Random) -> None:
    assert_passed(hostile.run(hostile.trials.pages.run_random(random)))


@pytest.mark.rules("G11", "G12", "P18")
@given(random=randoms)
@settings(FUZZ_SETTINGS, max_examples=60)
@pytest.mark.slow
def test_g11_corrupt_schema_raises_expected_error(hostile: SyncTrials, random: Random) -> None:
    assert_passed(hostile.run(hostile.trials.schemas.run_random(random)))


@pytest.mark.rules("G5", "G6", "G12")
@pytest.mark.parametrize("part", range(4))
@pytest.mark.slow
def test_g05_g06_fixed_seeds(hostile: SyncTrials, part: int) -> None:
    outcome = set()
    for number in range(part * 500, part * 500 + 500):
        result = hostile.run(hostile.trials.run_random(Random(f"0:{number}")))
        assert_passed(result)
        outcome.add(result.outcome)
    assert {"applied", "unwritten", "unknown", "peer bound", "pages read"} <= outcome


@pytest.mark.rules("G5", "P133")
def test_g05_oracle_produces_every_outcome(hostile: SyncTrials) -> None:
    """The other tests would prove little if the oracle always returned "unknown"."""
    update, create, own = (form for form, _ in FORMS)
    confirmed = {"data": {update.field: {"ok": True, "object": {"id": update.node_id}}}}
    refused = {"data": {update.field: None}, "errors": [stale(update, update.node_id or "")]}
    used = {"data": {own.field: None}, "errors": [in_use(own, own.node_id or "")]}
    assert expect_outcome(update, _build_response(confirmed), TOKEN) == "applied"
    assert expect_outcome(update, _build_response(refused), TOKEN) == "unwritten"
    assert expect_outcome(create, _build_response(refused), TOKEN) == "unknown"
    assert expect_outcome(own, _build_response(used), TOKEN) == "read back"


def test_leak_detector_finds_every_disguise() -> None:
    for disguise in list_disguises(TOKEN):
        assert leaks(f"<{disguise}>", TOKEN)
    assert echoes(f'{{"a": "{TOKEN}"}}'.encode(), TOKEN)
    assert not leaks("an ordinary answer with 18ec9baa-2624-4515-e315-189fdf3551df in it", TOKEN)


@pytest.mark.rules("G5", "G12")
@pytest.mark.parametrize("field", ["message", "code", "path", "http_status", "data", "locations"])
@pytest.mark.parametrize("number", range(len(list_disguises(TOKEN))))
def test_g12_token_in_any_error_field_is_redacted(hostile: SyncTrials, field: str, number: int) -> None:
    for form, operation in FORMS:
        error = {"message": "no", "path": [form.field], "extensions": {"code": "UNDEFINED_ERROR", "http_status": 422}}
        place = error["extensions"] if field in ("code", "http_status", "data") else error
        assert isinstance(place, dict)
        place[field] = list_disguises(TOKEN)[number]
        for errors in ([error], [list_disguises(TOKEN)[number]], list_disguises(TOKEN)[number]):
            response = _build_response({"data": None, "errors": errors})
            assert_passed(hostile.run(hostile.trials.writes.check(form, operation, response, response)))


@pytest.mark.rules("G5")
@pytest.mark.parametrize("levels", [90, 98, 99, 100, 101, 150, 400, 900, 3000])
def test_g05_deep_nesting_does_not_crash(hostile: SyncTrials, levels: int) -> None:
    deep = nested(levels) if levels < 900 else None
    text = b'{"data": ' + b"[" * levels + b"]" * levels + b"}"
    for form, operation in FORMS:
        for errors in ([{"message": deep}], [deep], deep):
            response = (
                _build_response({"data": {form.field: deep}, "errors": errors}) if deep else build_intact("deep", text)
            )
            assert_passed(hostile.run(hostile.trials.writes.check(form, operation, response, response)))


def _build_response(document: object) -> FuzzResponse:
    return build_intact("made", json.dumps(document).encode())
