"""A valid scenario with one run, one crash and one takeover, which the checker's tests corrupt."""

from __future__ import annotations

import hashlib
import json
import uuid
from dataclasses import dataclass, field
from typing import Any

from tests.resilience.faults.checker import chain_hash
from tests.resilience.faults.facts import Facts, Freeze, Node, PlannedRun, Request

RUN = "run-1"
TEXT = {"value": "of run 1"}
MAKER, TYPE, PORT = "OrganizationManufacturer", "DcimDeviceType", "DcimInterfaceTemplate"


def _lines() -> list[dict[str, Any]]:
    """Build an update, a create, a delete and a create of a kind keyed only by a constraint."""
    type_key = {"peer_kind": TYPE, "identity": {"name": "T"}}
    return [
        {"operation_id": "op_0", "action": "update", "kind": MAKER, "identity": {"name": "Old"}, "tier": 0}
        | {"payload": {"name": "Old", "description": "of run 1"}, "destination_id": "old"},
        {"operation_id": "op_1", "action": "create", "kind": TYPE, "identity": {"name": "T"}, "tier": 1}
        | {"payload": {"name": "T", "description": "of run 1"}}
        | {"relationships": [{"field": "manufacturer", "peer_kind": MAKER, "peers": [{"name": "Old"}]}]},
        {"operation_id": "op_2", "action": "delete", "kind": MAKER, "identity": {"name": "Gone"}, "tier": 2},
        {"operation_id": "op_3", "action": "create", "kind": PORT, "tier": 3, "payload": {"name": "P"}}
        | {"identity": {"name": "P", "device_type": type_key}}
        | {"relationships": [{"field": "device_type", "peer_kind": TYPE, "peers": [{"name": "T"}]}]},
    ]


@dataclass
class Scenario:
    """Mutable input for :meth:`facts`. Events are one second apart."""

    lines: list[dict[str, Any]] = field(default_factory=_lines)
    events: list[dict[str, Any]] = field(default_factory=list)
    requests: list[Request] = field(default_factory=list)
    before: dict[str, Node] = field(default_factory=dict)
    after: dict[str, Node] = field(default_factory=dict)
    inbox: list[dict[str, Any]] = field(default_factory=list)
    stored: bytes | None = None
    head: int | None = None
    seen: list[tuple[int, str]] = field(default_factory=list)
    freezes: list[Freeze] = field(default_factory=list)
    receipts: list[dict[str, Any]] = field(default_factory=list)
    in_flight: str | None = None
    doomed: str | None = None

    def event(self, kind: str, epoch: int | None = None, place: int | None = None, **overrides: Any) -> dict[str, Any]:
        """Append an event; outcomes name their ordinal as ``place`` and their ``attempt``."""
        attempt = overrides.pop("attempt", 1)
        event = {
            "kind": kind,
            "writer_epoch": epoch,
            "run_id": None if kind == "writer.opened" else RUN,
            "operation_id": None if place is None else f"op_{place}",
            "ordinal": place,
            "attempt": None if place is None else attempt,
            "body": overrides,
        }
        self.events.append(event)
        return event

    def request(self, place: int, sent: dict[str, Any], at: float, **overrides: Any) -> Request:
        """Add a mutation that arrives at ``at`` and, by default, is written 0.1 s later."""
        values: dict[str, Any] = {
            "sent": sent,
            "kind": self.lines[place]["kind"],
            "form": "Upsert",
            "received_at": at,
            "decided_at": at + 0.1,
            "written": True,
            "node_id": sent.get("id"),
            "shed": False,
            "writer": "first",
            "epoch": 1,
            "guarded_at": at - 0.01,
            "place": (RUN, place),
            "attempt": 1,
        }
        self.requests.append(Request(**(values | overrides)))
        return self.requests[-1]

    def facts(self) -> Facts:
        """Return the facts with a valid hash chain."""
        operations = b"".join(json.dumps(line).encode() + b"\n" for line in self.lines)
        binding: dict[str, Any] = {"url": "http://infrahub.example:8000", "branch": "main"}
        run = PlannedRun(RUN, b"manifest", operations, self.doomed)
        stored = operations if self.stored is None else self.stored
        events, before = [], bytes(32)
        for number, event in enumerate(self.events, start=1):
            complete = {
                **event,
                "position": number,
                "event_id": uuid.UUID(int=number),
                "schema_version": 1,
                "microseconds": number * 10**6,
                "at": float(number),
                "body": json.dumps(event["body"]),
                "prev_hash": before,
            }
            before = complete["hash"] = chain_hash(binding, complete)
            events.append(complete)
        binding |= {"head_position": len(events) if self.head is None else self.head, "head_hash": before}
        digest = hashlib.sha256(b"manifest" + operations).digest()
        return Facts(
            binding=binding | {"in_flight_run": self.in_flight},
            events=events,
            inbox=self.inbox,
            artifacts=[{"run_id": RUN, "plan_checksum": b"c", "manifest": b"manifest", "artifact_digest": digest}],
            lines=[{"plan_checksum": b"c", "line": line.decode() + "\n"} for line in stored.split(b"\n")[:-1]],
            runs={RUN: run},
            requests=self.requests,
            before=self.before,
            after=self.after,
            seen=self.seen,
            freezes=self.freezes,
            receipts=self.receipts,
        )


def build_valid_scenario() -> Scenario:
    """Build the scenario: epoch 1 dies during a create, and epoch 2 records that, retries and finishes."""
    scenario = Scenario()
    scenario.inbox.append({"kind": "commit", "run_id": RUN, "inbox_id": 1, "state": "done"})
    scenario.before = {"old": Node(MAKER, {"name": "Old", "description": None}, {})}
    scenario.after = {
        "old": Node(MAKER, {"name": "Old", "description": "of run 1"}, {}),
        "type": Node(TYPE, {"name": "T", "description": "of run 1"}, {"manufacturer": ("old",)}),
        "port": Node(PORT, {"name": "P"}, {"device_type": ("type",)}),
    }
    type_sent = {"name": {"value": "T"}, "description": TEXT, "manufacturer": {"id": "old"}}
    scenario.event("plan.committed")
    scenario.event("writer.opened", 1)
    scenario.event("run.started", 1)
    scenario.request(0, {"id": "old", "name": {"value": "Old"}, "description": TEXT}, 3.2)
    scenario.event("operation.applied", 1, 0, node_id="old")
    scenario.request(1, type_sent, 4.2, node_id="type")
    scenario.event("writer.opened", 2)
    scenario.event("operation.unknown", 2, 1, error="WriterDiedError", wrote=None, sent=True)
    ended: dict[str, Any] = {"applied": 1, "skipped": 0, "not_attempted": 2, "failed_operation": "op_1"}
    scenario.event("run.interrupted", 2, **ended)
    scenario.event("run.resumed", 2)
    second: dict[str, Any] = {"epoch": 2, "writer": "second"}
    scenario.request(1, type_sent, 8.2, node_id="type", attempt=2, **second)
    scenario.event("operation.applied", 2, 1, attempt=2, node_id="type")
    scenario.event("operation.skipped", 2, 2)
    port = {"id": "port", "name": {"value": "P"}, "device_type": {"id": "type"}}
    scenario.request(3, port, 10.2, form="Create", node_id="port", **second)
    scenario.event("operation.applied", 2, 3, node_id="port")
    scenario.event("run.applied", 2, applied=3, skipped=1, not_attempted=0, failed_operation=None)
    return scenario


def build_delete_scenario() -> Scenario:
    """Build a scenario in which a cascading delete loses its response, and its repeat finds nothing."""
    line = {"operation_id": "op_0", "action": "delete", "kind": TYPE, "identity": {"name": "T"}, "tier": 0}
    scenario = Scenario([line | {"destination_id": "type", "cascade": [{"id": "type"}, {"id": "port"}]}])
    scenario.inbox.append({"kind": "commit", "run_id": RUN, "inbox_id": 1, "state": "done"})
    scenario.before = build_valid_scenario().after
    scenario.after = {"old": scenario.before["old"]}
    scenario.event("plan.committed")
    scenario.event("writer.opened", 1)
    scenario.event("run.started", 1)
    scenario.request(0, {"id": "type"}, 3.2, form="Delete")
    scenario.event("operation.unknown", 1, 0, error="ResponseLostError", wrote=None, sent=True)
    scenario.request(0, {"id": "type"}, 4.2, form="Delete", attempt=2, written=False)
    scenario.event("operation.applied", 1, 0, attempt=2, node_id="type")
    scenario.event("run.applied", 1, applied=1, skipped=0, not_attempted=0, failed_operation=None)
    return scenario
