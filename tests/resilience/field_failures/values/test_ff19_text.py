"""FF19: text that cannot be stored is rejected in input and escaped in destination errors."""

from __future__ import annotations

import json
from typing import Any

import pytest

from consumers.writer.ports import postgres_connector
from consumers.writer.settings import WriterSettings
from consumers.writer.writer import BindingWriter
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan.canonical import canonical_json_bytes, operation_id
from producers.errors import PlanRefusedError, SourceUnreadableError
from tests.support.fakes.memory_source import MemorySource
from tests.support.fakes.scripted_destination import ScriptedDestination, unknown
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, applied, error, refused, text
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.real_writer import RealWriter
from tests.support.plans.committed import tag
from tests.support.plans.field_schema import field_schema
from tests.support.plans.planning import Rows, entry, mapped, write_config

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
DEVICES = entry(
    "LabDevice",
    "devices",
    ["name"],
    *map(mapped, ("name", "settings", "labels", "notes")),
    mapped("site", "site", "LabSite"),
    mapped("tags", "tags", "LabTag"),
)
SITES = entry("LabSite", "sites", ["name"], mapped("name"))
INVALID_STRINGS = ["a\u0000b", "\ud800", "x\udfffy", "\udc00\ud800", "\u0000"]


def devices(*rows: dict[str, Any]) -> Rows:
    records = [{"id": f"d{n}", "name": f"d{n}", "site": "dc1", **row} for n, row in enumerate(rows)]
    return {"tags": [], "sites": [{"id": "dc1", "name": "dc1"}], "devices": records}


@pytest.mark.rules("A14", "A20", "G10", "G11")
@pytest.mark.parametrize("bad", INVALID_STRINGS, ids=ascii)
async def test_ff19_planning_reports_invalid_text_in_every_field(
    lab: Pipeline, monkeypatch: pytest.MonkeyPatch, bad: str
) -> None:
    cases: list[tuple[dict[str, Any], str]] = [
        ({"name": bad}, "LabDevice.name"),
        ({"notes": bad}, "LabDevice.notes"),
        ({"settings": {"deep": [bad]}}, "LabDevice.settings"),
        ({"settings": {bad: 1}}, "LabDevice.settings"),
        ({"labels": [bad]}, "LabDevice.labels"),
        ({"site": bad}, "LabDevice.site"),
        ({"site": {"id": bad}}, "LabDevice.site"),
        ({"tags": [bad]}, "LabDevice.tags"),
        ({"tags": [{"id": bad}]}, "LabDevice.tags"),
        ({"id": bad}, "LabDevice.id"),
    ]
    MemorySource(devices({}, *(row for row, _ in cases))).install(monkeypatch)
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan({}, [TAGS, SITES, DEVICES])
    assert caught.value.exit_code is ExitCode.REFUSED
    for number, (_, field) in enumerate(cases, start=2):
        messages = [
            str(f) for f in caught.value.findings if f"devices row {number}" in str(f) or f'"d{number - 1}"' in str(f)
        ]
        assert any("UnserializablePayloadValueError" in message and field in message for message in messages), (
            number,
            messages,
        )
    str(caught.value).encode()  # The error itself must be encodable.
    assert "\x00" not in str(caught.value)
    assert lab.saved_plans() == []
    run = await lab.plan({}, [TAGS, SITES, DEVICES], continue_on_error=True)
    assert (run.counts["create"], run.counts["skip"]) == (2, len(cases))
    assert (await lab.apply(run)).exit_code is ExitCode.DONE


@pytest.mark.rules("A14", "G11")
@pytest.mark.parametrize(
    ("raw", "error_type"),
    [
        (b'{"id":1,"name":"a\x00b"}', SourceUnreadableError),
        (b'{"id":1,"name":"\xed\xa0\x80"}', SourceUnreadableError),
        (b'{"id":1,"name":"\xff"}', SourceUnreadableError),
        (b'{"id":1,"name":"a\\u0000b"}', PlanRefusedError),
        (b'{"id":1,"name":"\\ud800"}', PlanRefusedError),
        (b'{"id":1,"name":"\\ud800\\u0041"}', PlanRefusedError),
    ],
    ids=ascii,
)
async def test_ff19_invalid_source_text_is_rejected_raw_or_escaped(
    lab: Pipeline, raw: bytes, error_type: type[Exception]
) -> None:
    loaded = write_config(lab.folder, {"tags": []}, [TAGS])
    (lab.folder / "rows" / "tags.jsonl").write_bytes(raw + b"\n")
    with pytest.raises(error_type, match="tags") as caught:
        await lab.plan_loaded(loaded)
    str(caught.value).encode()
    assert lab.saved_plans() == []
    # An escaped surrogate pair is valid.
    (lab.folder / "rows" / "tags.jsonl").write_bytes(b'{"id":1,"name":"\\ud83d\\ude00"}\n')
    assert (await lab.apply(await lab.plan_loaded(loaded))).exit_code is ExitCode.DONE
    assert lab.values("LabTag")["name"] == "\U0001f600"


def make_line(location: str, raw: bytes) -> bytes:
    """Return a canonical plan line with raw bytes substituted for one string."""
    identity: dict[str, Any] = {"name": "@name"}
    record = {
        "action": "create",
        "identity": identity,
        "kind": "LabPlug",
        "operation_id": operation_id("create", "LabPlug", {"name": "p"}),
        "payload": {"name": "@name"},
        "relationships": [
            {"cardinality": "one", "field": "host", "peer_kind": "LabHost", "peers": [{"address": "@peer"}]}
        ],
        "tier": 0,
    }
    line = canonical_json_bytes(record)
    return line.replace(f"@{location}".encode(), raw).replace(b"@name", b"p").replace(b"@peer", b"10.0.0.1") + b"\n"


HOSTILE = "bad \x00 and \ud800 text"


@pytest.mark.rules("G5", "G10")
async def test_ff19_destination_error_text_is_escaped(lab: Pipeline) -> None:
    lab.answered_by = server = ScriptedInfrahub(schema_document=field_schema())
    fault = error(HOSTILE, field_name="LabTagUpsert", code="UNDEFINED_ERROR", http_status=422)
    server.enqueue(refused("LabTagUpsert", fault))
    run = await lab.plan({"tags": [{"id": 1, "name": "a\\u0000"}]}, [TAGS])
    assert (await lab.apply(run, policy=Policy(freshness="none"))).exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    (event,) = lab.events("operation.unknown")
    assert "bad \\u0000 and \\ud800 text" in event["message"]
    json.dumps(event).encode()


@pytest.mark.rules("G5", "G6", "G10")
@pytest.mark.parametrize("node_id", ["a\x00b", "\ud800", " ", "x" * 100_000], ids=lambda text: ascii(text)[:12])
async def test_ff19_unstorable_node_id_gives_unknown_outcome(lab: Pipeline, node_id: str) -> None:
    lab.answered_by = server = ScriptedInfrahub(schema_document=field_schema())
    server.enqueue(applied("LabTagUpsert", node_id))
    run = await lab.plan({"tags": [{"id": 1, "name": "a"}]}, [TAGS])
    assert (await lab.apply(run, policy=Policy(freshness="none"))).exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    assert lab.operation_events() == ["operation.unknown"]


@pytest.mark.rules("G5", "G10")
@pytest.mark.parametrize("body", [b"\xff\xfe", b"\x00" * 10, b"\xed\xa0\x80", b""], ids=ascii)
async def test_ff19_binary_response_gives_unknown_outcome(lab: Pipeline, body: bytes) -> None:
    lab.answered_by = server = ScriptedInfrahub(schema_document=field_schema())
    server.enqueue(text(body, 500))
    run = await lab.plan({"tags": [{"id": 1, "name": "a"}]}, [TAGS])
    assert (await lab.apply(run, policy=Policy(freshness="none"))).exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    assert lab.operation_events() == ["operation.unknown"]


@pytest.mark.integration
@pytest.mark.rules("G5", "G10")
async def test_ff19_postgres_stores_escaped_destination_error(real: RealWriter) -> None:
    (operation,) = await real.commit("run-1", [tag("a")])
    destination = ScriptedDestination(answers={operation.operation_id: [unknown(found=HOSTILE)]})
    settings: WriterSettings = real.settings
    connect = postgres_connector(settings, allow_unsafe_fsync=True)
    writer = BindingWriter(real.dsn, real.binding, destination, settings, connect=connect)
    assert (await writer.drain("run-1", by="ada")).exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    body = await real.body("run-1", "operation.unknown")
    assert "bad \\u0000 and \\ud800 text" in body["message"]
