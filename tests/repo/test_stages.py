"""The rule that keeps slow tests out of ``make test``."""

import subprocess
import sys
from pathlib import Path

import pytest

from scripts.count_workers import count_workers
from scripts.paths import ROOT

SAMPLE = """
import subprocess
import pytest

@pytest.fixture
def own_sandbox(): ...

@pytest.fixture
def inventory(own_sandbox): ...

@pytest.fixture
def child(): subprocess.run(["true"])

def test_plain(): ...

def test_slow_by_its_fixtures(inventory): ...

@pytest.mark.main_scenario
def test_scenario(inventory): subprocess.run(["true"])

def test_child_in_body(): subprocess.run(["true"])

def test_child_in_fixture(child): ...
"""


@pytest.mark.slow
def test_quick_stage_leaves_out_or_fails_a_test_with_slow_needs(tmp_path: Path) -> None:
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    options = ["--disable-plugin-autoload", "-p", "tests.support.stages", "-v", "-m", "main_scenario or not slow"]

    result = subprocess.run(
        [sys.executable, "-m", "pytest", *options, tmp_path], cwd=ROOT, capture_output=True, text=True, check=False
    )

    assert "test_plain PASSED" in result.stdout
    assert "test_scenario PASSED" in result.stdout
    assert "test_slow_by_its_fixtures" not in result.stdout
    assert "test_child_in_body FAILED" in result.stdout
    assert "test_child_in_fixture ERROR" in result.stdout
    assert "needs a child process" in result.stdout


@pytest.mark.parametrize(
    ("cores", "gibibytes", "workers"), [(1, 4, 3), (2, 4, 3), (2, 64, 3), (4, 16, 6), (16, 16, 8), (64, 256, 12)]
)
def test_slow_stage_uses_the_cores_that_the_memory_allows(cores: int, gibibytes: int, workers: int) -> None:
    assert count_workers(cores, gibibytes * 1024**3) == workers
