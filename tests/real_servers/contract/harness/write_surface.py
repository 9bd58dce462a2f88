"""Helpers for applying operations on probe kinds through the write surface."""

from collections.abc import Mapping
from typing import Any

from ledger.infrahub.destination import InfrahubOpener, InfrahubWriteSurface
from ledger.infrahub.mutations import derive_client_id
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.model import PlannedOperation
from tests.real_servers.contract.harness.session import Session, peer, values
from tests.support.fakes.scripted_infrahub import Guard
from tests.support.plans.operations import create, one
from tests.support.servers.sandbox import build_settings_lookup


class Surface:
    """The write surface of one run, by default on the session's branch."""

    def __init__(self, session: Session, run_id: str = "run-1", *, branch: str | None = None) -> None:
        settings = {"url": session.target.url, "branch": branch or session.target.branch, "token": session.target.token}
        self._settings = InfrahubSettings(**settings, retry_wait=0, retry_wait_max=0, request_timeout=60)
        self._run_id = run_id

    async def apply(self, *operations: PlannedOperation, known: Mapping[str, str] | None = None) -> str:
        """Apply operations in order and return the last id. ``known`` preloads ProbeSite ids by name."""
        opener = InfrahubOpener(build_settings_lookup(self._settings))
        async with opener(self._settings.binding, run_id=self._run_id, guard=Guard()) as destination:
            assert isinstance(destination.writes, InfrahubWriteSurface)
            peers = destination.writes.new_peer_resolver()
            for name, node_id in (known or {}).items():
                peers.remember("ProbeSite", {"name": name}, node_id)
            ids = [
                await destination.writes.apply_planned_operation(operation=operation, peers=peers)
                for operation in operations
            ]
            return ids[-1]

    def get_client_id(self, operation: PlannedOperation) -> str:
        """Return the client id that this run uses for an operation."""
        return derive_client_id(self._settings.binding, run_id=self._run_id, operation_id=operation.operation_id)


def create_site_and_device(session: Session) -> None:
    site = session.write("ProbeSiteUpsert", values(name=session.name("site"), asset=session.name())).id
    session.write("ProbeDeviceUpsert", {**values(name=session.name("device")), "site": peer(site)})


def port(session: Session) -> PlannedOperation:
    device = {"peer_kind": "ProbeDevice", "identity": {"name": session.name("device")}}
    reference = one("device", "ProbeDevice", name=session.name("device"))
    return create("ProbePort", {"device": device, "name": "p1"}, {"name": "p1"}, reference)


def stall(session: Session) -> PlannedOperation:
    site = {"peer_kind": "ProbeSite", "identity": {"name": session.name("site")}}
    reference = one("site", "ProbeSite", name=session.name("site"))
    return create("ProbeStall", {"name": "s1", "site": site}, {"name": "s1"}, reference)


def find_ids(session: Session, kind: str) -> list[Any]:
    """Return the ids of the ports or stalls that belong to this test."""
    filters = (
        {"device__name__value": session.name("device")}
        if kind == "ProbePort"
        else {"site__name__value": session.name("site")}
    )
    document = session.find(kind, filters, "id").document
    return [edge["node"]["id"] for edge in document["data"][kind]["edges"]]
