"""Find the author and the time of a manual edit in Infrahub (ADR 0048).

For each attribute and each link, Infrahub records the account and the time of the latest change. Suppose that a sync
has tagged a device ``red``:

- If Ada adds the tag ``blue``, the new link to ``blue`` names her as its author.
- If she removes ``red`` instead, the link disappears together with its metadata, so the author is unknown.

The metadata of the device itself cannot identify the author, because edits of other fields, migrations and background
tasks also update that metadata.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from itertools import batched
from typing import Any, NamedTuple

import structlog

from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.nodes import READ_BATCH_SIZE
from ledger.infrahub.queries import get_edges
from ledger.plan.coverage import EditAuthor
from ledger.plan.describe import escape_name

_log = structlog.get_logger(__name__)

_METADATA = "updated_at updated_by { name { value } }"
"""Selects the account's name, which is unique. A display label is free text, and could imitate another account."""


class EditedField(NamedTuple):
    """A field that differs from its baseline. ``added_peers`` are the ids of the peers that were linked by hand."""

    kind: str
    node_id: str
    name: str
    added_peers: frozenset[str] = frozenset()


Authors = dict[tuple[str, str], EditAuthor]
"""The authors of edits, by node id and field."""


async def fetch_authors(gateway: InfrahubGateway, schema: DestinationSchema, edits: Iterable[EditedField]) -> Authors:
    """Return the authors that Infrahub reports. A failed read is only logged: no decision depends on an author."""
    groups: dict[tuple[str, str], list[EditedField]] = defaultdict(list)
    for edit in edits:
        if edit.added_peers or edit.name in schema.kinds[edit.kind].attributes:
            groups[edit.kind, edit.name].append(edit)

    authors: Authors = {}
    for (kind, name), group in groups.items():
        try:
            for batch in batched(group, READ_BATCH_SIZE, strict=False):
                authors |= await _fetch_batch(gateway, schema.kinds[kind], name, batch)
        except DestinationReadError as error:
            _log.warning("manual edits are shown without their authors", error=str(error))
            if isinstance(error, DestinationUnavailableError):  # Each further field would wait for the same outage.
                break
    return authors


async def _fetch_batch(gateway: InfrahubGateway, kind: Kind, name: str, edits: Sequence[EditedField]) -> Authors:
    by_node = {edit.node_id: edit for edit in edits}
    edges = f"edges {{ node {{ id {name} {{ {_select_metadata(kind, name)} }} }} }}"
    query = f"query Authors($ids: [ID!]!) {{ {kind.kind}(ids: $ids) {{ {edges} }} }}"
    authors: Authors = {}
    async with gateway.fetch(query, {"ids": list(by_node)}, f"the authors of {kind.kind}.{name}") as data:
        for edge in get_edges(data[kind.kind]):
            edit = by_node[edge["node"]["id"]]
            metadata = _list_metadata(kind, edit, edge["node"][name])
            found = [_parse_author(item) for item in metadata if item and item["updated_by"] and item["updated_at"]]
            if found:
                authors[edit.node_id, name] = max(found, key=lambda author: author.edited_at)
    return authors


def _select_metadata(kind: Kind, name: str) -> str:
    if name in kind.attributes:
        return f"is_from_profile {_METADATA}"
    link = f"node {{ id }} relationship_metadata {{ {_METADATA} }}"
    return link if kind.relationships[name].cardinality == "one" else f"edges {{ {link} }}"


def _list_metadata(kind: Kind, edit: EditedField, field: Mapping[str, Any]) -> list[Any]:
    if edit.name in kind.attributes:
        return [] if field["is_from_profile"] else [field]  # Infrahub itself copies the value of a profile.
    links = [field] if kind.relationships[edit.name].cardinality == "one" else get_edges(field)
    return [link["relationship_metadata"] for link in links if link["node"] and link["node"]["id"] in edit.added_peers]


def _parse_author(metadata: Mapping[str, Any]) -> EditAuthor:
    edited_at = datetime.fromisoformat(metadata["updated_at"]).astimezone(UTC)
    account = escape_name(metadata["updated_by"]["name"]["value"])
    return EditAuthor(account=account, edited_at=edited_at.isoformat(timespec="microseconds"))
