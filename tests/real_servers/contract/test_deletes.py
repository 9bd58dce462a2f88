"""Deletes that reach beyond the permissions of an account, or beyond its branch."""

import secrets
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import Any

import pytest

from tests.real_servers.contract.harness.objects import create_port
from tests.real_servers.contract.harness.recording import open_target
from tests.real_servers.contract.harness.session import Session, peers, values
from tests.support.servers.probe_kinds import sandbox_document
from tests.support.servers.sandbox import RunningSandbox

ALLOW_OTHER = 4
"""Infrahub's code for a permission on all branches but the default one."""


@contextmanager
def sign_in_device_deleter(t: Session) -> Iterator[dict[str, str]]:
    """Yield the headers of a temporary account that may only delete devices."""
    with ExitStack() as stack:

        def create(kind: str, data: dict[str, Any]) -> str:
            node_id = t.write(f"{kind}Create", data).id
            stack.callback(t.write, f"{kind}Delete", {"id": node_id})
            return node_id

        name, password = t.name("deleter"), secrets.token_hex(16)
        rule = values(namespace="Probe", name="Device", action="delete", decision=ALLOW_OTHER)
        permission = create("CoreObjectPermission", rule)
        role = create("CoreAccountRole", {**values(name=name), "permissions": peers(permission)})
        account = create("CoreAccount", values(name=name, password=password))
        create("CoreAccountGroup", {**values(name=name), "roles": peers(role), "members": peers(account)})
        reply = t.send("POST", "/api/auth/login", {"username": name, "password": password}, call="login")
        t.reconnect()  # Drop the login cookies.
        yield {"Authorization": f"Bearer {reply.document['access_token']}"}


def check_cascade_ignores_permissions(t: Session, credential: dict[str, str]) -> None:
    port, device = create_port(t)
    headers = {"content-type": "application/json", **credential}
    assert t.post(f'mutation {{ ProbePortDelete(data: {{id: "{port}"}}) {{ ok }} }}', headers=headers).status == 403
    assert t.post(f'mutation {{ ProbeDeviceDelete(data: {{id: "{device}"}}) {{ ok }} }}', headers=headers).ok
    assert t.read("ProbePort", port, "id").document["data"]["ProbePort"]["count"] == 0


@pytest.mark.parametrize("server", [pytest.param("real", marks=pytest.mark.live)], indirect=True)
def test_cascade_ignores_permissions(session: Session) -> None:
    with sign_in_device_deleter(session) as credential:
        check_cascade_ignores_permissions(session, credential)


@pytest.mark.slow
def test_cascade_ignores_permissions_in_sandbox() -> None:
    with (
        RunningSandbox(sandbox_document(), token="admin", reader_token="deleter") as sandbox,
        open_target(sandbox.url, sandbox.token, reader=("deleter", "not used")) as target,
        closing(Session(target, "permissions")) as session,
    ):
        sandbox.store.granted.add("object:Probe:Device:delete:allow_other")
        check_cascade_ignores_permissions(session, {"X-INFRAHUB-KEY": "deleter"})


def test_agnostic_object_changes_on_main_at_once(session: Session) -> None:
    # The sandbox has none of the built-in agnostic kinds.
    kind = "ProbeShared" if session.target.token == "contract-token" else "CoreAccountGroup"
    node_id = session.write(f"{kind}Create", values(name=session.name())).id
    session.write(f"{kind}Update", {"id": node_id, **values(description="x")})
    before = session.read(kind, node_id, "description { value }", branch="main")
    assert session.write(f"{kind}Delete", {"id": node_id}).ok
    assert before.node == values(description="x")
    assert session.read(kind, node_id, "id", branch="main").document["data"][kind]["count"] == 0
