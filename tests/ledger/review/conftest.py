"""Fixtures for the review tests."""

from pathlib import Path

import pytest

from tests.support.plans.reviewed import save_sample_plan
from tests.support.plans.validation import RUN_ID


@pytest.fixture
def run_dir(tmp_path: Path) -> Path:
    """Return the run directory of a plan with all five actions."""
    return save_sample_plan(tmp_path / RUN_ID)
