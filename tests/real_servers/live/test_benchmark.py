"""The comparison with infrahub-sync, at a size that only shows that it works."""

import tempfile
from pathlib import Path

import pytest

from benchmarks.live.__main__ import build_cases
from benchmarks.live.config import SYNC, LiveConfig
from benchmarks.live.runner import run_case
from benchmarks.live.sizes import SIZES
from tests.support.servers.live_infrahub import LiveInfrahub

pytestmark = pytest.mark.live


@pytest.mark.timeout(600)
def test_first_load_writes_the_same_objects_as_infrahub_sync(live_infrahub: LiveInfrahub) -> None:
    cases = {case.name: case for case in build_cases(LiveConfig(live_infrahub, SIZES["tiny"], SYNC))}

    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)  # For root, PostgreSQL runs under another account.
        result = run_case(cases["first-load"], folder, rounds=1, smoke=True)

    differences = result.figures[-1]
    assert differences.met, differences.remarks
    for objects in differences.details:
        assert len(objects.values) == 2  # The untimed load and the timed one.
        assert objects.low > SIZES["tiny"].device_types
