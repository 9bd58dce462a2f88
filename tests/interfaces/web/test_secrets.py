"""Two canaries go through every kind of trouble, and are then looked for in everything that the ledger shows.

``SECRET`` is in fields and JSON keys that are named like secrets, so it is masked. ``PASTED`` is in an ordinary field,
so people see it, but no event may have it. The routes are read from the application, so that a new one is swept too.
"""

import json
import re
import shutil
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import product
from pathlib import Path
from typing import Any, get_args
from unittest import mock

import httpx
import pytest
import pytest_asyncio

from ledger.app.context import Context
from ledger.app.settings import Settings, Subject
from ledger.app.tokens import Role
from ledger.app.worker.notifications.collector import collect_notifications
from ledger.app.worker.notifications.outbox import Outbox
from ledger.audit.history.feed import OperationMessage, iter_feed
from ledger.audit.integrity.export import export_binding, open_export, verify_export
from ledger.events.commit import Policy
from ledger.events.details import PLACEHOLDER
from ledger.events.loaded import parse_body
from ledger.infrahub import responses
from ledger.infrahub.gateway import InfrahubGateway
from ledger.plan.describe import SENSITIVE
from ledger.store.ledger import Ledger
from ledger.web import dashboard
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.lab import BY_NAME, NAME, Lab
from tests.support.harness.pipeline import open_branch
from tests.support.plans.operations import create
from tests.support.plans.sandbox_schema import attribute, kind
from tests.support.servers.postgres import PostgresServer
from tests.support.servers.sandbox import RunningSandbox
from tests.support.web.api import BASE, Served, served
from tests.support.web.sites import SHARED_LOOP
from tests.support.web.visitors import visitor

pytestmark = [SHARED_LOOP, pytest.mark.slow, pytest.mark.rules("G12")]

SECRET = "Tulip-4471"
PASTED = "Aster-9902"
BGP_COMMUNITY = "65000:100"
FIELDS = [NAME, attribute("note"), attribute("snmp_ro"), attribute("community"), attribute("pin", "Number")]
KINDS = [
    kind("Host", [*FIELDS, attribute("context", "JSON")], hfid=BY_NAME),
    kind("Reader", [attribute("name"), attribute("psk", optional=False)], hfid=["psk__value"]),
]


@dataclass
class Trouble:
    """A served ledger, and the ID of the run of each situation."""

    lab: Lab
    server: Served
    runs: dict[str, str]

    def list_urls(self, paths: Iterable[str]) -> Iterator[str]:
        """Yield each path with every combination of parameters, and with the queries that show more."""
        choices: dict[str, Iterable[str]] = {
            "binding_id": ["1"],
            "run_id": self.runs.values(),
            "ordinal": ["0"],
            "position": ["1"],
            "source": ["netbox", "cmdb"],
            "name": ["netbox", "cmdb"],
            "object_key": {body["node_id"] for body in self.lab.pipeline.events("operation.applied")},
        }
        queries = {
            f"{BASE}/objects": ["?name=sw", "?name=sensitive"],
            "/search": ["?q=sw"],
            "/bindings/{binding_id}/values": ["?status=open", "?status=owned", "?status=resolved"],
            "/bindings/{binding_id}/resolve": [f"?use=cmdb:{self.lab.find('sw4').id}:snmp_ro"],
            BASE + "/bindings/{binding_id}/conflicts": ["?resolved=true"],
            "/bindings/{binding_id}/fields": ["?kind=LabHost"],
            "/bindings/{binding_id}/history/download": ["?output=csv", "?output=html"],
        }
        for path in paths:
            names = re.findall(r"\{(\w+)\}", path)
            for query, *values in product(queries.get(path, [""]), *(choices[name] for name in names)):
                yield path.format_map(dict(zip(names, values, strict=True))) + query


def _build_row(version: str) -> dict[str, Any]:
    secret = f"{SECRET}-{version}"
    context = {"users": [{"password": f"{SECRET}-nested-{version}"}]}
    return {"note": f"{PASTED}-{version}", "snmp_ro": secret, "community": BGP_COMMUNITY, "context": context}


async def _cause_trouble(lab: Lab) -> dict[str, str]:
    pipeline, faults = lab.pipeline, lab.pipeline.sandbox.faults
    hosts = {name: _build_row("first") for name in ("sw1", "sw2", "sw3", "sw4")}
    rivals = {name: _build_row("rival") for name in ("sw1", "sw4")}
    runs = {}
    # The secrets must reach the ledger, and overwrite the typed ones, so that the pages have something to mask.
    unguarded: dict[str, Any] = {
        "config": {"on_drift": "overwrite"},
        "settings": {"context": {"refuse_secrets": False}},
    }

    async def sync(situation: str, *, edited: str = "", **options: Any) -> None:
        plan = await lab.plan("netbox", {"Host": hosts}, prune=True, **unguarded, **options)
        if edited:
            lab.edit(edited, **_build_row("typed"))
        await pipeline.apply(plan, policy=Policy(allow_deletes=True), ledger_position=len(pipeline.log))
        runs[situation] = plan.run_id

    overtaken = await lab.plan("cmdb", {"Host": rivals}, **unguarded)
    await sync("created")
    await pipeline.apply(overtaken)
    runs["overtaken"] = overtaken.run_id
    runs["conflict"] = (await lab.sync("cmdb", {"Host": rivals}, **unguarded)).run_id

    hosts["sw2"] = _build_row("second")
    await sync("stale", edited="sw2")
    with _refusing_writes(json.dumps(hosts["sw2"])):
        await sync("refused write")
    faults.add(FaultRule(answer=FaultAnswer.DROP))
    await sync("lost response")

    del hosts["sw3"]
    await sync("stale delete", edited="sw3")
    await sync("deleted")

    hosts["sw2"] = _build_row("third")
    faults.add(FaultRule(), before=lambda: pipeline.sandbox.store.delete(lab.find("sw2").id, branch=pipeline.branch))
    await sync("failed write")

    named = pipeline.hand_made(create("LabReader", {"psk": SECRET}, {"psk": SECRET}))
    runs["secret name"] = (await pipeline.apply(named)).run_id
    invalid = pipeline.hand_made(create("LabHost", {"name": "sw8"}, {"name": "sw8", "pin": SECRET, "note": [PASTED]}))
    runs["invalid plan"] = (await pipeline.apply(invalid)).run_id

    pipeline.require_approval = "always"
    hosts["sw9"] = {"pin": SECRET}
    await sync("waiting", continue_on_error=True)

    pipeline.require_approval = "never"
    faults.add(FaultRule(answer=FaultAnswer.DROP))
    unconfirmed = pipeline.hand_made(create("LabHost", {"name": "sw7"}, {"name": "sw7", **_build_row("doubt")}))
    runs["in doubt"] = (await pipeline.apply(unconfirmed)).run_id
    return runs


def _refusing_writes(quote: str) -> AbstractContextManager[object]:
    error = {
        "message": f"{quote} must conform with the regex",
        "extensions": {"code": "UNDEFINED_ERROR", "http_status": 422},
    }
    body = responses.parse_body(json.dumps({"data": None, "errors": [error]}).encode())
    return mock.patch.object(
        InfrahubGateway, "write", return_value=responses.Exchange(responses.RequestEnd.RESPONDED, 200, {}, body)
    )


async def _resolve_and_freeze(lab: Lab, server: Served) -> None:
    """Resolve the conflicts of sw1, and leave those of sw4 open."""
    use = [{"source": "cmdb", "node_id": lab.find("sw1").id, "field": field} for field in ("note", "snmp_ro")]
    decision = {"use": use, "position": len(lab.pipeline.log), "reason": "CHG-1"}
    async with server.client() as client:
        (await client.post(f"{BASE}/bindings/1/conflicts/resolve", json=decision)).raise_for_status()
        (await client.post(f"{BASE}/freeze", json={"reason": "INC-1"})).raise_for_status()
    await server.service.projector.projections.catch_up()


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def trouble(postgres: PostgresServer, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Trouble]:
    database = postgres.create_ledger()
    dsns = postgres.get_dsns(database)
    with (
        RunningSandbox({"main": "secrets", "nodes": KINDS, "generics": []}, token="secrets-token") as sandbox,
        mock.patch("tests.support.harness.pipeline.get_shared_dsns", return_value=dsns),
    ):
        lab = Lab(open_branch(sandbox, tmp_path_factory.mktemp("secrets")))
        runs = await _cause_trouble(lab)
    settings = Settings(cache_dir=lab.pipeline.root)
    async with (
        await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as ledger,
        served(dsns, settings=settings, commands=Context(settings, ledger=ledger)) as server,
    ):
        await _resolve_and_freeze(lab, server)
        log = lab.pipeline.log
        log += [event async for event in ledger.events.iter_all(1, after=len(log))]
        yield Trouble(lab, server, runs)
    postgres.drop_database(database)


@pytest.mark.long
async def test_no_event_quotes_a_value(trouble: Trouble) -> None:
    log = trouble.lab.pipeline.log
    kinds = {"plan.refused", "approval.requested", "operation.failed", "operation.unknown", "write.observed"}
    kinds |= {"conflict.resolved", "destination.frozen"}
    assert kinds <= {event.kind for event in log}
    for event in log:
        assert SECRET.encode() not in event.body + (event.detail or b""), event
        assert PASTED.encode() not in event.body, event
    assert any(b"note of LabHost 'sw2'" in event.body for event in log)


@pytest.mark.long
async def test_texts_are_still_shown(trouble: Trouble) -> None:
    runs = f"{BASE}/bindings/1/runs"
    async with trouble.server.client(Role.READER) as reader, trouble.server.client(Role.AUDITOR) as auditor:
        stale = (await reader.get(f"{runs}/{trouble.runs['stale']}")).json()
        detail = await auditor.get(f"{BASE}/bindings/1/events/{stale['ended_position']}/detail")
        refused = await auditor.get(f"{runs}/{trouble.runs['refused write']}")
        operation = await auditor.get(f"{runs}/{trouble.runs['created']}/operations/0")
    for findings in (stale["findings"], detail.json()["findings"]):
        shown = [json.dumps({"users": [{"password": SENSITIVE}]}), f'"{PASTED}-typed"', SENSITIVE]
        assert [finding["found"] for finding in findings] == [f"{value} (current)" for value in shown]
    assert PASTED in refused.json()["message"]
    assert SECRET in operation.json()["line"]
    assert (await trouble.server.service.verify(1, log_only=False)).is_intact


@pytest.mark.long
async def test_no_route_gives_a_reader_the_secret(trouble: Trouble) -> None:
    paths = [path for path, methods in trouble.server.app.openapi()["paths"].items() if "get" in methods]
    async with trouble.server.client(Role.READER) as client:
        _check_responses([await client.get(url) for url in trouble.list_urls(paths)])


@pytest.mark.long
async def test_no_page_or_report_has_the_secret(trouble: Trouble) -> None:
    paths = []
    for module in vars(dashboard).values():
        if hasattr(module, "router") and module is not dashboard.login:
            paths += [route.path for route in module.router.routes if "GET" in route.methods]
    async with visitor(trouble.server, Role.OPERATOR) as user:
        _check_responses([await user.get(url) for url in trouble.list_urls(sorted(set(paths)))])
        history = await user.get("/history")
        report = await user.get("/bindings/1/history/download?output=html")
    assert "(unchanged)" not in history.text + report.text
    assert "must conform with the regex" in report.text


def _check_responses(answers: list[httpx.Response]) -> None:
    assert [answer.url for answer in answers if answer.status_code in (401, 422, 500)] == []
    assert [answer.url for answer in answers if SECRET in answer.text or PLACEHOLDER in answer.text] == []
    for shown in (SENSITIVE, PASTED, BGP_COMMUNITY):
        assert any(shown in answer.text for answer in answers), shown


async def test_feed_has_the_reason_of_a_refused_write_but_not_the_secret(trouble: Trouble) -> None:
    service = trouble.server.service
    pages = iter_feed(service.projector, await service.get_binding_row(1), trouble.lab.pipeline.log)
    messages = [entry.message async for page in pages for entry in page]
    assert SECRET not in str(messages)
    assert BGP_COMMUNITY in str(messages)
    operations = {message.run_id: message for message in messages if isinstance(message, OperationMessage)}
    assert "must conform with the regex" in str(operations[trouble.runs["refused write"]].error_message)


async def test_no_notification_quotes_a_value(trouble: Trouble) -> None:
    outbox = Outbox(since=datetime.fromtimestamp(0, UTC))
    await collect_notifications(trouble.server.service.projector, outbox, get_args(Subject))
    messages = outbox.pending
    assert {"run_failed", "approval_needed", "new_conflict"} <= {message.subject for message in messages}
    assert SECRET not in str(messages)
    assert PASTED not in str(messages)


async def test_texts_of_an_export_can_be_left_out_but_not_changed(trouble: Trouble, tmp_path: Path) -> None:
    service = trouble.server.service
    await export_binding(service.ledger, await service.get_binding_row(1), tmp_path)
    assert PASTED not in (tmp_path / "events.ndjson").read_text()
    async with open_export(tmp_path) as ledger:
        assert f"{PASTED}-typed" in str(await ledger.runs.get(1, trouble.runs["stale"]))

    for path in (tmp_path / "details").iterdir():
        path.write_text(path.read_text().replace(PASTED, "forged"))
    assert not (await verify_export(tmp_path)).is_intact
    shutil.rmtree(tmp_path / "details")
    assert (await verify_export(tmp_path)).is_intact


async def test_event_of_an_earlier_release_shows_its_texts_without_the_secret(trouble: Trouble) -> None:
    texts = ""
    for event in trouble.lab.pipeline.log:
        if event.detail and (body := parse_body(event)):
            early = body.model_copy(update={"detail": None}).canonical_bytes().decode()
            early = early.replace(rf"\"{SENSITIVE}\"", SENSITIVE).replace(SENSITIVE, rf"\"{SECRET}\"")
            texts += str(parse_body(event._replace(body=early.encode(), detail=None), {"payload": {"snmp_ro": SECRET}}))
    assert PASTED in texts
    assert SECRET not in texts
