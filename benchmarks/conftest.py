"""Fixtures of the benchmark smoke tests."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest


@pytest.fixture
def folder() -> Iterator[Path]:
    """Yield a directory that the PostgreSQL user can enter, unlike ``tmp_path``."""
    with tempfile.TemporaryDirectory(prefix="bench-") as path:
        Path(path).chmod(0o755)
        yield Path(path)
