"""What all file sources share, and folders with a file for each host."""

from pathlib import Path

import pytest

from ledger.core.errors import ConfigurationError
from producers.errors import SourceUnreadableError
from producers.sources.files import CsvSource, FileSource, JsonLinesSource, JsonSource
from tests.producers.sources.reading import open_files

FACTS = '{"serial": "A"}'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize(
    ("source", "suffix", "text"),
    [
        (CsvSource, "csv", "name\r\nZürich\r\n"),
        (JsonSource, "json", '[{"name": "Zürich"}]'),
        (JsonSource, "yml", "- name: Zürich"),
        (JsonLinesSource, "jsonl", '{"name": "Zürich"}\r\n'),
    ],
)
def test_byte_order_mark_decides_the_encoding(
    tmp_path: Path, source: type[FileSource], suffix: str, text: str, encoding: str
) -> None:
    (tmp_path / f"sites.{suffix}").write_bytes(f"\ufeff{text}".encode(encoding))
    opened = source(settings={"directory": ".", "encoding": "cp1252"}, base_directory=tmp_path)
    assert (opened.count("sites"), list(opened.rows("sites"))) == (1, [{"name": "Zürich"}])


def test_each_file_of_a_folder_is_a_row(tmp_path: Path) -> None:
    files = {"sw1.json": FACTS, "sw2.example.net": FACTS, "sw3.yml": "serial: A", "sw4.json": "null"}
    ignored = {".DS_Store": "\0", "README.md": "Facts", "sw1.json.tmp": "{", "old/sw9.json": FACTS}
    open_files(JsonSource, tmp_path / "facts", files | ignored)
    source = open_files(JsonSource, tmp_path)

    assert source.list_endpoints() == ["facts"]
    answers = [{"_key": host, "serial": "A"} for host in ("sw1", "sw2.example.net", "sw3")]
    assert list(source.rows("facts")) == [*answers, {"_key": "sw4"}]


@pytest.mark.parametrize(
    ("files", "endpoints"),
    [
        ({"sw1": '{"ansible_facts": {"serial": "A"}, "changed": false}'}, "."),
        ({"sw1.json": FACTS}, "."),
        ({"sw1.yml": "eth0: {mtu: 1}", "sw2.yml": "eth0: {mtu: 2}"}, "."),
        ({"sw1.yml": "name: sw1\nports: [{a: 1}]", "sw2.yml": "name: sw2\nports: [{a: 1}]"}, "."),
        ({"facts.yml": "sw1: {serial: A}", "ports.yml": "sw1: {eth0: {mtu: 1}}"}, "facts ports"),
        ({"racks.yml": "result: [{name: a}]", "sites.yml": "result: [{name: b}]"}, "racks sites"),
        ({"hosts.json": "[{}]", "meta.json": FACTS, "archive/hosts.json": "[{}]"}, "hosts meta"),
    ],
)
def test_directory_of_hosts_is_one_endpoint(tmp_path: Path, files: dict[str, str], endpoints: str) -> None:
    assert open_files(JsonSource, tmp_path, files).list_endpoints() == endpoints.split()


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("sw2", "", "sw2: it is empty"),
        ("sw2", '{"serial": ', "sw2: it has invalid JSON"),
        ("notes", "Ask Alice", "notes: it has no object"),
        ("sw2.json", "", "sw2.json: it is empty"),
        ("sw2.yml", "# Nothing yet", "sw2.yml: it is empty"),
    ],
)
def test_bad_file_fails_the_folder_only_if_no_host_answered(tmp_path: Path, name: str, text: str, message: str) -> None:
    with pytest.raises(SourceUnreadableError, match=message):
        open_files(JsonSource, tmp_path, {name: text}).count(".")
    rows = open_files(JsonSource, tmp_path, {"a.json": FACTS}).rows(".")
    assert list(rows) == [{"_key": "a", "serial": "A"}, {"_key": Path(name).stem}]


def test_two_files_for_one_host_fail_the_folder(tmp_path: Path) -> None:
    with pytest.raises(SourceUnreadableError, match="several files for sw1"):
        open_files(JsonSource, tmp_path, {"sw1.json": FACTS, "sw1.yml": FACTS}).count(".")


@pytest.mark.parametrize(("endpoint", "message"), [(".", "no file with the data"), ("facts", "does not exist")])
def test_empty_or_missing_folder_is_no_empty_table(tmp_path: Path, endpoint: str, message: str) -> None:
    with pytest.raises(SourceUnreadableError, match=message):
        open_files(JsonSource, tmp_path).count(endpoint)


@pytest.mark.parametrize("endpoint", [".", "linked", "../private"])
def test_no_link_leads_out_of_the_directory(tmp_path: Path, endpoint: str) -> None:
    open_files(JsonSource, tmp_path / "private", {"key.json": FACTS})
    source = open_files(JsonSource, tmp_path / "data", {"sw1.json": FACTS})
    (tmp_path / "data/sw2.json").symlink_to(tmp_path / "private/key.json")
    (tmp_path / "data/linked").symlink_to(tmp_path / "private")
    with pytest.raises(ConfigurationError, match="outside the source directory"):
        source.count(endpoint)


def test_revision_follows_the_names_and_contents_of_the_files(tmp_path: Path) -> None:
    source = open_files(JsonSource, tmp_path, {"sw1": FACTS})
    revisions = [source.read_revision(["."])]
    for text in (FACTS, "null"):
        (tmp_path / "sw2").write_text(text)
        revisions.append(source.read_revision(["."]))
    (tmp_path / "sw2").rename(tmp_path / "sw3")
    assert len({*revisions, source.read_revision(["."])}) == 4

    (tmp_path / "sw3").unlink()
    assert source.read_revision(["."]) == revisions[0]
