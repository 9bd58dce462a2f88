"""Source plug-in discovery and the JSON Lines source."""

import asyncio
from collections.abc import Iterator
from importlib.metadata import EntryPoint, EntryPoints
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from ledger.core.errors import ConfigurationError
from producers import sources
from producers.errors import PlanningError, SourceUnreadableError
from producers.scaffold.catalog import Catalog
from producers.scaffold.inventory import Inventory
from producers.sources import ENTRY_POINT_GROUP, close_source, get_location, open_source
from producers.sources.files import JsonLinesSource
from tests.support.fakes.memory_source import MemorySource

if TYPE_CHECKING:
    from collections.abc import Mapping


def _make_source(folder: Path, **files: bytes) -> JsonLinesSource:
    for name, data in files.items():
        (folder / f"{name}.jsonl").write_bytes(data)
    return JsonLinesSource(settings={"directory": "."}, base_directory=folder)


def _install_plugins(monkeypatch: pytest.MonkeyPatch, *points: tuple[str, str]) -> None:
    installed = EntryPoints(EntryPoint(name, value, ENTRY_POINT_GROUP) for name, value in points)
    monkeypatch.setattr(sources, "entry_points", lambda group: installed)


def test_plugin_is_found_by_its_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _install_plugins(monkeypatch, ("custom", "producers.sources.files:JsonLinesSource"))
    source = open_source("custom", settings={"directory": str(tmp_path)}, base_directory=Path())
    assert get_location(source) == str(tmp_path)


def create_typed_source(*, settings: Mapping[str, Any], base_directory: Path) -> JsonLinesSource:
    return JsonLinesSource(settings=settings, base_directory=base_directory)


def test_plugin_may_import_a_type_only_for_the_type_checker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _install_plugins(monkeypatch, ("custom", f"{__name__}:create_typed_source"))
    source = open_source("custom", settings={"directory": str(tmp_path)}, base_directory=Path())
    assert get_location(source) == str(tmp_path)


class FailingSource:
    def __init__(self, *, settings: dict[str, Any], base_directory: Path) -> None:
        self._stage = settings["stage"]
        self._fail_at("start")

    def _fail_at(self, stage: str) -> None:
        if stage == self._stage:
            raise KeyError("no access for canary")

    def count(self, endpoint: str) -> None:
        self._fail_at("count")

    def rows(self, endpoint: str) -> Iterator[Any]:
        yield {"id": 1}
        self._fail_at("read")
        if self._stage == "cancel":
            raise asyncio.CancelledError  # As from a client that runs its own event loop.
        yield "text"

    def list_endpoints(self) -> list[str]:
        self._fail_at("list")
        return []

    def close(self) -> None:
        raise OSError("not connected")


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    ("stage", "message"),
    [
        ("load", "failed to load: ModuleNotFoundError"),
        ("start", "failed to start: KeyError: 'no access for ***'"),
        ("list", "failed to list its endpoints: KeyError"),
        ("count", "failed to count the endpoint 'hosts': KeyError"),
        ("read", "failed to read the endpoint 'hosts': KeyError"),
        ("cancel", "failed to read the endpoint 'hosts': CancelledError"),
        ("row", "a row must be a mapping, not str"),
    ],
)
def test_exception_in_plugin_names_the_source(monkeypatch: pytest.MonkeyPatch, stage: str, message: str) -> None:
    _install_plugins(monkeypatch, ("cmdb", "missing:Source" if stage == "load" else f"{__name__}:FailingSource"))

    def read() -> None:
        source = open_source("cmdb", settings={"stage": stage, "token": "canary"}, base_directory=Path())
        try:
            Inventory(source, Catalog())
            source.count("hosts")
            list(source.rows("hosts"))
        finally:
            close_source(source)  # This fails too, and must not hide the cause.

    with pytest.raises(SourceUnreadableError, match="The source 'cmdb'") as caught:
        read()
    assert message in caught.value.message


@pytest.mark.parametrize("points", [[], [("x", "one:A"), ("x", "two:B")]])
def test_missing_or_ambiguous_plugin_is_rejected(
    monkeypatch: pytest.MonkeyPatch, points: list[tuple[str, str]]
) -> None:
    _install_plugins(monkeypatch, *points)
    with pytest.raises(ConfigurationError, match="source named 'x' is installed"):
        open_source("x", settings={}, base_directory=Path())


def test_rows_are_counted_and_read_in_file_order(tmp_path: Path) -> None:
    source = _make_source(tmp_path, a=b'{"id":2}\n{"id":1,"t":"\xe2\x80\xa8"}\n{"id":3}', empty=b"")
    assert source.count("a") == 3
    assert [row["id"] for row in source.rows("a")] == [2, 1, 3]
    assert (source.count("empty"), list(source.rows("empty"))) == (0, [])


def test_blank_lines_are_neither_counted_nor_read(tmp_path: Path) -> None:
    source = _make_source(tmp_path, a=b'\n{"id":1}\r\n \t\r\n{"id":2}\n\n')
    assert source.count("a") == 2
    assert list(source.rows("a")) == [{"id": 1}, {"id": 2}]


@pytest.mark.parametrize(
    ("line", "found"),
    [
        (b"[1]\n", "a list"),
        (b'{"a":1,"a":2}\n', "a repeated key"),
        (b'{"a":\n', "invalid JSON"),
        (b'{"a":1\n', "invalid JSON at column 7"),
        pytest.param(b'{"a":' + b"[" * 100_000 + b"}\n", "too many levels", id="deep"),
    ],
)
def test_invalid_line_is_reported_by_number(tmp_path: Path, line: bytes, found: str) -> None:
    source = _make_source(tmp_path, a=b'{"id":1}\n' + line)
    with pytest.raises(SourceUnreadableError) as caught:
        list(source.rows("a"))
    assert caught.value.message.startswith("a.jsonl line 2 ")
    assert found in caught.value.message


def test_reading_stops_at_first_invalid_line_and_reports_all(tmp_path: Path) -> None:
    source = _make_source(tmp_path, a=b'{"id":1}\n[1]\n{"id":2}\nnull\n\n{"a":NaN}\n{broken\n')
    rows: list[Any] = []
    with pytest.raises(SourceUnreadableError, match=r"3 invalid lines") as caught:
        rows.extend(source.rows("a"))
    assert rows == [{"id": 1}]
    assert [finding.message.partition(" is ")[0] for finding in caught.value.findings] == [
        f"a.jsonl line {number}" for number in (2, 4, 7)
    ]


def test_invalid_line_findings_are_capped_at_100(tmp_path: Path) -> None:
    source = _make_source(tmp_path, a=b"[]\n" * 1_000)
    with pytest.raises(SourceUnreadableError, match="1,000 invalid lines") as caught:
        list(source.rows("a"))
    assert len(caught.value.findings) == 100


def test_missing_endpoint_raises_error(tmp_path: Path) -> None:
    source = _make_source(tmp_path)
    with pytest.raises(SourceUnreadableError):
        source.count("nowhere")
    with pytest.raises(SourceUnreadableError):
        list(source.rows("nowhere"))


def test_endpoint_cannot_escape_directory(tmp_path: Path) -> None:
    (tmp_path / "in").mkdir()
    (tmp_path / "secret.jsonl").write_text("{}\n")
    source = JsonLinesSource(settings={"directory": "in"}, base_directory=tmp_path)
    with pytest.raises(ConfigurationError, match="outside the source directory"):
        source.count("../secret")


def test_link_to_another_directory_is_refused_with_its_target(tmp_path: Path) -> None:
    (tmp_path / "in").mkdir()
    (tmp_path / "export.jsonl").write_text("{}\n")
    (tmp_path / "in/tags.jsonl").symlink_to(tmp_path / "export.jsonl")
    source = JsonLinesSource(settings={"directory": "in"}, base_directory=tmp_path)
    with pytest.raises(ConfigurationError, match=r"export\.jsonl, which is outside"):
        source.count("tags")


@pytest.mark.parametrize("settings", [{}, {"directory": ""}, {"directory": 5}, {"directory": "nowhere"}])
def test_invalid_directory_setting_is_rejected(tmp_path: Path, settings: dict[str, Any]) -> None:
    with pytest.raises(ConfigurationError, match="directory"):
        JsonLinesSource(settings=settings, base_directory=tmp_path)


def test_unknown_settings_are_listed_without_values(
    tmp_path: Path,
) -> None:
    settings = {"dir": "day0", "directory": ".", "token": "hunter2"}
    with pytest.raises(PlanningError) as caught:
        open_source("jsonl", settings=settings, base_directory=tmp_path, overridden=["dir"])
    assert "dir (did you mean directory?) in --source-setting, token" in caught.value.message
    assert "directory" in caught.value.next_action
    assert "hunter2" not in str(caught.value)


class _MinimalSource(MemorySource):
    """A plug-in that declares neither its settings nor its location."""

    def __init__(self, *, settings: dict[str, Any], base_directory: Path) -> None:
        super().__init__({})


def test_override_warns_if_source_declares_no_settings(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    _install_plugins(monkeypatch, ("silent", f"{__name__}:_MinimalSource"))
    warnings: list[str] = []
    source = open_source("silent", settings={"anything": 1}, base_directory=Path(), warn=warnings.append)
    assert (warnings, get_location(source)) == ([], None)
    open_source("silent", settings={"dir": "x"}, base_directory=Path(), overridden=["dir"], warn=warnings.append)
    (warning,) = warnings
    assert "silent" in warning
    assert "the override of dir was not checked" in warning


def test_jsonl_source_reports_location(tmp_path: Path) -> None:
    (tmp_path / "day0").mkdir()
    source = open_source("jsonl", settings={"directory": "day0"}, base_directory=tmp_path)
    assert get_location(source) == str(tmp_path / "day0")


def test_report_reads_an_endpoint_that_cannot_be_counted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    source = _make_source(tmp_path, hosts=b'{"name": "sw1"}\n')
    monkeypatch.setattr(source, "count", lambda endpoint: None)
    assert Inventory(source, Catalog()).read("hosts") == [{"name": "sw1"}]
