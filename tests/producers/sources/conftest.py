"""A destination for the tests that plan from a source."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.plans.field_schema import field_schema
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture(scope="package")
def sandbox() -> Iterator[RunningSandbox]:
    """Start the sandbox. A module that needs another schema overrides this fixture."""
    with RunningSandbox(field_schema(), token="sources-token") as running:
        yield running


@pytest.fixture
def pipeline(sandbox: RunningSandbox, tmp_path: Path) -> Pipeline:
    return open_branch(sandbox, tmp_path)
