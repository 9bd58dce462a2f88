"""Fixtures for documents against a sandbox."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.harness.documents import SCHEMA, DocumentLab
from tests.support.harness.pipeline import Pipeline
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture(scope="package")
def document_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="document-token") as running:
        yield running


@pytest.fixture
def lab(document_sandbox: RunningSandbox, tmp_path: Path) -> DocumentLab:
    name = f"branch-{len(document_sandbox.store.branches)}"
    document_sandbox.store.create_branch(name)
    return DocumentLab(Pipeline(tmp_path, document_sandbox, name))
