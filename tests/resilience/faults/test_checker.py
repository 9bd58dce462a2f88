"""The checker detects a violation of each guarantee."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from tests.resilience.faults.checker import chain_hash, starved, strays, violations
from tests.resilience.faults.checker_scenario import (
    MAKER,
    RUN,
    TYPE,
    Scenario,
    build_delete_scenario,
    build_valid_scenario,
)
from tests.resilience.faults.facts import Facts, Freeze, Node, parse_request

Corruption = Callable[[Scenario], object]


def test_valid_scenario_has_no_violation() -> None:
    assert violations(build_valid_scenario().facts()) == []


def _change(number: int, **overrides: Any) -> Corruption:
    def corrupt(scenario: Scenario) -> None:
        scenario.requests[number] = replace(scenario.requests[number], **overrides)

    return corrupt


def _body(place: int, **overrides: Any) -> Corruption:
    return lambda scenario: scenario.events[place]["body"].update(overrides)


def _event(place: int, **overrides: Any) -> Corruption:
    return lambda scenario: scenario.events[place].update(overrides)


def _without(*places: int) -> Corruption:
    def corrupt(scenario: Scenario) -> None:
        scenario.events = [event for number, event in enumerate(scenario.events) if number not in places]

    return corrupt


def _node(name: str, **overrides: Any) -> Corruption:
    def corrupt(scenario: Scenario) -> None:
        node = scenario.after[name]
        scenario.after[name] = replace(node, values={**node.values, **overrides})

    return corrupt


def _sent(place: int, **overrides: Any) -> Corruption:
    def corrupt(scenario: Scenario) -> None:
        request = scenario.requests[place]
        sent = {name: value for name, value in {**request.sent, **overrides}.items() if value is not None}
        scenario.requests[place] = replace(request, sent=sent)

    return corrupt


def _twice(scenario: Scenario) -> None:
    scenario.requests.insert(1, replace(scenario.requests[0], received_at=3.4, decided_at=3.5))


def _second_success(scenario: Scenario) -> None:
    scenario.event("operation.applied", 2, 0, attempt=2, node_id="old")
    scenario.events.append(scenario.events.pop(-2))


def _failed_though_written(scenario: Scenario) -> None:
    """Record a written attempt as proven unwritten."""
    _event(5, kind="operation.failed")(scenario)
    _body(5, error="StaleDestinationIdError", wrote=False)(scenario)
    _event(5, writer_epoch=1)(scenario)
    scenario.events[4], scenario.events[5] = scenario.events[5], scenario.events[4]


def _frozen_before_its_check(scenario: Scenario) -> None:
    """Send after a thaw without checking the lease."""
    scenario.freezes.append(Freeze("first", 4.3, 8.0))
    _change(1, received_at=8.05, decided_at=8.1, guarded_at=8.04)(scenario)


def _unrecorded_crash(scenario: Scenario) -> None:
    """Send the operation in flight again under the same marker, without recording the first attempt."""
    _without(5, 6, 7)(scenario)
    scenario.requests[2] = replace(scenario.requests[2], attempt=1)
    _event(5, attempt=1)(scenario)


def _stopped_in_doubt(scenario: Scenario) -> None:
    scenario.events[6] = {**scenario.events[6], "kind": "run.stopped"}


def _two_in_doubt(scenario: Scenario) -> None:
    scenario.requests.append(replace(scenario.requests[3], epoch=1, writer="first", received_at=4.4, decided_at=4.5))
    scenario.requests.pop(3)
    scenario.requests.sort(key=lambda request: request.received_at)


def _doubled(scenario: Scenario) -> None:
    scenario.after["copy"] = scenario.after["type"]


def _out_of_order(scenario: Scenario) -> None:
    scenario.events[8], scenario.events[10] = scenario.events[10], scenario.events[8]


DOCTORED: list[tuple[str, str, Corruption]] = [
    ("G1", "the stored lines are not", lambda world: setattr(world, "stored", b"{}\n")),
    ("G1", "another value", _sent(0, description={"value": "of another run"})),
    ("G1", "another value", _sent(0, surplus={"value": 1})),
    ("G1", "another value", _sent(0, description=None)),
    ("G1", "another id", _sent(0, id="another")),
    ("G1", "another form", _change(3, form="Upsert")),
    ("G1", "number of peers", _sent(1, manufacturer=[])),
    ("G1", "kind or action", _change(0, kind="BuiltinTag")),
    ("G1", "another place", _change(0, place=(RUN, 9))),
    ("G2", "epoch 1 under 2", _event(8, writer_epoch=1)),
    ("G2", "epoch 3 after 1", _event(4, writer_epoch=3)),
    ("G2", "after epoch 2 began", _change(1, received_at=5.5, decided_at=5.6, guarded_at=5.4)),
    ("G2", "after epoch 2 began", _frozen_before_its_check),
    ("G2", "which was never opened", _change(0, epoch=7)),
    ("G2", "before", _change(1, decided_at=8.5)),
    ("G2", "before", _change(1, decided_at=None)),
    ("G3", "not accounted for", _without(9)),
    ("G3", ": reported", _body(6, not_attempted=3)),
    ("G3", ": reported", _body(11, applied=4)),
    ("G3", "in doubt", _stopped_in_doubt),
    ("G3", "before its turn", _out_of_order),
    ("G3", "is not number", _event(3, operation_id="op_3")),
    ("G4", "2 requests in one attempt", _twice),
    ("G4", "2 requests in one attempt", _unrecorded_crash),
    ("G4", "has no outcome", _without(8)),
    ("G4", "without a crash error", _body(5, error="ResponseLostError")),
    ("G4", "left 2 operations in doubt", _two_in_doubt),
    ("G5", "recorded as unwritten", _failed_though_written),
    ("G5", "recorded as unsent", _body(5, sent=False)),
    ("G5", "wrote=False", _body(5, wrote=False)),
    ("G5", "not a delete", _event(8, kind="operation.skipped")),
    ("G6", "none of its requests wrote", _change(3, written=False)),
    ("G6", "none of its requests wrote", _body(3, node_id="another")),
    ("G6", "none of its requests wrote", _change(0, decided_at=4.15)),
    ("G6", "not at the destination", lambda world: world.after.pop("port")),
    ("G7", "2 rows", lambda world: world.inbox.append(world.inbox[0])),
    ("G7", "0 events", _without(0)),
    ("G7", "answered with row 9", lambda world: world.receipts.append({"run_id": RUN, "inbox_id": 9})),
    ("G7", "attempts [1, 3]", _event(8, attempt=3)),
    ("G7", "attempts [1, 1]", _event(8, attempt=1)),
    ("G7", "succeeded 2 times", _second_success),
    ("G8", "the head is", lambda world: setattr(world, "head", 13)),
    ("G8", "acknowledged and is gone", lambda world: world.seen.append((13, "00" * 32))),
    ("G8", "acknowledged and is gone", lambda world: world.seen.append((3, "00" * 32))),
    ("at rest", "still in flight", lambda world: setattr(world, "in_flight", RUN)),
    ("at rest", "still open", lambda world: world.inbox.append({**world.inbox[0], "kind": "stop", "state": "open"})),
    ("at rest", "ended with run.interrupted", _without(7, 8, 9, 10, 11)),
    ("end state", "description is 'changed'", _node("old", description="changed")),
    ("end state", "is there as", _doubled),
    ("end state", "nothing recorded made it", lambda world: world.after.update(new=Node(MAKER, {"name": "N"}, {}))),
    ("end state", "is gone", lambda world: world.before.update(lost=Node(MAKER, {"name": "L"}, {}))),
    ("end state", "was sent as", _sent(3, device_type={"id": "old"})),
]


@pytest.mark.parametrize(
    ("guarantee", "expected", "corrupt"),
    DOCTORED,
    ids=[f"{g}-{attributions}-{n}" for n, (g, attributions, _) in enumerate(DOCTORED)],
)
def test_each_violation_is_detected(guarantee: str, expected: str, corrupt: Corruption) -> None:
    scenario = build_valid_scenario()
    corrupt(scenario)
    detected = [str(violation) for violation in violations(scenario.facts()) if violation.guarantee == guarantee]
    assert any(expected in text for text in detected), detected


def _tampered(field: str, value: Any) -> Facts:
    facts = build_valid_scenario().facts()
    events = [dict(event) for event in facts.events]
    events[5][field] = value
    return replace(facts, events=events)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("body", "{}"),
        ("prev_hash", bytes(32)),
        ("hash", bytes(32)),
        ("microseconds", 1),
        ("event_id", uuid.UUID(int=99)),
        ("position", 7),
    ],
)
def test_g08_changed_event_is_detected(field: str, value: Any) -> None:
    assert "G8" in {violation.guarantee for violation in violations(_tampered(field, value))}


def test_g08_removed_event_is_detected() -> None:
    facts = build_valid_scenario().facts()
    detected = {v.guarantee for v in violations(replace(facts, events=[*facts.events[:5], *facts.events[6:]]))}
    assert "G8" in detected


def test_g08_hash_matches_published_vectors() -> None:
    binding = {"url": "http://infrahub.example:8000", "branch": "main"}
    first = {
        "position": 1,
        "event_id": uuid.UUID("00000000-0000-4000-8000-000000000001"),
        "kind": "writer.opened",
        "schema_version": 1,
        "writer_epoch": 1,
        "run_id": None,
        "operation_id": None,
        "ordinal": None,
        "attempt": None,
        "microseconds": 1795953600123456,
        "body": '{"a":1}',
        "prev_hash": bytes(32),
    }
    one = chain_hash(binding, first)
    assert one.hex() == "2b245bd3a047cbcdd8c2726fb6af3c58cb3e71dada20b23b17295729ce2e2d05"
    second = first | {
        "position": 2,
        "event_id": uuid.UUID("00000000-0000-4000-8000-000000000002"),
        "kind": "operation.applied",
        "run_id": "20261129T1900-0a1b2c3d",
        "operation_id": "op_3531c0d83d698fd1",
        "ordinal": 0,
        "attempt": 1,
        "microseconds": 1795953600123457,
        "body": '{"é":"☃"}',
        "prev_hash": one,
    }
    expected = "59412f878bf41669abeceaafeeb2f6cc90270ea08ae0c07b68e5b9651ace56d0"
    assert chain_hash(binding, second).hex() == expected


def test_g02_freeze_excuses_exactly_one_request() -> None:
    scenario = build_valid_scenario()
    scenario.freezes.append(Freeze("first", 4.2, 8.0))
    late = replace(scenario.requests[1], received_at=8.01, decided_at=8.02, guarded_at=4.19)
    scenario.requests[1] = late
    assert strays(scenario.facts()) == [late]
    assert violations(scenario.facts()) == []
    scenario.requests.insert(2, replace(late, received_at=8.03, decided_at=8.04, guarded_at=4.19))
    assert "G2" in {violation.guarantee for violation in violations(scenario.facts())}


def test_g02_starved_request_is_distinguished_from_frozen() -> None:
    """The writer was also frozen, but at a different time."""
    scenario = build_valid_scenario()
    scenario.freezes.append(Freeze("first", 2.1, 2.9))
    late = replace(scenario.requests[1], received_at=8.01, decided_at=8.02, guarded_at=4.19)
    scenario.requests[1] = late
    assert starved(scenario.facts()) == [late]
    assert violations(scenario.facts()) == []
    scenario.requests[1] = replace(late, guarded_at=7.9)
    assert starved(scenario.facts()) == []
    assert "G2" in {violation.guarantee for violation in violations(scenario.facts())}


def test_operation_in_doubt_allows_both_states() -> None:
    """The last attempt is unknown, so the object may or may not exist."""
    scenario = build_valid_scenario()
    _without(8, 9, 10, 11)(scenario)
    scenario.requests = [
        replace(scenario.requests[2], attempt=2) if n == 2 else r for n, r in enumerate(scenario.requests[:3])
    ]
    scenario.event("operation.unknown", 2, 1, attempt=2, error="ResponseLostError", wrote=None, sent=True)
    ended: dict[str, Any] = {"applied": 1, "skipped": 0, "not_attempted": 2, "failed_operation": "op_1"}
    scenario.event("run.interrupted", 2, **ended)
    del scenario.after["port"]
    texts = [str(violation) for violation in violations(scenario.facts())]
    assert [text for text in texts if "at rest" not in text] == []
    scenario.after["type"] = Node(TYPE, {"name": "T", "description": "of nobody"}, {"manufacturer": ("old",)})
    assert any("'of nobody'" in str(violation) for violation in violations(scenario.facts()))


def test_g04_request_without_marker_is_rejected() -> None:
    with pytest.raises(ValueError, match="without a mark"):
        parse_request({"position": 1, "mutation": "BuiltinTagUpsert", "sender": None})


@pytest.mark.parametrize(
    ("corrupt", "expected"),
    [
        (lambda _: None, set()),
        (_change(1, sent={"id": "old"}), {"G1"}),
        (lambda scenario: scenario.lines[0].pop("cascade"), {"G1", "G6", "end state"}),
        (_event(4, kind="operation.skipped"), {"G3", "G5"}),
        (_change(0, written=False), {"G6", "end state"}),
        (lambda scenario: scenario.after.update(port=scenario.before["port"]), {"G6"}),
        (lambda scenario: scenario.after.clear(), {"end state"}),
    ],
    ids=["valid", "other node", "only recorded", "skipped", "never written", "survivor", "unreviewed removal"],
)
def test_delete_must_remove_exactly_its_cascade(corrupt: Corruption, expected: set[str]) -> None:
    scenario = build_delete_scenario()
    corrupt(scenario)
    assert {violation.guarantee for violation in violations(scenario.facts())} == expected
