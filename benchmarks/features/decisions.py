"""Features in which a person decides: reverts, deletes, keeps and freezes."""

from functools import cached_property
from unittest.mock import patch

from benchmarks.features.group import Group, feature
from benchmarks.features.installation import Output
from benchmarks.features.model import Cost, expect, expect_at_least, expect_text
from benchmarks.features.sources import DEVICE
from benchmarks.features.syncs import time_device_edit, time_unchanged_pass

_REVERT_ROUTE = "/api/v1/bindings/{binding_id}/runs/{run_id}/revert"


class Reverts(Group):
    """A run that edits a port of each device, and its reverts."""

    @feature("sync: an edit on each device", is_published=True)
    def edit(self) -> Cost:
        ports = self.sources.list_first_ports()
        self._descriptions = [port["description"] for port in ports]
        for port in ports:
            port["description"] = "Recabled"
        self.sources.write()
        output = self.installation.sync()
        run = output.json["run"]
        expect("the number of updates", run["updated"], len(ports))
        self._run_id = run["run_id"]
        return output.cost

    @feature("revert --only: one device", is_published=True)
    def revert_part(self) -> Cost:
        output = self.installation.run(f"revert {self._run_id} --only {DEVICE} --output json")
        expect("the number of operations", output.json["operations_count"], 1)
        return output.cost

    @feature("API: revert")
    def api_revert(self) -> Cost:
        output = self.server.send_once("POST", _REVERT_ROUTE.format(binding_id=1, run_id=self._run_id))
        expect("the number of operations", output.json["result"]["plan"]["operations_count"], len(self._descriptions))
        return output.cost

    @feature("API: revert one device")
    def api_revert_part(self) -> Cost:
        self.server.require_parameter("POST", _REVERT_ROUTE, "only")
        path = _REVERT_ROUTE.format(binding_id=1, run_id=self._run_id)
        output = self.server.send_once("POST", f"{path}?only={DEVICE}")
        expect("the number of operations", output.json["result"]["plan"]["operations_count"], 1)
        return output.cost

    @feature("revert", is_published=True)
    def revert(self) -> Cost:
        output = self.installation.run(f"revert {self._run_id} --output json")
        self._plan = output.json
        expect("the number of operations", self._plan["operations_count"], len(self._descriptions))
        return output.cost

    @feature("apply: the revert")
    def apply(self) -> Cost:
        run, checksum = self._plan["run"], self._plan["plan_checksum"]
        output = self.installation.run(f"apply {run} --expected-checksum {checksum} --output json")
        expect("the number of updates", output.json["updated"], len(self._descriptions))

        # Otherwise the next pass would ask whether to repeat the edits.
        for port, description in zip(self.sources.list_first_ports(), self._descriptions, strict=True):
            port["description"] = description
        self.sources.write()
        status = self.installation.run("status netbox --output json").json
        if status["state"] == "paused":  # In a baseline up to 1.0.0rc4, a revert pauses the schedule.
            self.installation.run("syncs unpause netbox")
        self.installation.sync()
        return output.cost


class Deletes(Group):
    """An approver keeps one switch, and then approves the delete of a switch in each site."""

    @cached_property
    def _approver_token(self) -> str:
        return self.installation.run("token create grace --role approver").text.strip()

    @property
    def _kept_switch(self) -> str:
        return f"s000-sw{self.sources.shape.devices - 1:02}"

    @property
    def _retired_switches(self) -> list[str]:
        # Devices are cabled in pairs, so these have no cable to the kept switch.
        shape = self.sources.shape
        return [f"s{site:03}-sw{shape.devices - 3:02}" for site in range(shape.sites)]

    @feature("sync: request the delete of a switch", is_published=True)
    def request_one(self) -> Cost:
        return self._request_deletes([self._kept_switch])

    @feature("sync: one edit while that waits")
    def edit_while_waiting(self) -> Cost:
        return time_device_edit(self.installation)

    @feature("sync: the pass after it")
    def pass_while_waiting(self) -> Cost:
        output = self.installation.sync()
        request = output.json["held_run"]
        expect("the status of the request", request["status"], "waiting")
        self._request_id = request["run_id"]
        return output.cost

    @feature("page: the review of the request")
    def review_page(self) -> Cost:
        output = self.server.send_once("GET", f"/bindings/1/runs/{self._request_id}/review")
        expect_text(output.text, self._kept_switch)
        return output.cost

    @feature("reject: keep the switch", is_published=True)
    def keep(self) -> Cost:
        output = self._decide("reject")
        run = self.installation.run(f"runs show {self._request_id} --output json").json
        expect("the status of the request", run["status"], "rejected")
        return output.cost

    @feature("sync: the pass after the keep")
    def pass_after_keep(self) -> Cost:
        output = self.installation.sync()
        expect("the new request", output.json["held_run"], None)
        expect("that the switch exists", self.installation.find_device(self._kept_switch) is not None, True)
        return output.cost

    @feature("sync: request the delete of a switch in each site", is_published=True)
    def request_many(self) -> Cost:
        return self._request_deletes(self._retired_switches)

    @feature("approve: delete them", is_published=True)
    def approve(self) -> Cost:
        output = self._decide("approve")
        self._deleted = output.json["deleted"]
        switches_and_ports = len(self._retired_switches) * (1 + self.sources.shape.ports)
        expect_at_least("deleted objects", self._deleted, switches_and_ports)
        expect("the last retired switch", self.installation.find_device(self._retired_switches[-1]), None)
        return output.cost

    @feature("sync: the pass after the deletes")
    def pass_after_deletes(self) -> Cost:
        return time_unchanged_pass(self.installation)

    @feature("revert: the deletes")
    def revert(self) -> Cost:
        output = self.installation.run(f"revert {self._request_id} --output json")
        expect("the number of creates", output.json["counts"]["create"], self._deleted)
        return output.cost

    def _request_deletes(self, switches: list[str]) -> Cost:
        self.sources.remove_devices(switches)
        output = self.installation.sync()
        request = output.json["held_run"]
        expect("the status of the request", request["status"], "waiting")
        expect_at_least("requested deletes", request["planned"], len(switches))
        self._request_id = request["run_id"]
        return output.cost

    def _decide(self, command: str) -> Output:
        with patch.dict(self.installation.environment, APPLY_LEDGER_APPROVER_TOKEN=self._approver_token):
            return self.installation.run(f"{command} {self._request_id} --reason Checked --output json")


class Freezes(Group):
    """A change freeze."""

    @feature("freeze")
    def freeze(self) -> Cost:
        output = self.installation.run("freeze --reason Holidays")
        expect("the number of freezes", self._count_freezes(), 1)
        return output.cost

    @feature("unfreeze")
    def unfreeze(self) -> Cost:
        output = self.installation.run("unfreeze --reason Over")
        expect("the number of freezes", self._count_freezes(), 0)
        return output.cost

    def _count_freezes(self) -> int:
        status = self.installation.run("status netbox --output json").json
        return 0 if status["freeze"] is None else 1
