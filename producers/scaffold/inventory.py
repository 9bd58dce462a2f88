"""Cache the endpoints and rows of a source, so that ``init`` can inspect them repeatedly but reads them only once."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cache, cached_property

from ledger.core.errors import ConfigurationError
from ledger.core.text import escape_text
from producers.config.markers import trim_cells
from producers.config.paths import is_unidentifiable
from producers.errors import SourceUnreadableError
from producers.planner.extract.references import format_row_id
from producers.scaffold.catalog import Catalog
from producers.scaffold.draft import Row, has_data, list_renamed_columns
from producers.scaffold.openapi import ApiDescription
from producers.sources import Source
from producers.sources.files import CsvSource, FileSource
from producers.sources.object_types import normalize_endpoint, parse_url_type


class Inventory:
    """A source whose endpoints are counted at once, and read when they are first needed. The I/O is blocking.

    ``on_row`` is called for each row that is read. An endpoint that the catalog maps only on request is neither counted
    nor read, unless it is among the ``requested`` ones, in any spelling. The same applies to the sheets of the
    workbooks beside CSV files. With ``markers``, which are the cells of a file that mean "unknown", texts are trimmed.

    Attributes:
        counts: The number of objects in each endpoint that the source lists, or 0 if the source cannot tell.
        unreadable: The error for each endpoint that could not be read, usually for lack of a permission.
        yields_text: Whether every value is text, as in a CSV file.
        has_files: Whether the endpoints are files, of which nothing is known in advance.
        sheets: The endpoints that are sheets of the workbooks beside CSV files.
        csv_folder: The source, if it reads a whole folder of CSV files.

    Raises:
        ConfigurationError: The source is not the product that the catalog describes.
    """

    def __init__(
        self,
        source: Source,
        catalog: Catalog,
        on_row: Callable[[], None] = lambda: None,
        requested: Iterable[str] = (),
        markers: Iterable[str] = (),
    ) -> None:
        self.markers = tuple(markers)
        self.catalog = catalog
        self.counts: dict[str, int] = {}
        self.unreadable: dict[str, SourceUnreadableError] = {}
        self.yields_text: bool = getattr(source, "YIELDS_TEXT", False)
        self.reads_files: bool = getattr(source, "READS_FILES", False)
        self.has_files = not catalog.tables
        self.sheets = source.list_sheets() if isinstance(source, CsvSource) else []
        self.csv_folder = source if isinstance(source, CsvSource) and source.reads_folder else None
        self._source = source
        self._on_row = on_row
        self._requested = set(map(normalize_endpoint, requested))
        self._lacks_description = False
        self._rows: dict[str, list[Row]] = {}
        self._all_rows: dict[str, list[Row]] = {}
        list_endpoints = getattr(source, "list_endpoints", None)
        self._endpoints: list[str] = sorted(list_endpoints()) if list_endpoints else []

        _require_expected_product(catalog, self._endpoints)
        for endpoint in filter(catalog.is_inventory, self._endpoints):
            if not self.awaits_request(endpoint):
                self._count(endpoint)

    def awaits_request(self, endpoint: str) -> bool:
        """Return whether an endpoint is left out only because the user has not asked for it."""
        return self._is_on_request(endpoint) and normalize_endpoint(endpoint) not in self._requested

    def _is_on_request(self, endpoint: str) -> bool:
        return self.catalog.is_on_request(endpoint) or endpoint in self.sheets

    def _count(self, endpoint: str) -> None:
        try:
            count = self._source.count(endpoint)
        except SourceUnreadableError as error:
            self.unreadable[endpoint] = error
            return
        self.counts[endpoint] = count or 0
        if count == 0:
            self._rows[endpoint] = self._all_rows[endpoint] = []  # There is nothing to read.

    def require_readable_files(self) -> None:
        """Raise ``ConfigurationError`` with the names of the ignored files, if a file source has no endpoint."""
        if isinstance(self._source, FileSource) and not self._endpoints:
            raise self._source.build_empty_error()

    def require_files(self, endpoints: Iterable[str]) -> None:
        """Raise the same error as a sync if a file source cannot read one of the endpoints."""
        if not isinstance(self._source, FileSource):
            return
        for endpoint in endpoints:
            if endpoint not in self.counts:
                self._source.count(endpoint)

    def read(self, endpoint: str) -> Sequence[Row]:
        """Return the rows of an endpoint, without the unreadable rows that have no key."""
        if endpoint not in self._rows:
            rows = []
            for row in self._source.rows(endpoint):
                rows.append(trim_cells(row) if self.markers else row)
                self._on_row()
            self._all_rows[endpoint] = rows
            self._rows[endpoint] = [row for row in rows if not is_unidentifiable(row)]
        return self._rows[endpoint]

    def read_original(self, endpoint: str) -> Sequence[Row]:
        """Return the same rows as ``read``, but as the source has them, even after ``replace_rows``."""
        return [row for row in self.read_all(endpoint) if not is_unidentifiable(row)]

    def replace_rows(self, endpoint: str, rows: list[Row]) -> None:
        """Let ``read`` return other rows, such as the plain values of an export. ``read_all`` is not affected."""
        self._rows[endpoint] = rows

    def read_all_replaced(self, endpoint: str) -> Sequence[Row]:
        """Return the rows of ``read``, with the unreadable rows of ``read_all`` in their places."""
        readable = iter(self.read(endpoint))
        return [row if is_unidentifiable(row) else next(readable) for row in self.read_all(endpoint)]

    def read_all(self, endpoint: str) -> Sequence[Row]:
        """Return the rows of an endpoint as a sync gets them, including the unreadable ones."""
        self.read(endpoint)
        return self._all_rows[endpoint]

    def read_if_possible(self, endpoint: str) -> Sequence[Row]:
        """Return the rows of an endpoint that the source may lack, or that the token may not read."""
        if endpoint not in self._endpoints or endpoint in self.unreadable or self.awaits_request(endpoint):
            return []
        try:
            return self.read(endpoint)
        except SourceUnreadableError as error:
            self.unreadable[endpoint] = error
            return []

    def has_repeated_ids(self, endpoint: str) -> bool:
        """Return whether the column ``id`` has repeated values, as it may if it holds VLAN numbers."""
        ids = [row_id for row in self.read(endpoint) if (row_id := format_row_id(row.get("id")))]
        return len(set(ids)) < len(ids)

    @cached_property
    def description(self) -> ApiDescription:
        """The source's own description. It is empty if the source has none, or fails to send it."""
        fetch = getattr(self._source, "fetch_description", None)
        document = fetch() if fetch else None
        self._lacks_description = fetch is not None and document is None
        return ApiDescription(document)

    def count_withheld(self) -> dict[str, int]:
        """Count the rows of the catalog's ``withheld`` endpoints, and the values of such columns in the rows read."""
        counts: Counter[str] = Counter()
        for name in self.catalog.withheld:
            if name in self._endpoints and name not in self._rows:
                with suppress(SourceUnreadableError):  # A token for the inventory need not see them.
                    counts[name] = self._source.count(name) or 0
            for rows in self._rows.values():
                counts[name] += sum(has_data(row.get(name)) for row in rows)
        return {name: count for name, count in counts.items() if count}

    def list_on_request(self) -> list[str]:
        """Return the endpoints that the user can ask for, or has asked for."""
        return [name for name in self._endpoints if self._is_on_request(name) and self.catalog.is_inventory(name)]

    def count_offered(self) -> dict[str, int]:
        """Count the rows of each endpoint that awaits a request, if it has any.

        A plug-in may serve one table at two URLs. The table is offered once, under the URL that its rows' links use.
        """
        read_first_row = cache(self._read_first_row)
        tables = {endpoint: count for endpoint, count in self.counts.items() if self.catalog.is_on_request(endpoint)}
        for endpoint in filter(self.awaits_request, self.list_on_request()):
            with suppress(SourceUnreadableError):  # A token for the inventory need not see them.
                count = self._source.count(endpoint)
                if not count:
                    continue
                same_size = [other for other, size in tables.items() if size == count]
                same = next((other for other in same_size if read_first_row(other) == read_first_row(endpoint)), None)
                if same is None:
                    tables[endpoint] = count
                elif self.awaits_request(same) and self.find_endpoint_of(read_first_row(endpoint)) == endpoint:
                    tables[endpoint] = tables.pop(same)
        return {endpoint: count for endpoint, count in tables.items() if self.awaits_request(endpoint)}

    def _read_first_row(self, endpoint: str) -> Row:
        return next(iter(self._source.rows(endpoint)), {})

    def list_warnings(self) -> list[str]:
        """Return a sentence for each sheet with repeated headings, and each thing that is unread but readable."""
        warnings = []
        for endpoint, rows in self._rows.items():
            if renamed := list_renamed_columns(rows):
                names = ", ".join(renamed)
                warnings.append(escape_text(f"'{endpoint}' repeats its headings, so those columns are called {names}."))
        unread = [endpoint for endpoint in self._endpoints if endpoint not in self._rows]
        if secrets := list(filter(self.catalog.is_secret_endpoint, unread)):
            warnings.append(f"Not counted, because their names suggest secrets: {', '.join(secrets)}.")
        if self._lacks_description:
            warnings.append(
                f"{self.catalog.title} sent no OpenAPI document to describe its field types, so init inferred "
                "the types from the data."
            )
        return warnings

    def find_endpoint_of(self, peer: Row) -> str | None:
        """Return the listed name of the endpoint in a peer's URL, if it has one."""
        name = parse_url_type(peer)
        if name is None or "/api/plugins/" not in peer["url"]:
            return name
        return f"plugins/{name.replace('.', '/')}" if "_" in name else f"plugins.{name}"

    def find_name(self, endpoint: str) -> str:
        """Return the listed name of an endpoint that a mapping may spell ``dcim/device_types?status=active``."""
        if endpoint in self._endpoints:  # Two files can have the same normal form.
            return endpoint
        normal = normalize_endpoint(endpoint)
        return next((name for name in self._endpoints if normalize_endpoint(name) == normal), endpoint)


def _require_expected_product(catalog: Catalog, endpoints: Sequence[str]) -> None:
    for endpoint, other in catalog.foreign_endpoints.items():
        if endpoint in endpoints:
            raise ConfigurationError(
                f"The source is a {other}, not a {catalog.title}.",
                next_action=f"set {other.upper()}_URL and {other.upper()}_TOKEN, and use --source {other.lower()}",
            )
