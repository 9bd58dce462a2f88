"""Every kind of text file that a user gives us is decoded alike."""

from collections.abc import Callable
from pathlib import Path

import pytest

from ledger.app.settings import load_settings
from ledger.audit.integrity.keys import KeyFolder, load_public_key
from ledger.core.credentials import read_secret_file
from ledger.core.decoding import UndecodableTextError, decode_text
from ledger.core.errors import ApplyLedgerError
from producers.config_loader import list_configurations, read_yaml_document
from producers.documents.model import Report
from producers.documents.reader import DocumentFile, read_tables
from producers.sources.files import JsonLinesSource, JsonSource
from tests.producers.sources.reading import open_files

windows_encodings = pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])


def read_json(path: Path) -> object:
    return list(open_files(JsonSource, path.parent).rows(path.stem))


def read_json_lines(path: Path) -> object:
    return list(open_files(JsonLinesSource, path.parent).rows(path.stem))


@windows_encodings
def test_concatenated_files_lose_each_of_their_marks(encoding: str) -> None:
    assert decode_text("a\r\n".encode(encoding) + "b\ufeffc\r\n".encode(encoding)) == "a\r\nb\ufeffc\r\n"


def test_utf8_that_was_appended_to_another_encoding_is_not_garbled() -> None:
    content = "name\nZürich\n".encode("cp1252") + "name\nMalmö\n".encode("utf-8-sig")
    with pytest.raises(UndecodableTextError, match="line 2 is not UTF-8"):
        decode_text(content, "cp1252")


@pytest.mark.parametrize(
    "content",
    [b"a\nb\n\xfc", b"a\r\nb\r\n\xfc", b"a\rb\r\xfc", b"\xef\xbb\xbfa\nb\n\xfc", "\u010a\nb\nc".encode("utf-16")[:-1]],
)
def test_error_has_the_line_that_an_editor_shows(content: bytes) -> None:
    with pytest.raises(UndecodableTextError) as caught:
        decode_text(content)
    assert caught.value.line == 3


@pytest.mark.parametrize(
    ("name", "read"),
    [
        ("rows.json", read_json),
        ("rows.yml", read_json),
        ("rows.jsonl", read_json_lines),
        ("config.yml", read_yaml_document),
        ("apply-ledger.toml", lambda path: load_settings(config=path)),
        ("token", lambda path: read_secret_file("token_file", path)),
        ("audit.pub", lambda path: load_public_key(str(path))),
    ],
)
def test_undecodable_file_is_refused_with_its_name_and_line(
    tmp_path: Path, name: str, read: Callable[[Path], object]
) -> None:
    (tmp_path / name).write_bytes("\r\nhunter2ü".encode("cp1252"))
    with pytest.raises(ApplyLedgerError, match=f"{name}.*line 2 is not UTF-8") as caught:
        read(tmp_path / name)
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("read", [read_json, read_yaml_document])
def test_control_character_in_yaml_is_refused_with_its_line(tmp_path: Path, read: Callable[[Path], object]) -> None:
    (tmp_path / "rows.yml").write_bytes("a: üüüüüüüü\nb: \x1a\nc: 1\n".encode())
    with pytest.raises(ApplyLedgerError, match="control character in line 2"):
        read(tmp_path / "rows.yml")


@windows_encodings
def test_settings_may_have_a_mark(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "apply-ledger.toml"
    path.write_text('dashboard_url = "https://ledger.example"\r\n', encoding=encoding)
    assert load_settings(config=path).dashboard_url == "https://ledger.example"


@windows_encodings
def test_mark_is_no_part_of_a_secret(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "token").write_text("hunter2\r\n", encoding=encoding)
    assert read_secret_file("token_file", tmp_path / "token") == "hunter2"


@windows_encodings
def test_configuration_with_a_mark_is_found_by_its_name(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "devices.yml"
    path.write_text("name: devices\r\nschema_mapping: []\r\n", encoding=encoding)
    assert list_configurations(tmp_path) == {path: "devices"}


@windows_encodings
def test_document_may_have_a_mark(encoding: str) -> None:
    file = DocumentFile("doc.ndjson", '{"name": "Zürich"}\r\n'.encode(encoding))
    assert list(read_tables(file, Report())) == [{"name": "Zürich"}]


@windows_encodings
def test_keys_may_have_a_mark(tmp_path: Path, encoding: str) -> None:
    folder = KeyFolder(tmp_path)
    key = folder.create("audit")
    for path in (tmp_path / "audit.pub", tmp_path / "audit.key"):
        path.write_text(path.read_text(), encoding=encoding, newline="\r\n")
    assert list(folder.load_private_keys()) == [key]
