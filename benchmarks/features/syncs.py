"""Features that bring sources into Infrahub: the first load, passes, and further sources."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import cached_property

from benchmarks.destination import fetch_row_count
from benchmarks.features.group import Group, feature
from benchmarks.features.installation import Installation
from benchmarks.features.model import Cost, expect, expect_at_least, expect_text
from benchmarks.features.sources import DEVICE
from benchmarks.worker import Worker, start_worker

_SMALL_RUNS = 10


def time_unchanged_pass(installation: Installation, source: str = "netbox", options: str = "") -> Cost:
    """Time a pass that must find nothing to do."""
    output = installation.sync(source, options)
    expect("the outcome", output.json["outcome"], "unchanged")
    return output.cost


def time_device_edit(installation: Installation) -> Cost:
    """Edit one device, and time the pass that writes it."""
    description = installation.sources.edit_first_row("devices")
    return _time_one_write(installation, "DcimDevice", "description", description)


def _time_one_write(installation: Installation, kind: str, field: str, value: str, source: str = "netbox") -> Cost:
    """Time a pass that must give one object a value, and write nothing else."""
    output = installation.sync(source)
    expect("the number of writes", output.json["run"]["applied"], 1)
    _expect_one_object(installation, kind, field, value)
    return output.cost


def _expect_one_object(installation: Installation, kind: str, field: str, value: str) -> None:
    answer = installation.query_sandbox(f'{{ {kind}({field}__value: "{value}") {{ count }} }}')
    expect(f"the number of objects with the {field} {value!r}", answer[kind]["count"], 1)


class Load(Group):
    """A new ledger, and a plan that creates every object."""

    @feature("migrate: a new ledger", is_published=True)
    def migrate(self) -> Cost:
        output = self.installation.run("migrate")
        expect("the runs of a new ledger", self.installation.run("runs --output json").json, [])
        return output.cost

    @feature("plan", is_published=True)
    def plan(self) -> Cost:
        output = self.installation.run("plan --config-file netbox.yml --output json")
        plan = output.json
        expect("the number of creates", plan["counts"]["create"], self.sources.first_count)
        self.installation.first_run = plan["run_id"]
        self._checksum = plan["plan_checksum"]
        return output.cost

    @feature("apply", is_published=True)
    def apply(self) -> Cost:
        run_id = self.installation.first_run
        output = self.installation.run(f"apply {run_id} --expected-checksum {self._checksum} --output json")
        expect("the number of created objects", output.json["created"], self.sources.first_count)
        return output.cost

    @feature("sync: the first pass after it", is_published=True)
    def sync(self) -> Cost:
        cost = time_unchanged_pass(self.installation)
        return replace(cost, disk_mib=self.installation.measure_disk_mib())


class Schedules(Group):
    """The passes of a worker. Their memory is that of the worker and its descendants at rest."""

    @cached_property
    def _worker(self) -> Worker:
        installation = self.installation
        started = start_worker(installation.executable, installation.folder, installation.environment, "netbox")
        worker = self.processes.enter_context(started)
        worker.time_pass()  # The first pass starts the process from which the others are forked.
        return worker

    @feature("syncs trigger: an idle pass", is_published=True)
    def idle_pass(self) -> Cost:
        cost = self._time_pass()
        status = self.installation.run("status netbox --output json").json
        expect("the state", status["state"], "in_sync")
        expect("the runs of the pass", status["last_pass_runs"], [])
        return cost

    @feature("syncs trigger: one edit", is_published=True)
    def edit(self) -> Cost:
        description = self.sources.edit_first_row("devices")
        cost = self._time_pass()
        _expect_one_object(self.installation, "DcimDevice", "description", description)
        return cost

    def _time_pass(self) -> Cost:
        worker = self._worker
        rows_before, started = fetch_row_count(self.installation.url), time.perf_counter()
        cpu_seconds = worker.time_pass()
        seconds = time.perf_counter() - started
        rows = fetch_row_count(self.installation.url) - rows_before
        return Cost(seconds, cpu_seconds, worker.measure_memory(), rows)


class Passes(Group):
    """Everyday passes on the command line."""

    @feature("sync: an idle pass", is_published=True)
    def idle_pass(self) -> Cost:
        self.installation.bring_to_rest()
        output = self.installation.sync()
        expect("the shortcut", output.json["shortcut"], True)
        return output.cost

    @feature("sync: one edited port", is_published=True)
    def edit_port(self) -> Cost:
        self.installation.bring_to_rest()
        description = self.sources.edit_first_row("ports")
        return _time_one_write(self.installation, "InterfacePhysical", "description", description)

    @feature("sync: one new address", is_published=True)
    def add_address(self) -> Cost:
        self.installation.bring_to_rest()
        dns_name = self.sources.add_address()
        return _time_one_write(self.installation, "IpamIPAddress", "fqdn", dns_name)

    @feature("sync: one edited device")
    def edit_device(self) -> Cost:
        self.installation.bring_to_rest()
        return time_device_edit(self.installation)

    @feature("sync: the pass after it")
    def next_pass(self) -> Cost:
        return time_unchanged_pass(self.installation)

    @feature("sync --full-extract", is_published=True)
    def full_read(self) -> Cost:
        return time_unchanged_pass(self.installation, options="--full-extract")

    @feature("drift: one manual edit", is_published=True)
    def drift(self) -> Cost:
        with self._edit_by_hand():
            output = self.installation.run("drift --output json")
        expect("the number of drifted fields", len(output.json), 1)
        return output.cost

    @feature("sync: one manual edit")
    def manual_edit(self) -> Cost:
        with self._edit_by_hand():
            output = self.installation.sync()
        # Each version follows its own default, which is to hold the update or to apply it.
        expect("the number of planned writes", output.json["run"]["planned"], 1)
        self.installation.sync()  # This ends the request, which the next group does not expect.
        return output.cost

    @contextmanager
    def _edit_by_hand(self) -> Iterator[None]:
        self._set_description("Typed in Infrahub")
        try:
            yield
        finally:
            self._set_description(self.sources.rows["netbox"]["devices"][0]["description"])

    def _set_description(self, text: str) -> None:
        device = self.installation.find_device(DEVICE)
        assert device is not None
        data = f'{{id: "{device["id"]}", description: {{value: "{text}"}}}}'
        self.installation.query_sandbox(f"mutation {{ DcimDeviceUpdate(data: {data}) {{ ok }} }}")


class SmallSource(Group):
    """A source of 100 tags, whose cost should not depend on the size of the network beside it."""

    @feature("sync: its first pass", is_published=True)
    def first_pass(self) -> Cost:
        output = self.installation.sync("projects")
        expect("the number of creates", output.json["run"]["created"], len(self.sources.rows["projects"]["tags"]))
        return output.cost

    @feature("sync: one edit", is_published=True)
    def edit(self) -> Cost:
        self.installation.bring_to_rest("projects")
        description = self.sources.edit_first_row("tags", "projects")
        return _time_one_write(self.installation, "BuiltinTag", "description", description, "projects")


class FurtherSources(Group):
    """Two sources that add fields. One disagrees with the first source about a port of each device."""

    @feature("sync: the first pass of assets")
    def assets(self) -> Cost:
        output = self.installation.sync("assets")
        expect("the number of updates", output.json["run"]["updated"], len(self.sources.rows["assets"]["register"]))
        return output.cost

    @feature("sync: the first pass of discovery")
    def discovery(self) -> Cost:
        for port in self.sources.list_first_ports("discovery"):
            port["mtu"] = 1234
        self.sources.write("discovery")
        output = self.installation.sync("discovery")
        with_address = [port for port in self.sources.rows["discovery"]["ports"] if port["mac"]]
        expect("the number of updates", output.json["run"]["updated"], len(with_address))
        return output.cost

    @feature("sync: the next pass of netbox")
    def next_pass(self) -> Cost:
        output = self.installation.sync()
        expect("the number of planned writes", output.json["plan"]["operations_count"], 0)
        return output.cost

    @feature("conflicts")
    def conflicts(self) -> Cost:
        output = self.installation.run("conflicts --all --output json")
        expect("the number of conflicts", len(output.json), len(self.sources.list_first_ports()))
        return output.cost

    @feature("API: conflicts")
    def api_conflicts(self) -> Cost:
        output = self.server.get("/api/v1/bindings/1/conflicts?all=true")
        expect_at_least("conflicts", len(output.json["items"]), self.sources.shape.devices // 2)
        return output.cost

    @feature("page: conflicts")
    def conflicts_page(self) -> Cost:
        output = self.server.get("/conflicts")
        expect_text(output.text, "1234")
        return output.cost

    @feature("resolve")
    def resolve(self) -> Cost:
        port = f"'{DEVICE} / GigabitEthernet1/0/1'"
        choice = "--field mtu --use netbox --reason Measured --yes"
        output = self.installation.run(f"resolve {port} {choice} --output json")
        expect("the number of resolved fields", output.json["count"], 1)
        return output.cost

    @feature("ownership release")
    def release(self) -> Cost:
        output = self.installation.run("ownership release assets --yes --reason Retired --output json")
        expect("the number of objects", output.json["objects"], len(self.sources.rows["assets"]["register"]))
        return output.cost


class Python(Group):
    """The Python API, which differs from the command line by starting only once. The costs are those of one call."""

    @feature("Python: plan and apply a small run")
    def small_runs(self) -> Cost:
        return self._time_calls("small-runs", str(_SMALL_RUNS))

    @feature("Python: blame")
    def blame(self) -> Cost:
        return self._time_calls("blame", DEVICE)

    def _time_calls(self, *arguments: str) -> Cost:
        output = self.installation.run_python(*arguments)
        report = output.json
        expect("the result of each call", report["result"], 1)
        return replace(output.cost, seconds=report["seconds"], cpu_seconds=report["cpu_seconds"], rows=None)
