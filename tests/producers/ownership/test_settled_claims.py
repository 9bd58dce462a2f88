"""The planner does not decode the record of an object again if its source only repeats its claim."""

import json
from unittest import mock

import pytest

from ledger.ownership.rules import Ownership
from ledger.plan import read_saved_plan
from ledger.projections.ownership_table import StoredOwnership
from producers.planner.ownership.claims import _ChangeBuilder
from tests.support.skipped_claims import check_skipped_claims

HOSTS = {
    "Campus": {"lon": {}},
    "Tag": {"core": {}},
    "Host": {"a": {"note": "Zürich", "mtu": 1500, "place": "lon", "tags": ["core"]}, "b": {"note": "old"}},
}
EDITED = HOSTS | {"Host": HOSTS["Host"] | {"b": {"note": "new"}}}


async def test_only_the_claim_of_an_edited_row_is_compared_the_long_way(lab):
    await lab.sync("netbox", HOSTS)

    with mock.patch.object(_ChangeBuilder, "_compare", autospec=True, side_effect=_ChangeBuilder._compare) as compare:
        run = await lab.plan("netbox", EDITED)

    assert [call.args[1] for call in compare.call_args_list] == [lab.find("b").id]
    assert [change.node for change in read_saved_plan(run.run_dir).claims] == [lab.find("b").id]


async def test_random_histories_notice_a_claim_that_is_wrongly_skipped(lab):
    await lab.sync("netbox", HOSTS)

    with (
        mock.patch.object(Ownership, "is_recorded", return_value=True),
        check_skipped_claims(),
        pytest.raises(AssertionError, match="has omitted"),
    ):
        await lab.plan("netbox", EDITED)


def build_ownership(values):
    record = {"claims": {"netbox": {"identity": {"name": "a"}, "values": values}}, "kind": "LabHost"}
    return Ownership(StoredOwnership.from_documents({"n1": json.dumps(record, separators=(",", ":"))}))


@pytest.mark.parametrize(
    ("source", "values", "is_recorded"),
    [
        ("netbox", {"mtu": 1}, True),
        ("netbox", {"mtu": 1.0}, False),
        ("netbox", {"mtu": True}, False),
        ("netbox", {"mtu": 1, "note": "x"}, False),
        ("box", {"mtu": 1}, False),
    ],
)
def test_claim_is_recorded_only_with_the_same_source_values_and_types(source, values, is_recorded):
    claim = {"identity": {"name": "a"}, "values": values}

    assert build_ownership({"mtu": 1}).is_recorded("n1", source, claim) is is_recorded


def test_part_of_a_claim_is_not_recorded():
    assert not build_ownership({"mtu": 1}).is_recorded("n1", "netbox", {"identity": {"name": "a"}})


def test_value_named_like_the_source_is_not_taken_for_an_empty_claim():
    assert not build_ownership({"context": {"netbox": {}}}).is_recorded("n1", "netbox", {})
