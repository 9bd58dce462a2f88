"""Declared aliases of a destination."""

from __future__ import annotations

import pytest

from consumers.writer.errors import AliasRecordedError
from ledger.core.binding import DestinationBinding
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import BINDING, tag

ALIAS = DestinationBinding(url="http://10.0.0.5:8000/", branch="main")


@pytest.mark.rules("G2", "A64")
async def test_g02_plan_for_alias_is_accepted(harness: WriterHarness) -> None:
    harness.aliases = [ALIAS.normalised()]
    harness.commit([tag("a")], binding=ALIAS)
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.rules("A64")
@pytest.mark.parametrize(
    "planned",
    [ALIAS.model_copy(update={"branch": "other"}), DestinationBinding(url="http://10.0.0.6:8000", branch="main")],
)
async def test_alias_matches_exact_url_and_branch(harness: WriterHarness, planned: DestinationBinding) -> None:
    harness.aliases = [ALIAS.normalised()]
    harness.commit([tag("a")], binding=planned)
    outcome = await harness.drain()
    assert [finding.code for finding in outcome.findings] == ["DestinationBindingMismatchError"]
    assert outcome.findings[0].expected == str(BINDING)


@pytest.mark.rules("G2")
async def test_g02_alias_with_own_binding_blocks_claim(harness: WriterHarness) -> None:
    harness.aliases = [ALIAS.normalised()]
    harness.ledger.other_bindings = [ALIAS.normalised()]
    harness.commit([tag("a")])
    with pytest.raises(AliasRecordedError) as refused:
        await harness.drain()
    assert "declare http://10.0.0.5:8000 as the url" in refused.value.next_action
    assert harness.ledger.log == []
