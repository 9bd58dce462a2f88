"""A sync of real example data to a real Infrahub, from the command line to the stored objects."""

import os
from pathlib import Path

import pytest

from scripts.servers.infrahub.installation import VENV_VARIABLE, read_pins
from tests.real_servers.live.comparison import (
    NO_CHANGES,
    apply,
    collect_kinds,
    count_changes,
    count_unexpected,
    differences,
)
from tests.support.harness.live_program import LiveProgram
from tests.support.plans import inventories
from tests.support.servers.live_infrahub import LiveInfrahub
from tests.support.servers.live_reading import BranchContent, ObjectKey, count_by_kind

pytestmark = [pytest.mark.live, pytest.mark.timeout(3600)]
"""The whole library takes half an hour. Server and client timeouts catch hangs sooner."""


def test_server_has_the_version_that_was_asked_for(live_infrahub: LiveInfrahub) -> None:
    version = live_infrahub.fetch_version()
    if venv := os.environ.get(VENV_VARIABLE):
        assert any(Path(venv).glob(f"lib/*/site-packages/infrahub_server-{version}.dist-info"))
    else:
        assert f"infrahub-server=={version}" in read_pins()["packages"]


@pytest.mark.rules("P17", "P19", "P20", "P59", "H30", "G3", "G6")
async def test_device_type_library_is_stored_as_planned_and_converges(
    live_program: LiveProgram, tmp_path: Path
) -> None:
    configuration = inventories.write_library_config(tmp_path)
    planned = live_program.plan(configuration)
    operations = live_program.operations(planned)
    ids: dict[ObjectKey, str] = {}
    assert {"OrganizationManufacturer", "DcimDeviceType", "DcimInterfaceTemplate"} <= collect_kinds(operations)
    initial_counts = count_by_kind(live_program.branch, collect_kinds(operations))
    apply(live_program, planned, ids)
    assert len(ids) == len(operations)
    content = await BranchContent.read(live_program.branch, collect_kinds(operations))
    assert differences(content, operations, ids) == []
    assert count_unexpected(live_program, initial_counts, ids) == {}
    assert count_changes(live_program.plan(configuration)) == NO_CHANGES
    live_program.verify()
