"""A narrow pass takes the changed rows of NetBox and Nautobot from their change logs."""

import pytest
import yaml

from ledger.plan.read import load_plan_artifact
from tests.support.servers.logged_source import LoggedServer
from tests.support.servers.rest_source import serve_rows


def map_fields(**columns):
    return [{"name": name, "mapping": column} for name, column in columns.items()]


# A device takes its rack from the name of its tenant, which no entry maps.
SCHEMA_MAPPING = [
    {"name": "LabSite", "mapping": "dcim.sites", "identifiers": ["name"], "fields": map_fields(name="name")},
    {
        "name": "LabDevice",
        "mapping": "dcim.devices",
        "identifiers": ["name"],
        "fields": [
            *map_fields(name="name", asset_tag="name", note="description", rack="tenant.name"),
            {"name": "site", "mapping": "site", "reference": "LabSite"},
        ],
    },
]


class LoggedSync:
    """Two sites and twelve devices. Only sw0 has a tenant."""

    def __init__(self, network, server):
        self.network, self.server = network, server
        self.sites = server.create("dcim.sites", [{"name": "ams"}, {"name": "ber"}])
        self.tenants = server.create("tenancy.tenants", [{"name": "blue"}, {"name": "red"}])
        rows = [{"name": f"sw{number}", "description": "old", "site": self.sites[0]} for number in range(12)]
        rows[0]["tenant"] = self.tenants[0]
        self.devices = server.create("dcim.devices", rows)
        source = {"name": server.name, "settings": {"url": server.url, "token": server.token}}
        self.path = network.cli.folder / "config.yml"
        document = {"name": "net", "source": source, "destination": {"name": "infrahub"}}
        self.path.write_text(yaml.safe_dump({**document, "schema_mapping": SCHEMA_MAPPING}))

    async def run(self):
        return await self.network.app.sync(self.path, self.network.options)

    def edit_device(self, number, **columns):
        self.server.update("dcim.devices", {"id": self.devices[number], **columns})


@pytest.fixture(params=["netbox", "nautobot"])
async def sync(request, network):
    server = LoggedServer(request.param)
    with serve_rows(server):
        logged = LoggedSync(network, server)
        for _ in range(2):
            await logged.run()
        yield logged


async def test_logged_edit_fetches_one_row_and_names_its_author(sync, network):
    sync.server.user = "ada"
    sync.edit_device(3, description="new")

    result = await sync.run()

    assert network.is_narrow(result)
    assert network.read("sw3") == "new"
    assert result.plan.source_read_detail == "incremental (1 of 14 rows fetched)"
    [change] = load_plan_artifact(result.plan.run_dir).content.changes
    assert [edit.user for edit in change.line.source_edits] == ["ada"]


async def test_changed_link_is_planned_with_all_others(sync, network):
    sync.edit_device(3, site=sync.sites[1])

    result = await sync.run()

    assert not network.is_narrow(result)
    assert result.plan.counts["update"] == 1


async def test_edit_of_an_embedded_object_reaches_the_rows_that_have_embedded_it_since(sync, network):
    sync.edit_device(3, tenant=sync.tenants[1])
    await sync.run()
    sync.server.update("tenancy.tenants", {"id": sync.tenants[1], "name": "green"})

    result = await sync.run()

    assert network.is_narrow(result)
    assert network.read("sw3", "rack") == "green"


async def test_edit_of_an_unrelated_object_needs_no_plan(sync):
    sync.server.update("tenancy.tenants", {"id": sync.tenants[1], "name": "green"})

    assert (await sync.run()).shortcut


async def test_row_that_replaces_another_is_planned_with_all_others(sync):
    sync.server.delete("dcim.devices", {"id": sync.devices[3]})
    sync.server.create("dcim.devices", [{"name": "core1", "description": "old", "site": sync.sites[0]}])

    result = await sync.run()

    assert result.plan.counts["create"] == 1
    assert result.held_run is not None


async def test_whole_plan_after_narrow_ones_has_their_rows(sync, network):
    sync.edit_device(3, description="new")
    await sync.run()
    sync.server.create("dcim.sites", [{"name": "cph"}])

    result = await sync.run()

    assert result.plan.source_read == "incremental"
    assert result.plan.counts["update"] == 0
    assert network.read("sw3") == "new"
