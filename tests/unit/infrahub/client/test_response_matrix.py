"""The classification table, compared with an independent oracle over the whole response matrix."""

from __future__ import annotations

from collections import Counter

import pytest

from ledger.infrahub.classification import TABLE, Row, Verdict, classify
from ledger.infrahub.exchange import Event
from ledger.infrahub.observation import Observation, observe
from ledger.infrahub.responses import parse_body
from tests.security.fuzz.responses.oracle import Form, expect_outcome
from tests.security.fuzz.responses.server import FuzzResponse
from tests.support.fakes.response_matrix import Cell, cells

_OUTCOMES = {
    Verdict.APPLIED: "applied",
    Verdict.UNWRITTEN: "unwritten",
    Verdict.UNKNOWN: "unknown",
    Verdict.READ_BACK: "read back",
}


@pytest.fixture(scope="module")
def classified() -> list[tuple[Cell, Row]]:
    return [(cell, classify(_observe(cell))) for cell in cells()]


def _observe(cell: Cell) -> Observation:
    return observe(cell.exchange, parse_body(cell.exchange), cell.expected)


@pytest.mark.rules("G5", "G6", "P127", "P128", "P130")
def test_g05_every_row_matches_some_response(classified: list[tuple[Cell, Row]]) -> None:
    reached = Counter(row.name for _, row in classified)
    assert set(reached) == {row.name for row in TABLE}
    assert sum(reached.values()) == len(classified) > 10_000


@pytest.mark.rules("G5", "G6", "P131", "P132", "P133", "P39")
def test_g05_verdicts_match_oracle(classified: list[tuple[Cell, Row]]) -> None:
    wrong = []
    for cell, row in classified:
        if cell.expected is None:
            correct = row.verdict is not Verdict.UNWRITTEN and row.verdict is not Verdict.APPLIED
        else:
            form = Form(cell.expected.field, cell.expected.action, cell.expected.node_id)
            correct = _OUTCOMES[row.verdict] == expect_outcome(form, _as_served(cell), token="no such token")
        if not correct:
            wrong.append((cell.form, cell.exchange.status, cell.exchange.body[:300], row.name))
    assert wrong == []


@pytest.mark.rules("G5")
@pytest.mark.slow
def test_g05_row_order_hides_no_definite_verdict(
    classified: list[tuple[Cell, Row]],
) -> None:
    """If several rows match, none after the first is "applied" or "unwritten"."""
    claims = {Verdict.UNWRITTEN, Verdict.APPLIED}
    for cell, row in classified:
        observation = _observe(cell)
        later_rows = [other for other in TABLE if other is not row and other.matches(observation)]
        assert not any(other.verdict in claims for other in later_rows), (cell, row.name)


def _as_served(cell: Cell) -> FuzzResponse:
    exchange = cell.exchange
    complete = exchange.event is Event.RESPONDED and exchange.status is not None
    return FuzzResponse("cell", status=exchange.status or 0, decoded=exchange.body if complete else None)
