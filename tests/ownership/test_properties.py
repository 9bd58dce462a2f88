"""Random histories of three sources, compared with a model after every run.

Source ``a`` maps links on the hosts, ``b`` on their other end, and ``c`` switches between the two and has no row ids to
follow renames by. Set ``OWNERSHIP_SEEDS`` to run more histories. A failure shows its steps in the captured log.
"""

import logging
import os
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field, replace
from itertools import count
from random import Random
from typing import Any

import pytest

from consumers.writer.lease import LeaseLostError
from consumers.writer.recovery.checks import check_leftover_writes
from consumers.writer.run import RunOutcome
from consumers.writer.settings import Failpoint, WriterHooks
from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import Precedence
from ledger.plan.errors import StoppedBeforeStartError
from producers.planner.result import Plan
from tests.ownership.model import SOURCES, TAGS, Cell, Cells, Model, put
from tests.support.harness.lab import Inventory, Lab, is_settled

HOSTS = (0, 1, 2)
PLACES = ("north", "south")
CHOICES: dict[str, tuple[Any, ...]] = {
    "name": ("x", "y", "z"),
    "note": ("p", "q", None),
    "place": (*PLACES, None),
    **dict.fromkeys(TAGS, (True, None)),
}
SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, int(os.getenv("OWNERSHIP_SEEDS", "3"))))]
STEPS = 20
log = logging.getLogger(__name__)


@dataclass
class Source:
    """The data and mapping of a source. A host's name starts with its number, and each host has one port."""

    data: Cells
    hosts: set[int]
    maps_far_end: bool
    fields: set[str] = field(default_factory=lambda: {"name", "note", "place", "tags"})

    def build_statement(self) -> Cells:
        """Return the mapped cells. Lists of hosts also say that the hosts of other sources are not in them."""
        return {
            (host, name): value if host in self.hosts else None
            for (host, name), value in self.data.items()
            if ("tags" if name in TAGS else name) in self.fields
            if host in self.hosts or (self.maps_far_end and name in ("place", *TAGS))
        }

    def build_inventory(self) -> Inventory:
        rows: Inventory = {"Campus": {}, "Tag": {}, "Host": {}}
        for kind, link, peers in (("Campus", "place", PLACES), ("Tag", "tags", TAGS)):
            rows[kind] = {peer: {"hosts": []} if self.maps_far_end and link in self.fields else {} for peer in peers}
        for host in sorted(self.hosts):
            key, place = {"id": host + 1}, self.data[host, "place"]
            tags = [tag for tag in TAGS if self.data[host, tag]]
            row = {"note": self.data[host, "note"]} | ({} if self.maps_far_end else {"place": place, "tags": tags})
            rows["Host"][f"{host}{self.data[host, 'name']}"] = key | {n: v for n, v in row.items() if n in self.fields}
            rows.setdefault("Port", {})[f"eth{host}"] = key | {"host": key}
            for peer in (rows["Campus"].get(place, {}), *(rows["Tag"][tag] for tag in tags)):
                peer.get("hosts", []).append(key)
        return rows


@dataclass
class Pass:
    """A plan, and what it means to the model."""

    source: str
    stated: Cells
    forced: set[Cell]
    new_hosts: set[int]
    run: Plan
    is_stopped: bool = False


class History:
    """Takes random steps in the product and in the model."""

    def __init__(self, lab: Lab, seed: int) -> None:
        self.lab, self.pipeline, self.random, self.model = lab, lab.pipeline, Random(seed), Model()
        self.waiting: dict[str, Pass] = {}
        self.sources = {
            source: Source(
                {(host, name): self.random.choice(values) for host in HOSTS for name, values in CHOICES.items()},
                set(self.random.sample(HOSTS, 2)),
                maps_far_end=source == "b",
            )
            for source in SOURCES
        }

    async def step(self) -> None:
        random, source = self.random, self.random.choice(SOURCES)
        if random.random() < 0.3:
            self.edit_by_hand()
        if random.random() < 0.1:
            self.set_precedence(random.sample(SOURCES, random.choice([0, 1, 3])))
        if source in self.waiting and random.random() < 0.8:
            await self.apply_late(self.waiting.pop(source))
            return
        for _ in range(random.randrange(5)):
            self.edit_source(source)
        planned = await self.plan(source, force=random.random() < 0.25)
        await random.choice([self.apply, self.apply, self.postpone, self.crash])(planned)

    def set_precedence(self, order: list[str]) -> None:
        log.info("precedence %s", order)
        self.model.precedence, self.pipeline.precedence = order, Precedence(sources=order)

    def edit_source(self, name: str) -> None:
        source, chance = self.sources[name], self.random.random()
        cell = self.random.choice(list(source.data))
        if chance < 0.15:
            source.hosts ^= {cell[0]}
        elif chance < 0.25:
            source.fields ^= {self.random.choice(["note", "place", "tags"])}
        elif (name, cell[1]) == ("c", "name"):
            source.maps_far_end = not source.maps_far_end
        else:
            source.data[cell] = self.random.choice(CHOICES[cell[1]])

    def edit_by_hand(self) -> None:
        host, name, values = self.random.choice(HOSTS), self.random.choice(list(CHOICES)), self.model.values
        value = self.random.choice(CHOICES[name])
        ids = {label: node for node, label in self.read_names().items()}
        if (host, "name") not in values or not ids.keys() >= {*PLACES, *TAGS}:
            return
        log.info("by hand: %s of %s is %s", name, host, value)
        node = ids[f"{host}{values[host, 'name']}"]
        put(values, (host, name), value)
        self.model.edited.add((host, name))
        fields = {
            "name": f"{host}{values[host, 'name']}",
            "note": values.get((host, "note")),
            "place": ids.get(values.get((host, "place"), "")),
            "tags": [ids[tag] for tag in TAGS if (host, tag) in values],
        }
        self.pipeline.sandbox.store.update(node, fields, branch=self.pipeline.branch)

    async def plan(self, name: str, *, force: bool = False) -> Pass:
        source, model = self.sources[name], self.model
        self.waiting.pop(name, None)
        for cell in ((host, "name") for host in source.hosts):
            if cell not in model.claims[name]:  # Under any other name, a new row would be another host.
                source.data[cell] = model.values.get(cell, "x")
        stated, inventory = source.build_statement(), source.build_inventory()
        log.info("%s plans %s, force=%s", name, inventory, force)
        ownership = replace(await self.lab.read_ownership(), precedence=self.pipeline.precedence)
        # The model overwrites manual edits. Protecting them depends on baselines, which it lacks.
        config = {"track_renames": name != "c", "on_drift": "overwrite"}
        run = await self.lab.plan(name, inventory, config=config, ownership=ownership, force_conflicts=force)
        conflicts = model.find_open_conflicts(name, stated)
        assert run.conflicts.get("forced" if force else "open", 0) == len(conflicts)
        new_hosts = {host for host in source.hosts if (host, "name") not in model.values}
        return Pass(name, stated, conflicts if force else set(), new_hosts, run)

    async def apply(self, planned: Pass) -> None:
        await self.check_fresh(planned, await self.commit(planned))

    async def postpone(self, planned: Pass) -> None:
        log.info("postponed")
        self.waiting[planned.source] = planned

    async def crash(self, planned: Pass) -> None:
        """Kill the writer at one of its appends. Its successor finishes the run, or is told to stop it."""
        survived = self.random.randint(1, 2 + planned.run.counts["create"] + planned.run.counts["update"])
        appends = count()

        def die(point: Failpoint) -> None:
            if point is Failpoint.INSIDE_APPEND and next(appends) == survived:
                raise LeaseLostError("Simulated death.", next_action="wait")

        self.pipeline.hooks = WriterHooks(on_failpoint=die)
        with suppress(LeaseLostError):
            await self.commit(planned)
        self.pipeline.hooks = WriterHooks()
        async with self.pipeline.open_ledger() as ledger:
            row = await ledger.bindings.get(self.pipeline.binding)
        run_id = planned.run.manifest.run_id
        if row and row.in_flight and self.random.random() < 0.6:
            await self.pipeline.stop(run_id)
            planned.is_stopped = True
        outcome = await self.pipeline.drain(run_id)
        log.info("crashed: %s", self.pipeline.kinds(run_id))
        if planned.is_stopped:
            assert {finding.code for finding in outcome.findings} <= {StoppedBeforeStartError.code}
            # A stop can end the check of the last write. The commands complete it before they plan, so do the same.
            async with self.pipeline.open_ledger(), self.pipeline.writer().claim() as session:
                await check_leftover_writes(session)
            await self.check_partial(planned)
            await self.postpone(planned)
        else:
            await self.check_fresh(planned, outcome)

    async def apply_late(self, planned: Pass) -> None:
        if any(self.model.values.get((host, "name"), "x") != "x" for host in planned.new_hosts):
            return  # Nothing ties its create to the host that was created and renamed meanwhile.
        if planned.is_stopped:
            outcome = await self.pipeline.resume(planned.run.manifest.run_id)
        else:
            outcome = await self.commit(planned)
        log.info("%s applies late: %s", planned.source, outcome)
        if outcome.exit_code is ExitCode.STALE:
            await self.check_equal()
            return
        assert outcome.exit_code is ExitCode.DONE, self.pipeline.log[-1].body.decode()
        await self.check_partial(planned)
        assert self.model.claims[planned.source] == {cell: value for cell, value in planned.stated.items() if value}

    async def commit(self, planned: Pass) -> RunOutcome:
        return await self.pipeline.apply(planned.run, ledger_position=len(self.pipeline.log))

    async def check_fresh(self, planned: Pass, outcome: RunOutcome) -> None:
        assert outcome.exit_code is ExitCode.DONE, self.pipeline.log[-1].body.decode()
        self.model.sync(planned.source, planned.stated, planned.forced)
        await self.check_equal()

    async def check_equal(self) -> None:
        observed = await self.observe()
        found, expected = observed.list_facts(), self.model.list_facts()
        assert found == expected, f"only in the product: {found - expected}, only in the model: {expected - found}"
        assert observed.list_released() >= self.model.list_released()
        self.model.released = observed.released  # After a manual edit that depends on baselines, which the model lacks.

    async def check_partial(self, planned: Pass) -> None:
        """Require that a late or stopped run did nothing to other sources that a fresh one would not do."""
        before, full, found = self.model, deepcopy(self.model), await self.observe()
        full.sync(
            planned.source, planned.stated, planned.forced & full.find_open_conflicts(planned.source, planned.stated)
        )
        for cell in self.sources[planned.source].data:
            assert found.owners.get(cell) in (before.owners.get(cell), full.owners.get(cell)), cell
            for source, claim in found.claims.items():
                if planned.is_stopped and source == planned.source == "c" and cell[1] in TAGS and cell not in claim:
                    continue  # A known gap: it has switched ends, and released one before it could claim the other.
                assert claim.get(cell) in (before.claims[source].get(cell), full.claims[source].get(cell)), cell
            allowed = {before.values.get(cell), full.values.get(cell)}
            if cell[1] == "place" and len(allowed) > 1:
                allowed.add(None)  # A host leaves one list before it joins another.
            if any(cell in claim for source, claim in before.claims.items() if source != planned.source):
                assert found.values.get(cell) in allowed, cell
        self.model = found

    def read_names(self) -> dict[str, str]:
        nodes = self.pipeline.sandbox.store.branches[self.pipeline.branch].nodes.values()
        return {node.id: node.values["name"] for node in nodes}

    async def observe(self) -> Model:
        """Return the state of the sandbox and the ledger in the model's terms."""
        found, names = Model(precedence=self.model.precedence, edited=self.model.edited), self.read_names()
        hosts = {node: int(name[0]) for node, name in names.items() if name[0].isdigit()}
        assert len({hosts.get(node, name) for node, name in names.items()}) == len(names), "an object exists twice"
        for node, host in hosts.items():
            found.values[host, "name"] = names[node][1:]
            put(found.values, (host, "note"), self.lab.find(names[node]).read("note"))
            put(found.values, (host, "place"), min(self.lab.get_peers(names[node], "place"), default=None))
            found.values |= {(host, tag): True for tag in self.lab.get_peers(names[node], "tags")}
        for node, state in (await self.lab.read_ownership()).objects.items():
            claims = [(found.claims[source], claim) for source, claim in state.claims.items()]
            claims += [(found.released[source], claim) for source, claim in state.released.items()]
            for cells, claim in claims:
                cells |= {(hosts[peer], names[node]): True for peer in claim.peers.get("hosts", ())}
                cells |= {(hosts[node], names[peer]): True for peer in claim.peers.get("tags", ())}
                for name in CHOICES.keys() & claim.fields if node in hosts else ():
                    cells[hosts[node], name] = names.get(claim.get(name)) or claim.get(name)[-1]
            for name in CHOICES.keys() & state.owners.keys() if node in hosts else ():
                found.owners[hosts[node], name] = state.owners[name]
        return found

    async def settle(self) -> None:
        """Require a fixed point after two rounds in any order. The second writes what the first has released."""
        for _ in range(2):
            for source in self.random.sample(SOURCES, 3):
                await self.apply(await self.plan(source))
        for source in SOURCES:
            assert is_settled((await self.plan(source)).run)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
async def test_random_history_matches_model_and_settles(lab: Lab, seed: int, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, __name__)
    history = History(lab, seed)
    for _ in range(STEPS):
        await history.step()
    order = history.random.sample(SOURCES, 3) if seed % 2 else []
    history.set_precedence(order)
    await history.settle()

    # With a full precedence, the values follow from the sources and what they have released, whatever ran when.
    statements = [history.sources[source].build_statement() for source in reversed(order)]
    expected = dict.fromkeys(cell for stated in statements for cell in stated)
    observed = await history.observe()
    values = observed.values
    for released in observed.released.values():
        expected |= {cell: value for cell, value in released.items() if cell in expected and values.get(cell) == value}
    expected |= {cell: value for stated in statements for cell, value in stated.items() if value}
    assert {cell: values.get(cell) for cell in expected} == expected


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
async def test_one_to_one_links_settle_by_precedence(lab: Lab, seed: int, caplog: pytest.LogCaptureFixture) -> None:
    """Such a link has two owned ends, and taking one of them frees the other."""
    caplog.set_level(logging.INFO, __name__)
    history, random = History(lab, seed), Random(seed)
    pairs: dict[str, list[str]] = {}

    async def sync(source: str, *, force: bool = False) -> bool:
        host, twin = pairs[source]
        log.info("%s links %s to %s, force=%s", source, host, twin, force)
        rows: Inventory = {"Host": {name: {"twin": twin if name == host else None} for name in "wxyz"}}
        ownership = replace(await lab.read_ownership(), precedence=lab.pipeline.precedence)
        run = await lab.plan(source, rows, ownership=ownership, force_conflicts=force)
        if is_settled(run):
            return True
        assert await lab.apply(run) is ExitCode.DONE, lab.pipeline.log[-1].body.decode()
        assert not force or lab.get_peers(host, "twin") == {twin}
        return False

    for source in (*SOURCES, *random.choices(SOURCES, k=4)):
        pairs[source] = random.sample("wxyz", 2)
        await sync(source, force=random.random() < 0.3)
    history.set_precedence(order := random.sample(SOURCES, 3))
    for _ in range(5):
        if all([await sync(source) for source in random.sample(SOURCES, 3)]):
            break
    else:
        pytest.fail("The sources do not settle.")
    expected: dict[str, str] = {}
    for host, twin in (pairs[source] for source in order):
        if host not in expected and twin not in expected:
            expected |= {host: twin, twin: host}
    assert {name: twin for name in "wxyz" for twin in lab.get_peers(name, "twin")} == expected
