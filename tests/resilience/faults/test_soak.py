"""A short soak test and tests of its checks. ``make soak`` runs the long one."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.resilience.faults.checker_scenario import Scenario, build_valid_scenario
from tests.resilience.faults.facts import Facts, Freeze
from tests.resilience.faults.soak.reconciliation import Message, check_binding, check_commits, check_events
from tests.resilience.faults.soak.script import generate_script
from tests.resilience.faults.soak.soak import Soak

SECONDS, SEED = 18.0, 3


@pytest.mark.faults
@pytest.mark.broker
@pytest.mark.integration
@pytest.mark.timeout(600)  # Generous, for slow machines.
@pytest.mark.rules("G1", "G2", "G3", "G4", "G5", "G6", "G7", "G8", "G10")
@pytest.mark.slow
async def test_g10_guarantees_hold_in_soak(tmp_path: Path) -> None:
    report = await Soak(generate_script(SEED, SECONDS), tmp_path).run()
    print("\n".join(report.lines()))
    assert report.violations == []
    # The result means nothing without faults and work.
    for what in ("worker kill", "worker freeze", "broker kill", "database kill all", "answer", "recorded refusals"):
        assert report.counts[what] > 0, what
    assert report.counts["distinct commits"] == report.counts["run.applied"] > 0


def _late(scenario: Scenario) -> None:
    """Deliver the first writer's request after the takeover."""
    scenario.requests[1] = replace(scenario.requests[1], received_at=5.5, decided_at=5.6)


def _late_after_a_freeze(scenario: Scenario) -> None:
    scenario.freezes.append(Freeze("worker-0", 4.0, 5.4))
    _late(scenario)


def _twice_after_a_freeze(scenario: Scenario) -> None:
    _late_after_a_freeze(scenario)
    scenario.requests.insert(2, replace(scenario.requests[1], received_at=5.7, decided_at=5.8))


def _twice(scenario: Scenario) -> None:
    scenario.requests.insert(1, replace(scenario.requests[0], received_at=3.4, decided_at=3.5))


def _overlapping(scenario: Scenario) -> None:
    scenario.requests[0] = replace(scenario.requests[0], decided_at=4.3)


def _decreasing_epoch(scenario: Scenario) -> None:
    scenario.events[8]["writer_epoch"] = 1


def test_valid_binding_and_one_stray_request_pass() -> None:
    assert check_binding(build_valid_scenario().facts())[0] == []
    scenario = build_valid_scenario()
    _late_after_a_freeze(scenario)
    detected, counts = check_binding(scenario.facts())
    assert (detected, counts["requests that a frozen worker had begun"]) == ([], 1)


@pytest.mark.parametrize(
    ("expected", "corrupt"),
    [
        ("G2: ('run-1', 1) came at 5.500, outside", _late),
        ("G2: ('run-1', 1) came at 5.700, outside", _twice_after_a_freeze),
        ("G4: ('run-1', 0) attempt 1: 2 requests", _twice),
        ("before another one ended", _overlapping),
        ("epoch 1 under 2", _decreasing_epoch),
        ("G7: 1 commits, 0 rows", lambda world: world.inbox.clear()),
        ("G3", lambda world: world.events.pop(9)),
    ],
)
def test_binding_violations_are_detected(expected: str, corrupt: Callable[[Scenario], object]) -> None:
    world = build_valid_scenario()
    corrupt(world)
    detected = [str(violation) for violation in check_binding(world.facts())[0]]
    assert any(expected in text for text in detected), detected


GOOD, BAD = b"a commit", b"no commit"
ROW = {"kind": "commit", "commit_id": "c1"}
REFUSED = {"topic": "t", "partition": 0, "offset": 2, "digest": hashlib.sha256(BAD).digest()}


def _topic() -> list[Message]:
    """Build a duplicated commit and an invalid message."""
    values = (GOOD, GOOD, BAD)
    return [Message("t", 0, offset, b"k", value, {"ce_id": b"1"}) for offset, value in enumerate(values)]


@pytest.mark.parametrize(
    ("inbox", "refusals", "words"),
    [
        ([ROW], [REFUSED], None),
        ([], [REFUSED], "0 rows"),
        ([ROW, ROW], [REFUSED], "2 rows"),
        ([ROW, {**ROW, "commit_id": "c2"}], [REFUSED], "commit c2"),
        ([ROW], [], "is not refused"),
        ([ROW], [REFUSED, {**REFUSED, "offset": 1}], "refused and a commit"),
        ([ROW], [{**REFUSED, "digest": bytes(32)}], "other bytes"),
    ],
)
def test_g10_each_message_must_be_stored_or_refused(
    inbox: list[dict[str, Any]], refusals: list[dict[str, Any]], words: str | None
) -> None:
    detected = [str(violation) for violation in check_commits(_topic(), {GOOD: "c1"}, inbox, refusals)]
    assert detected == [] if words is None else any(words in text for text in detected), detected


def test_g10_commit_missing_from_topic_is_detected() -> None:
    detected = [str(violation) for violation in check_commits(_topic()[2:], {GOOD: "c1"}, [ROW], [REFUSED])]
    assert any("is not on the topic" in text for text in detected), detected


def _encode_events(facts: Facts) -> list[Message]:
    """Encode a binding's events independently of the product."""
    messages: list[Message] = []
    names = {"writer_epoch": "epoch", "run_id": "run_id", "operation_id": "operation_id"}
    names |= {"ordinal": "ordinal", "attempt": "attempt", "kind": "kind", "schema_version": "schema_version"}
    names |= {"position": "position", "microseconds": "recorded_at"}
    for event in facts.events:
        headers = {
            f"ledger_{header}": str(event[name]).encode() for name, header in names.items() if event[name] is not None
        }
        headers |= {f"ledger_{name}": event[name].hex().encode() for name in ("prev_hash", "hash")}
        headers["ce_id"] = str(event["event_id"]).encode()
        messages.append(Message("events", 0, len(messages), b"key", event["body"].encode(), headers))
    return messages


def _find_event_violations(change: Callable[[list[Message]], object]) -> list[str]:
    facts = build_valid_scenario().facts()
    messages = _encode_events(facts)
    change(messages)
    return [str(violation) for violation in check_events(messages, {b"key": (facts.binding, facts.events)})]


def test_g08_complete_topic_with_duplicates_passes() -> None:
    assert _find_event_violations(lambda messages: None) == []
    assert _find_event_violations(lambda messages: messages.insert(5, messages[3])) == []


@pytest.mark.parametrize(
    ("expected", "change"),
    [
        ("position 6 follows 4", lambda messages: messages.pop(4)),
        ("the topic ends at 11", lambda messages: messages.pop()),
        ("position 3 follows 1", lambda messages: messages.insert(1, messages.pop(2))),
        ("was repeated with different content", lambda messages: messages.insert(5, replace(messages[3], value=b"{}"))),
        ("does not follow", lambda messages: messages.__setitem__(3, replace(messages[3], value=b"{}"))),
        ("event of an unknown binding", lambda messages: messages.append(replace(messages[4], key=b"x"))),
    ],
)
def test_g08_topic_violations_are_detected(expected: str, change: Callable[[list[Message]], object]) -> None:
    detected = _find_event_violations(change)
    assert any(expected in text for text in detected), detected
