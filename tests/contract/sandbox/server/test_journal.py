"""The journal of received mutations."""

from __future__ import annotations

import time

import pytest

from scripts.servers.sandbox import FaultAnswer, FaultRule
from scripts.servers.sandbox.journal import SENDER_HEADER
from tests.support.harness.graphql_client import GraphQLClient, values
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.contract


def test_mutations_are_recorded_in_order(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    tag = lab.write("LabTagUpsert", values(name="t"))
    lab.refused("LabTagUpsert", {"id": "gone"})
    lab.mutate("LabTagDelete", {"id": tag}, "ok")
    lab.query("{ LabTag { count } }")
    entries = sandbox.journal.entries()
    assert [(entry.position, entry.mutation, entry.written, entry.object_id) for entry in entries] == [
        (1, "LabTagUpsert", True, tag),
        (2, "LabTagUpsert", False, None),
        (3, "LabTagDelete", True, tag),
    ]
    assert entries[0].data == {"name": {"value": "t"}}
    assert entries[0].variables == {"data": {"name": {"value": "t"}}}
    assert (entries[0].kind, entries[0].action, entries[0].branch) == ("LabTag", "Upsert", "main")


def test_null_and_absent_are_distinguished(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    lab.write("LabSiteUpsert", {"name": {"value": "s"}, "description": {"value": None}, "tags": []})
    data = sandbox.journal.entries()[0].data
    assert data == {"name": {"value": "s"}, "description": {"value": None}, "tags": []}
    assert "id" not in data


def test_mutation_with_invalid_variables_is_recorded(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    lab.mutate("LabTagUpsert", {"nam": {"value": "t"}})
    lab.post('mutation { LabTagUpsert(data: {nam: {value: "t"}}) { ok } }')
    entries = sandbox.journal.entries()
    assert [(entry.mutation, entry.written) for entry in entries] == [("LabTagUpsert", False)] * 2
    assert entries[0].variables == {"data": {"nam": {"value": "t"}}}


def test_literal_values_are_recorded(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    lab.query('mutation { one: LabTagUpsert(data: {name: {value: "t"}}) { ok } }')
    (entry,) = sandbox.journal.entries()
    assert (entry.key, entry.data, entry.variables) == ("one", {"name": {"value": "t"}}, {})


def test_journal_over_http(lab: GraphQLClient) -> None:
    for name in "abc":
        lab.write("LabTagUpsert", values(name=name))
    positions = [entry["position"] for entry in lab.http.get("/sandbox/journal").json()]
    assert positions == [1, 2, 3]
    later = lab.http.get("/sandbox/journal", params={"after": 2}).json()
    assert [entry["data"] for entry in later] == [{"name": {"value": "c"}}]
    assert lab.http.get("/sandbox/journal", params={"after": "x"}).status_code == 422
    assert lab.http.delete("/sandbox/journal").json() == []
    lab.write("LabTagUpsert", values(name="d"))
    assert [entry["position"] for entry in lab.http.get("/sandbox/journal").json()] == [4]


def test_entry_has_sender_and_finish_time(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    under_way: list[float | None] = []
    sandbox.faults.add(FaultRule(), before=lambda: under_way.append(sandbox.journal.entries()[-1].decided_at))
    sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAVAILABLE_503))
    began = time.time()
    for name in ("by rule", "not written", "true"):
        lab.http.post(
            "/graphql",
            headers={SENDER_HEADER: f"of {name}"},
            json={"query": f'mutation {{ LabTagUpsert(data: {{name: {{value: "{name}"}}}}) {{ ok }} }}'},
        )
    entries = sandbox.journal.entries()
    assert [entry.sender for entry in entries] == ["of by rule", "of not written", "of true"]
    assert [entry.written for entry in entries] == [True, False, True]
    timestamps = [timestamp for entry in entries for timestamp in (entry.received_at, entry.decided_at or 0.0)]
    assert [began, *timestamps] == sorted([began, *timestamps])
    assert under_way == [None]
