"""The bridge to infrahub-sync's adapters. A stand-in for that package lets this interpreter run them."""

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from pydantic import SecretStr

from ledger.core.errors import ApplyLedgerError
from producers.planner.result import Plan
from producers.planner.sync import make_plan
from producers.sources import bridge
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import build_request, entry, mapped, operations, write_config

STAND_IN = {
    "__init__.py": """
from types import SimpleNamespace

class SyncInstance:
    def __init__(self, **document):
        self.document, self.adapters_path = document, document["adapters_path"]
        self.source = SimpleNamespace(**document["source"])

    def compute_order(self):
        return [entry["name"] for entry in self.document["schema_mapping"]]
""",
    "plugin_loader.py": """
import runpy

class PluginLoadError(Exception):
    pass

class PluginLoader:
    from_env_and_args = classmethod(lambda cls, paths: cls())

    def resolve(self, spec, default_class_candidates=("Adapter",)):
        try:
            return runpy.run_path(spec)["Own" + default_class_candidates[0]]
        except (ImportError, KeyError, FileNotFoundError):
            raise PluginLoadError(spec)
""",
}
ADAPTER = """
import json, os, diffsync

class OwnAdapter(diffsync.Adapter):
    def __init__(self, target, adapter, config, **options):
        super().__init__(**options)
        self.settings = adapter.settings
        print("noise on stdout")
        with open("seen.json", "w") as file:
            json.dump({"environ": dict(os.environ), "config": config.document}, file)

    def load(self):
        for kind in self.top_level:
            for values in self.settings["objects"].get(kind, ()):
                self.add(getattr(self, kind)(**values))
"""
# Only the adapter knows this filter and these columns. It needs no reference either.
TAGS = entry(
    "BuiltinTag",
    "labels",
    ["name"],
    mapped("name", "label"),
    mapped("description", "text"),
    transforms=[{"field": "text", "expression": "{{ label | filter_of_the_adapter }}"}],
)
SITES = entry("LocationSite", "sites", ["name"], *map(mapped, ("name", "status", "facility", "parent", "tags")))
ADDRESSES = entry("IpamIPAddress", "addresses", ["address"], mapped("address"))


async def plan(
    folder: Path,
    destination: FakeDestination,
    *,
    code: str = ADAPTER,
    adapter: str = "./own.py",
    environ: dict[str, str] | None = None,
    options: dict[str, Any] | None = None,
    **settings: Any,
) -> Plan:
    (folder / "infrahub_sync").mkdir(exist_ok=True)
    for name, text in STAND_IN.items():
        (folder / "infrahub_sync" / name).write_text(text)
    (folder / "own.py").write_text(code)
    source = {"name": "own", "adapter": adapter, "settings": {"python": sys.executable, "objects": {}, **settings}}
    infrahub = {"name": "infrahub", "settings": {"url": "http://infrahub.example", "token": "canary-in-the-file"}}
    loaded = write_config(folder, {}, [TAGS, SITES, ADDRESSES], source=source, destination=infrahub)
    request = build_request(destination, folder, **(options or {}))
    environ = {"PATH": os.defpath, **(environ or {})}
    return await make_plan(loaded, request, environ=environ, credentials=[SecretStr("canary-of-production")])


@pytest.mark.slow
async def test_objects_are_planned_and_null_leaves_a_field_alone(tmp_path: Path) -> None:
    destination = FakeDestination()
    region = destination.add("LocationRegion", slug="r", name="R")
    destination.add("BuiltinTag", name="theirs")
    destination.add("LocationSite", name="kept", status="planned", facility="F", parent=region)
    objects = {
        "BuiltinTag": [{"name": "core"}],
        "LocationSite": [
            {"name": "kept", "facility": None, "parent": None},
            {"name": "new", "tags": ["core", "theirs"]},
        ],
        "IpamIPAddress": [{"address": "10.0.0.1"}],
    }
    run = await plan(tmp_path, destination, objects=objects)
    assert (run.counts["create"], run.counts["update"]) == (3, 0)
    (site,) = (operation for operation in operations(run) if operation.kind == "LocationSite")
    assert [len(tags.peers) for tags in site.relationships or ()] == [2]
    assert any("deletes wait for a decision" in warning for warning in run.warnings)


@pytest.mark.rules("G12")
@pytest.mark.slow
async def test_adapter_gets_no_credential_of_the_destination(tmp_path: Path) -> None:
    environ = {
        "INFRAHUB_API_TOKEN": "canary-shört",
        "infrahub_password": "canary",
        "APPLY_LEDGER_DSN": "canary",
        "COPY": "Bearer canary-shört",
        "PRODUCTION": "https://canary-of-production@host",
        "CMDB_TOKEN": "its own",
    }
    await plan(tmp_path, FakeDestination(), environ=environ, token="${CMDB_TOKEN}")
    seen = (tmp_path / "seen.json").read_text()
    assert "canary" not in seen
    assert json.loads(seen)["environ"]["CMDB_TOKEN"] == "its own"
    assert json.loads(seen)["config"]["source"]["settings"] == {"objects": {}, "token": "its own"}
    with pytest.raises(ApplyLedgerError, match="'headers' holds a credential of the destination"):
        await plan(tmp_path, FakeDestination(), environ=environ, headers={"key": "${INFRAHUB_API_TOKEN}"})


@pytest.mark.parametrize(
    ("code", "settings", "message"),
    [
        ("raise OSError('refused s3cret')", {"token": "s3cret"}, "source 'own' failed: OSError: refused ***."),
        ("import vendor_sdk", {}, "No module named 'vendor_sdk'"),
        ("import os; os._exit(9)", {}, "ended with status 9"),
        ("", {"python": "./missing"}, "cannot be run"),
        ("import threading; threading.Event().wait(5)", {"adapter_timeout": "0.1"}, "did not finish within 0.1 s"),
        ("", {"adapter_timeout": "soon"}, "'adapter_timeout' is not a positive number"),
        ("", {"python": None}, "names no interpreter"),
    ],
)
@pytest.mark.slow
async def test_failure_is_one_error(tmp_path: Path, code: str, settings: dict[str, Any], message: str) -> None:
    with pytest.raises(ApplyLedgerError) as caught:
        await plan(tmp_path, FakeDestination(), code=code, **settings)
    assert message in caught.value.message


@pytest.mark.parametrize("adapter", ["./vendor", "vendor.client"])
@pytest.mark.slow
async def test_package_that_cannot_be_imported_is_reported_with_the_cause(tmp_path: Path, adapter: str) -> None:
    (tmp_path / "vendor").mkdir()
    (tmp_path / "vendor/__init__.py").write_text("from . import client")
    (tmp_path / "vendor/client.py").write_text("import vendor_sdk")
    if adapter == "vendor.client":
        (tmp_path / "vendor.py").write_text("raise ValueError('another file')")
    with pytest.raises(ApplyLedgerError, match="No module named 'vendor_sdk'"):
        await plan(tmp_path, FakeDestination(), adapter=adapter)


HANGING = """
import os, threading
with open("pid", "w") as file:
    file.write(str(os.getpid()))
threading.Event().wait()
"""


@pytest.mark.slow
async def test_cancelling_a_plan_ends_an_adapter_that_hangs(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pid")
    task = asyncio.create_task(plan(tmp_path, FakeDestination(), code=HANGING))
    pid = int(await asyncio.to_thread((tmp_path / "pid").read_text))
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


@pytest.mark.slow
def test_adapter_that_hangs_ends_when_nobody_waits_for_it(tmp_path: Path) -> None:
    (tmp_path / "diffsync.py").write_text(HANGING)  # The first module that the runner imports.
    command = [sys.executable, str(Path(bridge.__file__).with_name("runner.py"))]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=tmp_path)
    assert process.stdin is not None
    assert process.stdout is not None
    with process.stdin, process.stdout:  # They also close if apply-ledger is killed.
        process.stdin.write(b'{"config": {}, "models": {}}')
    try:
        assert process.wait(timeout=30) == 1
    finally:
        process.kill()
