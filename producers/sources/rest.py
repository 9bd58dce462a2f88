"""The REST sources: NetBox, Nautobot, Peering Manager and generic JSON APIs."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar

from producers.errors import SourceUnreadableError
from producers.sources.context import SourceContext
from producers.sources.http import RestClient, RestSettings
from producers.sources.pager import Pager, Row, SourcePage

_NOT_APPS = ("status", "graphql", "installed-plugins")
"""What the root of a Django REST framework API lists besides the groups of endpoints."""


def _build_preset(prefix: str) -> dict[str, Any]:
    """Return the defaults for a Django REST framework API whose environment variables start with ``prefix``."""
    return {
        "api_endpoint": "/api",
        "response_key_pattern": "results",
        "url_env_vars": (f"{prefix}_ADDRESS", f"{prefix}_URL"),
        "token_env_vars": (f"{prefix}_TOKEN",),
    }


class RestSource:
    """Rows from any JSON API. An endpoint is a path below ``api_endpoint``, with an optional query."""

    KNOWN_SETTINGS: ClassVar[frozenset[str]] = frozenset(RestSettings.model_fields)
    VERIFIES_READS: ClassVar[bool] = True
    PRESET: ClassVar[Mapping[str, Any]] = {}

    def __init__(
        self, *, settings: Mapping[str, Any], base_directory: Path, context: SourceContext, overridden: Collection[str]
    ) -> None:
        self._context = context
        self._settings = RestSettings.resolve({**self.PRESET, **settings}, context.environ, overridden)
        self._client = RestClient(self._settings, base_directory)
        self._single_pages: dict[str, SourcePage] = {}  # By endpoint: an only page, which count() keeps for rows().
        self.incomplete_read: str | None = None
        self.location = self._client.base_url
        self.effective_settings = self._settings.model_dump(exclude_defaults=True) | {"url": self.location}

    def close(self) -> None:
        """Close the connections."""
        self._client.close()

    def count(self, endpoint: str) -> int | None:
        """Return the number of rows, if the first page tells it."""
        page = self._create_pager(endpoint, {}).fetch({})
        if page.next_query is not None:
            return page.hints.total
        self._single_pages[endpoint] = page  # Avoid downloading the whole endpoint twice.
        return len(page.rows)

    def rows(self, endpoint: str) -> Iterator[Row]:
        """Yield all rows, paging in the way that the first response indicates."""
        pager = self._create_pager(endpoint, {})
        page = self._single_pages.pop(endpoint, None) or pager.fetch({})
        query = page.next_query or {}
        # Some APIs call an opaque cursor "offset", so check its value. From a link, it is a list of one text.
        is_offset = query.get(self._settings.offset_param or "offset") in (len(page.rows), [str(len(page.rows))])
        can_overlap_pages = 1 < len(page.rows) < (page.hints.total or 0)
        if not page.has_ids:
            yield from _add_ids(list(pager.read_in_sequence(page)))
        elif is_offset and can_overlap_pages:
            yield from self._create_pager(endpoint, query).read_by_offset()  # This starts again from the first row.
        else:
            yield from pager.read_in_sequence(page)
        if not pager.is_end_certain:
            self.incomplete_read = (
                f"the API gave neither a total nor a last page for {endpoint.partition('?')[0]} (set the source's "
                "cursor_param, page_param or offset_param, or paged: false if it always sends all rows)"
            )

    def _build_path(self, endpoint: str) -> str:
        return endpoint.lstrip("/")

    def _create_pager(self, endpoint: str, params: Mapping[str, Any]) -> Pager:
        resource = endpoint.partition("?")[0]
        default = resource.rstrip("/").rpartition("/")[2]
        if pattern := self._settings.response_key_pattern:
            keys = [pattern.replace("{resource}", resource).replace("{default}", default), resource]
        else:
            keys = [default, resource, "results"]
        # An unknown API may reject "limit", so it gets that only if the user has set page_size.
        is_known_api = bool(self.PRESET)
        if is_known_api or "page_size" in self._settings.model_fields_set:
            params = {self._settings.page_size_param: self._settings.page_size, **params}
        return Pager(self._client, self._settings, self._build_path(endpoint), params, keys)


class _DjangoSource(RestSource):
    """Base class for Django REST framework APIs, where ``dcim.device_types`` means ``dcim/device-types/``."""

    def count(self, endpoint: str) -> int | None:
        """Return the current number of rows."""
        return self._create_pager(endpoint, {}).fetch({"limit": 1}).hints.total

    def list_endpoints(self) -> list[str]:
        """Return the endpoints that the API's root lists, including those of plug-ins, as in ``dcim.sites``."""
        endpoints = []
        for app in self._list_names("").difference(_NOT_APPS):
            for name in self._list_names(f"{app}/").difference(_NOT_APPS):
                if app != "plugins":
                    endpoints.append(f"{app}.{name}")
                    continue
                with suppress(SourceUnreadableError):  # A plug-in need not list its endpoints.
                    endpoints += [f"plugins.{name}.{item}" for item in self._list_names(f"plugins/{name}/")]
        # _build_path would turn the underscore of a dotted name into a hyphen, so such a name is given as a path.
        return [name.replace(".", "/") if "_" in name else name for name in endpoints]

    def _list_names(self, path: str) -> set[str]:
        try:
            links = self._client.get(path, {}).json()
        except ValueError:
            links = None
        if not isinstance(links, dict):
            raise self._client.build_error(path, "the response does not list endpoints", "check the source's url")
        return {name for name, link in links.items() if isinstance(link, str) and link.startswith("http")}

    def _build_path(self, endpoint: str) -> str:
        path, separator, query = endpoint.partition("?")
        if "/" not in path:
            path = path.replace(".", "/").replace("_", "-")
        return f"{path.strip('/')}/{separator}{query}"


class PeeringManagerSource(_DjangoSource):
    """Rows from Peering Manager."""

    PRESET = _build_preset("PEERING_MANAGER")


class NetBoxSource(_DjangoSource):
    """Rows from NetBox."""

    PRESET = _build_preset("NETBOX")

    def count(self, endpoint: str) -> int | None:
        """Return the current number of rows. Asking for ids alone saves NetBox the queries for related objects."""
        return self._create_pager(endpoint, {"ordering": "id", "fields": "id"}).fetch({"limit": 1}).hints.total

    def rows(self, endpoint: str) -> Iterator[Row]:
        """Yield all rows in order of id, with only the fields that the mapping reads."""
        params = {"ordering": "id"}
        paths = self._context.find_paths(endpoint)
        if paths and not self._context.needs_all_columns:
            params["fields"] = ",".join(sorted({"id", "url", *(path[0] for path in paths)}))
        return self._create_pager(endpoint, params).read_by_id()


class NautobotSource(_DjangoSource):
    """Rows from Nautobot."""

    PRESET = _build_preset("NAUTOBOT")
    _OPT_IN_FIELDS = frozenset({"computed_fields", "config_context", "relationships"})
    _JSON_FIELDS = _OPT_IN_FIELDS | {"custom_fields", "local_config_context_data"}
    _major_version: int | None = None

    def rows(self, endpoint: str) -> Iterator[Row]:
        """Yield all rows, with peers nested as deeply as the mapping reads them."""
        paths = self._context.find_paths(endpoint) or set()
        params: dict[str, Any] = {"include": sorted(self._OPT_IN_FIELDS & {path[0] for path in paths})}
        # Nautobot rejects parameters that its version does not know.
        version = self._fetch_major_version(endpoint)
        if version >= 2:
            depths = [_count_expansions(path) for path in paths if path[0] not in self._JSON_FIELDS]
            params |= {"sort": "id", "depth": max([1, *depths])}
        if version >= 3:
            params["exclude_m2m"] = "false"
        # The user's own parameters win, except for the order, on which paging depends.
        configured = self._client.get_configured_params(self._build_path(endpoint))
        params = {name: value for name, value in params.items() if name == "sort" or name not in configured}
        return self._create_pager(endpoint, params).read_by_offset()

    def _fetch_major_version(self, endpoint: str) -> int:
        if self._major_version is None:
            response = self._client.get(self._build_path(endpoint), {"limit": 1})
            major = response.headers.get("api-version", "").partition(".")[0]
            self._major_version = int(major) if major.isdecimal() else 3
        return self._major_version


def _count_expansions(path: tuple[str, ...]) -> int:
    """Return how many levels of peers Nautobot must expand for a path. An unexpanded peer still has its id."""
    peers = len(path) - 1
    return peers - 1 if path[-1] == "id" else peers


def _add_ids(rows: list[Row]) -> Iterator[Row]:
    """Use the first column that ends in ``_id`` as the row id, as infrahub-sync does, provided that it is unique."""
    column = next((name for name in rows[0] if name.endswith("_id")), None)
    if column is None or len({str(row.get(column)) for row in rows}) < len(rows):
        return iter(rows)
    return ({"id": row.get(column), **row} for row in rows)
