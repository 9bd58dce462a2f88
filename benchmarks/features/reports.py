"""Commands that leave Infrahub alone: set-up, reports and audits."""

from benchmarks.features.group import Group, feature
from benchmarks.features.model import Cost, expect, expect_at_least, expect_text
from benchmarks.features.sources import DEVICE


class Setup(Group):
    """The first commands of a new user."""

    @feature("--help")
    def help(self) -> Cost:
        output = self.installation.run("--help")
        expect_text(output.text, "sync")
        return output.cost

    @feature("init", is_published=True)
    def init(self) -> Cost:
        output = self.installation.run("init netbox --name other --no-extension --create --config-file other.yml")
        mapping = self.installation.folder / "other.yml"
        expect_text(mapping.read_text(), "DcimDevice")
        mapping.unlink()  # Otherwise the folder would have one more sync.
        return output.cost

    @feature("doctor", is_published=True)
    def doctor(self) -> Cost:
        output = self.installation.run("doctor --config-file netbox.yml --output json")
        expect_text(output.text, self.installation.url)
        return output.cost


class Reports(Group):
    """Questions to the ledger. The first load gives the least that each must find."""

    @feature("status", is_published=True)
    def status(self) -> Cost:
        return self._time_search("status", "netbox")

    @feature("runs")
    def runs(self) -> Cost:
        output = self.installation.run("runs --output json")
        expect_at_least("runs", len(output.json), 1)
        return output.cost

    @feature("runs show")
    def show_run(self) -> Cost:
        output = self.installation.run(f"runs show {self.installation.first_run} --output json")
        expect("the number of created objects", output.json["created"], self.sources.first_count)
        return output.cost

    @feature("show", is_published=True)
    def show(self) -> Cost:
        return self._time_search(f"show {self.installation.first_run}", "InterfacePhysical")

    @feature("show --output json")
    def show_json(self) -> Cost:
        output = self.installation.run(f"show {self.installation.first_run} --output json")
        expect("the number of resources", len(output.json["resources"]), self.sources.first_count)
        return output.cost

    @feature("blame", is_published=True)
    def blame(self) -> Cost:
        return self._time_search(f"blame {DEVICE}", "leaf")

    @feature("history: one device", is_published=True)
    def history(self) -> Cost:
        return self._time_search(f"history {DEVICE}", "leaf")

    @feature("history: a period, as CSV", is_published=True)
    def period(self) -> Cost:
        return self._time_listing(f"history {self._read_period_of_load()} --output csv")

    @feature("history: the audit report")
    def audit_report(self) -> Cost:
        return self._time_search("history --output html", self.installation.first_run)

    @feature("replay")
    def replay(self) -> Cost:
        return self._time_listing("replay --output ndjson")

    @feature("replay --state", is_published=True)
    def state(self) -> Cost:
        output = self.installation.run("replay --state --output ndjson")
        expect_at_least("objects", output.count_records(), self.sources.count_objects())
        return output.cost

    @feature("replay --diff", is_published=True)
    def state_diff(self) -> Cost:
        run = self.installation.run(f"runs show {self.installation.first_run} --output json").json
        return self._time_listing(f"replay --diff {run['started_position']} {run['ended_position']} --output ndjson")

    @feature("snapshot")
    def snapshot(self) -> Cost:
        output = self.installation.run("snapshot")
        expect_at_least("objects", output.text.count("\n"), self.sources.count_objects())
        return output.cost

    def _read_period_of_load(self) -> str:
        run = self.installation.run(f"runs show {self.installation.first_run} --output json").json
        return f"--from {run['started_at']} --to {run['ended_at']}"

    def _time_search(self, command: str, text: str) -> Cost:
        output = self.installation.run(command)
        expect_text(output.text, text)
        return output.cost

    def _time_listing(self, command: str) -> Cost:
        output = self.installation.run(command)
        expect_at_least("records", output.count_records(), self.sources.first_count)
        return output.cost


class Audit(Group):
    """Commands that read the whole log."""

    @feature("verify --log-only", is_published=True)
    def verify_log(self) -> Cost:
        return self._time_verify("--log-only")

    @feature("verify", is_published=True)
    def verify(self) -> Cost:
        return self._time_verify("")

    @feature("checkpoint publish", is_published=True)
    def checkpoint(self) -> Cost:
        self.installation.run("checkpoint key new auditor")
        output = self.installation.run("checkpoint publish --to checkpoints --output json")
        (checkpoint,) = output.json
        expect_at_least("signed events", checkpoint["position"], self.sources.first_count)
        return output.cost

    @feature("export", is_published=True)
    def export(self) -> Cost:
        output = self.installation.run("export exported --output json")
        (export,) = output.json
        expect_at_least("signed events", export["signed_position"], self.sources.first_count)
        return output.cost

    @feature("verify --export", is_published=True)
    def verify_export(self) -> Cost:
        return self._time_verify("--export exported")

    @feature("rebuild", is_published=True)
    def rebuild(self) -> Cost:
        output = self.installation.run("rebuild --output json")
        (result,) = output.json
        expect_at_least("events", result["position"], self.sources.first_count)
        expect("the changed tables", result["changed_tables"], [])
        return output.cost

    def _time_verify(self, options: str) -> Cost:
        output = self.installation.run(f"verify {options} --output json")
        (result,) = output.json
        expect_at_least("events", result["head_position"], self.sources.first_count)
        expect("the problems", result["problems"], [])
        return output.cost
