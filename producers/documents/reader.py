"""Read NDJSON and YAML documents, and record the line numbers of their values for error messages.

Error messages never quote a line of the file, because the line may contain a secret (G12).
"""

import hashlib
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from ledger.core.decoding import UndecodableTextError, decode_text
from ledger.core.paths import is_folder
from producers.documents.model import DocumentRefusedError, Location, Report

MAX_EXPANSION = 5_000_000
"""Maximum number of values that the aliases of one file may stand for."""

_SUFFIXES = (".ndjson", ".jsonl", ".json", ".yaml", ".yml")
_NDJSON_START = re.compile(r'\s*\{ *".*(\}[ \r]*$|\n\{)', re.MULTILINE)
"""A first line that opens a JSON object, and either closes it or is followed by a line that opens another."""

_UNQUOTED_REFERENCE = re.compile(r"[ \t]*#\w")


class DocumentFile(NamedTuple):
    """The name of a file in messages, and its content."""

    name: str
    content: bytes


class Unquoted(str):
    """A YAML scalar such as ``no``, ``010`` or ``1.10``, whose type depends on the field that it is given for."""

    __slots__ = ()


class LocatedTable(dict[str, Any]):
    """A mapping that knows its location and, where they differ from that location, the lines of its keys."""

    __slots__ = ("lines", "location")

    def __init__(self, location: Location, items: Any = (), lines: dict[str, int] | None = None) -> None:
        super().__init__(items)
        self.location = location
        self.lines = lines

    def locate(self, key: str) -> Location:
        """Return the location of a key or, if it is missing, of the mapping."""
        if self.lines and key in self.lines:
            return Location(self.location.file, self.lines[key])
        return self.location


def read_files(path: Path) -> list[DocumentFile]:
    """Read a file, stdin (``-``), or the documents below a folder in order of their paths, without hidden ones."""
    try:
        if str(path) == "-":
            return [DocumentFile("stdin", sys.stdin.buffer.read())]
        return [DocumentFile(str(file), file.read_bytes()) for file in _list_files(path)]
    except OSError as exc:
        report = Report()
        report.add(str(exc.filename or path), f"Cannot read the document: {exc.strerror}", "check the path")
        raise DocumentRefusedError.from_findings(report.findings) from exc


def is_stream(path: Path) -> bool:
    """Return whether a path can be read only once, as standard input and a pipe can."""
    return path == Path("-") or not (path.is_file() or path.is_dir())


def compute_digest(files: list[DocumentFile]) -> str:
    """Return the hexadecimal SHA-256 of the files' contents."""
    return hashlib.sha256(b"\0".join(file.content for file in files)).hexdigest()


def _list_files(path: Path) -> list[Path]:
    if not is_folder(path):
        return [path]
    files = []
    for child in sorted(path.iterdir()):
        if child.name.startswith("."):
            continue
        if child.suffix.lower() in _SUFFIXES or is_folder(child):
            files += _list_files(child)
    return files


def read_tables(file: DocumentFile, report: Report) -> Iterator[LocatedTable]:
    """Yield the top-level mappings of a file, also from lists, and report everything else."""
    try:
        text = decode_text(file.content)
    except UndecodableTextError as exc:
        report.add(Location(file.name, exc.line), f"The text is not {exc.encoding}", "save the file as UTF-8")
        return
    reader_class = _JsonReader if _is_ndjson(file.name, text) else _YamlReader
    for location, value in reader_class(file.name, text, report).read():
        items = value if isinstance(value, list) else [value]
        for item in items:
            if isinstance(item, LocatedTable):
                yield item
            else:
                report.add(location, "An operation must be a mapping", "give it the keys @type, object and value")


def _is_ndjson(name: str, text: str) -> bool:
    """Return whether a file has one JSON value on each line. For ``.json`` and standard input, the text decides."""
    suffix = Path(name).suffix.lower()
    if suffix in (".ndjson", ".jsonl"):
        return True
    if suffix in (".yaml", ".yml"):
        return False
    return _NDJSON_START.match(text) is not None


class _Reader:
    """Base class of the readers of one file. ``location`` is the position of the mapping being built."""

    def __init__(self, name: str, text: str, report: Report) -> None:
        self.text = text
        self.report = report
        self.location = Location(name, 1)

    def build_table(self, pairs: list[tuple[str, Any]], lines: dict[str, int] | None = None) -> LocatedTable:
        table = LocatedTable(self.location, lines=lines)
        for key, value in pairs:
            if key in table:
                self.report.add(table.locate(key), f"The key {key!r} is written twice", "remove or rename one")
            table[sys.intern(key)] = value
        return table


class _JsonReader(_Reader):
    def read(self) -> Iterator[tuple[Location, Any]]:
        decoder = json.JSONDecoder(object_pairs_hook=self.build_table)
        for number, line in enumerate(self.text.split("\n"), 1):
            self.location = Location(self.location.file, number)
            try:
                if line.strip():
                    yield self.location, decoder.decode(line)
            except (ValueError, RecursionError) as exc:
                reason = f"{exc.msg} (column {exc.colno})" if isinstance(exc, json.JSONDecodeError) else "too large"
                self.report.add(self.location, f"Invalid JSON: {reason}", "write one JSON object on each line")


class _YamlReader(_Reader):
    """Builds values from libyaml's events, because PyYAML's tree of nodes takes several times the memory."""

    def __init__(self, name: str, text: str, report: Report) -> None:
        super().__init__(name, text, report)
        # A few nested aliases can stand for billions of values, so values are counted as if aliases were expanded.
        self.size = 0
        self.anchors: dict[str, tuple[Any, int]] = {}  # The value and its size.

    def read(self) -> Iterator[tuple[Location, Any]]:
        loader: Any = yaml.CSafeLoader(self.text)
        try:
            for event in iter(loader.get_event, None):
                if not isinstance(event, yaml.NodeEvent):
                    continue
                value = self._build(loader, event)
                if value is not None:
                    yield self._locate(event.start_mark), value
        except yaml.MarkedYAMLError as exc:
            advice = 'check the indentation, and quote text that starts with a symbol, such as "@type" and "#id"'
            self.report.add(self._locate(exc.problem_mark), f"Invalid YAML: {exc.problem}", advice)
        except yaml.YAMLError, RecursionError, UnicodeError:
            self.report.add(self.location, "The YAML has control characters or is nested too deeply", "correct it")

    def _locate(self, mark: Any) -> Location:
        return Location(self.location.file, mark.line + 1)

    def _build(self, loader: Any, event: Any) -> Any:
        mark = event.start_mark
        if isinstance(event, yaml.AliasEvent):
            value, size = self.anchors.get(str(event.anchor), (None, 0))
            self.size += size
            is_undefined = size == 0
            if is_undefined or self.size > MAX_EXPANSION + len(self.text):
                raise yaml.MarkedYAMLError(problem="an alias is undefined or too large", problem_mark=mark)
            return value
        if event.tag not in (None, "!", "tag:yaml.org,2002:str"):
            self.report.add(self._locate(mark), "YAML tags are not supported", "write a plain value")
        size_before = self.size
        self.size += 1
        if isinstance(event, yaml.ScalarEvent):
            value = self._build_scalar(loader, event)
        elif isinstance(event, yaml.MappingStartEvent):
            value = self._build_mapping(loader, event)
        else:
            value = [self._build(loader, item) for item in _iter_until(loader, yaml.SequenceEndEvent)]
        if event.anchor:
            self.anchors[event.anchor] = value, self.size - size_before
        return value

    def _build_scalar(self, loader: Any, event: Any) -> Any:
        tag = loader.resolve(yaml.ScalarNode, event.value, event.implicit)
        if not tag.endswith("null"):
            return Unquoted(event.value) if tag.endswith(("bool", "int", "float")) else event.value
        if not event.value and _UNQUOTED_REFERENCE.match(self.text, event.end_mark.index):
            self.report.add(self._locate(event.end_mark), "YAML reads this #id as a comment", 'quote it: "#id"')
        return None

    def _build_mapping(self, loader: Any, start: Any) -> LocatedTable:
        pairs = []
        lines = {}
        merged: dict[str, Any] = {}
        for event in _iter_until(loader, yaml.MappingEndEvent):
            if not isinstance(event, yaml.ScalarEvent):
                raise yaml.MarkedYAMLError(problem="a key is not text", problem_mark=event.start_mark)
            value = self._build(loader, loader.get_event())
            parents = value if isinstance(value, list) else [value]
            is_merge_key = event.value == "<<" and not event.style
            if is_merge_key and all(isinstance(parent, LocatedTable) for parent in parents):
                for parent in reversed(parents):  # The first parent wins.
                    merged.update(parent)
            else:
                pairs.append((event.value, value))
                lines[sys.intern(event.value)] = self._locate(event.start_mark).line
        self.location = self._locate(start.start_mark)
        table = self.build_table(pairs, lines)
        table.update(merged | table)  # The mapping's own keys win.
        return table


def _iter_until(loader: Any, end: type[yaml.Event]) -> Iterator[Any]:
    """Yield the events of a sequence or a mapping. The caller consumes those of nested values."""
    while not loader.check_event(end):
        yield loader.get_event()
    loader.get_event()
