"""The change log of NetBox and Nautobot, read from a cursor.

An entry gets its time when it is written, but becomes visible when its transaction commits. So it can appear behind a
cursor, and asking for the later entries would miss it. A cursor therefore also counts the entries before it. If that
number changes, an entry has arrived late or has been removed, and the log no longer says what has changed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

import structlog
from pydantic import AwareDatetime, BaseModel

from ledger.core.errors import ApplyLedgerError
from producers.cache import FullReadRequiredError
from producers.sources.http import RestClient, RestSettings
from producers.sources.pager import read_by_id, read_by_offset
from producers.sources.pages import PagedEndpoint, Row

Changes = Mapping[str, set[str]]
"""The ids of created, edited and deleted objects, by content type, such as ``dcim.interface``."""

_RECENT = timedelta(days=1)
"""How far a cursor counts back. The servers remove old entries every day, which is not a gap."""

_TICK = timedelta(microseconds=1)  # The resolution of the log's times.

_VERSION_REQUEST = {"content-type": "application/json"}
"""The header without which older versions of NetBox, such as 4.2, do not answer with ``API-Version``."""

_log = structlog.get_logger(__name__)


class LogCursor(BaseModel):
    """A position in the log.

    Attributes:
        time: The time of the newest entry.
        total: The number of entries in the log.
        recent: The number of entries in the day that ends at ``time``.
        version: The API's version.
    """

    time: AwareDatetime
    total: int
    recent: int = 0
    version: str


class _Entry(BaseModel):
    time: AwareDatetime
    changed_object_type: str
    changed_object_id: int | str


class _Page(BaseModel):
    count: int
    results: list[_Entry]


@dataclass(frozen=True, slots=True)
class LogApi:
    """How a server offers its log.

    Attributes:
        since: The parameter for the earliest time to include, as ``until`` is for the latest.
        params: Query parameters for every request.
        order: The parameters that ``read`` needs to page through the entries.
        min_version: The first version of the API whose log is complete enough.
    """

    path: str
    since: str
    until: str
    params: Mapping[str, str]
    order: Mapping[str, str]
    read: Callable[[PagedEndpoint], Iterator[Row]]
    min_version: tuple[int, int]


NETBOX_LOG = LogApi(
    path="core/object-changes/",
    since="time_after",
    until="time_before",
    params={"fields": "id,time,changed_object_type,changed_object_id"},
    order={"ordering": "id"},
    read=read_by_id,
    min_version=(4, 1),
)

NAUTOBOT_LOG = LogApi(
    path="extras/object-changes/",
    since="time__gte",
    until="time__lte",
    params={},
    order={"sort": "id"},
    read=read_by_offset,
    min_version=(3, 2),  # Earlier versions do not log many-to-many links, such as an interface's addresses.
)


class ChangeLog:
    """The log of one server. Every method raises ``FullReadRequiredError`` if the log cannot give the answer."""

    def __init__(self, api: LogApi, client: RestClient, settings: RestSettings) -> None:
        self._api = api
        self._client = client.without_filters()
        self._settings = settings

    def read_revision(self) -> str:
        """Return a text that changes with every new entry, even a late one. This takes one request."""
        return self._read_head().model_dump_json()

    def read_cursor(self) -> LogCursor:
        """Return the end of the log. Call this before reading rows, so that later changes are after the cursor."""
        cursor = self._read_head()
        cursor.recent = self._count(cursor.time - _RECENT, cursor.time)
        return cursor

    def read_changes(self, start: LogCursor, end: LogCursor, *, limit: int) -> Changes:
        """Return what has changed between two cursors, unless there are more than ``limit`` entries."""
        if start == end:
            return {}
        if start.version != end.version:
            raise FullReadRequiredError("the server's version has changed")

        count = self._count(start.time + _TICK, end.time)
        has_other_past = self._count(start.time - _RECENT, start.time) != start.recent
        has_backdated_entries = end.total > start.total + count
        if has_other_past or has_backdated_entries:
            raise FullReadRequiredError("the change log has a gap or a late entry")
        if count > limit:
            raise FullReadRequiredError(f"the change log has {count:,} new entries")

        changes: dict[str, set[str]] = defaultdict(set)
        params = self._build_params(start.time + _TICK, end.time) | {"limit": self._settings.page_size}
        params |= self._api.order
        endpoint = PagedEndpoint(self._client, self._settings, self._api.path, params, ["results"])
        with _translate_errors():
            for row in self._api.read(endpoint):
                entry = _Entry.model_validate(row)
                changes[entry.changed_object_type].add(str(entry.changed_object_id))
        return dict(changes)

    def _read_head(self) -> LogCursor:
        with _translate_errors():
            params = {**self._api.params, "limit": 1}  # The newest comes first.
            response = self._client.get(self._api.path, params, _VERSION_REQUEST)
            page = _Page.model_validate_json(response.content)
            version = response.headers.get("api-version", "")
            if not version:
                raise FullReadRequiredError("the header API-Version is missing; a proxy may remove it")
            is_supported = tuple(map(int, version.split("."))) >= self._api.min_version
        if not is_supported:
            raise FullReadRequiredError("this version of the server does not log all changes")
        if not page.results:  # It would stay empty if the user's permission hid all entries.
            raise FullReadRequiredError("the change log is empty")
        return LogCursor(time=page.results[0].time, total=page.count, version=version)

    def _count(self, since: datetime, until: datetime) -> int:
        with _translate_errors():
            response = self._client.get(self._api.path, self._build_params(since, until) | {"limit": 1})
            return _Page.model_validate_json(response.content).count

    def _build_params(self, since: datetime, until: datetime) -> dict[str, Any]:
        return {**self._api.params, self._api.since: since.isoformat(), self._api.until: until.isoformat()}


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except ApplyLedgerError as exc:
        _log.info("the change log cannot be read", reason=exc.message)
        raise FullReadRequiredError("the change log cannot be read; the token needs to view object changes") from exc
    except ValueError as exc:
        raise FullReadRequiredError("the change log has an unknown format") from exc
