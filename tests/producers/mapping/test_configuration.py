"""Loading and validating sync configuration files."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from ledger.core.errors import ApplyLedgerError, ConfigurationError, UsageError
from ledger.core.exit_codes import ExitCode
from producers.config_loader import find_configuration, load_configuration
from producers.errors import PlanRefusedError
from tests.support.plans.planning import LIBRARY, NETBOX

SECRET = "s3cr3t-t0ken-value"


def _make_document(**changes: Any) -> dict[str, Any]:
    document: dict[str, Any] = {
        "name": "from-test",
        "source": {"name": "jsonl", "settings": {"directory": "rows"}},
        "destination": {"name": "infrahub", "settings": {"url": "http://infrahub.example"}},
        "schema_mapping": [
            {
                "name": "BuiltinTag",
                "mapping": "tags",
                "identifiers": ["name"],
                "fields": [{"name": "name", "mapping": "name"}],
            }
        ],
    }
    return {**document, **changes}


def _write(folder: Path, document: dict[str, Any]) -> Path:
    path = folder / "config.yml"
    path.write_text(yaml.safe_dump(document, sort_keys=False))
    return path


def _mapping_with_field(**field: Any) -> list[dict[str, Any]]:
    return [
        {
            "name": "BuiltinTag",
            "mapping": "tags",
            "identifiers": ["name"],
            "fields": [{"name": "name", "mapping": "name"}, field],
        }
    ]


@pytest.mark.parametrize("path", [NETBOX, LIBRARY], ids=["netbox", "library"])
def test_example_configuration_loads_without_warnings(path: Path) -> None:
    loaded = load_configuration(path)
    assert loaded.warnings == ()
    assert loaded.config.flags.value == 0
    assert all(entry.mapping for entry in loaded.config.schema_mapping)


def test_unsupported_keys_are_reported_together(tmp_path: Path) -> None:
    document = _make_document(
        track_renames=True,
        source={"name": "jsonl", "adapter": "mine:Adapter"},
        destination={"name": "nautobot", "adapter": "mine:Adapter"},
    )
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, document))
    checked = " ".join(finding.message for finding in caught.value.findings)
    for key in ("track_renames", "destination.adapter", "destination 'nautobot'"):
        assert key in checked
    assert caught.value.exit_code is ExitCode.REFUSED
    assert {finding.code for finding in caught.value.findings} == {"ConfigurationError"}


def test_harmless_forms_of_unsupported_keys_are_accepted(tmp_path: Path) -> None:
    document = _make_document(store={"type": "local"}, adapters_path=[], source={"name": "jsonl", "adapter": "jsonl"})
    assert load_configuration(_write(tmp_path, document)).config.name == "from-test"


def test_warning_hides_credentials_in_unknown_key(tmp_path: Path) -> None:
    loaded = load_configuration(_write(tmp_path, {**_make_document(), "https://ada:canary@host/": 1}))
    assert "unknown key https://…@host/: ignored" in loaded.warnings


def test_transform_of_a_nested_column_gives_a_warning(tmp_path: Path) -> None:
    document = _make_document(schema_mapping=_mapping_with_field(name="description", mapping="notes.text"))
    document["schema_mapping"][0]["transforms"] = [{"field": "notes.text", "expression": "{{ notes.text | trim }}"}]
    (warning,) = load_configuration(_write(tmp_path, document)).warnings
    assert "the result 'notes.text' is ignored if the row has a nested value" in warning


@pytest.mark.parametrize(("name", "value"), [("ca_file", "ca.pem"), ("proxy", "http://me:secret@proxy")])
def test_connection_setting_of_the_destination_is_sent_to_its_place(tmp_path: Path, name: str, value: str) -> None:
    document = _make_document(destination={"name": "infrahub", "settings": {name: value}})
    (warning,) = load_configuration(_write(tmp_path, document)).warnings
    assert warning.startswith(f"destination.settings.{name} is ignored: set it in [[destination]]")


@pytest.mark.parametrize(
    ("level", "key", "meant"),
    [
        ("entry", "update-only", "update_only on an entry"),
        ("entry", "updateOnly", "update_only on an entry"),
        ("entry", "updat_only", "update_only on an entry"),
        ("entry", "filter", "filters on an entry"),
        ("entry", "on_drift", "on_drift at the top of the file or on a field"),
        ("file", "update_only", "update_only on an entry"),
        ("file", "dyffsync_flags", "diffsync_flags at the top"),
        ("field", "create-only", "create_only on a field"),
    ],
)
def test_near_miss_of_a_protective_key_is_an_error(tmp_path: Path, level: str, key: str, meant: str) -> None:
    document = _make_document()
    (entry,) = document["schema_mapping"]
    tables = {"file": document, "entry": entry, "field": entry["fields"][0]}
    tables[level][key] = True
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, document))
    (finding,) = caught.value.findings
    assert key in finding.message
    assert f"write {meant}" in finding.next_action


@pytest.mark.parametrize(("update_only", "field"), [(False, "name"), (True, "description")])
def test_match_is_only_for_identifiers_of_update_only_entries(tmp_path: Path, update_only: bool, field: str) -> None:
    (entry,) = _mapping_with_field(name=field, mapping=field, match="hostname")
    document = _make_document(schema_mapping=[entry | {"update_only": update_only}])
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, document))
    assert f"fields.{field}.match applies only to" in caught.value.findings[0].message


def test_kind_cannot_have_entries_with_and_without_update_only(tmp_path: Path) -> None:
    (entry,) = _make_document()["schema_mapping"]
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, _make_document(schema_mapping=[entry, entry | {"update_only": True}])))
    assert "another entry creates objects of BuiltinTag" in caught.value.findings[0].message


def test_unknown_keys_warn_at_every_level(tmp_path: Path) -> None:
    document = _make_document(description="a file", trak_renames=True)
    document["destination"]["colour"] = "green"
    document["schema_mapping"] = _mapping_with_field(name="description", mapping="description", comment="why")
    document["schema_mapping"][0]["owner"] = "me"
    loaded = load_configuration(_write(tmp_path, document))
    for key in (
        "description",
        "trak_renames (did you mean track_renames?)",
        "destination.colour",
        "schema_mapping.0.owner",
        "schema_mapping.0.fields.1.comment",
    ):
        assert f"unknown key {key}: ignored" in loaded.warnings
    assert loaded.config.diffsync_flags == []


@pytest.mark.rules("G12", "A73")
def test_token_in_settings_warns_and_is_masked(tmp_path: Path) -> None:
    document = _make_document()
    document["destination"]["settings"]["token"] = SECRET
    document["source"]["settings"]["token"] = SECRET
    loaded = load_configuration(_write(tmp_path, document))
    assert any("INFRAHUB_API_TOKEN" in warning for warning in loaded.warnings)
    output = f"{loaded!r} {loaded.config!r} {loaded.config.model_dump()!r} {loaded.warnings} {loaded.config_version}"
    assert SECRET not in output


def test_reference_to_a_token_in_the_environment_gives_no_warning(tmp_path: Path) -> None:
    document = _make_document()
    document["destination"]["settings"]["token"] = "${PRODUCTION_TOKEN}"
    assert load_configuration(_write(tmp_path, document)).warnings == ()


@pytest.mark.parametrize(("headers", "warnings"), [({"Accept": "application/json"}, 0), ({"X-Gate": SECRET}, 1)])
def test_only_a_header_that_could_be_a_credential_gives_a_warning(
    tmp_path: Path, headers: dict[str, str], warnings: int
) -> None:
    document = _make_document(source={"name": "netbox", "settings": {"headers": headers}})
    assert len(load_configuration(_write(tmp_path, document)).warnings) == warnings


@pytest.mark.rules("G12")
def test_credential_override_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError) as caught:
        load_configuration(_write(tmp_path, _make_document()), source_settings={"token": SECRET})
    assert SECRET not in str(caught.value)


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    "line",
    [
        f"token: '{SECRET}\n  broken: [",
        f"password: !{SECRET}",
        f"password: *{SECRET}",
        f"settings: {{token:{SECRET}}}",
        f"params: {{api_key={SECRET}}}",
    ],
)
def test_yaml_syntax_error_does_not_quote_file(tmp_path: Path, line: str) -> None:
    path = tmp_path / "config.yml"
    path.write_text(f"name: x\n{line}")
    with pytest.raises(ConfigurationError, match=r"line \d") as caught:
        load_configuration(path)
    assert SECRET not in str(caught.value)


@pytest.mark.rules("A71", "A72")
def test_config_version_covers_overrides_and_settings(tmp_path: Path) -> None:
    path = _write(tmp_path, _make_document())
    plain = load_configuration(path).config_version
    assert load_configuration(path).config_version == plain
    day0 = load_configuration(path, source_settings={"directory": "day0"})
    day1 = load_configuration(path, source_settings={"directory": "day1"})
    assert len({plain, day0.config_version, day1.config_version}) == 3
    assert day0.config.source.settings["directory"] == "day0"
    rotated = _make_document()
    rotated["destination"]["settings"]["token"] = "another"
    assert load_configuration(_write(tmp_path, rotated)).config_version != plain


@pytest.mark.rules("A71")
def test_config_version_ignores_file_location(tmp_path: Path) -> None:
    other_directory = tmp_path / "elsewhere"
    other_directory.mkdir()
    first = load_configuration(_write(tmp_path, _make_document()))
    second = load_configuration(_write(other_directory, _make_document()))
    assert first.config_version == second.config_version


@pytest.mark.parametrize("value", [False, 0, "", None])
def test_falsy_static_value_is_kept(tmp_path: Path, value: Any) -> None:
    loaded = load_configuration(
        _write(tmp_path, _make_document(schema_mapping=_mapping_with_field(name="description", static=value)))
    )
    field = loaded.config.schema_mapping[0].fields[1]
    assert field.has_static
    assert field.static == value


def test_flags_are_parsed_by_name_and_validated(tmp_path: Path) -> None:
    good = load_configuration(_write(tmp_path, _make_document(diffsync_flags=["SKIP_UNMATCHED_DST"])))
    assert good.config.flags.name == "SKIP_UNMATCHED_DST"
    ineffective = load_configuration(_write(tmp_path, _make_document(diffsync_flags=["CONTINUE_ON_FAILURE"])))
    assert any("CONTINUE_ON_FAILURE" in warning for warning in ineffective.warnings)
    with pytest.raises(PlanRefusedError, match="SKIP_EVERYTHING"):
        load_configuration(_write(tmp_path, _make_document(diffsync_flags=["SKIP_EVERYTHING"])))


def test_order_must_list_each_mapped_kind_once(tmp_path: Path) -> None:
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, _make_document(order=["LocationSite", "LocationSite"])))
    details = " ".join(finding.message for finding in caught.value.findings)
    assert "BuiltinTag" in details
    assert "repeats LocationSite" in details


def test_kind_that_order_switches_off_is_advised_to_be_removed(tmp_path: Path) -> None:
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, _make_document(order=["LocationSite"])))
    [finding] = caught.value.findings
    assert "remove the entries" in str(finding).lower()


def test_store_is_ignored_with_a_warning(tmp_path: Path) -> None:
    store = {"type": "redis", "settings": {"password": "hunter2"}}
    loaded = load_configuration(_write(tmp_path, _make_document(store=store)))
    assert [warning.partition(":")[0] for warning in loaded.warnings] == ["store is ignored"]
    assert "hunter2" not in repr(loaded)


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ({"mapping": None}, "a source endpoint"),
        ({"fields": []}, "at least one field"),
        ({"fields": [{"name": "name"}]}, "'mapping' or 'static'"),
        ({"filters": [{"field": "a", "operation": "regex", "value": "("}]}, "a regular expression"),
        ({"filters": [{"field": "a", "operation": ">", "value": "much"}]}, "a whole number"),
        ({"filters": [{"field": "a", "operation": "is_ip_within", "value": "nowhere"}]}, "a network"),
        ({"transforms": [{"field": "a", "expression": "{{ a | nosuchfilter }}"}]}, "nosuchfilter"),
    ],
)
def test_invalid_mapping_entry_is_reported(tmp_path: Path, entry: dict[str, Any], expected: str) -> None:
    document = _make_document()
    document["schema_mapping"][0] |= entry
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, document))
    assert any(expected in str(finding) for finding in caught.value.findings)


def test_type_errors_are_all_listed_without_coercion(tmp_path: Path) -> None:
    document = _make_document(name="../elsewhere", source={"name": 5})
    document["schema_mapping"][0]["filters"] = [{"field": "a", "operation": "almost"}]
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, document))
    checked = " ".join(finding.message for finding in caught.value.findings)
    for key in ("name", "source.name", "schema_mapping.0.filters.0.operation"):
        assert key in checked


def test_duplicate_key_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "config.yml"
    path.write_text("name: a\nname: b\n")
    with pytest.raises(ConfigurationError, match="written twice"):
        load_configuration(path)


@pytest.mark.parametrize("text", ["- a\n- b\n", "", "!!binary YQ==: 2\n"])
def test_non_mapping_file_is_rejected(tmp_path: Path, text: str) -> None:
    path = tmp_path / "config.yml"
    path.write_text(text)
    with pytest.raises(ConfigurationError, match="a mapping with text keys"):
        load_configuration(path)


def test_missing_file_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="No such file"):
        load_configuration(tmp_path / "nowhere.yml")


def test_find_configuration_searches_directory_by_name(tmp_path: Path) -> None:
    for folder, name in (("a", "one"), ("b", "two")):
        (tmp_path / folder).mkdir()
        _write(tmp_path / folder, _make_document(name=name))
    (tmp_path / "c").mkdir()
    (tmp_path / "c" / "config.yml").write_text("{broken")
    assert find_configuration(tmp_path, "two") == tmp_path / "b" / "config.yml"
    with pytest.raises(UsageError):
        find_configuration(tmp_path, "three")
    (tmp_path / "d").mkdir()
    _write(tmp_path / "d", _make_document(name="one"))
    with pytest.raises(UsageError, match="Found 2"):
        find_configuration(tmp_path, "one")


def test_inconsistent_identifiers_warn(tmp_path: Path) -> None:
    document = _make_document()
    entry = document["schema_mapping"][0]
    document["schema_mapping"] = [entry, {**entry, "identifiers": ["description"]}]
    assert any("identifiers differ" in warning for warning in load_configuration(_write(tmp_path, document)).warnings)


@pytest.mark.rules("G11")
def test_missing_mapping_error_suggests_misspelt_key(tmp_path: Path) -> None:
    document = _make_document()
    (entry,) = document["schema_mapping"] = _mapping_with_field(name="description", maping="description")
    entry["maping"] = entry.pop("mapping")
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, document))
    hint = "unknown keys: maping (did you mean mapping?)"
    assert [hint in finding.message for finding in caught.value.findings] == [True, True]


@pytest.mark.rules("G11")
def test_missing_required_key_error_suggests_misspelt_key(tmp_path: Path) -> None:
    document = _make_document()
    document["schema_mapping"][0]["nmae"] = document["schema_mapping"][0].pop("name")
    document["schema_mapping"].append("no table")
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, document))
    first = caught.value.findings[0]
    assert "schema_mapping.0.name" in first.message
    assert "unknown keys: nmae (did you mean name?)" in first.message


def test_missing_source_is_reported_instead_of_its_filters(tmp_path: Path) -> None:
    document = _make_document(source={"name": "aci"})
    document["schema_mapping"][0]["transforms"] = [{"field": "a", "expression": "{{ a | aci_device_name }}"}]
    with pytest.raises(ConfigurationError, match="No source named 'aci'"):
        load_configuration(_write(tmp_path, document))


def _write_static(folder: Path, text: str) -> Path:
    """Write a configuration with a static value that is spelt exactly as ``text``."""
    path = _write(folder, _make_document(schema_mapping=_mapping_with_field(name="description", static="VALUE")))
    path.write_text(path.read_text().replace("VALUE", text))
    return path


@pytest.mark.parametrize("text", ["2026-02-30", "0x_", "!!int ''", "!!bool maybe", "!!timestamp soon", "!!map x"])
def test_invalid_scalar_is_reported_with_its_line(tmp_path: Path, text: str) -> None:
    with pytest.raises(ConfigurationError, match="in line 19"):
        load_configuration(_write_static(tmp_path, text))


@pytest.mark.parametrize("text", ["&loop [*loop]", ".nan", "!!binary aGk=", r'"\ud800"', r'"\UFFFFFFFF"'])
def test_value_without_json_form_is_rejected(tmp_path: Path, text: str) -> None:
    with pytest.raises(ApplyLedgerError):
        load_configuration(_write_static(tmp_path, text))


def test_invalid_transform_is_reported_with_its_entry(tmp_path: Path) -> None:
    document = _make_document()
    document["schema_mapping"][0]["transforms"] = [{"field": "name", "expression": "{{ name"}]
    with pytest.raises(PlanRefusedError) as caught:
        load_configuration(_write(tmp_path, document))
    assert caught.value.findings[0].message.startswith("schema_mapping.0 (BuiltinTag): The transform of 'name'")
