"""Which custom fields stay in a cached row, for each way in which a mapping can read them."""

import json
import re
from typing import Any

import pytest

from ledger.core.schema import Attribute, DestinationSchema, Kind
from producers.config.model import EntryTable
from producers.config.paths import ABSENT, get_path_value
from producers.sources.custom_fields import select_custom_fields

ATTRIBUTES = {"note": Attribute("note", "Text"), "data": Attribute("data", "JSON")}
SCHEMA = DestinationSchema({"LabHost": Kind("LabHost", attributes=ATTRIBUTES)})
EVERYTHING = "cost pw door owner color"
COST = "_row.get('custom_fields.cost')"


def prune(**keys: Any) -> dict[str, Any]:
    row = {
        "custom_fields": {"cost": "<cost>", "pw": "<pw>"},
        "rack": {"url": "/racks/1/", "name": "r1", "custom_fields": {"door": "<door>", "owner": "<owner>"}},
        "tags": [{"url": "/tags/1/", "name": "red", "custom_fields": {"color": "<color>"}}],
    }
    entry = EntryTable.model_validate({"name": "LabHost", "mapping": "dcim.devices", "fields": [], **keys})
    select_custom_fields([entry], SCHEMA)["dcim.devices"].prune(row)
    return row


def list_kept(**keys: Any) -> str:
    return " ".join(re.findall(r"<(\w+)>", json.dumps(prune(**keys))))


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    ("keys", "kept"),
    [
        ({"fields": [{"name": "note", "mapping": "custom_fields.cost"}]}, "cost"),
        ({"fields": [{"name": "note", "mapping": "rack.custom_fields.owner"}]}, "owner"),
        ({"fields": [{"name": "rack", "mapping": "rack", "reference": "LabRack"}]}, ""),
        ({"fields": [{"name": "owner", "mapping": "custom_fields.cost", "reference": "LabTeam"}]}, "cost"),
        ({"fields": [{"name": "data", "mapping": "custom_fields"}]}, "cost pw"),
        ({"fields": [{"name": "data", "mapping": "rack.custom_fields"}]}, "door owner"),
        ({"fields": [{"name": "data", "mapping": "rack"}]}, "door owner"),
        ({"filters": [{"field": "tags.custom_fields.color", "operation": "==", "value": "red"}]}, "color"),
        ({"for_each": "custom_fields.cost"}, "cost"),
        ({"for_each": "tags", "fields": [{"name": "note", "mapping": "_parent.custom_fields.cost"}]}, "cost"),
        ({"for_each": "tags", "fields": [{"name": "data", "mapping": "custom_fields"}]}, "color"),
    ],
)
def test_paths_keep_only_what_they_read(keys: dict[str, Any], kept: str) -> None:
    assert list_kept(**keys) == kept


@pytest.mark.parametrize(
    ("field", "expression", "kept"),
    [
        ("note", "{{ custom_fields.cost | upper }}", "cost"),
        ("note", "{{ custom_fields['cost'] ~ row['rack.custom_fields.owner'] }}", "cost owner"),
        ("data", "{{ custom_fields.get('cost', []) }}", "cost"),
        ("data", "{{ _row.get('custom_fields.cost') }}", "cost"),  # These three are how init spells them.
        ("note", "{{ (_row.get('custom_fields.cost.value') or '') | lower }}", "cost"),
        ("note", f"{{{{ {COST}.value if {COST} is mapping else {COST} }}}}", "cost"),
        ("note", "{{ 'racked' if rack else 'loose' }}", ""),
        ("note", "{% for tag in tags %}{{ tag.custom_fields.color }}{% endfor %}", "color"),
        ("data", "{{ tags | map(attribute='name') | list }}", ""),
        ("note", "{{ custom_fields | length }}", "cost pw"),
        ("note", "{{ custom_fields['co' ~ name] }}", "cost pw"),
        ("note", "{{ custom_fields.values() | join }}", "cost pw"),
        ("note", "{{ rack | tojson }}", "door owner"),
        ("data", "{{ rack or none }}", "door owner"),
        ("note", "{% for tag in tags %}{{ tag.custom_fields }}{% endfor %}", EVERYTHING),
        ("note", "{{ row['custom_' ~ name] }}", EVERYTHING),
    ],
)
def test_transforms_keep_all_that_they_may_read(field: str, expression: str, kept: str) -> None:
    transforms = [{"field": "result", "expression": expression}]
    assert list_kept(fields=[{"name": field, "mapping": "result"}], transforms=transforms) == kept


def test_custom_field_that_the_server_no_longer_sends_is_missing_and_not_empty() -> None:
    row = prune(fields=[{"name": "note", "mapping": "custom_fields.removed"}])
    assert get_path_value(row, ("custom_fields", "removed")) is ABSENT
