"""Reading documents from files, folders and stdin, as NDJSON and as YAML."""

import io
import json
from pathlib import Path
from typing import Any

import pytest

from producers.documents.model import DocumentRefusedError
from producers.documents.reader import read_files
from tests.support.plans.document_syntax import list_errors, operation, parse

HOST = '"@type": upsert\nobject: LabHost\nvalue:\n  h: &base\n    name: Zürich 🏔'
TAG = operation("upsert", "Tag", {"a": {"name": "a"}})
ALIASES = "- &a0 [x]\n" + "".join(f"- &a{n + 1} [*a{n}, *a{n}]\n" for n in range(40))


def test_folder_is_read_recursively_by_name(tmp_path: Path) -> None:
    for name in ("3.ndjson", "2/a.yaml", "1.yml", "README.md", ".infrahub.yml", ".github/ci.yml"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(name)
    assert [file.content for file in read_files(tmp_path)] == [b"1.yml", b"2/a.yaml", b"3.ndjson"]


def test_dash_reads_stdin(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"{}")))
    assert read_files(Path("-")) == [("stdin", b"{}")]


def test_missing_file_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(DocumentRefusedError, match="No such file"):
        read_files(tmp_path / "site.yml")


@pytest.mark.parametrize(
    "text",
    [f"\ufeff\r\n{json.dumps(TAG)}\r\n", json.dumps(TAG, indent=2), json.dumps([TAG]), f"---\n{HOST}\n---\n# end"],
)
def test_format_is_recognised_without_a_suffix(text: str) -> None:
    assert len(parse(text).operations) == 1


@pytest.mark.parametrize(
    ("field", "text", "expected"),
    [
        *(("note", text, text) for text in ("no", "010", "1.10", "65000:10", "2026-02-30", "True", "=")),
        ("note", "~", None),
        ("note", "'null'", "null"),
        ("note", "# a comment", None),
        ("mtu", "010", 10),
        ("mtu", "9000.0", 9000),
        ("mtu", "null", None),
        ("enabled", "no", False),
        ("enabled", "True", True),
        ("mac", "10:20:30:40:50:59", "10:20:30:40:50:59"),
        ("bought", "2026-01-01T10:00:00Z", "2026-01-01T10:00:00Z"),
        ("extra", "{on: [NO, 010, 1.5, true, '1'], 1: 2}", {"on": ["NO", "010", 1.5, True, "1"], "1": 2}),
    ],
)
def test_attribute_decides_the_type_of_a_yaml_scalar(field: str, text: str, expected: Any) -> None:
    value = parse(HOST, f"    {field}: {text}").operations[0].entries[0].values[field]
    assert (value, type(value)) == (expected, type(expected))


def test_merged_mapping_supplies_defaults() -> None:
    document = parse(HOST, "    mtu: 9000", "  g: {name: g, <<: [*base, {mtu: 1}]}")
    assert document.operations[0].entries[1].values == {"name": "g", "mtu": 9000}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (f"{HOST}\n    mtu: x", "doc:6 (#h): Field 'mtu'"),
        (f"{HOST}\n    name: g", "doc:6: The key 'name' is written twice"),
        (f"{HOST}\n    place: #ams", "doc:6: YAML reads this #id as a comment"),
        (f"{HOST}\n    place: #ams".replace("\n", "\r\n"), "doc:6: YAML reads this #id as a comment"),
        (f"{HOST}\n    note: !vault a", "doc:6: YAML tags"),
        (f"{HOST}\n    extra: *base", "doc:6: Invalid YAML: an alias"),
        (f"{HOST}\n    note: \udcff", "doc:6: The text is not UTF-8"),
        ("- @type: upsert", "doc:1: Invalid YAML"),
        ('{"@type":"destroy","object":"LabTag","value":{"name":"a"},"value":{}}', "'value' is written twice"),
        ("# nothing", "There are no operations"),
        pytest.param(ALIASES, "too large", id="aliases"),
        pytest.param("[" * 5000, "nest", id="nesting"),
    ],
)
def test_malformed_text_is_reported_with_its_line(text: str, message: str) -> None:
    (error,) = list_errors(text)
    assert message in error
