"""A sandbox of the lab schema for each test, and one of the real schema."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from scripts.paths import ROOT
from tests.support.harness.graphql_client import GraphQLClient
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.servers.sandbox import RunningSandbox

REAL_SCHEMA = ROOT / "examples/data/schema-api.json"


@pytest.fixture
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(sandbox_schema(), token="lab-token", seed="lab") as running:
        yield running


@pytest.fixture
def lab(sandbox: RunningSandbox) -> Iterator[GraphQLClient]:
    with GraphQLClient(sandbox) as client:
        yield client


@pytest.fixture
def real_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(REAL_SCHEMA, token="real-token", seed="real") as running:
        yield running
