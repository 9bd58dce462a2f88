from collections.abc import Iterator

import pytest

from tests.support.harness.infrahub_client import ClientLab
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture
def lab() -> Iterator[ClientLab]:
    """Provide an empty sandbox with the Lab kinds."""
    with RunningSandbox(sandbox_schema(), token="lab-token", reader_token="reader") as sandbox:
        yield ClientLab(sandbox)
