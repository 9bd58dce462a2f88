"""Generates requests from the OpenAPI document and validates the responses against it."""

from __future__ import annotations

import asyncio
import json
import re
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
import schemathesis
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from hypothesis import HealthCheck, Phase, given, settings
from schemathesis import GenerationMode
from schemathesis.checks import not_a_server_error
from schemathesis.config import SchemathesisConfig
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_schema_conformance,
    status_code_conformance,
)

from ledger.app.context import Context
from ledger.app.settings import DestinationSettings, Settings
from ledger.app.submit import Submitter
from ledger.app.tokens import Role
from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.plan.canonical import object_key
from ledger.store.ledger import ApiLedger
from tests.integration.api.conftest import record_sample_runs
from tests.support.ledgers.recorded_runs import BINDING, make_plan, recorder
from tests.support.plans.committed import save
from tests.support.servers.postgres import run_in_thread
from tests.support.web.api import BASE, listening, served

pytestmark = pytest.mark.integration

STREAMS = {f"GET {BASE}/bindings/{{binding_id}}/events/stream",
           f"GET {BASE}/bindings/{{binding_id}}/runs/{{run_id}}/events/stream"}  # fmt: skip
"""These never end, and are covered by test_streams.py."""

NEEDS_DESTINATION = {f"GET {BASE}/bindings/{{binding_id}}/drift"}
"""This server has no Infrahub to read. The successful response is covered by writer/test_later_days.py."""

ACCEPTED_STATUSES = ["2xx", "3xx", "400", "401", "403", "404", "409"]
"""Valid responses to a well-formed request. They include 400, because the schema cannot describe valid cursors."""

MAX_URL_BYTES = 15_000
"""The HTTP server may drop a request with a longer head before the application sees it."""

NEGATIVE_CHECKS = [
    not_a_server_error,
    status_code_conformance,
    content_type_conformance,
    response_schema_conformance,
]
"""Checks for malformed requests. They need not be rejected if the malformed part is irrelevant."""


async def _record_examples(dsns: dict[str, str]) -> dict[str, Any]:
    """Record data for every route, and return the path and query parameters that refer to it."""
    async with recorder(dsns) as recording:
        await record_sample_runs(recording)
        key = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))
        [row] = await recording.ledger.list_bindings()
        published = await publish_checkpoint(recording.ledger, row, [key])
        first = make_plan("run-1").operations[0]
        return {
            "binding_id": recording.binding_id,
            "run_id": "run-1",
            "source": "sync",
            "name": "sync",
            "ordinal": 0,
            "operation_id": first.operation_id,
            "object_key": object_key(first.kind, first.identity).hex(),
            "position": 1,
            "checkpoint": published.event_position,
            "of": {
                f"GET {BASE}/objects": {"kind": first.kind, "identity": json.dumps(first.identity)},
                f"GET {BASE}/bindings/{{binding_id}}/rejections": {"source": "netbox"},
                f"GET {BASE}/bindings/{{binding_id}}/state/diff": {"from": "1", "to": str(published.position)},
            },
        }


@pytest.fixture
def threaded_server(
    postgres18_ledger_dsns: dict[str, str], tmp_path: Path
) -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Yield the URL, token and parameters of a server in another thread, because Schemathesis blocks this one."""
    target = run_in_thread(_record_examples(postgres18_ledger_dsns))
    save(tmp_path / "runs", "run-1", make_plan("run-1").operations)
    ready: Future[tuple[str, str, asyncio.AbstractEventLoop, asyncio.Event]] = Future()

    async def serve() -> None:
        destination = DestinationSettings(url=BINDING.url, branch=BINDING.branch)
        installation = Settings(destination=(destination,), cache_dir=tmp_path / "runs")
        stop = asyncio.Event()
        async with await ApiLedger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger:
            commands = Submitter(Context(installation, ledger=ledger), remote=True)
            async with (
                served(postgres18_ledger_dsns, submitter=commands, settings=installation) as server,
                listening(server) as url,
            ):
                ready.set_result((url, server.tokens[Role.OPERATOR], asyncio.get_running_loop(), stop))
                await stop.wait()

    thread = threading.Thread(target=asyncio.run, args=(serve(),))
    thread.start()
    url, token, loop, stop = ready.result(timeout=60)
    yield url, token, target
    loop.call_soon_threadsafe(stop.set)
    thread.join()


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_responses_conform_to_openapi_document(
    threaded_server: tuple[str, str, dict[str, Any]],
) -> None:
    url, token, target = threaded_server
    headers = {"Authorization": f"Bearer {token}"}
    config = SchemathesisConfig.from_dict(
        {"checks": {"positive_data_acceptance": {"expected-statuses": ACCEPTED_STATUSES}}}
    )
    schema = schemathesis.openapi.from_url(f"{url}{BASE}/openapi.json", headers=headers, config=config)
    calls: dict[str, set[int]] = {}
    for actual in schema.get_all_operations():
        operation: Any = actual.ok()  # type: ignore[union-attr] # an invalid operation fails the test
        name = f"{operation.method.upper()} {operation.path}"
        if name in STREAMS:
            continue
        parameters = {part: target[part] for part in re.findall(r"{(\w+)}", operation.path)}
        calls[name] = {
            *_send_examples(operation.as_strategy(), headers, checks=None),
            *_send_examples(
                operation.as_strategy(path_parameters=parameters, query=target["of"].get(name)), headers, checks=None
            ),
        }
        if operation.definition.raw.keys() & {"parameters", "requestBody"}:  # Only input can be malformed.
            problems = operation.as_strategy(GenerationMode.NEGATIVE)
            calls[name] |= _send_examples(problems, headers, checks=NEGATIVE_CHECKS)
    assert len(calls) == len(list(schema.get_all_operations())) - len(STREAMS)
    never_answered = {name for name, statuses in calls.items() if name.startswith("GET") and 200 not in statuses}
    assert never_answered == NEEDS_DESTINATION, "these endpoints never returned 200"
    assert {401, 404, 422} <= set().union(*calls.values())


def _send_examples(requests: Any, headers: dict[str, str], *, checks: list[Any] | None) -> set[int]:
    """Send a few generated requests, validate the responses and return their statuses."""
    statuses = set()

    @settings(
        max_examples=6,
        derandomize=True,
        database=None,
        deadline=None,
        phases=[Phase.explicit, Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(case=requests)
    def ask(case: Any) -> None:
        if len(quote(repr((case.query, case.path_parameters)))) <= MAX_URL_BYTES:
            statuses.add(case.call_and_validate(headers=headers, timeout=30, checks=checks).status_code)

    ask()
    return statuses
