"""The contract cases remove the objects, branches and accounts that they create."""

from __future__ import annotations

from typing import Any

import httpx
import pytest

from tests.contract.harness.catalog import CASES
from tests.contract.harness.recording import open_target, run_case
from tests.contract.harness.schema import PROBE_FILE, declared_kinds, sandbox_document
from tests.contract.harness.session import Target
from tests.support.servers.sandbox import RunningSandbox, dump_store

pytestmark = pytest.mark.contract

WRITING = (
    "branch/key-made-on-main-after-the-fork",
    "branch/deleted-on-the-branch",
    "branch/query-parameter",
    "generic/constraint-of-siblings-on-main",
    "access/account-without-a-role-reads-main",
)
"""Cases that write to the default branch without a merge, which is slow on a real server."""

_COUNTS = " ".join(f"{kind} {{ count }}" for kind in declared_kinds(PROBE_FILE))


def read_state(url: str, token: str) -> Any:
    """Return the branch names, and the count of each probe kind on the default branch."""
    text = f"query State {{ Branch {{ name }} {_COUNTS} }}"
    response = httpx.post(
        f"{url}/graphql/main", json={"query": text}, headers={"X-INFRAHUB-KEY": token}, trust_env=False, timeout=120
    )
    data = response.raise_for_status().json()["data"]
    return {**data, "Branch": sorted(branch["name"] for branch in data["Branch"])}


@pytest.mark.slow
def test_cleanup_restores_sandbox() -> None:
    with RunningSandbox(
        sandbox_document(), token="contract-token", reader_token="reader-token", seed="made"
    ) as running:
        before = read_state(running.url, running.token), dump_store(running.store)
        with open_target(running.url, running.token, reader=("reader-token", "old")) as target:
            for case in CASES.values():
                if case.group in ("access", "branch", "generic", "merge"):
                    run_case(target, case)
            assert read_state(running.url, running.token) != before[0]
        assert (read_state(running.url, running.token), dump_store(running.store)) == before


def list_resources(target: Target, http: httpx.Client, *, is_real: bool) -> list[str]:
    """List the objects, branches and account of one run, ignoring other users of the server."""
    text = "query Left { Branch { name } }"
    if is_real:
        text = f'query Left {{ Branch {{ name }} CoreAccount(name__value: "{target.run}-reader") {{ count }} }}'
    data = http.post("/graphql/main", json={"query": text}).raise_for_status().json()["data"]
    objects = [kind for _, kind in target.created.remaining(http)]
    branches = [branch["name"] for branch in data["Branch"] if branch["name"].startswith(target.run)]
    return objects + branches + ["CoreAccount"] * data.get("CoreAccount", {"count": 0})["count"]


def test_cleanup_removes_created_resources(server: tuple[str, str]) -> None:
    url, token = server
    is_real = token != "contract-token"
    with httpx.Client(base_url=url, headers={"X-INFRAHUB-KEY": token}, trust_env=False, timeout=120) as http:
        with open_target(url, token, reader=None if is_real else ("reader-token", "old")) as target:
            for name in WRITING:
                run_case(target, CASES[name])
            created = list_resources(target, http, is_real=is_real)
            assert {"ProbeTag", "ProbeAlpha", target.branch} <= {*created}
            assert ("CoreAccount" in created) is is_real
        assert list_resources(target, http, is_real=is_real) == []
