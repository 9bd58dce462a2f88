"""Damaged documents give a plan or a list of errors, never a traceback or a password."""

import json
from collections.abc import AsyncIterator, Iterator
from copy import deepcopy
from pathlib import Path
from random import Random
from typing import Any

import pytest
import yaml
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from ledger.infrahub.reader import InfrahubReader
from ledger.plan import read_saved_plan
from producers.documents.model import DocumentRefusedError
from producers.documents.parser import OPERATION_KEYS, parse_document
from producers.documents.planning import make_document_plan
from producers.documents.reader import DocumentFile
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.document_syntax import SCHEMA, SCHEMA_DOCUMENT, operation
from tests.support.plans.planning import build_request
from tests.support.servers.sandbox import RunningSandbox

PORTS = {"kind": "LabPort", "parameters": {"expand_range": True}, "data": [{"name": "e[1-2]"}]}
NESTED = {"name": {"value": "h1"}, "ports": PORTS, "tags": [{"data": {"name": "red"}}], "place": "ams"}
FIRST = operation("upsert", "Place", {"ams": {"@type": "LabSite", "name": "ams"}})
OPERATIONS = [
    operation("create", "Tag", {"blue": {"name": "blue"}}),
    operation("upsert", "Host", {"h": {"name": "h1", "mtu": 9000, "extra": {"a": [1]}, "tags": {"red": True}}}),
    operation("upsert", "Host", {"g": {"name": "h3", "place": "#ams", "ports": []}}, matchOn=["place"]),
    operation("reconcile", "Host", {"f": {"name": "h2", "note": None}}, scope={"place": "#ams"}, matchOn=["name"]),
    operation("reconcile", "Port", {"e": {"name": "e2", "host": {"hfid": "h1"}}}, matchOn="*"),
    operation("reconcile", "Place", {}, scope={"@type": "LabRoom", "floor": 1}),
    operation("upsert", "Cable", {"c": {"color": "red", "ends": [["h1", "e1"]]}}),
    operation("update", "Place", {"name": "fra"}, id="#ams"),
    operation("update", "Port", {"host": "h2"}, id=["h1", "e1"]),
    operation("destroy", "Host", {"name": "h1"}),
    operation("destroy", "Tag", {"id": "red"}),
    {"apiVersion": "infrahub.app/v1", "kind": "Object", "spec": {"kind": "LabHost", "data": [NESTED]}},
]
VALUES: list[Any] = [
    *(None, True, 0, 1.5, 2**70, float("nan"), [], {}, [[]], [None], {"password": "hunter2"}),
    *("", "#", "#h", "#e", "*", "NULL", "\0", "\ud800", "x" * 5000, "18a2b3c4-0000-4000-8000-00000000000a"),
    *OPERATION_KEYS,
    *SCHEMA.kinds,
]
FRAGMENTS = [b"", b"\n", b"\t", b"\xff", b"\0", b'"', b"[", b"}", b"&a ", b"*a", b"<<: ", b"? ", b"!", b"\n---\n"]


def list_slots(value: Any) -> Iterator[tuple[Any, Any]]:
    """Yield the container and the key of each nested value."""
    for key in value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ():
        yield value, key
        yield from list_slots(value[key])


def build_file(random: Random) -> DocumentFile:
    operations = deepcopy([FIRST, *random.sample(OPERATIONS, random.randint(1, 4))])
    donors = list(list_slots(OPERATIONS))
    for _ in range(random.choice([1, 1, 2])):
        (container, key), (donor, donor_key) = random.choice(list(list_slots(operations))), random.choice(donors)
        match random.randrange(4):
            case 0:
                del container[key]
            case 1 if isinstance(container, dict):
                container[str(donor_key)] = deepcopy(donor[donor_key])
            case 2 if similar := [other[name] for other, name in donors if name == key]:
                container[key] = deepcopy(random.choice(similar))
            case _:
                container[key] = deepcopy(random.choice(VALUES))
    content = (yaml.safe_dump(operations) if random.random() < 0.4 else "\n".join(map(json.dumps, operations))).encode()
    if random.random() < 0.2:
        start = random.randint(0, len(content))
        content = content[:start] + random.choice(FRAGMENTS) + content[start + random.randrange(3) :]
    return DocumentFile("doc", content)


@pytest.fixture
async def destination(tmp_path: Path) -> AsyncIterator[InfrahubReader]:
    with RunningSandbox(SCHEMA_DOCUMENT, token="documents-token", seed="documents") as sandbox:
        lab = Pipeline(tmp_path, sandbox, "main")
        site, tag = lab.add("LabSite", name="ams"), lab.add("LabTag", name="red")
        lab.add("LabPort", name="e1", host=lab.add("LabHost", name="h1", place=site, tags=[tag], password="hunter2"))
        lab.add("LabHost", name="h2", place=lab.add("LabRoom", name="lab", floor=1))
        async with lab.open_reader() as reader:
            yield reader


@pytest.mark.slow
@settings(max_examples=60, deadline=None, derandomize=True, suppress_health_check=list(HealthCheck))
@given(file=st.randoms(use_true_random=True).map(build_file))
async def test_damaged_document_gives_a_plan_or_errors(
    destination: InfrahubReader, tmp_path: Path, file: DocumentFile
) -> None:
    try:
        document = parse_document([file], SCHEMA)
        run = await make_document_plan(document, build_request(destination, tmp_path / "runs", prune=True), name="doc")
    except DocumentRefusedError as exc:
        output = str(exc)
    else:
        read_saved_plan(run.run_dir)
        output = " ".join(run.warnings)
    assert "hunter2" not in output
