"""The client's request timeout must fit into the writer's lease."""

from __future__ import annotations

import pytest

from consumers.writer.errors import WriterConfigurationError
from ledger.infrahub.destination import InfrahubOpener
from tests.support.fakes.scripted_infrahub import RUN_ID, Guard, ScriptedInfrahub, lab_settings
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import tag
from tests.support.servers.sandbox import build_settings_lookup


@pytest.mark.rules("G2", "G11")
async def test_g02_client_timeout_above_writer_timeout_blocks_run(harness: WriterHarness) -> None:
    harness.commit([tag("a")])
    harness.destination.request_timeout = harness.settings.request_timeout + 0.5
    with pytest.raises(match="same timeout") as caught:
        await harness.drain()
    assert isinstance(caught.value, WriterConfigurationError), "a configuration error leaves the command open"
    assert ("20 s" in caught.value.expected, "20.5 s" in caught.value.found) == (True, True)
    assert (harness.destination.received, [command.state for command in harness.ledger.commands]) == ([], ["open"])
    harness.destination.request_timeout = harness.settings.request_timeout
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.rules("G2")
async def test_g02_destination_reports_its_client_timeout() -> None:
    settings = lab_settings(request_timeout=7.5)
    opener = InfrahubOpener(build_settings_lookup(settings), factory=ScriptedInfrahub().new_transport)
    async with opener(settings.binding, run_id=RUN_ID, guard=Guard()) as opened:
        assert opened.request_timeout == 7.5
