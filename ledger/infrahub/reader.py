"""Paginated reading of a branch that detects incomplete results (FF01).

Pages are fetched by offset and sorted by id, so updates cannot reorder them. Concurrent creates and deletes can still
repeat or skip an object. The reader therefore checks that each page starts with the last object of the previous one,
that no id repeats, and that the total matches the count on every page.

Peer lists are requested without a limit, so the server returns them whole. Their count costs a database query per
object, and is checked only for the lists that a plan changes, together with their protection.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub.destination import FieldSelection, IncompleteExtractionError, ObservedObject, Protection
from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.exchange import Event, FailedExchange
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.pages import (
    Page,
    build_count_query,
    build_find_query,
    build_page_query,
    build_timestamp_query,
    read_count,
    read_objects,
    read_page,
)
from ledger.infrahub.protection import ProtectionQuery, find_account
from ledger.infrahub.schema import SchemaCache, fetch_schema, fetch_schema_document
from ledger.plan.format.errors import SchemaMismatchError, SecretValueRefusedError
from ledger.plan.format.model import Account

_MIN_PAGE_SIZE = 2
"""A page must hold the last object of the previous page and at least one new object."""

_TIMESTAMP_PAGE_FACTOR = 5
"""A page of timestamps holds this many times more objects, because each costs the server that much less."""

_COUNT_BATCH_SIZE = 20
"""Number of kinds counted per request. A large kind takes the server about a second."""


class InfrahubReader:
    """Reads one branch. Implements ``DestinationReader``; create it with ``open_reader``."""

    def __init__(
        self,
        gateway: InfrahubGateway,
        schema_cache: SchemaCache | None = None,
        *,
        schema: DestinationSchema | None = None,
    ) -> None:
        self._gateway = gateway
        self._schema_cache = schema_cache
        self._schema = schema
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
            data = await self._gateway.fetch(build_count_query(batch), {}, f"the {', '.join(batch)} objects")
            for kind in batch:
                count = read_count(data, kind)
                if count is None:
                    raise self._build_malformed_error(kind, "the server responded without a count")
                counts[kind] = count
        return counts

    async def read(self, kind: str, fields: FieldSelection) -> AsyncIterator[ObservedObject]:
        """Yield all objects of a kind with the selected fields, sorted by id.

        Raises:
            IncompleteExtractionError: The pages overlapped or missed objects, or a peer is listed twice.
            SchemaMismatchError: The branch has no such kind or field.
            SecretValueRefusedError: A Password field was selected (G12).
            DestinationReadError: A page could not be fetched.
        """
        _require_fields(await self._require_kind(kind), fields)
        query = build_page_query(
            kind, tuple(fields.attributes), tuple(fields.one), tuple(fields.many), tuple(fields.origins)
        )
        async for observed in self._read_pages(kind, query, fields):
            yield observed

    async def read_timestamps(self, kind: str) -> dict[str, str | None]:
        """Return the update time of every object of a kind by id, with the order and the errors of :meth:`read`."""
        await self._require_kind(kind)
        objects = self._read_pages(kind, build_timestamp_query(kind), FieldSelection(), _TIMESTAMP_PAGE_FACTOR)
        return {item.id: item.updated_at async for item in objects}

    async def read_revision(self) -> str | None:
        """Return the branch's id and the time of its last rebase, or raise ``DestinationReadError``."""
        query = "query Revision($name: String!) { Branch(name: $name) { id branched_from } }"
        match await self._gateway.fetch(query, {"name": self.binding.branch}, "the branch"):
            case {"Branch": [{"id": str(branch_id), "branched_from": str(time)}]}:
                return ascii((branch_id, time))
        return None

    async def _read_pages(
        self, kind: str, query: str, fields: FieldSelection, factor: int = 1
    ) -> AsyncIterator[ObservedObject]:
        seen: set[str] = set()
        last: str | None = None
        total: int | None = None
        while total is None or len(seen) < total:
            data = await self._fetch_page(kind, query, {"offset": max(len(seen) - 1, 0)}, factor)
            if (page := read_page(data, kind, fields)) is None:
                raise self._build_malformed_error(kind, "a requested field is missing or malformed")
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
                self._check_peers(observed)
                yield observed
        if len(seen) != total:
            raise self._build_incomplete_error(kind, f"{total} objects", str(len(seen)), last)

    async def find(
        self, kind: str, fields: FieldSelection, filters: Mapping[str, Sequence[Any]]
    ) -> list[ObservedObject]:
        """Return the objects that match all filters. See :class:`ledger.infrahub.destination.NodeReader`.

        Raises:
            SchemaMismatchError, SecretValueRefusedError, DestinationReadError: As for :meth:`read`.
        """
        definition = await self._require_kind(kind)
        _require_fields(definition, fields)
        query = build_find_query(definition, fields, filters)
        variables = {f"v{number}": list(values) for number, values in enumerate(filters.values())}
        found: dict[str, ObservedObject] = {}
        while True:
            offset = len(found)
            page = read_objects(await self._fetch_page(kind, query, {**variables, "offset": offset}), kind, fields)
            if page is None:
                raise self._build_malformed_error(kind, "a requested field is missing or malformed")
            found |= {item.id: item for item in page}
            if len(page) < self._page_size or len(found) in (offset, len(filters.get("id", ()))):
                return list(found.values())

    async def is_default_branch(self) -> bool:
        """Return whether the branch is the server's default one, or raise ``DestinationReadError``."""
        data = await self._gateway.fetch("query Branches { Branch { name is_default } }", {}, "the branches")
        return {"name": self.binding.branch, "is_default": True} in (data.get("Branch") or ())

    async def find_account(self, name: str, *, group: bool) -> Account | None:
        """Return the account, or the account group, with this name.

        Raises:
            DestinationReadError: The request failed.
        """
        kind = "CoreAccountGroup" if group else "CoreAccount"
        return await find_account(self._gateway, kind, name) if (await self.schema()).node(kind) else None

    async def read_protections(
        self, kind: str, fields: Mapping[str, Sequence[str]], *, exclude_owner: str | None
    ) -> list[Protection]:
        """Return the protected values among ``fields`` (names by node id), except those of the owner with this id.

        Raises:
            IncompleteExtractionError: A peer list does not match its count.
            DestinationReadError: A request failed.
        """
        query = ProtectionQuery(self._gateway, await self._require_kind(kind))
        objects = list(fields.items())
        protections: list[Protection] = []
        for start in range(0, len(objects), self._page_size):
            protections += await query.read(dict(objects[start : start + self._page_size]), exclude_owner)
        return protections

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

    async def _fetch_page(
        self, kind: str, query: str, variables: Mapping[str, Any], factor: int = 1
    ) -> Mapping[str, Any]:
        """Fetch a page. If the response is too large, halve the page size for this and all later requests."""
        while True:
            try:
                return await self._gateway.read(query, {**variables, "limit": self._page_size * factor})
            except FailedExchange as exc:
                if exc.exchange.event is not Event.TOO_LARGE or self._page_size <= _MIN_PAGE_SIZE:
                    raise self._gateway.build_read_error(exc.exchange, f"the {kind} objects") from None
            self._page_size = max(self._page_size // 2, _MIN_PAGE_SIZE)

    def _check_peers(self, observed: ObservedObject) -> None:
        for name, peers in observed.many.items():
            if len({peer.id for peer in peers}) < len(peers):
                raise self._build_incomplete_error(observed.kind, f"distinct peers in {name}", "one twice", observed.id)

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
