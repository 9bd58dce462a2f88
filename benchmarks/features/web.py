"""The reads of the API and of the dashboard. The cheap ones come first, because a server's peak memory never falls."""

from urllib.parse import urlencode

from benchmarks.features.group import Group, feature
from benchmarks.features.model import Cost, expect, expect_at_least, expect_text
from benchmarks.features.server import Server
from benchmarks.features.sources import DEVICE

_API = "/api/v1"
_BINDING = "/bindings/1"


def _find_object_path(server: Server) -> str:
    (device,) = server.fetch_json(f"{_API}/objects?name={DEVICE}&kind=DcimDevice")
    return f"{_BINDING}/objects/{device['key']}"


class Api(Group):
    """The HTTP API."""

    @property
    def _run_path(self) -> str:
        return f"{_API}{_BINDING}/runs/{self.installation.first_run}"

    @feature("API: syncs")
    def syncs(self) -> Cost:
        output = self.server.get(f"{_API}/syncs")
        expect_at_least("syncs", len(output.json), 1)
        return output.cost

    @feature("API: runs")
    def runs(self) -> Cost:
        return self._time_list(f"{_API}/runs")

    @feature("API: the large run")
    def run(self) -> Cost:
        output = self.server.get(self._run_path)
        expect("the number of created objects", output.json["created"], self.sources.first_count)
        return output.cost

    @feature("API: its operations")
    def operations(self) -> Cost:
        return self._time_list(f"{self._run_path}/operations")

    @feature("API: events")
    def events(self) -> Cost:
        return self._time_list(f"{_API}{_BINDING}/events?after={self.sources.first_count}")

    @feature("API: search")
    def search(self) -> Cost:
        output = self.server.get(f"{_API}/objects?name={DEVICE}")
        expect("the first match", output.json[0]["name"], DEVICE)
        return output.cost

    @feature("API: blame")
    def blame(self) -> Cost:
        output = self.server.get(f"{_API}{_find_object_path(self.server)}/blame")
        expect_text(output.text, "leaf")
        return output.cost

    @feature("API: the history of one device")
    def object_history(self) -> Cost:
        output = self.server.get(f"{_API}{_find_object_path(self.server)}/history")
        expect_text(output.text, "leaf")
        return output.cost

    @feature("API: the history of a period")
    def history(self) -> Cost:
        run = self.server.fetch_json(self._run_path)
        period = urlencode({"from": run["started_at"], "to": run["ended_at"]})
        return self._time_list(f"{_API}{_BINDING}/history?{period}")

    @feature("API: the review of the large run")
    def review(self) -> Cost:
        output = self.server.send_once("GET", f"{self._run_path}/review")
        expect("the number of creates", output.json["totals"]["create"], self.sources.first_count)
        return output.cost

    @feature("API: verify")
    def verify(self) -> Cost:
        output = self.server.send_once("POST", f"{_API}{_BINDING}/verify")
        expect_at_least("events", output.json["head_position"], self.sources.first_count)
        expect("the problems", output.json["problems"], [])
        return output.cost

    def _time_list(self, path: str) -> Cost:
        output = self.server.get(path)
        expect_at_least("items", len(output.json["items"]), 1)
        return output.cost


class Pages(Group):
    """The dashboard."""

    @property
    def _run_path(self) -> str:
        return f"{_BINDING}/runs/{self.installation.first_run}"

    @feature("page: overview", is_published=True)
    def overview(self) -> Cost:
        return self._time_page("/", "/syncs/netbox")

    @feature("page: a sync")
    def sync(self) -> Cost:
        return self._time_page("/syncs/netbox", f"{_BINDING}/runs/")

    @feature("page: runs", is_published=True)
    def runs(self) -> Cost:
        return self._time_page("/runs", f"{_BINDING}/runs/")

    @feature("page: the large run", is_published=True)
    def run(self) -> Cost:
        return self._time_page(self._run_path, "InterfacePhysical")

    @feature("page: its operations", is_published=True)
    def operations(self) -> Cost:
        return self._time_page(f"{self._run_path}/operations", f"{self._run_path}/operations/")

    @feature("page: objects", is_published=True)
    def objects(self) -> Cost:
        return self._time_page("/objects", f"{_BINDING}/objects/")

    @feature("page: search", is_published=True)
    def search(self) -> Cost:
        return self._time_page("/search?q=s000-sw0", f"{_BINDING}/objects/")

    @feature("page: a device", is_published=True)
    def device(self) -> Cost:
        return self._time_page(_find_object_path(self.server), "leaf")

    @feature("page: history")
    def history(self) -> Cost:
        return self._time_page("/history", f"{_BINDING}/objects/")

    @feature("page: download the history")
    def download(self) -> Cost:
        output = self.server.send_once("GET", f"{_BINDING}/history/download")
        expect_at_least("records", output.count_records(), self.sources.first_count)
        return output.cost

    @feature("page: the review of the large run", is_published=True)
    def review(self) -> Cost:
        output = self.server.send_once("GET", f"{self._run_path}/review")
        expect_text(output.text, "InterfacePhysical")
        return output.cost

    @feature("page: that review, filtered")
    def filtered_review(self) -> Cost:
        return self._time_page(f"{self._run_path}/review?kind=DcimDevice", DEVICE)

    def _time_page(self, path: str, text: str) -> Cost:
        output = self.server.get(path)
        expect_text(output.text, text)
        return output.cost
