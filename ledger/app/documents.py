"""Documents as the source of a plan."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pydantic import TypeAdapter, ValidationError

from ledger.core.errors import UsageError
from ledger.events.commit import SourceName
from ledger.plan.files import write_durably
from producers.planner.request import PlanRequest
from producers.runs.run_directory import STDIN_COPY, read_run_record, write_run_record

if TYPE_CHECKING:
    from producers.documents.reader import DocumentFile
    from producers.planner.run import PlannedRun

_DOCUMENT_ARGUMENTS = ("on_conflict", "force_conflicts", "concurrent_load", "full_extract")


@dataclass(frozen=True, slots=True)
class DocumentSource:
    """A document to plan, in place of a sync's configuration file.

    Attributes:
        path: A file, a folder, or ``-`` for standard input.
        name: The source that owns what the document sets.
        url: The destination. Defaults to ``INFRAHUB_ADDRESS``, then to the only one in the settings.
    """

    path: Path | str
    name: str
    url: str | None = None


def validate_document_source(source: DocumentSource, arguments: Mapping[str, object]) -> None:
    """Raise ``UsageError`` for an invalid name, or for a planning argument that only applies to mappings."""
    for argument, value in arguments.items():
        if value and argument not in _DOCUMENT_ARGUMENTS:
            option = f"--{argument.replace('_', '-')}"
            raise UsageError(
                f"{option} does not apply to a document.",
                checked=option,
                expected="a configuration file",
                found="a document",
                next_action=f"omit {option}",
            )
    try:
        TypeAdapter(SourceName).validate_python(source.name)
    except ValidationError:
        raise UsageError(
            f"{source.name!r} is not a valid name for a source.",
            checked="--name",
            expected="1 to 128 characters, starting with a letter or digit",
            found=repr(source.name),
            next_action="use letters, digits, '.', '_' and '-'",
        ) from None


async def plan_document(path: Path, files: list[DocumentFile], request: PlanRequest, **arguments: Any) -> PlannedRun:
    """Plan the files of ``path`` and record where to find them again. The arguments go to ``make_document_plan``."""
    from producers.documents.parser import parse_document
    from producers.planner.document import make_document_plan
    from producers.planner.run import reduce_gc_frequency

    with reduce_gc_frequency():
        document = await asyncio.to_thread(parse_document, files, await request.reader.schema())
    planned = await make_document_plan(document, request, **arguments)
    await asyncio.to_thread(_record_location, planned.run_dir, path, files)
    return planned


def _record_location(run_dir: Path, path: Path, files: list[DocumentFile]) -> None:
    is_stream = path == Path("-") or not (path.is_file() or path.is_dir())
    if is_stream:
        write_durably(run_dir / STDIN_COPY, files[0].content)
    location = "-" if is_stream else str(path.resolve())
    write_run_record(run_dir, read_run_record(run_dir).model_copy(update={"document": location}))
