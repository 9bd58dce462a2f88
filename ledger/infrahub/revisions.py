"""Detect whether any object of a kind has changed in Infrahub, without listing all objects (ADR 0034).

The *revision* of a kind consists of the number of objects and the most recent update times. Creating or editing an
object produces a new update time, and deleting an object lowers the number. Either change therefore alters the
revision.

Some changes do not produce a new update time, and need special handling:

- After a merge, the update time of the merged objects is the time at which the merge began. After a rebase, the branch
  contains changed objects with old update times. To detect merges and rebases, a revision includes the state of the
  branches.
- If a link is added and later removed on a non-default branch, the removal changes no update time. On such a branch, a
  revision therefore includes the number of links.
- On the default branch, creating a device does not change the update time of the device's site. Code that reads a
  relationship must therefore also track the revisions of the linked kinds.
- A branch-agnostic attribute has one value for all branches, and an edit from another branch cannot be detected. A kind
  with such an attribute has no revision, unless the whole kind is branch-agnostic.
"""

import heapq
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import batched
from typing import Self

from pydantic import BaseModel

from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub import queries
from ledger.infrahub.branches import MAX_LISTED_BRANCHES, Branch, BranchClient
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.gateway import InfrahubGateway

_NEWEST = 10
"""The number of update times per kind. One is too few: a slow write can become visible after a later one."""

_KINDS_PER_REQUEST = 20


class Revision(BaseModel):
    """The state of some kinds on one branch. It is only good for comparing.

    Attributes:
        branches: The id, status and base of the branch, and of those that can be merged into it, by name.
        kinds: The number of objects and their newest update times, by kind.
        links: The number of links, by the identifier of their relationship.
    """

    schema_hash: str
    branches: dict[str, str]
    kinds: dict[str, tuple[int, list[str]]] = {}
    links: dict[str, int] = {}

    def has_same_counts(self, other: Revision) -> bool:
        """Return whether another revision differs from this one at most in its update times."""
        counts = {kind: count for kind, (count, _) in self.kinds.items()}
        other_counts = {kind: count for kind, (count, _) in other.kinds.items()}
        is_same_branch = (self.schema_hash, self.branches) == (other.schema_hash, other.branches)
        return is_same_branch and counts == other_counts and self.links == other.links

    def agrees_with(self, kind: str, times: Mapping[str, str | None]) -> bool:
        """Return whether a listing (update times by id) has the same count and newest times as this revision."""
        count, newest = self.kinds[kind]
        newest_listed = heapq.nlargest(_NEWEST, filter(None, times.values()))
        return len(times) == count and newest_listed == sorted(newest, reverse=True)


@dataclass
class Watch:
    """Collects the revision of each kind before that kind is first read.

    Attributes:
        revision: None if changes could go unnoticed.
        found_nodes: The nodes that were looked up one by one, such as the children of an object that is to be deleted.
    """

    schema: DestinationSchema
    branch: Branch
    revision: Revision | None
    found_nodes: set[str] = field(default_factory=set)

    @classmethod
    async def start(cls, client: BranchClient, schema: DestinationSchema) -> Self:
        """Read the branches, and return a watch without kinds."""
        branch = await client.read_own()
        branches = await client.list_branches() if branch.is_default else [branch]
        if schema.hash is None or len(branches) >= MAX_LISTED_BRANCHES:
            return cls(schema, branch, None)
        by_name = {item.name: f"{item.id} {item.status} {item.branched_from}" for item in branches}
        return cls(schema, branch, Revision(schema_hash=schema.hash, branches=by_name))

    async def add(self, gateway: InfrahubGateway, names: Iterable[str]) -> None:
        """Read the revisions of the kinds that are not watched yet.

        Raises:
            DestinationUnavailableError: The server cannot be reached.
        """
        if self.revision is None:
            return
        new_names = sorted(set(names) - self.revision.kinds.keys())
        kinds = [kind for kind in map(self.schema.node, new_names) if kind is not None]
        if any(map(_has_agnostic_attribute, kinds)):
            self.revision = None
            return
        try:
            for batch in batched(kinds, _KINDS_PER_REQUEST, strict=False):
                await self._read(gateway, batch, self.revision)
        except DestinationUnavailableError:
            raise
        except DestinationReadError:  # For example, an object has no update time, or the account may not view it.
            self.revision = None

    def get_kind_revision(self, name: str) -> Revision | None:
        """Return the part of the revision that concerns one kind, or None if there is none."""
        if self.revision is None or name not in self.revision.kinds:
            return None
        identifiers = _list_removable_links([self.schema.kinds[name]])
        links = {identifier: count for identifier, count in self.revision.links.items() if identifier in identifiers}
        return self.revision.model_copy(update={"kinds": {name: self.revision.kinds[name]}, "links": links})

    def forget_kinds(self) -> None:
        """Discard the revisions of all kinds, so that each revision is fetched again before the kind's next read."""
        if self.revision is not None:
            self.revision = self.revision.model_copy(update={"kinds": {}, "links": {}})

    async def _read(self, gateway: InfrahubGateway, kinds: Sequence[Kind], revision: Revision) -> None:
        identifiers = [] if self.branch.is_default else sorted(_list_removable_links(kinds) - revision.links.keys())
        variables = {f"link{number}": identifier for number, identifier in enumerate(identifiers)}
        subject = f"the {', '.join(kind.kind for kind in kinds)} objects"
        async with gateway.fetch(_build_query(kinds, list(variables)), variables, subject) as data:
            for kind in kinds:
                revision.kinds[kind.kind] = (queries.parse_count(data, kind.kind), queries.parse_times(data[kind.kind]))
            for alias, identifier in variables.items():
                revision.links[identifier] = queries.parse_total(data, alias)


def _has_agnostic_attribute(kind: Kind) -> bool:
    return not kind.is_branch_agnostic and any(attribute.is_branch_agnostic for attribute in kind.attributes.values())


def _list_removable_links(kinds: Iterable[Kind]) -> set[str]:
    """Return the identifiers of the relationships that can lose a peer without getting another."""
    identifiers = set()
    for kind in kinds:
        for link in kind.relationships.values():
            if link.identifier is not None and (link.optional or link.cardinality == "many"):
                identifiers.add(link.identifier)
    return identifiers


def _build_query(kinds: Iterable[Kind], link_aliases: Sequence[str]) -> str:
    """Return the query for a revision. Each alias is also the variable that has its identifier."""
    selections = [queries.select_newest(kind.kind, _NEWEST) for kind in kinds]
    selections += [f"{alias}: Relationship(ids: [${alias}], limit: 1) {{ count }}" for alias in link_aliases]
    variables = ", ".join(f"${alias}: String!" for alias in link_aliases)
    signature = f"({variables})" if variables else ""
    return f"query Newest{signature} {{ {' '.join(selections)} }}"
