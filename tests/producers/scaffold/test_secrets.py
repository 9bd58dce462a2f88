"""Secrets with unusual names: ``init`` quotes no unmapped value, and lists the custom text fields that it maps."""

import re

import pytest

from tests.support.harness.scaffold import Trial
from tests.support.plans.acme_schema import kind
from tests.support.plans.lab_schema import attribute
from tests.support.plans.netbox_rows import choice, row

FILES = ("config.yml", "config.init.lock")


@pytest.mark.slow
def test_custom_text_fields_are_listed_and_a_refused_value_is_not_quoted(trial: Trial) -> None:
    types = {"zugang": "text", "floors": "integer", "code": "text"}
    definitions = [
        row("extras.custom-fields", number, name, type=choice(type_name), object_types=["dcim.site"])
        for number, (name, type_name) in enumerate(types.items(), start=1)
    ]
    site = row("dcim.sites", 1, "AMS", custom_fields={"zugang": "sesame", "floors": 2, "code": "sesame"})
    trial.serve_source({"extras.custom-fields": definitions, "dcim.sites": [site]})
    numbers = [attribute(name, "Number", optional=True) for name in ("floors", "code")]
    trial.serve_kinds(kind("Site", attribute("zugang", optional=True), *numbers))

    assert "  dcim.sites: zugang\n" in trial.run("init", "--no-extension")
    assert "code is not mapped to code: the schema refuses 1 value." in trial.read()
    assert all("sesame" not in trial.read(name) for name in FILES)
    assert "  dcim.sites: zugang\n" in trial.run("init", "--update")
    (trial.folder / "config.yml").write_text(re.sub(r".*name: zugang.*\n", "", trial.read()))
    assert "zugang" not in trial.run("init", "--update")
