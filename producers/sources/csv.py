"""A source that reads one CSV file per endpoint: ``<directory>/<endpoint>.csv``."""

from __future__ import annotations

import csv
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar

from pydantic import Field

from producers.errors import SourceUnreadableError
from producers.sources.context import SourceSettings, build_setting_error
from producers.sources.files import FileSource


class _CsvSettings(SourceSettings):
    delimiter: str = Field(default=",", pattern=r'^[^"\r\n]$')
    encoding: str = "utf-8"


class CsvSource(FileSource):
    """Rows of text from files with a header line. A column such as ``site.id`` becomes a nested object."""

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
        path = self._resolve_path(endpoint.removesuffix(self.SUFFIX))
        encoding = self._settings.encoding
        try:
            with path.open(encoding=encoding, newline="") as file:
                if file.read(1) != "\ufeff":  # Excel writes a byte order mark.
                    file.seek(0)
                reader = csv.reader(file, delimiter=self._settings.delimiter, strict=True)
                header = _parse_header(next(reader, []))
                yield from (_build_row(header, cells) for cells in reader if any(cells))
        except csv.Error as exc:
            position = f"{path.name} line {reader.line_num or 1}"
            raise _build_error(position, str(exc), "correct the file, or set the source's delimiter") from exc
        except UnicodeError as exc:
            raise _build_error(path.name, f"the text is not {encoding}", "set the source's encoding") from exc
        except LookupError as exc:
            raise build_setting_error("encoding", f"names the unknown encoding {encoding!r}") from exc
        except OSError as exc:
            raise self._unreadable_error(endpoint, exc) from exc


def _parse_header(cells: Sequence[str]) -> list[str]:
    names = [cell.strip() for cell in cells]
    if not any(names):
        raise csv.Error("the header is missing")
    if len(names) == 1 and any(delimiter in names[0] for delimiter in ",;\t"):
        raise csv.Error("the header uses another delimiter")
    for name in filter(None, names):
        if names.count(name) > 1 or any(other.startswith(f"{name}.") for other in names):
            raise csv.Error(f"the column {name!r} is defined more than once")
    return names


def _build_row(header: Sequence[str], cells: Sequence[str]) -> dict[str, Any]:
    if len(cells) != len(header):
        raise csv.Error(f"the header has {len(header)} columns, but this row has {len(cells)}")
    row: dict[str, Any] = {}
    for name, cell in zip(header, cells, strict=True):
        *parents, key = name.split(".")
        target = row
        for parent in parents:
            target = target.setdefault(parent, {})
        target[key] = cell
    # A nested object whose cells are all empty is itself an empty cell.
    return {name: "" if isinstance(value, dict) and not any(value.values()) else value for name, value in row.items()}


def _build_error(position: str, reason: str, next_action: str) -> SourceUnreadableError:
    return SourceUnreadableError(
        f"Cannot read {position}: {reason}.",
        checked=position,
        expected="CSV with a header line",
        found=reason,
        next_action=next_action,
    )
