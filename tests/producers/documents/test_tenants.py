"""Tenant isolation."""

import pytest

from ledger.core.errors import ConfigurationError
from tests.support.harness.documents import DocumentLab, reconcile, update, upsert

TENANTS = upsert("Tenant", "red", "blue")


@pytest.fixture(autouse=True)
def isolate_tenants(lab: DocumentLab) -> None:
    lab.tenant = "tenant"


@pytest.mark.rules("S78", "S79", "S80")
@pytest.mark.parametrize("tenant", ["#blue", None])
async def test_reference_cannot_leave_its_tenant(lab: DocumentLab, tenant: str | None) -> None:
    (message,) = await lab.refuse(
        TENANTS, upsert("Site", s={"tenant": tenant}), upsert("Host", a={"tenant": "#red", "site": "#s"})
    )
    assert message.startswith("lab.ndjson:3, operation 3: the field site of the new LabHost (plan reference #a)")
    assert "(plan reference #s), which is outside its tenant" in message


@pytest.mark.rules("S78")
@pytest.mark.slow
async def test_change_at_either_end_is_checked(lab: DocumentLab) -> None:
    hosts = upsert("Host", a={"tenant": "#red", "site": "#s"}, b={"tenant": "#blue"}, shared={"site": "#s"})
    await lab.run(TENANTS, upsert("Site", s={"tenant": "#red"}), hosts)
    for change in (
        update("Site", "s", tenant="blue"),
        update("Host", "a", tenant="blue"),
        update("Site", "s", hosts=["b"]),
    ):
        (message,) = await lab.refuse(change)
        assert "outside its tenant" in message


@pytest.mark.rules("S52", "S81", "S82")
@pytest.mark.slow
async def test_each_tenant_converges_its_own_objects(lab: DocumentLab) -> None:
    red, blue = {"tenant": "#red"}, {"tenant": "#blue"}
    await lab.converge(
        TENANTS,
        upsert("Tag", "shared"),
        upsert("Site", s=red, t=blue),
        reconcile("Host", scope=red, a={"site": "#s", "labels": ["#shared"]}),
        reconcile("Host", scope=blue, b={"site": "#t", "labels": ["#shared"]}),
    )
    await lab.converge(TENANTS, reconcile("Host", "c", scope=red))
    assert (lab.list_names("Host"), lab.get_peers("c", "tenant")) == (["b", "c"], {"red"})


async def test_misspelt_setting_is_an_error(lab: DocumentLab) -> None:
    lab.tenant = "tennant"
    with pytest.raises(ConfigurationError, match="No kind has the tenant relationship"):
        await lab.compile(TENANTS)
