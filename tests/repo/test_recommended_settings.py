"""The recommended settings protect the field that shuts a port. An unknown field would stop the reader's sync."""

import json
import re
import tomllib

import pytest

from examples.demo.dashboard.__main__ import SETTINGS as DASHBOARD_SETTINGS
from ledger.app.settings import DestinationSettings
from ledger.core.schema import parse_schema
from ledger.lifecycle.rule_names import validate_rule_names
from scripts.paths import ROOT
from tests.support.harness.cli import SCHEMA
from tests.support.harness.tutorials import SANDBOX_URL, list_blocks
from tests.support.plans.schema_library import load_library


def load_example_schema():
    return json.loads(SCHEMA.read_bytes())


def read_page(page):
    """Return the first settings on a page."""
    return next(text for language, text in list_blocks(page) if language == "toml")


def parse_rules(settings):
    [destination] = tomllib.loads(settings)["destination"]
    return DestinationSettings.model_validate(destination).require_approval


def check_field_rule(settings, schema):
    rules = parse_rules(settings)
    assert [rule.more_than for rule in rules.fields.values()] == [5]
    validate_rule_names(rules, parse_schema(schema))


@pytest.mark.parametrize(
    ("page", "load_schema"),
    [
        ("tutorials/from-netbox.md", load_library),
        ("tutorials/one-device.md", load_example_schema),
        ("how-to/everyday-jobs.md", load_example_schema),
    ],
)
def test_tutorial_protects_a_field_of_its_own_schema(page, load_schema):
    check_field_rule(read_page(page), load_schema())


def test_dashboard_demo_protects_a_field_of_its_own_schema():
    settings = DASHBOARD_SETTINGS.format(url="", issuer="", client_id="", sandbox=SANDBOX_URL)

    check_field_rule(settings, load_example_schema())


@pytest.mark.parametrize(
    "settings",
    [
        read_page("how-to/schedules.md"),
        (ROOT / "examples/deploy/apply-ledger.toml.example").read_text(encoding="utf-8"),
    ],
    ids=["schedules", "deployment"],
)
def test_settings_for_any_schema_show_the_rule_as_a_comment(settings):
    assert not parse_rules(settings).fields

    uncommented = re.sub(r"(?m)^# (?=fields\.)", "", settings)
    check_field_rule(uncommented, load_library())
