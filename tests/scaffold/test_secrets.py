"""Secrets with unusual names: ``init`` quotes no unmapped value, and lists the custom text fields that it maps."""

from __future__ import annotations

import re
import textwrap
from typing import Any

import pytest

from producers.scaffold.old_comments import remove_examples
from tests.scaffold.conftest import Trial, choice, kind, row
from tests.scaffold.second_source import init
from tests.support.plans.lab_schema import attribute

FILES = ("config.yml", "config.init.lock")


@pytest.mark.slow
@pytest.mark.parametrize("has_lock", [True, False])
def test_update_removes_old_examples_and_keeps_the_notes_of_the_user(trial: Trial, has_lock: bool) -> None:
    trial.serve_kinds(kind("Device"))
    init(trial, "devices.csv", "Name,Login,Note: old\nsw1,sesame,sesame\n")
    expected = trial.read().replace("#   Login", "#   Login  ask Ada") + '\n#   owner: "Ada"\n'
    expected = expected.replace("To add one", "To take one")  # The heading of the releases that wrote examples.
    (trial.folder / "config.yml").write_text(expected)
    for name in FILES:
        (trial.folder / name).write_text(re.sub("(#   (Login|Note: old))", r'\1: "a: \\"sesame"', trial.read(name)))
    if not has_lock:
        (trial.folder / "config.init.lock").unlink()
    (trial.folder / "second/devices.csv").write_text("Name,Login\nsw1,changed\n")
    output = trial.run("init", "--update")

    assert "Removed the example values" in output
    assert "sesame" not in output + trial.read("config.init.lock")
    assert trial.read() == expected
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.parametrize("value", ["sesame", 'it\'s. "sesame". \\ ' * 9, "sesame" * 40, ["a.", {"b": "sesame"}], 1.5])
def test_refused_value_is_removed_wherever_its_comment_was_wrapped(value: Any) -> None:
    start = "pin is not mapped to pin: the schema refuses 3 values"
    for width in range(20, 120):
        comment = textwrap.fill(f"{start}, such as {value!r}.", width, initial_indent="  # ", subsequent_indent="  # ")
        cleaned = remove_examples(f"{comment}\n  # Ada's note.\n", [])
        assert cleaned.replace("\n  #", "") == f"  # {start}. Ada's note.\n"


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


@pytest.mark.slow
def test_update_does_not_warn_about_old_comments_that_quote_no_value(trial: Trial) -> None:
    trial.serve_kinds(kind("Device"))
    init(trial, "devices.csv", "Name,Login,Remark\nsw1,sesame,a\n")
    for name in FILES:
        text = trial.read(name).replace("#   Login", "#   Login: (hidden)")
        (trial.folder / name).write_text(text.replace("#   Remark", "#   Remark: (empty)"))

    assert "Removed the example values" not in trial.run("init", "--update", "--add", "Remark")
    assert "#   Remark" not in trial.read()
