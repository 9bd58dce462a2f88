"""The unpacked recordings of all releases."""

from pathlib import Path

import pytest

from tests.support.ledgers.archives import get_archive, list_versions, unpack


@pytest.fixture(scope="session")
def releases(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Unpack each archive into a folder that is named after its version. Tests must not change these folders."""
    folder = tmp_path_factory.mktemp("releases")
    for version in list_versions():
        unpack(get_archive(version), folder / version)
    return folder
