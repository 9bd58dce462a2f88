"""Matching, references and ownership of the entries of a document."""

from pathlib import Path

import pytest

from producers.documents.model import DocumentRefusedError
from scripts.paths import ROOT
from tests.support.harness.documents import DocumentLab, Operation, create, reconcile, update, upsert
from tests.support.harness.pipeline import Pipeline
from tests.support.servers.sandbox import RunningSandbox


@pytest.mark.rules("S1", "S2", "S3", "S7", "S8", "S9", "S34")
async def test_upsert_updates_in_place_and_leaves_the_rest(lab: DocumentLab) -> None:
    await lab.run(upsert("Host", "a", "b", "old"), upsert("Port", p={"host": "#a"}))
    node_id, sent = lab.find("a").id, len(lab.pipeline.mutations())
    run = await lab.converge(upsert("Host", "b", "new", a={"note": "x"}))
    assert (run.counts["none"], len(lab.pipeline.mutations()) - sent) == (1, 2)
    assert (lab.find("a").id, lab.find("a").read("note"), lab.get_peers("a", "ports")) == (node_id, "x", {"p"})
    assert lab.list_names("Host") == ["a", "b", "new", "old"]


@pytest.mark.slow
async def test_blank_text_acts_as_null(lab: DocumentLab) -> None:
    await lab.converge(upsert("Host", a={"note": "x", "serial": " ", "site": ""}))
    await lab.converge(upsert("Host", a={"note": ""}))
    assert (lab.find("a").read("note"), lab.find("a").read("serial")) == (None, None)

    lab.pipeline.add("LabCable", name="c", note="")
    assert (await lab.converge(upsert("Cable", c={"note": ""}))).counts["create"] == 0

    (message,) = await lab.refuse(reconcile("Host", "a", scope={"note": ""}))
    assert "is null or empty" in message


@pytest.mark.rules("S5")
@pytest.mark.slow
async def test_second_create_fails_or_duplicates(lab: DocumentLab) -> None:
    await lab.run(create("Host", "a"), create("Cable", "c"))
    (message,) = await lab.refuse(create("Host", "a"))
    assert "#a (lab.ndjson:1, operation 1)" in message
    await lab.run(create("Cable", "c"))
    assert lab.list_names("Cable") == ["c", "c"]


@pytest.mark.rules("S10", "S11", "S41")
async def test_match_on_other_fields_renames(lab: DocumentLab) -> None:
    node_id = lab.pipeline.add("LabHost", name="old", serial="1", note="x")
    lab.pipeline.add("LabHost", name="other", serial="1", note="y")
    lab.pipeline.add("LabPort", name="p", host=node_id)
    await lab.converge(
        upsert("Host", on=["serial", "note"], new={"serial": "1", "note": "x"}),
        upsert("Port", q={"host": "new"}),
        upsert("Host", old={"uplink": ["new", "p"]}),
        overwrite_edits=True,
    )
    assert (lab.find("new").id, lab.get_peers("new", "ports")) == (node_id, {"p", "q"})
    assert lab.get_peers("old", "uplink") == {"p"}


@pytest.mark.rules("S10", "S14", "S15", "S19", "S20", "S39")
@pytest.mark.slow
async def test_match_by_value_finds_only_unchanged_objects(lab: DocumentLab) -> None:
    await lab.converge(upsert("Cable", "c", d={"name": "c", "note": "x", "serial": None}))
    await lab.run(upsert("Cable", c={"note": "y"}))
    assert lab.list_names("Cable") == ["c"] * 3


@pytest.mark.slow
async def test_references_tell_equal_cables_apart(lab: DocumentLab) -> None:
    cables = [upsert("Cable", on="*", scope=None, **{f"to-{end}": {"name": "c", "ends": [end]}}) for end in "ab"]
    await lab.converge(upsert("Host", "a", "b"), *cables)
    await lab.converge(upsert("Cable", on=["ends"], d={"ends": ["b"]}))
    assert lab.list_names("Cable") == ["c", "d"]


@pytest.mark.slow
async def test_match_by_value_leaves_object_with_other_peers_alone(lab: DocumentLab) -> None:
    await lab.run(upsert("Host", "a", "b"), upsert("Cable", c={"ends": ["#a"]}))
    run = await lab.converge(upsert("Cable", c={"ends": ["b"]}))
    assert (run.counts["create"], run.counts["update"]) == (1, 0)


@pytest.mark.slow
async def test_match_by_value_is_refused_if_a_later_peer_differs(lab: DocumentLab) -> None:
    cable = upsert("Cable", c={"ends": ["#end"]})
    await lab.converge(cable, upsert("Host", end={"name": "a"}))
    (message,) = await lab.refuse(cable, upsert("Host", end={"name": "b"}))
    assert "Its ends is needed to confirm the match" in message


@pytest.mark.parametrize(
    ("operation", "reason", "advice"),
    [
        (upsert("Host", "a", scope={"note": "green"}), "its note puts it outside the scope", "widen the scope"),
        (create("Host", "a"), "a create operation never matches an existing object", "use upsert"),
        (upsert("Host", on=["serial"], a={"serial": "1"}), "the entry is matched on serial", "set matchOn to [name]"),
    ],
)
async def test_taken_name_is_explained(lab: DocumentLab, operation: Operation, reason: str, advice: str) -> None:
    lab.pipeline.add("LabHost", name="a", note="blue")
    with pytest.raises(DocumentRefusedError) as caught:
        await lab.compile(operation)
    (finding,) = caught.value.findings
    assert finding.message.startswith("LabHost #a (lab.ndjson:1, operation 1): LabHost 'a'")
    assert f"already exists with the same name, but {reason}" in finding.message
    assert finding.next_action == f"{advice}, or change the entry's name"


@pytest.mark.rules("S22", "S23", "S80")
async def test_all_errors_are_reported_with_their_entries(lab: DocumentLab) -> None:
    for name in "ab":
        lab.pipeline.add("LabHost", name=name, serial="1")
        lab.pipeline.add("LabCable", name="c")
    by_key, by_value, missing, mandatory = await lab.refuse(
        upsert("Host", on=["serial"], h={"serial": "1"}),
        upsert("Cable", "c"),
        upsert("Port", p={"host": "#h"}),
        upsert("Rack", "s", r={"site": "nowhere"}),
    )
    assert by_key.startswith("LabHost #h (lab.ndjson:1, operation 1): the match on serial is ambiguous")
    assert by_value.startswith("LabCable #c (lab.ndjson:2, operation 2): the match by value is ambiguous")
    assert missing.startswith("LabRack #r (lab.ndjson:4, operation 4): site refers to 'nowhere'")
    assert "#s (lab.ndjson:4, operation 4)" in mandatory


@pytest.mark.rules("S61", "S64")
async def test_references_are_compared_once_resolved(lab: DocumentLab) -> None:
    duplicate, outside = await lab.refuse(
        upsert("Host", "a", "b"),
        upsert("Port", p={"host": "#a"}, q={"name": "p", "host": "a"}),
        upsert("Port", scope={"host": "#a"}, r={"host": "a"}, s={"host": "b"}),
    )
    assert "duplicate of LabPort #p" in duplicate
    assert outside.endswith("#s (lab.ndjson:3, operation 3): its host contradicts the scope.")


@pytest.mark.rules("S25", "S26", "S70", "S71", "S73", "S75")
async def test_key_can_refer_to_matched_and_new_objects(lab: DocumentLab) -> None:
    lab.pipeline.add("LabPort", name="p", host=lab.pipeline.add("LabHost", name="a"))
    ports = upsert("Port", on=["host", "name"], p={"host": "#a"}, q={"name": "p", "host": "#b"})
    run = await lab.converge(reconcile("Host", "a", "b"), ports)
    assert (run.counts["create"], run.counts["none"], lab.get_peers("b", "ports")) == (2, 2, {"p"})


@pytest.mark.rules("S27", "S29", "S72", "S74", "S77")
@pytest.mark.slow
async def test_update_closes_a_cycle(lab: DocumentLab) -> None:
    await lab.converge(
        upsert("Host", a={"note": "first", "labels": {"#t": True, "#r": True}}),
        upsert("Label", t={"@type": "LabTag"}, r={"@type": "LabRole"}),
        upsert("Port", p={"host": "#a"}),
        update("Host", "#a", uplink="#p", note="#p", uptime="long"),
    )
    assert (lab.get_peers("a", "uplink"), lab.get_peers("a", "labels")) == ({"p"}, {"t", "r"})
    assert (lab.find("a").read("note"), lab.find("a").read("uptime")) == ("#p", None)


@pytest.mark.slow
async def test_later_operation_sees_and_overrides_earlier_ones(lab: DocumentLab) -> None:
    await lab.converge(
        upsert("Site", s={"hosts": []}),
        upsert("Host", a={"serial": "1"}),
        upsert("Host", on=["serial"], again={"name": "a", "serial": "1", "site": "#s"}),
    )
    assert lab.get_peers("s", "hosts") == {"a"}


@pytest.mark.rules("S44", "S45", "S62")
@pytest.mark.slow
async def test_scope_limits_an_upsert(lab: DocumentLab) -> None:
    lab.pipeline.add("LabCable", name="c", note="theirs")
    await lab.converge(upsert("Cable", on=["name"], scope={"note": "ours"}, c={"serial": "1"}))
    assert lab.pipeline.values("LabCable", serial="1")["note"] == "ours"
    assert lab.pipeline.values("LabCable", note="theirs").get("serial") is None


@pytest.mark.slow
async def test_update_claims_only_its_fields(lab: DocumentLab) -> None:
    node_id = lab.pipeline.add("LabPort", name="p", host=lab.pipeline.add("LabHost", name="a"))
    await lab.converge(update("Port", node_id, note="x"))
    assert (await lab.get_state("p")).owners == {"note": "git"}


@pytest.mark.slow
async def test_document_yields_to_the_owner_of_a_field(lab: DocumentLab) -> None:
    await lab.run(upsert("Host", a={"serial": "1"}), upsert("Port", p={"host": "#a"}), source="other")
    document = upsert("Host", on=["serial"], b={"serial": "1", "note": "x"}), update("Port", ["b", "p"], note="y")
    assert (await lab.converge(*document)).conflicts == {"open": 1}
    assert (lab.find("a").read("note"), lab.find("p").read("note")) == ("x", "y")
    await lab.run(*document, force_conflicts=True)
    assert lab.list_names("Host") == ["b"]


@pytest.mark.long
@pytest.mark.slow
async def test_losing_value_is_not_new_after_a_document_has_omitted_it(lab: DocumentLab) -> None:
    await lab.sync("sheet", {"Host": {"a": {"note": "x"}, "b": {"note": "x"}}})
    await lab.converge(upsert("Host", a={"note": "typo"}))
    await lab.converge(upsert("Host", a={}))
    await lab.sync("sheet", {"Host": {"a": {}, "b": {"note": "x"}}})

    await lab.converge(upsert("Host", a={"note": "typo"}))
    assert lab.find("a").read("note") == "x"
    await lab.converge(upsert("Host", a={"note": "y"}))
    assert lab.find("a").read("note") == "y"


@pytest.mark.slow
async def test_address_without_namespace_is_in_the_default_one(tmp_path: Path) -> None:
    with RunningSandbox(ROOT / "examples/data/schema-api.json", token="document-token") as sandbox:
        lab = DocumentLab(Pipeline(tmp_path, sandbox, "main"))
        lab.pipeline.add(
            "IpamIPAddress", address="10.0.0.1/32", ip_namespace=lab.pipeline.add("IpamNamespace", name="x")
        )
        await lab.converge(
            {"@type": "upsert", "object": "IpamIPAddress", "value": {"ip": {"address": "10.0.0.1"}}},
            {"@type": "update", "object": "IpamIPAddress", "id": "10.0.0.1", "value": {"description": "new"}},
        )
        assert lab.pipeline.count("IpamIPAddress") == 2


@pytest.mark.slow
async def test_later_operation_sees_a_move_from_the_other_end(lab: DocumentLab) -> None:
    lab.pipeline.add("LabHost", name="a", site=lab.pipeline.add("LabSite", name="old"))
    move = upsert("Site", new={"hosts": ["a"]})
    await lab.run(move, upsert("Host", scope={"site": "#new"}, a={"note": "moved"}), overwrite_edits=True)
    assert (lab.get_peers("a", "site"), lab.find("a").read("note")) == ({"new"}, "moved")


async def test_taken_name_is_explained_although_the_scope_is_renamed_later(lab: DocumentLab) -> None:
    lab.pipeline.add("LabSite", name="s")
    lab.pipeline.add("LabHost", name="a")
    (message,) = await lab.refuse(upsert("Host", "a", scope={"site": "s"}), update("Site", "s", name="t"))
    assert "its site puts it outside the scope" in message


@pytest.mark.slow
async def test_write_that_undoes_an_edit_which_its_owner_keeps_is_held(lab: DocumentLab) -> None:
    await lab.sync("a", {"Host": {"h": {"note": "a"}}}, config={"on_drift": "keep"})
    lab.edit("h", note="mine")
    run = await lab.compile(upsert("Host", h={"note": "a"}))
    assert [hold.cause for hold in run.holds] == ["manual_edit"]


@pytest.mark.slow
async def test_null_waits_before_it_clears_a_value_that_a_person_has_entered(lab: DocumentLab) -> None:
    settings = {"name": {"on_drift": "keep"}, "note": {"on_drift": "overwrite"}}
    await lab.sync("a", {"Host": {"h": {"note": None}}}, settings=settings)
    lab.edit("h", note="mine")
    run = await lab.compile(upsert("Host", h={"note": None}))
    assert [hold.cause for hold in (run.held or run).holds] == ["manual_edit"]
