"""The source of JSON and YAML files."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from producers.errors import SourceUnreadableError
from producers.sources.files import JsonSource
from tests.producers.sources.reading import open_files, read_file


def read(folder: Path, content: bytes) -> list[Mapping[str, Any]]:
    (folder / "hosts.json").write_bytes(content)
    return list(JsonSource(settings={"directory": "."}, base_directory=folder).rows("hosts"))


@pytest.mark.parametrize(
    "text",
    [
        '[{"name": "sw1"}]',
        '{"status": "ok", "devices": [{"name": "sw1"}], "count": 1, "errors": []}',
        '{"data": {"nodes": [{"name": "sw1"}]}}',
        '{"sites": [{"name": "ams"}], "hosts": [{"name": "sw1"}]}',
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_rows_are_the_items_of_the_list(tmp_path: Path, text: str, encoding: str) -> None:
    assert read(tmp_path, text.encode(encoding)) == [{"name": "sw1"}]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "it is empty"),
        (b'[{"name": "sw1"},\n{"password": hunter2', "invalid JSON at line 2, column 14"),
        (b'[{"a": 1, "a": 2}]', "repeated key"),
        (b'[{"a": "\xe9"}]', "not UTF-8"),
        (b'[{"a": 1}, 2]', "item 2 of its list is not an object"),
        (b'{"error": "denied", "code": 403}', "no list of objects"),
        (b'{"a": [{}], "b": [{}]}', "several lists"),
    ],
)
def test_malformed_file_is_refused_without_quoting_it(tmp_path: Path, content: bytes, message: str) -> None:
    with pytest.raises(SourceUnreadableError, match=message) as caught:
        read(tmp_path, content)
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("wrapper", ["%s", '{"count": 3, "hosts": %s}'])
def test_keys_are_a_column_and_a_host_without_an_answer_has_no_other(tmp_path: Path, wrapper: str) -> None:
    text = wrapper % '{"sw1": {"serial": "A"}, "sw2": null, "sw3": "timeout"}'
    assert read(tmp_path, text.encode()) == [{"_key": "sw1", "serial": "A"}, {"_key": "sw2"}, {"_key": "sw3"}]


@pytest.mark.parametrize(
    ("result", "columns"),
    [
        ('{"eth0": {"mtu": 1500}}', ""),
        ('{"ports": [{"name": "eth0"}]}', "_key ports"),
        ('{"serial": "A", "ports": []}', "_key serial"),
        ('{"name": "sw1", "serial": "A", "ports": []}', "name serial"),
        ('{"name": "sw1", "serial": "A", "ports": [{"name": "eth0"}]}', "name serial"),
        ('[{"name": "eth0"}]', "_key value"),
    ],
)
def test_poll_that_reached_one_host_is_still_keyed(tmp_path: Path, result: str, columns: str) -> None:
    [row] = read_file(JsonSource, tmp_path / "facts.json", f'{{"sw1": {result}}}', *columns.split())
    assert row["_key"] == "sw1"


@pytest.mark.parametrize("columns", ["name", "name status", "_key name"])
def test_wrapped_list_that_has_the_mapped_columns_gives_the_rows(tmp_path: Path, columns: str) -> None:
    text = '{"data": {"status": "ok", "items": [{"_key": "7", "name": "sw1", "status": "up"}]}}'
    [row] = read_file(JsonSource, tmp_path / "facts.json", text, *columns.split())
    assert row["name"] == "sw1"


def test_file_that_fits_the_mapping_in_two_ways_is_refused(tmp_path: Path) -> None:
    with pytest.raises(SourceUnreadableError, match="either could be the rows"):
        read_file(JsonSource, tmp_path / "facts.json", '{"sw1": {"name": "sw1", "ports": [{"name": "e0"}]}}', "name")


@pytest.mark.parametrize("text", ["{}", '{"sw1": null}', '{"error": "denied"}', '{"error": {"code": 403}}'])
def test_poll_without_an_answer_is_refused(tmp_path: Path, text: str) -> None:
    with pytest.raises(SourceUnreadableError, match="when at least one host returns data"):
        read_file(JsonSource, tmp_path / "facts.json", text, "_key", "serial")


@pytest.mark.parametrize("text", ["0410", "17.10", "no", "00:11:22:33:44:55", "1:30", "2027-09-28", "1e3", "0x2102"])
def test_yaml_keeps_what_only_looks_like_another_type(tmp_path: Path, text: str) -> None:
    assert read_file(JsonSource, tmp_path / "a.yml", f"{text}:\n  value: {text}") == [{"_key": text, "value": text}]


def test_yaml_has_the_types_of_json_and_merges_defaults(tmp_path: Path) -> None:
    text = "---\n- &base {mtu: 1500, up: True, load: 0.5, note: ~, id: '7'}\n- {mtu: !!str 9000, <<: *base}\n---\n"
    base = {"mtu": 1500, "up": True, "load": 0.5, "note": None, "id": "7"}
    assert read_file(JsonSource, tmp_path / "a.yaml", text) == [base, base | {"mtu": "9000"}]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("---\n", "it is empty"),
        ("a: {b: 'hunter2", "invalid YAML at line 1"),
        ("a: hunter2\0", "control character in line 1"),
        ("hunter2: {}\nhunter2: {}", "repeated key at line 2"),
        ("a: {}\n---\nb: {}", "several documents"),
        ("a: !!python/object/apply:os.system [hunter2]", "unsupported YAML tag"),
        ("a: &a [*a]", "contains itself"),
        ("[a]: b", "key that is not text"),
        ("<<: hunter2", "a merge"),
        pytest.param("- " * 100_000, "too many levels", id="deep"),
        pytest.param("- &0 x\n" + "".join(f"- &{n + 1} [*{n}, *{n}]\n" for n in range(60)), "too much", id="bomb"),
    ],
)
def test_malformed_yaml_is_refused_without_quoting_it(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(SourceUnreadableError, match=message) as caught:
        read_file(JsonSource, tmp_path / "a.yml", text)
    assert "hunter2" not in str(caught.value)


def test_configurations_and_schemas_are_not_listed(tmp_path: Path) -> None:
    files = {"hosts.yml": "- {a: 1}", "config.yml": "schema_mapping: [{}]", "schema.yml": "version: 1.0\nnodes: [{}]"}
    assert open_files(JsonSource, tmp_path, files).list_endpoints() == ["hosts"]


def test_hosts_with_a_list_each_are_rows_without_a_mapping(tmp_path: Path) -> None:
    rows = read(tmp_path, b'{"sw1": [{"port": "e0"}], "sw2": [{"port": "e1"}], "sw3": "timeout"}')
    assert [row["_key"] for row in rows] == ["sw1", "sw2", "sw3"]
    assert rows[1]["value"] == [{"port": "e1"}]


@pytest.mark.parametrize(
    "content", [b'{"sites": [{"name": "a"}], "tags": [{"name": "b"}]}', b'{"l2": [{"vlan": 1}], "l3": [{"vrf": "a"}]}']
)
def test_lists_of_different_things_are_not_hosts(tmp_path: Path, content: bytes) -> None:
    with pytest.raises(SourceUnreadableError, match="several lists"):
        read(tmp_path, content)
