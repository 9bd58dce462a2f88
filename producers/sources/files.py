"""The base class of sources that read one file per endpoint."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, ClassVar

from ledger.core.errors import ConfigurationError
from producers.errors import SourceUnreadableError


class FileSource:
    """A directory of files. Setting: ``directory``, absolute or relative to the configuration file."""

    SUFFIX: ClassVar[str]
    KNOWN_SETTINGS: ClassVar[frozenset[str]] = frozenset({"directory"})

    def __init__(self, *, settings: Mapping[str, Any], base_directory: Path) -> None:
        directory = settings.get("directory")
        if not isinstance(directory, str) or not directory:
            raise ConfigurationError(
                "The source needs the setting 'directory'.",
                checked="source.settings.directory",
                expected=f"the path of a directory of {self.SUFFIX} files",
                found="none" if directory is None else f"a {type(directory).__name__}",
                next_action="set it in the file or with --source-setting directory=...",
            )
        self._directory = (base_directory / directory).resolve()
        if not self._directory.is_dir():
            raise ConfigurationError(
                f"The source directory {self._directory} does not exist.",
                checked="source.settings.directory",
                expected=f"a directory, relative to {base_directory}",
                found=f"none at {self._directory}",
                next_action="correct the path",
            )

    @property
    def location(self) -> str:
        """The absolute path of the directory."""
        return str(self._directory)

    def _resolve_path(self, endpoint: str) -> Path:
        path = (self._directory / f"{endpoint}{self.SUFFIX}").resolve()
        if not path.is_relative_to(self._directory):
            raise ConfigurationError(
                f"The endpoint {endpoint!r} points outside the source directory.",
                checked=f"the endpoint {endpoint!r}",
                expected="a file below the source directory",
                found="a path that leads out of it",
                next_action="correct the mapping",
            )
        if not path.is_file():
            raise SourceUnreadableError(
                f"The source file {path} does not exist.",
                checked=f"the endpoint {endpoint!r} of the source",
                expected=f"a file {path.name} in {self._directory}",
                found=f"no such file: {path.name}",
                next_action="restore the file, or correct the mapping or the directory",
            )
        return path

    @staticmethod
    def _unreadable_error(endpoint: str, exc: OSError) -> SourceUnreadableError:
        return SourceUnreadableError(
            f"Cannot read the source file of endpoint {endpoint!r}.",
            checked=f"the endpoint {endpoint!r} of the source",
            expected="a readable file",
            found=exc.strerror or type(exc).__name__,
            next_action="check the file's permissions",
        )
