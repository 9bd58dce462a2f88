"""Paginated reading of a branch that detects incomplete results (FF01).

Pages are fetched by offset and sorted by id, so updates cannot reorder them. Concurrent creates and deletes can still
repeat or skip an object. The reader therefore checks that each page starts with the last object of the previous one,
that no id repeats, and that the total matches the count on every page. Long peer lists are read in the same way.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

from consumers.infrahub.adapter.pages import (
    Page,
    build_count_query,
    build_page_query,
    build_peers_query,
    read_count,
    read_page,
    read_peers,
)
from consumers.infrahub.adapter.schema import SchemaCache, fetch_schema, fetch_schema_document
from consumers.infrahub.client.errors import DestinationReadError
from consumers.infrahub.client.exchange import Event, FailedExchange
from consumers.infrahub.client.gateway import InfrahubGateway
from ledger.core.binding import DestinationBinding
from ledger.core.schema import DestinationSchema, Kind
from ledger.destination import FieldSelection, IncompleteExtractionError, ObservedObject, PeerPointer
from ledger.plan.format.errors import SchemaMismatchError, SecretValueRefusedError

_MIN_PAGE_SIZE = 2
"""A page must hold the last object of the previous page and at least one new object."""

_COUNT_BATCH_SIZE = 20
"""Number of kinds counted per request. A large kind takes the server about a second."""


class InfrahubReader:
    """Reads one branch. Implements :class:`ledger.destination.DestinationReader`; create it with ``open_reader``."""

    def __init__(self, gateway: InfrahubGateway, schema_cache: SchemaCache | None = None) -> None:
        self._gateway = gateway
        self._schema_cache = schema_cache
        self._schema: DestinationSchema | None = None
        self._page_size = gateway.settings.page_size

    @property
    def binding(self) -> DestinationBinding:
        """The normalized address and branch."""
        return self._gateway.settings.binding

    async def schema(self) -> DestinationSchema:
        """Return the schema of the branch, fetching it on first use.

        Raises:
            DestinationReadError: The schema could not be fetched.
        """
        if self._schema is None:
            self._schema = await fetch_schema(self._gateway, self._schema_cache)
        return self._schema

    async def schema_document(self) -> Mapping[str, Any]:
        """Fetch the schema as a document from which a sandbox can be created.

        Raises:
            DestinationReadError: The schema could not be fetched.
        """
        return await fetch_schema_document(self._gateway)

    async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
        """Return the current number of objects of each kind.

        Raises:
            SchemaMismatchError: The branch has no such kind.
            DestinationReadError: The request failed or the response has no valid count.
        """
        for kind in kinds:
            await self._require_kind(kind)
        counts: dict[str, int] = {}
        for start in range(0, len(kinds), _COUNT_BATCH_SIZE):
            batch = tuple(kinds[start : start + _COUNT_BATCH_SIZE])
            try:
                data = await self._gateway.read(build_count_query(batch), {})
            except FailedExchange as exc:
                raise self._gateway.build_read_error(exc.exchange, f"the {', '.join(batch)} objects") from None
            for kind in batch:
                count = read_count(data, kind)
                if count is None:
                    raise self._build_malformed_error(kind, "the server responded without a count")
                counts[kind] = count
        return counts

    async def read(self, kind: str, fields: FieldSelection) -> AsyncIterator[ObservedObject]:
        """Yield all objects of a kind with the selected fields, sorted by id.

        Raises:
            IncompleteExtractionError: The pages overlapped or missed objects or peers.
            SchemaMismatchError: The branch has no such kind or field.
            SecretValueRefusedError: A Password field was selected (G12).
            DestinationReadError: A page could not be fetched.
        """
        _require_fields(await self._require_kind(kind), fields)
        query = build_page_query(kind, tuple(fields.attributes), tuple(fields.one), tuple(fields.many))
        seen: set[str] = set()
        last: str | None = None
        total: int | None = None
        while total is None or len(seen) < total:
            page = await self._read_page(kind, query, fields, offset=max(len(seen) - 1, 0))
            total = self._check_total(kind, page, total)
            new_objects = self._drop_overlap(kind, page, last)
            if not new_objects and len(seen) < total:
                raise self._build_incomplete_error(kind, f"{total} objects", f"only {len(seen)}", last)
            for observed in new_objects:
                if observed.id in seen:
                    raise self._build_incomplete_error(
                        kind, "each object once", f"{observed.id} on two pages", observed.id
                    )
                seen.add(observed.id)
                last = observed.id
                yield await self._complete_peers(observed, page)
        if len(seen) != total:
            raise self._build_incomplete_error(kind, f"{total} objects", str(len(seen)), last)

    def _check_total(self, kind: str, page: Page, total: int | None) -> int:
        if total is not None and page.count != total:
            raise self._build_incomplete_error(
                kind, f"{total} objects on every page", f"{page.count} on a later one", None
            )
        return page.count

    def _drop_overlap(self, kind: str, page: Page, last: str | None) -> tuple[ObservedObject, ...]:
        """Check that the page starts with ``last``, and return the objects after it."""
        if last is None:
            return page.objects
        first = page.objects[0].id if page.objects else "nothing"
        if first != last:
            raise self._build_incomplete_error(kind, f"a page that begins with {last}", first, last)
        return page.objects[1:]

    async def _read_page(self, kind: str, query: str, fields: FieldSelection, *, offset: int) -> Page:
        data = await self._fetch_page(kind, query, {"offset": offset})
        page = read_page(data, kind, fields)
        if page is None:
            raise self._build_malformed_error(kind, "a requested field is missing or malformed")
        return page

    async def _fetch_page(self, kind: str, query: str, variables: Mapping[str, Any]) -> Mapping[str, Any]:
        """Fetch a page. If the response is too large, halve the page size for this and all later requests."""
        while True:
            try:
                return await self._gateway.read(query, {**variables, "limit": self._page_size})
            except FailedExchange as exc:
                if exc.exchange.event is not Event.TOO_LARGE or self._page_size <= _MIN_PAGE_SIZE:
                    raise self._gateway.build_read_error(exc.exchange, f"the {kind} objects") from None
            self._page_size = max(self._page_size // 2, _MIN_PAGE_SIZE)

    async def _complete_peers(self, observed: ObservedObject, page: Page) -> ObservedObject:
        """Return the object with complete peer lists, fetching the rest of any that the server truncated."""
        many = dict(observed.many)
        for name, total in page.peer_counts[observed.id].items():
            peers = list(many[name])
            while len(peers) < total:
                peers += await self._fetch_more_peers(observed, name, peers, total)
            distinct = len({peer.id for peer in peers})
            if not len(peers) == distinct == total:
                actual = f"{len(peers)} ({distinct} distinct)"
                raise self._build_incomplete_error(
                    observed.kind, f"{total} distinct peers in {name}", actual, observed.id
                )
            many[name] = tuple(peers)
        return ObservedObject(observed.kind, observed.id, observed.attributes, observed.one, many)

    async def _fetch_more_peers(
        self, observed: ObservedObject, name: str, known: list[PeerPointer], total: int
    ) -> tuple[PeerPointer, ...]:
        """Fetch the peers after ``known``, overlapping by one to detect a shifted list."""
        query = build_peers_query(observed.kind, name)
        last = tuple(known[-1:])
        variables = {"ids": [observed.id], "offset": len(known) - len(last)}
        data = await self._fetch_page(observed.kind, query, variables)
        page = read_peers(data, observed.kind, name, node_id=observed.id)
        if page is None:
            raise self._build_incomplete_error(
                observed.kind, f"more peers in {name}", "that the object is gone", observed.id
            )
        new_peers = page.peers[len(last) :]
        if page.count != total or page.peers[: len(last)] != last or not new_peers:
            expected = f"{total} peers in {name} on consecutive pages"
            actual = f"a total of {page.count} and a page of {len(page.peers)} that does not continue the list"
            raise self._build_incomplete_error(observed.kind, expected, actual, observed.id)
        return new_peers

    async def _require_kind(self, kind: str) -> Kind:
        definition = (await self.schema()).node(kind)
        if definition is None:
            raise SchemaMismatchError(
                f"Kind {kind!r} does not exist in the schema of {self.binding}.",
                checked=f"kind {kind!r} of {self.binding}",
                expected="a node kind of the destination's schema",
                found="no such kind",
                next_action="load the schema that the mapping was made for, or correct the mapping",
            )
        return definition

    def _build_malformed_error(self, kind: str, reason: str) -> DestinationReadError:
        next_action = "check that the address is an Infrahub server of a supported version"
        return DestinationReadError.from_reason(self.binding, f"the {kind} objects", reason, next_action)

    def _build_incomplete_error(
        self, kind: str, expected: str, actual: str, node_id: str | None
    ) -> IncompleteExtractionError:
        # The ids in these texts come from the server.
        expected, actual = self._gateway.redact(expected), self._gateway.redact(actual)
        location = "" if node_id is None else f" at {self._gateway.redact(node_id)}"
        return IncompleteExtractionError(
            f"Could not read all {kind} objects of {self.binding}: expected {expected}, but found {actual}.",
            checked=f"the destination side, {kind} of {self.binding}{location}",
            expected=expected,
            found=actual,
            next_action="plan again when the destination is idle; if the error persists, check the object",
        )


def _require_fields(kind: Kind, fields: FieldSelection) -> None:
    requested = dict.fromkeys(fields.attributes, "attribute") | {
        name: f"relationship of cardinality {cardinality}"
        for cardinality, names in (("one", fields.one), ("many", fields.many))
        for name in names
    }
    for name, field_type in requested.items():
        attribute, relationship = kind.attributes.get(name), kind.relationships.get(name)
        if attribute is not None and attribute.is_secret:
            raise SecretValueRefusedError(
                f"{kind.kind}.{name} is a Password field and cannot be read.",
                checked=f"field {kind.kind}.{name}",
                expected="a field that is not secret",
                found="a Password field",
                next_action="remove the field from the mapping",
            )
        known = attribute is not None if field_type == "attribute" else relationship is not None
        if not known or (relationship is not None and not field_type.endswith(relationship.cardinality)):
            raise SchemaMismatchError(
                f"{kind.kind} has no {field_type} named {name!r} in the destination's schema.",
                checked=f"field {kind.kind}.{name}",
                expected=f"an {field_type}" if field_type == "attribute" else f"a {field_type}",
                found="no such field in the destination's schema",
                next_action="load the schema that the mapping was made for, or correct the mapping",
            )
