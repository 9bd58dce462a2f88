"""Which of two policies is weaker, and what a branch inherits once its entry is gone."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from consumers.writer.worker import Worker
from ledger.events.bodies.policy import PolicyChanged
from ledger.lifecycle.policy_comparison import inherit_policy, list_weaker_settings
from tests.support.harness.lab import SCHEMA
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.plans.operations import create
from tests.support.servers.postgres import get_shared_dsns
from tests.support.servers.sandbox import RunningSandbox
from tests.support.waiting import until, until_true

RED = create("LabTag", {"name": "red"}, {"name": "red"})
WEAK_AND_STRICT: list[tuple[str, Any, Any]] = [
    ("require_approval", "never", {"deletes": True}),
    ("require_approval", {"deletes": True}, "always"),
    ("require_approval", {"deletes": True}, {"deletes": True, "forced_conflicts": True}),
    ("require_approval", {"deletes": True}, {"deletes": True, "more_than": 0}),
    ("require_approval", {"more_than": 9}, {"more_than": 9, "deletes": True}),
    ("require_approval", {"deletes": {"except": ["LabTag"]}}, {"deletes": True}),
    ("require_approval", {"deletes": {"except": ["LabHost", "LabTag"]}}, {"deletes": {"except": ["LabTag"]}}),
    ("require_approval", {"more_than": 9}, {"more_than": 8}),
    ("require_approval", {"kinds": ["LabTag"]}, {"kinds": ["LabHost", "LabTag"]}),
    ("approve_deletes", [], ["a"]),
    ("max_deletes", 1, 0),
    ("deliver", "direct", "proposed_change"),
    ("require_authentication", False, True),
    ("require_scope", False, True),
    ("scopes", {}, {"a": ["Lab*"]}),
    ("scopes", {"a": ["Lab*"]}, {"a": ["LabTag"]}),
    ("scopes", {"a": ["*", "CoreAccount"]}, {}),
    ("scopes", {"a": ["Lab*", "LabLabel"]}, {"a": ["Lab*"]}),  # A generic can have kinds in other namespaces.
]


def build_policy(**settings: Any) -> PolicyChanged:
    return PolicyChanged.model_validate({"precedence": {}, **settings})


@pytest.mark.parametrize(("name", "weak", "strict"), WEAK_AND_STRICT)
def test_setting_is_weaker_in_one_direction(name: str, weak: Any, strict: Any) -> None:
    weaker, stricter = build_policy(**{name: weak}), build_policy(**{name: strict})
    for source in (None, "a"):
        assert list_weaker_settings(weaker, stricter, source=source, node_kinds=["LabTag"]) == [name]
        assert list_weaker_settings(stricter, weaker, source=source, node_kinds=["LabTag"]) == []


def test_exemption_weakens_the_rule_of_a_pruning_schedule() -> None:
    strict = build_policy(approve_deletes=["a"])
    exempting = build_policy(approve_deletes=["a"], require_approval={"deletes": {"except": ["LabTag"]}})
    assert list_weaker_settings(exempting, strict) == ["require_approval"]
    assert list_weaker_settings(exempting, exempting) == []


def test_every_control_of_a_policy_is_compared() -> None:
    controls = PolicyChanged.model_fields.keys() - {"precedence", "set_by", "reach"}
    assert {name for name, _, _ in WEAK_AND_STRICT} == controls


def test_rules_for_other_sources_do_not_count() -> None:
    reference = build_policy(scopes={"a": ["LabTag"], "b": []}, require_scope=True, approve_deletes=["b"])
    assert list_weaker_settings(build_policy(scopes={"a": ["LabTag"]}), reference, source="a") == []


def test_inherited_policy_is_never_weaker_than_that_of_the_default_branch() -> None:
    policies = []
    for (name, weak, strict), require_scope in product(WEAK_AND_STRICT, (False, True)):
        policies += [build_policy(**{"require_scope": require_scope, name: value}) for value in (weak, strict)]
    for base, former in product(policies, repeat=2):
        assert list_weaker_settings(inherit_policy(base, former), base) in ([], ["deliver"])


@pytest.fixture
def main(tmp_path: Path) -> Iterator[Pipeline]:
    with RunningSandbox(SCHEMA, token="policy-token") as sandbox:
        yield Pipeline(tmp_path, sandbox, "main", require_approval="always")


@pytest.fixture
def staging(main: Pipeline, tmp_path: Path) -> Pipeline:
    pipeline = open_branch(main.sandbox, tmp_path)
    pipeline.max_deletes = 3
    return pipeline


@asynccontextmanager
async def working(*entries: Pipeline) -> AsyncIterator[None]:
    writers = [entry.writer() for entry in entries]
    for writer in writers:
        writer.settings = writer.settings.model_copy(update={"covers_branches": writer.binding.branch == "main"})
    worker, stop = Worker(get_shared_dsns()["writer"], writers), asyncio.Event()
    async with entries[0].open_ledger() as ledger:
        task = asyncio.create_task(worker.run_until(ledger, stop))
        try:
            await until(lambda: not worker.problems)
            yield
        finally:
            stop.set()
            await task


async def has_rules(pipeline: Pipeline, require_approval: str, max_deletes: int) -> bool:
    async with pipeline.open_ledger() as ledger:
        _, policy = await ledger.policies.get_last(pipeline.binding_id)
    return (policy.require_approval, policy.max_deletes) == (require_approval, max_deletes)


@pytest.mark.slow
async def test_branch_keeps_only_the_stricter_settings_of_a_removed_entry(main: Pipeline, staging: Pipeline) -> None:
    async with AsyncExitStack() as old_worker:
        await old_worker.enter_async_context(working(main, staging))
        async with working(main):
            assert await has_rules(staging, "never", 3)
            await old_worker.aclose()
            await until_true(lambda: has_rules(staging, "always", 3))

    staging.require_approval = "never"  # A local writer cannot bring it back.
    assert (await staging.apply(staging.hand_made(RED))).ending == "approval.requested"
    assert await has_rules(staging, "always", 3)


@pytest.mark.slow
async def test_branch_inherits_while_its_own_worker_is_away(main: Pipeline, staging: Pipeline) -> None:
    async def has_request() -> bool:
        async with staging.open_ledger():
            return any(event.kind == "approval.requested" for event in staging.log)

    async with working(main):
        async with working(staging):
            assert await has_rules(staging, "never", 3)
        await staging.commit(staging.hand_made(RED))
        await until_true(has_request)
        async with working(staging):
            await until_true(lambda: has_rules(staging, "never", 3))
