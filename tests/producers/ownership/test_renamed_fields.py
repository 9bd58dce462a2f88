"""Ownership of a field that is renamed in the schema."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from ledger.audit.history.object_history import get_blame
from ledger.core.exit_codes import ExitCode
from ledger.ownership.rules import Ownership
from tests.support.harness.lab import Lab, is_settled
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.renamed_fields import build_schema, change_schema
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with RunningSandbox(build_schema(note="1", mtu="2"), token="rename-token") as sandbox:
        yield Lab(Pipeline(tmp_path, sandbox, "main"))  # Only the default branch renames the stored claims.


async def test_owner_keeps_a_renamed_field(lab: Lab) -> None:
    await lab.sync("inventory", {"Host": {"a": {"note": "x", "mtu": "1500"}}})
    change_schema(lab, community="1")

    run = await lab.sync("second", {"Host": {"a": {"community": "y"}}})

    assert (run.counts["update"], run.conflicts) == (0, {"open": 1})
    assert (await lab.get_state("a")).owners == {"name": "inventory", "community": "inventory", "mtu": "inventory"}
    async with lab.pipeline.open_ledger() as ledger:
        assert not (await ledger.projections.rebuild(lab.pipeline.binding_id)).changed_tables
        (node,) = await ledger.history.list_nodes([lab.pipeline.binding_id], [lab.find("a").id])
        blame = await get_blame(ledger, node)
    fields = [(item.field, item.value, item.former_name, item.is_removed) for item in blame.fields]
    assert fields == [("community", "x", "note", False), ("mtu", "1500", None, True), ("name", "a", None, False)]


async def test_owners_follow_fields_that_swap_names(lab: Lab) -> None:
    await lab.sync("inventory", {"Host": {"a": {"note": "x"}}})
    await lab.sync("second", {"Host": {"a": {"mtu": "x"}}})
    change_schema(lab, note="2", mtu="1")

    assert is_settled(await lab.plan("inventory", {"Host": {"a": {"mtu": "x"}}}))
    await lab.sync("third", {"Host": {"b": {}}})
    assert (await lab.get_state("a")).owners == {"name": "inventory", "mtu": "inventory", "note": "second"}


@pytest.mark.slow
async def test_plan_from_before_a_rename_claims_the_new_name(lab: Lab) -> None:
    await lab.sync("inventory", {"Host": {"a": {"note": "x"}}})
    run = await lab.plan("inventory", {"Host": {"a": {"note": "x", "mtu": "1500"}}})
    change_schema(lab, community="1", mtu="2")

    assert await lab.apply(run) is ExitCode.DONE
    assert (await lab.get_state("a")).owners.keys() == {"name", "community", "mtu"}


@pytest.mark.slow
async def test_writer_refuses_to_overwrite_a_renamed_field(lab: Lab) -> None:
    await lab.sync("inventory", {"Host": {"a": {"note": "x"}}})
    change_schema(lab, community="1", mtu="2")
    run = await lab.plan("second", {"Host": {"a": {"community": "y"}}}, ownership=Ownership())

    assert await lab.apply(run) is not ExitCode.DONE
    assert lab.find("a").read("community") is None


@pytest.mark.slow
async def test_edit_that_another_source_keeps_stays_in_a_renamed_field(lab: Lab) -> None:
    await lab.sync("inventory", {"Host": {"a": {"note": "x"}}}, config={"on_drift": "keep"})
    await lab.sync("second", {"Host": {"a": {"note": "x"}}})
    change_schema(lab, community="1", mtu="2")
    lab.edit("a", community="by hand")

    await lab.sync("second", {"Host": {"a": {"community": "x"}}})
    assert lab.find("a").read("community") == "by hand"
