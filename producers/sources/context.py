"""Define the common settings of the built-in sources, and give the sources access to the environment and mapping."""

import re
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Self

import httpx
from pydantic import BaseModel, ConfigDict, Field, SecretStr, ValidationError, field_validator

from ledger.core.connection_settings import ConnectionSettings
from ledger.core.errors import ConfigurationError
from ledger.infrahub.reader import InfrahubReader
from producers.config.model import EntryTable
from producers.config.paths import PARENT_COLUMN, ColumnPath, split_path
from producers.config.transforms import can_see_whole_row, computes_column_name, find_transform_paths

SETTING_PLACE = "the source's {}"
"""How the advice of a connection error refers to a setting."""

RowObserver = Callable[[str, Mapping[str, Any]], None]
"""A callback that receives the endpoint's name and the row, for each row that is read."""

_FIELD_NAME = re.compile(r"(?<!custom_fields\.)\b\w+")


class SourceSettings(BaseModel):
    """Base class of ``source.settings``. Text is coerced, because overrides and variables are always text."""

    model_config = ConfigDict(frozen=True, hide_input_in_errors=True, coerce_numbers_to_str=True)

    @classmethod
    def parse(cls, settings: Mapping[str, Any]) -> Self:
        """Validate settings, treating null as not set.

        Raises:
            ConfigurationError: A setting is invalid. Its value is not shown.
        """
        try:
            return cls.model_validate({name: value for name, value in settings.items() if value is not None})
        except ValidationError as exc:
            error = exc.errors()[0]
        reason = error["msg"].removeprefix("Value error, ")
        raise build_setting_error(str(error["loc"][0]), f"is invalid: {reason[0].lower()}{reason[1:]}")


class ServerSettings(SourceSettings, ConnectionSettings):
    """The settings of every source that reads from a server. ``timeout`` is in seconds."""

    url: str = ""
    token: SecretStr | None = None
    timeout: float = Field(default=60, gt=0)
    attempts: int = Field(default=4, ge=1, le=20)
    page_size: int = Field(default=500, ge=2, le=1000)

    @classmethod
    def list_names(cls) -> frozenset[str]:
        """Return the names that ``source.settings`` may have."""
        return frozenset({*cls.model_fields, "verify_ssl"})

    @field_validator("url")
    @classmethod
    def _validate_url(cls, text: str) -> str:
        return validate_url(text).rstrip("/")


def validate_url(text: str) -> str:
    """Return a server's address in its normal form, or raise ``ValueError`` if it could hold a credential (G12)."""
    try:
        url = httpx.URL(text.strip())
    except httpx.InvalidURL:
        url = httpx.URL()
    if url.scheme not in ("http", "https") or not url.host or url.userinfo or url.query or url.fragment:
        raise ValueError("it must be an HTTP or HTTPS address without credentials or a query")
    return str(url)


class InfrahubSourceSettings(ServerSettings):
    """The settings of the ``infrahub`` source."""

    branch: str = Field(default="main", min_length=1)
    page_size: int = Field(default=200, ge=2, le=1000)


@dataclass(frozen=True, slots=True)
class InfrahubConnector:
    """Access to Infrahub for the ``infrahub`` source.

    Attributes:
        default_url: The destination's address.
        connect: Opens a reader, which the provider of this connector closes.
    """

    default_url: str
    connect: Callable[[InfrahubSourceSettings], Awaitable[InfrahubReader]]


@dataclass(frozen=True, slots=True)
class SourceContext:
    """The environment, mapping entries and connections that built-in sources use besides their settings.

    Attributes:
        credentials: The credentials of the destinations and the ledger, which must not reach an adapter's process.
        heartbeat: Called regularly while an adapter runs. It shows progress, and raises if the plan was cancelled.
        further_fields: By endpoint, the fields that NetBox must send although the mapping does not read them.
        only_file: If set, a file source lists the endpoints of this file only, instead of the whole directory.
    """

    environ: Mapping[str, str] = field(default_factory=dict, repr=False)
    entries: Collection[EntryTable] = ()
    infrahub: InfrahubConnector | None = None
    credentials: Collection[SecretStr] = ()
    needs_all_columns: bool = False
    heartbeat: Callable[[], None] = lambda: None
    further_fields: Mapping[str, Collection[str]] = field(default_factory=dict)
    only_file: str = ""

    def find_paths(self, endpoint: str) -> set[tuple[str, ...]] | None:
        """Return the paths that the mapping reads from an endpoint's rows, or None if they cannot be determined."""
        paths: set[tuple[str, ...]] = set()
        for entry in self.entries:
            if entry.mapping != endpoint:
                continue
            if any(map(can_see_whole_row, entry.transforms)):
                return None
            paths |= find_entry_paths(entry)
        return paths or None

    def find_id_columns(self, endpoint: str) -> tuple[str, ...]:
        """Return the ``id_column`` that the mapping names for an endpoint's own rows, or an empty tuple."""
        for entry in self.entries:
            if entry.mapping == endpoint and entry.id_column and not entry.for_each:
                return tuple(entry.id_column)
        return ()

    def computes_column_names(self, endpoint: str) -> bool:
        """Return whether a transform reads columns of an endpoint that :meth:`find_names` cannot know."""
        transforms = [item for entry in self.entries if entry.mapping == endpoint for item in entry.transforms]
        return any(map(computes_column_name, transforms))

    def find_names(self, endpoint: str) -> set[str]:
        """Return every word that may name a field of an endpoint's rows or of their peers, except custom fields.

        Unlike the paths, this includes the ``name`` in ``tags | selectattr('name')``, or in a loop over ``tags``.
        """
        texts = []
        for entry in self.entries:
            if entry.mapping == endpoint:
                texts += [*entry.for_each, *list_written_paths(entry)]
                texts += [f"{transform.field} {transform.expression}" for transform in entry.transforms]
        return set(_FIELD_NAME.findall(" ".join(texts)))


def find_entry_paths(entry: EntryTable) -> set[ColumnPath]:
    """Return the paths that an entry names, relative to a row of the endpoint."""
    paths = set(map(split_path, list_written_paths(entry))).union(*map(find_transform_paths, entry.transforms))
    paths.add(())  # The nested list itself, if there is one.
    return {resolve_path(entry, path) for path in paths} - {()}


def resolve_path(entry: EntryTable, path: ColumnPath) -> ColumnPath:
    """Return a path from the endpoint's row. With ``for_each: ports``, ``name`` is ``ports.name``."""
    lists = list(entry.for_each)
    while lists and path[:1] == (PARENT_COLUMN,):
        lists.pop()
        path = path[1:]
    return (*(key for text in lists for key in split_path(text)), *path)


def list_written_paths(entry: EntryTable) -> list[str]:
    """Return the paths in the id, the filters and the fields of an entry, as they are written."""
    paths = [*entry.id_column, *(condition.field for condition in entry.filters)]
    for mapped in entry.fields:
        for path in mapped.paths:
            paths.append(path)
            if isinstance(mapped.qualify, str):
                paths.append(mapped.qualify)
            if mapped.reference is not None and path.endswith("_id"):  # A plain id needs the type beside it.
                paths.append(f"{path.removesuffix('_id')}_type")
    return paths


def build_setting_error(
    name: str, problem: str, next_action: str = "correct it in the configuration file or the environment"
) -> ConfigurationError:
    """Return the error for a source setting. ``problem`` continues the sentence, as in "is missing"."""
    return ConfigurationError(
        f"The source setting {name!r} {problem}.",
        next_action=next_action,
    )
