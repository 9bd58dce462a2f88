"""Opening a file source as a plan or ``init`` would."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from producers.config.model import EntryTable
from producers.sources.context import SourceContext
from producers.sources.files import FileSource
from tests.support.plans.planning import entry, mapped


def open_files(source: type[FileSource], folder: Path, files: Mapping[str, str] | None = None) -> FileSource:
    """Write some files, and open their folder without a mapping."""
    for name, text in (files or {}).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return source(settings={"directory": "."}, base_directory=folder)


def read_file(source: type[FileSource], path: Path, text: str, *columns: str) -> list[Mapping[str, Any]]:
    """Write a file, and return its rows for a mapping that reads some columns."""
    path.write_text(text)
    context = SourceContext(entries=[EntryTable.model_validate(entry("Host", path.stem, [], *map(mapped, columns)))])
    return list(source(settings={"directory": "."}, base_directory=path.parent, context=context).rows(path.stem))
