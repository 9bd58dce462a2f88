"""The source of plain JSON files."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from producers.errors import SourceUnreadableError
from producers.sources.files import JsonSource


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
        (b"", "invalid JSON at line 1"),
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
