"""FF17 and FF18: numbers must be finite and canonically encoded, both in planning and in plan files."""

from __future__ import annotations

import json
import math
from decimal import Decimal
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.objects import FieldSelection
from ledger.plan.canonical import canonical_json_bytes, operation_id
from ledger.plan.errors import UnserializablePayloadValueError
from producers.errors import PlanRefusedError, SourceUnreadableError
from tests.support.fakes.memory_source import MemorySource
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, lab_reader, text
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.planning import Rows, entry, mapped, write_config

DEVICES = entry(
    "LabDevice",
    "devices",
    ["name"],
    *map(mapped, ("name", "settings", "labels", "height", "notes")),
    mapped("site", "site", "LabSite"),
)
SITES = entry("LabSite", "sites", ["name"], mapped("name"))
NAN, INF = math.nan, math.inf
SITE = {"id": "dc1", "name": "dc1"}

NON_FINITE: list[tuple[dict[str, Any], str, str]] = [
    ({"height": NAN}, "LabDevice.height", "float"),
    ({"height": INF}, "LabDevice.height", "float"),
    ({"height": Decimal("NaN")}, "LabDevice.height", "Decimal"),
    ({"height": Decimal("-Infinity")}, "LabDevice.height", "Decimal"),
    ({"name": NAN}, "LabDevice.name", "float"),
    ({"notes": -INF}, "LabDevice.notes", "float"),
    ({"settings": {"deep": [{"x": NAN}]}}, "LabDevice.settings", "float"),
    ({"settings": [Decimal("sNaN")]}, "LabDevice.settings", "Decimal"),
    ({"labels": [1, -INF]}, "LabDevice.labels", "float"),
    ({"id": NAN}, "LabDevice.id", "float"),
    ({"id": INF}, "LabDevice.id", "float"),
]


def devices(*rows: dict[str, Any]) -> Rows:
    return {
        "sites": [SITE],
        "devices": [{"id": f"d{n}", "name": f"d{n}", "site": "dc1", **r} for n, r in enumerate(rows)],
    }


@pytest.mark.rules("A20", "G11")
async def test_ff17_planning_rejects_non_finite_numbers(lab: Pipeline, monkeypatch: pytest.MonkeyPatch) -> None:
    MemorySource(devices({}, *(row for row, _, _ in NON_FINITE))).install(monkeypatch)
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan({}, [SITES, DEVICES])
    assert caught.value.exit_code is ExitCode.REFUSED
    messages = [(finding.code, str(finding)) for finding in caught.value.findings]
    assert len(messages) == len(NON_FINITE)
    for number, (_, field, kind) in enumerate(NON_FINITE, start=2):
        (message,) = (message for _, message in messages if f"devices row {number}" in message)
        assert all(fragment in message for fragment in (field, kind, "a finite number")), message
    assert {name for name, _ in messages} == {"UnserializablePayloadValueError"}
    assert lab.saved_plans() == []


@pytest.mark.rules("A20", "G11")
@pytest.mark.parametrize("token", ["NaN", "Infinity", "-Infinity", "1e400", "-1e400"])
async def test_ff17_non_finite_token_in_source_is_rejected(lab: Pipeline, token: str) -> None:
    loaded = write_config(lab.folder, devices(), [SITES, DEVICES])
    lines = [
        f'{{"id":1,"name":"a","site":"dc1","height":{token}}}',
        f'{{"id":2,"name":"b","site":"dc1","settings":{{"x":[{token}]}}}}',
    ]
    (lab.folder / "rows" / "devices.jsonl").write_text("\n".join(lines) + "\n")
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan_loaded(loaded)
    first, second = map(str, caught.value.findings)
    assert ("LabDevice.height" in first, "LabDevice.settings" in second) == (True, True)
    assert {finding.code for finding in caught.value.findings} == {"UnserializablePayloadValueError"}
    assert lab.saved_plans() == []


def device_line(settings: str = "{}", **parts: str) -> bytes:
    """Return a canonical plan line with raw text substituted into it."""
    identity = {"name": "sw1", "site": {"identity": {"name": "dc1"}, "peer_kind": "LabSite"}}
    record = {
        "action": "create",
        "identity": identity,
        "kind": "LabDevice",
        "operation_id": operation_id("create", "LabDevice", identity),
        "payload": {"name": "sw1", "settings": "@settings"},
        "relationships": [
            {"cardinality": "one", "field": "site", "peer_kind": "LabSite", "peers": [{"name": "dc1"}]},
        ],
        "tier": 0,
    }
    line = canonical_json_bytes(record).decode().replace('"@settings"', settings)
    for part, replacement in parts.items():
        line = line.replace(
            {"tier": '"tier":0', "peer": '[{"name":"dc1"}]', "name": '"payload":{"name":"sw1"'}[part], replacement
        )
    return line.encode() + b"\n"


@pytest.mark.rules("A20")
def test_ff17_encoder_rejects_non_finite_numbers() -> None:
    for value in (NAN, INF, -INF, {"x": NAN}, [INF]):
        with pytest.raises(ValueError, match="not JSON compliant"):
            canonical_json_bytes(value)
        with pytest.raises(UnserializablePayloadValueError):
            operation_id("create", "LabDevice", {"x": value})


@pytest.mark.rules("G11")
@pytest.mark.parametrize("token", ["NaN", "-Infinity", "1e400", "9" * 5000, "[" * 100_000 + "]" * 100_000])
async def test_ff17_ff18_invalid_destination_number_fails_read(token: str) -> None:
    server = ScriptedInfrahub()
    node = f'{{"id":"d-1","__typename":"LabDevice","extra":{{"value":{{"x":{token}}}}}}}'
    body = f'{{"data":{{"LabDevice":{{"count":1,"edges":[{{"node":{node}}}]}}}}}}'
    server.enqueue(*[text(body)] * 4)
    with pytest.raises((DestinationReadError, UnserializablePayloadValueError)) as caught:
        async with lab_reader(server, attempts=1) as reader:
            [item async for item in reader.read("LabDevice", FieldSelection(("extra",)))]
    assert "LabDevice" in caught.value.checked


CANONICAL = [
    "1",
    "1.0",
    "-0.0",
    "0.0",
    "1e-07",
    "1e+16",
    "9007199254740993",
    "9223372036854775808",
    "18446744073709551616",
]
CANONICAL += ["-9223372036854775809", "1" + "0" * 400, "-" + "9" * 640, "[" * 63 + "]" * 63]
NON_CANONICAL = ["1E2", "1e2", "100.00", "1.50", "0.0000001", "1e-7", "1e16", "-0", "1.0e0", " 1", "10e-1"]
MALFORMED = ["+1", "01", ".5", "1.", "0x1", "1_000", "1e", "--1", "0b1", "\u0661"]


@pytest.mark.rules("A14", "A69", "P102", "G1")
async def test_ff18_canonical_numbers_round_trip(lab: Pipeline) -> None:
    lab.add("LabSite", name="dc1")
    rows = devices()
    loaded = write_config(lab.folder, rows, [SITES, DEVICES])
    lines = [f'{{"id":{n},"name":"d{n}","site":"dc1","settings":{{"x":{text}}}}}' for n, text in enumerate(CANONICAL)]
    (lab.folder / "rows" / "devices.jsonl").write_text("\n".join(lines) + "\n")
    run = await lab.plan_loaded(loaded)
    stored = (run.run_dir / "plan" / "operations.jsonl").read_bytes()
    assert all(f'"settings":{{"x":{number}}}'.encode() in stored for number in CANONICAL)
    assert (await lab.apply(run)).exit_code is ExitCode.DONE
    for number, expected in enumerate(CANONICAL):
        assert json.dumps(lab.values("LabDevice", name=f"d{number}")["settings"]["x"]) == expected
    second_run = await lab.plan_loaded(loaded)
    assert (second_run.counts["none"], second_run.manifest.operations_count) == (len(CANONICAL) + 1, 0)


@pytest.mark.rules("G11", "P101")
@pytest.mark.parametrize(
    "value", ["9" * 5000, "[" * 100_000 + "]" * 100_000, "1e400", "NaN"], ids=lambda text: text[:8]
)
async def test_ff18_invalid_number_in_manifest_is_rejected(lab: Pipeline, value: str) -> None:
    manifest = f'{{"format_version":3,"operations_count":{value}}}'.encode()
    outcome = await lab.apply_lines(device_line(), manifest)
    assert outcome.exit_code is ExitCode.REFUSED
    assert any("manifest" in finding.checked for finding in outcome.findings)
    assert lab.mutations() == []


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    "row",
    ['{"id":1,"x":%s}' % ("9" * 5000), "[" * 100_000 + "]" * 100_000, '{"x":' * 100_000],
    ids=lambda text: text[:8],
)
async def test_ff18_unparsable_source_line_is_reported_by_number(lab: Pipeline, row: str) -> None:
    loaded = write_config(lab.folder, devices({}), [SITES, DEVICES])
    file = lab.folder / "rows" / "devices.jsonl"
    file.write_text(file.read_text() + row + "\n")
    with pytest.raises(SourceUnreadableError, match=r"devices\.jsonl line 2") as caught:
        await lab.plan_loaded(loaded)
    assert caught.value.exit_code is ExitCode.REFUSED
    assert len(str(caught.value)) < 500
    assert lab.saved_plans() == []
