"""Every short history of one field, compared with ``field_model`` after each pass."""

from copy import copy
from dataclasses import replace
from itertools import product
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.core.principal import Principal
from ledger.events.bodies.policy import Precedence
from ledger.ownership.baseline import Baseline
from ledger.ownership.disputes import record_choice
from ledger.ownership.rules import ObjectOwnership, find_source_blocking_unlink
from ledger.ownership.unconfirmed import collect_unconfirmed
from ledger.plan.claims import Claim
from tests.producers.ownership.field_model import BLANK, DROPPED, SILENT, Field, apply_pass, choose, create_field
from tests.support.harness.lab import Inventory, Lab

SOURCES = "abc"
ROW = Claim(identity={"name": "sw1"})


def build_precedence(ranks: tuple[int, ...]) -> Precedence:
    ranked = sorted((-rank, source) for source, rank in zip(SOURCES, ranks, strict=True) if rank)
    return Precedence(sources=[source for _, source in ranked])


def get_owner(field: Field) -> str | None:
    return None if field.owner is None else SOURCES[field.owner]


# The rules alone. ``part`` says whether the field ``f`` is among the values, the links or the peers.


def build_part(part: str, value: str) -> dict[str, Any]:
    if part == "peers":
        return {part: {"f": [value] if value else []}}
    return {part: {"f": value or None}}


def read_value(state: ObjectOwnership, part: str) -> str:
    return "".join(getattr(state.get_baseline(), part).get("f") or ())


def may_write(state: ObjectOwnership, part: str, source: str, statement: str, precedence: Precedence) -> bool:
    if statement in (SILENT, DROPPED) or not state.decide_write(source, "f", statement, precedence).may_write:
        return False
    if statement != BLANK:
        return True
    if part == "values":
        return state.find_source_blocking_clear(source, "f") is None
    peer = read_value(state, part)
    is_stated_by_others = bool(set(state.list_linking_sources("f", peer, include_unstated=False)) - {source})
    return not is_stated_by_others and find_source_blocking_unlink(source, [(state, "f", peer)]) is None


def copy_state(state: ObjectOwnership) -> ObjectOwnership:
    return state.model_copy(update={name: copy(value) for name, value in state})


def run_pass(state: ObjectOwnership, part: str, source: str, statement: str, precedence: Precedence) -> ObjectOwnership:
    """Ask and change the ownership as the planner and the fold do."""
    claim, retracted = None, None
    if statement == SILENT:
        claim = ROW.add_unstated(state.get_supplied(source, include_dropped_row=True))
    elif statement == BLANK:
        claim, retracted = ROW, state.get_supplied(source)
    elif statement != DROPPED:
        claim = ROW.model_copy(update=build_part(part, statement))
    replaced, vacated = state.list_replaced(source, claim), state.list_vacated(source, claim)
    is_chosen = state.decide_write(source, "f", statement, precedence).conflict == "chosen"

    after = copy_state(state)
    after.set_claim(source, claim, precedence, ["f"] if is_chosen else replaced, retracted=retracted, vacated=vacated)
    if is_chosen or may_write(state, part, source, statement, precedence):
        after.set_baseline(Baseline(**build_part(part, statement)))
    after.drop_outdated_owners()
    return after


@pytest.mark.parametrize(
    ("part", "ranks", "length"),
    [
        ("values", (0, 0, 0), 4),
        ("links", (0, 1, 0), 4),
        ("peers", (0, 0, 0), 5),
        pytest.param("values", (0, 1, 2), 5, marks=pytest.mark.slow),
        pytest.param("links", (0, 0, 0), 5, marks=pytest.mark.slow),
    ],
)
@pytest.mark.slow
def test_rules_follow_the_model(part: str, ranks: tuple[int, ...], length: int) -> None:
    precedence = build_precedence(ranks)
    statements = ["x", BLANK, SILENT, DROPPED] if part == "peers" else ["x", "y", BLANK, SILENT, DROPPED]
    reached = [("", create_field(ranks), ObjectOwnership(kind="Host"))]
    seen = set()
    for step in range(length):
        starts, reached = reached, []
        for (past, before, state), source, statement in product(starts, range(3), statements if step else ["x"]):
            history = f"{past} {SOURCES[source]}:{statement or 'blank'}"
            field = apply_pass(before, source, statement)
            after = run_pass(state, part, SOURCES[source], statement, precedence)

            assert read_value(after, part) == field.value, history
            assert part == "peers" or after.owners.get("f") == get_owner(field), history
            assert after.orphan_of or bool(collect_unconfirmed(after)) == field.is_unconfirmed, history

            # Histories that end in the same state have the same future.
            key = field, frozenset(after.dropped_rows), frozenset(after.released)
            if key not in seen:
                seen.add(key)
                reached.append((history, field, after))


@pytest.mark.long
@pytest.mark.parametrize(
    ("part", "ranks", "length"),
    [
        ("values", (0, 0, 0), 3),
        pytest.param("links", (0, 0, 0), 4, marks=pytest.mark.slow),
        pytest.param("values", (0, 0, 1), 4, marks=pytest.mark.slow),
    ],
)
def test_choices_follow_the_model(part: str, ranks: tuple[int, ...], length: int) -> None:
    """Every history starts with a conflict between the first two sources."""
    precedence = build_precedence(ranks)
    field, after = create_field(ranks), ObjectOwnership(kind="Host")
    for source, statement in enumerate("xy"):
        field, after = (
            apply_pass(field, source, statement),
            run_pass(after, part, SOURCES[source], statement, precedence),
        )
    reached = [("a:x b:y", field, after)]
    seen = set()
    for _ in range(length):
        starts, reached = reached, []
        for (past, before, state), source, step in product(
            starts, range(3), ["chosen", *"xyz", BLANK, SILENT, DROPPED]
        ):
            history = f"{past} {SOURCES[source]}:{step or 'blank'}"
            if step != "chosen":
                field, after = (
                    apply_pass(before, source, step),
                    run_pass(state, part, SOURCES[source], step, precedence),
                )
            elif source in before.parties:
                field, after = choose(before, source), copy_state(state)
                record_choice(after, "f", SOURCES[source], Principal(name="ada"))
                assert not field.open_rivals, history
            else:
                continue

            assert (read_value(after, part), after.owners.get("f")) == (field.value, get_owner(field)), history
            still_open = [item for item in after.iter_conflicts() if item.get_status("Host", precedence) == "open"]
            assert [SOURCES.index(item.source) for item in still_open] == field.open_rivals, history
            assert bool(after.choices) == (field.chosen is not None), history
            if step in (SILENT, DROPPED):
                assert after.choices == state.choices, history

            key = field, frozenset(after.released)
            if key not in seen:
                seen.add(key)
                reached.append((history, field, after))


# The planner, the writer and the fold


def build_row(statement: str) -> dict[str, Any]:
    if statement == SILENT:
        return {}
    return {"note": statement, "place": statement or None, "tags": ["t"] if statement == "x" else []}


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(
    ("turns", "ranks", "update_only"),
    [("abac", (1, 0, 0), True), ("abab", (0, 0, 0), False)],
)
async def test_passes_follow_the_model(lab: Lab, turns: str, ranks: tuple[int, ...], update_only: bool) -> None:
    """Each host lives through another history, so a few passes try all of them."""
    lab.pipeline.precedence = build_precedence(ranks)
    statements = ["x", "y", BLANK, SILENT] if update_only else ["x", "y", BLANK, SILENT, DROPPED]
    no_row = SILENT if update_only else DROPPED
    histories = {"-".join(("x", *rest)): ("x", *rest) for rest in product(statements, repeat=len(turns) - 1)}
    fields = dict.fromkeys(histories, create_field(ranks))
    members = dict(fields)
    peers: Inventory = {"Campus": {"x": {}, "y": {}}, "Tag": {"t": {}}}
    await lab.sync("inventory", peers | {"Host": {host: {} for host in histories}})

    for step, source in enumerate(turns):
        rows = {host: build_row(history[step]) for host, history in histories.items() if history[step] != no_row}
        run = await lab.plan(
            source,
            peers | {"Host": rows},
            entries={"Host": {"update_only": update_only}},
            ownership=replace(await lab.read_ownership(), precedence=lab.pipeline.precedence),
            allow_rowcount_drop=True,
        )
        assert await lab.apply(run) is ExitCode.DONE

        objects = (await lab.read_ownership()).objects
        for host, history in histories.items():
            statement, node = history[step], lab.find(host)
            field = fields[host] = apply_pass(fields[host], SOURCES.index(source), statement)
            members[host] = apply_pass(members[host], SOURCES.index(source), BLANK if statement == "y" else statement)
            owners = objects[node.id].owners
            assert (node.read("note") or BLANK, owners.get("note")) == (field.value, get_owner(field)), host
            assert ("".join(lab.get_peers(host, "place")), owners.get("place")) == (field.value, get_owner(field)), host
            assert bool(lab.get_peers(host, "tags")) == bool(members[host].value), host
    assert await lab.list_drift() == []


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(
    ("history", "update_only"),
    [
        ("a:x b:y b:dropped a:silent b:y b:z", False),  # The value had lost before it left the mapping.
        ("a:x a:dropped b:y b:silent a:silent a:x", True),  # It has lost since.
        ("a:x b:y b:dropped b: a:silent b:y", False),  # After a blank, it is new again.
    ],
)
async def test_field_that_is_mapped_again_follows_the_model(lab: Lab, history: str, update_only: bool) -> None:
    peers: Inventory = {"Campus": {"x": {}, "y": {}, "z": {}}, "Tag": {"t": {}}}
    await lab.sync("inventory", peers | {"Host": {"sw1": {}, "sw2": {}}})
    field = create_field((0, 0, 0))

    for step in history.split():
        source, statement = step.split(":")
        rows = {"sw1": build_row(statement), "sw2": build_row(BLANK)}
        if statement == DROPPED:  # The lab maps only the fields that some row has.
            rows = {"sw1": {"mtu": 1500}, "sw2": {}}
        await lab.sync(source, peers | {"Host": rows}, entries={"Host": {"update_only": update_only}})

        field = apply_pass(field, SOURCES.index(source), statement)
        owners = (await lab.get_state("sw1")).owners
        assert (lab.find("sw1").read("note"), owners.get("note")) == (field.value, get_owner(field)), step
        assert (lab.get_peers("sw1", "place"), owners.get("place")) == ({field.value}, get_owner(field)), step
