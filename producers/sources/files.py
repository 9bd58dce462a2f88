"""The sources that read one file per endpoint: ``<directory>/<endpoint>.csv``, ``.json`` or ``.jsonl``."""

from __future__ import annotations

import csv
import hashlib
import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any, ClassVar, Self, TextIO

from pydantic import Field

from ledger.core.errors import MAX_LISTED_FINDINGS, ConfigurationError
from producers.config.paths import is_nested_name
from producers.errors import SourceUnreadableError
from producers.sources.context import SourceSettings, build_setting_error

csv.field_size_limit(16 * 1024**2)  # The default of 128 KiB is too small for a cell with a device's configuration.

_DELIMITERS = ",;\t"
_DELIMITER_LINE = re.compile(r'"?sep=([^"\r\n])"?\r?\n?', re.IGNORECASE)
_SAMPLE_LINES = 20
"""The number of lines from which the delimiter is detected."""


class FileSource:
    """A directory of files. Setting: ``directory``, absolute or relative to the configuration file."""

    SUFFIX: ClassVar[str]
    KNOWN_SETTINGS: ClassVar[frozenset[str]] = frozenset({"directory"})

    def __init__(self, *, settings: Mapping[str, Any], base_directory: Path) -> None:
        directory = settings.get("directory")
        if not isinstance(directory, str) or not directory:
            raise ConfigurationError(
                "The source needs the setting 'directory'.",
                next_action="set it in the file or with --source-setting directory=...",
            )
        self._directory = (base_directory / directory).resolve()
        if self._directory.is_file():
            raise ConfigurationError(
                f"The source directory {self._directory} is a file.", next_action="give the folder that contains it"
            )
        if not self._directory.is_dir():
            raise ConfigurationError(
                f"The source directory {self._directory} does not exist.",
                next_action="correct the path",
            )

    @property
    def location(self) -> str:
        """The absolute path of the directory."""
        return str(self._directory)

    def list_endpoints(self) -> list[str]:
        """Return the names of the directory's files, without their suffix."""
        return [path.stem for path in self._directory.glob(f"*{self.SUFFIX}")]

    def read_revision(self, endpoints: Sequence[str]) -> str:
        """Return the hashes of the endpoints' files. Their times would miss an edit, or count a repeated export."""
        digests = []
        for path in map(self._resolve_path, endpoints):
            try:
                with path.open("rb") as file:
                    digests.append(hashlib.file_digest(file, "sha256").hexdigest())
            except OSError as exc:
                raise _build_os_error(path, exc) from exc
        return " ".join(digests)

    def _resolve_path(self, endpoint: str) -> Path:
        # Links are followed first, so that whoever delivers the files cannot have another file of this host read.
        path = Path(os.path.realpath(self._directory / f"{endpoint}{self.SUFFIX}"))
        if not path.is_relative_to(self._directory):
            raise ConfigurationError(
                f"The endpoint {endpoint!r} leads to {path}, which is outside the source directory.",
                next_action="copy the file into the directory, or correct the mapping or the directory",
            )
        if not path.is_file():
            raise SourceUnreadableError(
                f"The source file {path} does not exist.",
                next_action="restore the file, or correct the mapping or the directory",
            )
        return path


def _build_os_error(path: Path, error: OSError) -> SourceUnreadableError:
    return SourceUnreadableError(
        f"Cannot read the source file {path}: {error.strerror}.", next_action="check the file's permissions"
    )


class JsonLinesSource(FileSource):
    """Rows from JSON Lines files.

    Only a line feed ends a line. Byte order marks, blank lines, duplicate keys and invalid UTF-8 are errors. NaN and
    infinities are passed on, so that the planner can report their kind and field.
    """

    SUFFIX = ".jsonl"

    def count(self, endpoint: str) -> int:
        """Return the number of lines in the endpoint's file."""
        return sum(1 for _ in _read_lines(self._resolve_path(endpoint)))

    def rows(self, endpoint: str) -> Iterator[Mapping[str, Any]]:
        """Yield the rows of the endpoint's file, up to the first invalid line.

        Raises:
            SourceUnreadableError: Some lines are invalid. It is raised at the end of the file, to list them together.
        """
        path = self._resolve_path(endpoint)
        errors: list[SourceUnreadableError] = []
        invalid_lines = 0
        for number, line in enumerate(_read_lines(path), start=1):
            try:
                row = _parse_json_line(line, f"{path.name} line {number}")
            except SourceUnreadableError as exc:
                invalid_lines += 1
                if invalid_lines <= MAX_LISTED_FINDINGS:
                    errors.append(exc)
                continue
            if not errors:
                yield row
        if invalid_lines == 1:
            raise errors[0]
        if invalid_lines:
            raise SourceUnreadableError(
                f"{path.name} has {invalid_lines:,} invalid lines. {errors[0].message}",
                next_action="correct these lines of the source",
                findings=[error.findings[0] for error in errors],
            )


def _read_lines(path: Path) -> Iterator[bytes]:
    try:
        with path.open("rb") as file:
            yield from file
    except OSError as exc:
        raise _build_os_error(path, exc) from exc


def _parse_json_line(line: bytes, position: str) -> Mapping[str, Any]:
    """Return the object on a line. Errors never quote the line, which may hold a secret (G12)."""
    try:
        # With its line break, an unfinished object would be reported at column 1 of the next line.
        value = _DECODER.decode(line.rstrip(b"\r\n").decode("utf-8"))
    except json.JSONDecodeError as exc:
        found = f"invalid JSON at column {exc.colno}" if line.strip() else "a blank line"
    except UnicodeDecodeError:
        found = "bytes that are not UTF-8"
    except RecursionError:
        found = "too many levels of nesting"
    except ValueError:
        found = "a repeated key or a number with too many digits"
    else:
        if isinstance(value, dict):
            return value
        found = f"a {type(value).__name__}"
    raise SourceUnreadableError(
        f"{position} is not a valid JSON object: found {found}.", next_action="correct this line of the source"
    )


def _build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    row = dict(pairs)
    if len(row) != len(pairs):
        raise ValueError("repeated key")
    return row


_DECODER = json.JSONDecoder(object_pairs_hook=_build_object)


class JsonSource(FileSource):
    """Rows from JSON files. A file has a list of objects, or an object that wraps one: ``{"result": [...]}``."""

    SUFFIX = ".json"

    def count(self, endpoint: str) -> int:
        """Return the number of rows in the endpoint's file."""
        return sum(1 for _ in self.rows(endpoint))

    def rows(self, endpoint: str) -> Iterator[Mapping[str, Any]]:
        """Yield the rows of the endpoint's file.

        Raises:
            SourceUnreadableError: The file is not valid JSON, or does not have exactly one list of objects.
        """
        path = self._resolve_path(endpoint)
        items = _unwrap_list(_read_json(path), path)
        for number, item in enumerate(items, start=1):
            if not isinstance(item, dict):
                raise _build_json_error(path, f"item {number} of its list is not an object")
        yield from items

    def _resolve_path(self, endpoint: str) -> Path:
        return super()._resolve_path(endpoint.removesuffix(self.SUFFIX))


class _Decimal(float):
    """A number that keeps its digits when it is converted to text, so that the version 17.10 does not become 17.1."""

    _text: str

    @classmethod
    def parse(cls, text: str) -> Self | float:
        if str(float(text)) == text:
            return float(text)
        number = cls(text)
        number._text = text
        return number

    def __str__(self) -> str:
        return self._text


def _read_json(path: Path) -> Any:
    """Return the content of a file. Errors never quote it, because it may hold a secret (G12)."""
    try:
        # Given bytes, the parser also accepts a byte order mark and the UTF-16 that PowerShell writes.
        return json.loads(path.read_bytes(), object_pairs_hook=_build_object, parse_float=_Decimal.parse)
    except OSError as exc:
        raise _build_os_error(path, exc) from exc
    except json.JSONDecodeError as exc:
        problem = f"it has invalid JSON at line {exc.lineno}, column {exc.colno}"
    except UnicodeDecodeError:
        problem = "the text is not UTF-8"
    except RecursionError:
        problem = "it has too many levels of nesting"
    except ValueError:
        problem = "it has a repeated key or a number with too many digits"
    raise _build_json_error(path, problem)


def _unwrap_list(document: Any, path: Path) -> list[Any]:
    """Return the list of rows. Of several, that is the one named like the file, or else the only one with objects."""
    while isinstance(document, dict) and len(document) == 1:  # Such as {"data": {"hosts": [...]}}.
        (document,) = document.values()
    if isinstance(document, list):
        return document

    members = document.items() if isinstance(document, dict) else ()
    lists = {name: value for name, value in members if isinstance(value, list)}
    if path.stem in lists:
        return lists[path.stem]
    with_objects = [items for items in lists.values() if any(isinstance(item, dict) for item in items)]
    if len(with_objects) > 1:
        raise SourceUnreadableError(
            f"Cannot read {path.name}: it has several lists of objects.",
            next_action="name the file after the key of the list that has the rows, or give each list its own file",
        )
    if with_objects:
        return with_objects[0]
    if list(lists.values()) == [[]]:
        return []
    raise _build_json_error(path, "it has no list of objects")


def _build_json_error(path: Path, problem: str) -> SourceUnreadableError:
    return SourceUnreadableError(f"Cannot read {path.name}: {problem}.", next_action="correct the file")


class _CsvSettings(SourceSettings):
    delimiter: str | None = Field(default=None, pattern=r'^[^"\r\n]$')
    encoding: str = "utf-8"


class CsvSource(FileSource):
    """Rows of text from files with a header line. A column such as ``site.id`` becomes a nested object.

    Without the setting ``delimiter``, each file can have commas, semicolons or tabs, or name its delimiter in
    a first line such as ``sep=;``, as for Excel.
    """

    KNOWN_SETTINGS = FileSource.KNOWN_SETTINGS.union(_CsvSettings.model_fields)
    SUFFIX = ".csv"
    YIELDS_TEXT: ClassVar[bool] = True

    def __init__(self, *, settings: Mapping[str, Any], base_directory: Path) -> None:
        super().__init__(settings=settings, base_directory=base_directory)
        self._settings = _CsvSettings.parse(settings)

    def count(self, endpoint: str) -> int:
        """Return the number of rows in the endpoint's file."""
        return sum(1 for _ in self.rows(endpoint))

    def rows(self, endpoint: str) -> Iterator[Mapping[str, Any]]:
        """Yield the rows of the endpoint's file, skipping blank ones.

        Raises:
            SourceUnreadableError: The file is not valid CSV, or a row does not fit the header.
        """
        path = self._resolve_path(endpoint)
        encoding = self._settings.encoding
        try:
            with path.open(encoding=encoding, newline="") as file:
                declared = _read_declared_delimiter(file)
                delimiter = self._settings.delimiter or declared or _detect_delimiter(file)
                reader = csv.reader(_rewind(file), delimiter=delimiter, strict=True)
                if declared:
                    next(reader)  # The reader skips the line itself, so that its line numbers stay right.
                header = _parse_header(next(reader, []), path)
                yield from (_build_row(header, cells) for cells in reader if not _is_blank(cells))
        except csv.Error as exc:
            raise SourceUnreadableError(
                f"Cannot read {path.name} line {reader.line_num or 1}: {exc}.",
                next_action="correct the file, or set the source's delimiter",
            ) from exc
        except UnicodeError as exc:
            raise SourceUnreadableError(
                f"Cannot read {path.name}: the text is not {encoding}.",
                next_action="name its encoding in the source's settings, such as 'encoding: cp1252' for Excel on "
                "Windows, or with --source-setting encoding=cp1252",
            ) from exc
        except LookupError as exc:
            raise build_setting_error("encoding", f"names the unknown encoding {encoding!r}") from exc
        except OSError as exc:
            raise _build_os_error(path, exc) from exc

    def _resolve_path(self, endpoint: str) -> Path:
        return super()._resolve_path(endpoint.removesuffix(self.SUFFIX))


def _rewind(file: TextIO) -> TextIO:
    """Go to the start of a file's text, which is after the byte order mark that Excel writes."""
    file.seek(0)
    if file.read(1) != "\ufeff":
        file.seek(0)
    return file


def _read_declared_delimiter(file: TextIO) -> str | None:
    match = _DELIMITER_LINE.fullmatch(_rewind(file).readline())
    return match[1] if match else None


def _detect_delimiter(file: TextIO) -> str:
    """Return the delimiter that splits the header and the first rows alike, and into the most columns."""

    def rate(delimiter: str) -> tuple[bool, int]:
        widths = []
        with suppress(csv.Error):  # The real read reports it.
            lines = islice(csv.reader(_rewind(file), delimiter=delimiter), _SAMPLE_LINES)
            widths = [len(cells) for cells in lines if not _is_blank(cells)]
        header_width = widths[0] if widths else 0
        return header_width > 1 and len(set(widths)) == 1, header_width

    return max(_DELIMITERS, key=rate)


def _is_blank(cells: Sequence[str]) -> bool:
    return not any(cell.strip() for cell in cells)


def _parse_header(cells: Sequence[str], path: Path) -> list[list[str]]:
    """Return the keys under which a row has each column."""
    names = [cell.strip() for cell in cells]
    if not any(names):
        raise csv.Error("the header is missing")
    if len(names) == 1 and any(delimiter in names[0] for delimiter in _DELIMITERS):
        raise csv.Error("the header uses another delimiter")
    for name in filter(None, names):
        if names.count(name) > 1:
            raise SourceUnreadableError(
                f"Cannot read {path.name}: the column {name!r} is defined more than once.",
                next_action="give each column a name of its own",
            )
    return [_split_column(name, names) for name in names]


def _split_column(name: str, names: Sequence[str]) -> list[str]:
    """Split ``site.id``, unless ``site`` is a column too."""
    is_below_column = any(name.startswith(f"{other}.") for other in names)
    return name.split(".") if is_nested_name(name) and not is_below_column else [name]


def _build_row(header: Sequence[Sequence[str]], cells: Sequence[str]) -> dict[str, Any]:
    if len(cells) != len(header):
        raise csv.Error(f"the header has {len(header)} columns, but this row has {len(cells)}")
    row: dict[str, Any] = {}
    for (*parents, key), cell in zip(header, cells, strict=True):
        target = row
        for parent in parents:
            target = target.setdefault(parent, {})
        target[key] = cell
    _collapse_empty_objects(row)
    return row


def _collapse_empty_objects(row: dict[str, Any]) -> None:
    """Replace each nested object whose cells are all empty with an empty cell."""
    for name, value in row.items():
        if isinstance(value, dict):
            _collapse_empty_objects(value)
            if not any(value.values()):
                row[name] = ""
