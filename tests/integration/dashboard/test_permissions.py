"""The permissions of each role on each page."""

from __future__ import annotations

import html
import itertools
import re

import pytest

from ledger.app.tokens import Role
from ledger.web.dashboard.permissions import PAGE_PERMISSIONS, PUBLIC_PAGES
from ledger.web.permissions import Endpoint
from tests.support.web.api import Served
from tests.support.web.page_examples import EXAMPLES, list_page_endpoints
from tests.support.web.visitors import visitor

pytestmark = pytest.mark.integration

RUN = "/bindings/{binding_id}/runs/{run_id}"
TABLE: dict[Endpoint, str] = {
    ("GET", "/"): "reader auditor operator approver",
    ("GET", "/bindings/{binding_id}"): "reader auditor operator approver",
    ("GET", "/runs"): "reader auditor operator approver",
    ("GET", RUN): "reader auditor operator approver",
    ("GET", f"{RUN}/operations"): "reader auditor operator approver",
    ("GET", f"{RUN}/operations/{{ordinal}}"): "reader auditor operator approver",
    ("GET", "/objects"): "reader auditor operator approver",
    ("GET", "/inbox"): "reader auditor operator approver",
    ("GET", "/refused"): "reader auditor operator approver",
    ("GET", "/verification"): "reader auditor operator approver",
    ("GET", "/conflicts"): "reader auditor operator approver",
    ("GET", "/workers"): "reader auditor operator approver",
    ("POST", "/logout"): "reader auditor operator approver",
    ("GET", "/bindings/{binding_id}/objects/{object_key}"): "auditor operator approver",
    ("GET", "/bindings/{binding_id}/events"): "auditor operator approver",
    ("GET", "/bindings/{binding_id}/events/{position}"): "auditor operator approver",
    ("GET", "/plans"): "reader auditor operator approver",
    ("GET", "/plans/{source}/{run_id}"): "reader auditor operator approver",
    ("GET", f"{RUN}/review"): "reader auditor operator approver",
    ("POST", f"{RUN}/review"): "approver",
    ("POST", f"{RUN}/revert"): "operator",
    ("POST", "/syncs/{name}"): "operator",
    ("POST", "/commit"): "operator",
    ("GET", f"{RUN}/resume"): "operator",
    ("POST", f"{RUN}/resume"): "operator",
    ("GET", f"{RUN}/stop"): "operator",
    ("POST", f"{RUN}/stop"): "operator",
}
"""An independent copy of the permissions, so that granting one by mistake fails a test."""

_FORBIDDEN = "ForbiddenError"


def _example(address: Endpoint) -> str:
    if address[1] in EXAMPLES:
        return EXAMPLES[address[1]][0][1]
    return address[1].format(binding_id=1, run_id="run-create", source="netbox", name="netbox")


def test_permissions_cover_exactly_the_pages() -> None:
    addresses = {address for address in list_page_endpoints() if address[1] not in PUBLIC_PAGES}
    assert addresses == set(TABLE)
    assert {address: set(roles) for address, roles in PAGE_PERMISSIONS.items()} == {
        address: {Role(role) for role in roles.split()} for address, roles in TABLE.items()
    }


async def test_each_role_on_each_page(site: Served) -> None:
    for role in sorted(set(Role) - {Role.TRIGGER}):
        async with visitor(site, role) as user:
            # A form without its key passes the permission check but has no effect.
            for address in sorted(TABLE, key=lambda row: row[0]):
                response = await user.client.request(address[0], _example(address))
                permitted = role.value in TABLE[address].split()
                assert (_FORBIDDEN not in response.text) == permitted, (role, address)
                assert response.status_code != 404, address
                if not permitted:
                    assert response.status_code == 403
                    assert f"<strong>{role.value}</strong>" in response.text, "the page names the current role"


async def test_pages_require_session(site: Served) -> None:
    async with visitor(site, None) as anonymous:
        for address, headers in itertools.product(
            TABLE, ({}, {"Authorization": f"Bearer {site.tokens[Role.OPERATOR]}"}, {"Cookie": "apply-ledger=x"})
        ):
            response = await anonymous.client.request(address[0], _example(address), headers=headers)
            assert (response.status_code, response.text) == (303, ""), (address, headers)


async def test_unavailable_commands_are_hidden(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        assert "Plan a revert" not in (await user.get("/bindings/1/runs/run-create")).text
    async with visitor(site, Role.OPERATOR) as user:
        assert "Plan a revert" not in (await user.get("/bindings/1/runs/run-create")).text, "the server is read-only"


async def test_reader_cannot_see_destination_messages(site: Served) -> None:
    for role, sees in ((Role.READER, False), (Role.AUDITOR, True), (Role.OPERATOR, True)):
        async with visitor(site, role) as user:
            for path in ("/bindings/1/runs/run-doubt", "/bindings/1/runs/run-hostile/operations/5"):
                text = (await user.get(path)).text
                assert "ReadTimeout" in text or "unknown" in text
                assert ("/bindings/1/events/" in text) == sees, (role, path)
            hostile = (await user.get("/bindings/1/runs/run-hostile")).text
            assert ("<dt>Next</dt>" in hostile) == sees
            assert ("Only auditors and operators may see" in hostile) != sees


@pytest.mark.parametrize("role", [Role.READER, Role.AUDITOR])
async def test_no_link_leads_to_forbidden_page(site: Served, role: Role) -> None:
    actual: dict[str, str] = {}
    async with visitor(site, role) as user:
        for examples in EXAMPLES.values():
            for name, path in examples:
                page = await user.get(path)
                if page.status_code == 200:
                    actual |= {html.unescape(link): name for link in re.findall(r' href="(/[^"#]*)', page.text)}
        assert len(actual) > 50
        refused = {
            (name, link)
            for link, name in actual.items()
            if not link.startswith("/static/") and (await user.get(link)).status_code == 403
        }
    assert refused == set()
