"""The ownership of one object. Conflicts are not stored: they follow from the claims and the owners."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal

from pydantic import BaseModel, Field

from ledger.events.policy import Precedence
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import Claim, OwnedValue, Restoration

Decision = Literal["write", "keep", "conflict"]
"""``write``: the source may set its value. ``keep``: its null yields to another source. ``conflict``: it may not."""


@dataclass(frozen=True, slots=True)
class Conflict:
    """A source's value that differs from the owner's. The value of a relationship is a node id."""

    field: str
    owner: str
    owner_value: Any
    source: str
    value: Any

    def get_status(self, kind: str, precedence: Precedence) -> Literal["open", "overruled", "prevails"]:
        """Return whether precedence leaves the conflict open, or decides against or for ``source``."""
        if precedence.outranks(self.owner, self.source, kind, self.field):
            return "overruled"
        return "prevails" if precedence.outranks(self.source, self.owner, kind, self.field) else "open"


class ObjectOwnership(BaseModel):
    """The claims on one object and the owner of each field.

    Attributes:
        claims: The current claim of each source.
        owners: The owning source of each claimed field.
        created_by: The source that created the object, or None if it was not created through this ledger.
        orphan_of: The last source that mapped the object, if none maps it now.
        former_identities: The identities that sources have replaced with another one.
        former_ids: The node ids that the object had before it was deleted and a revert created it again.
    """

    kind: str
    claims: dict[str, Claim] = Field(default_factory=dict)
    owners: dict[str, str] = Field(default_factory=dict)
    created_by: str | None = None
    orphan_of: str | None = None
    former_identities: list[dict[str, Any]] = Field(default_factory=list)
    former_ids: list[str] = Field(default_factory=list)

    @property
    def claimants(self) -> list[str]:
        """The sources that map the object."""
        return sorted(source for source, claim in self.claims.items() if claim.identity is not None)

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to remember about the object."""
        return not (self.claims or self.created_by or self.orphan_of or self.former_ids)

    def decide(self, source: str, field: str, value: Any, precedence: Precedence) -> Decision:
        """Return whether ``source`` may set an attribute or a cardinality-one relationship to ``value``."""
        owner = self.owners.get(field)
        if owner is None:
            return "write"
        current = self.claims[owner].get(field)
        if value is None:
            others = (claim.get(field) for name, claim in self.claims.items() if name != source)
            return "keep" if any(same_bytes(other, current) for other in others) else "write"
        if owner == source or same_bytes(value, current) or precedence.outranks(source, owner, self.kind, field):
            return "write"
        return "conflict"

    def get_owned_value(self, field: str) -> OwnedValue:
        """Return the owner of an owned field, and its value."""
        return OwnedValue(owner=self.owners[field], value=self.claims[self.owners[field]].get(field))

    def find_contested(self, source: str, claim: Claim | None) -> dict[str, OwnedValue]:
        """Return the fields of a new claim that another source owns with a different value."""
        contested = {}
        for field, owner in self.owners.items():
            value = None if claim is None else claim.get(field)
            if owner != source and value is not None and not same_bytes(value, self.claims[owner].get(field)):
                contested[field] = self.get_owned_value(field)
        return contested

    def set_claim(self, source: str, claim: Claim | None, precedence: Precedence, forced: Collection[str] = ()) -> None:
        """Replace the claim of a source, or release the object if ``claim`` is None.

        The source becomes the owner of each claimed field that has none, is ``forced``, or is its own by precedence.
        """
        was_claimant = source in self.claimants
        previous = self.claims.pop(source, Claim())
        claimed_fields = []
        if claim is not None:
            self.claims[source] = claim
            claimed_fields = claim.fields
            self._remember_rename(previous, claim)
        for field in claimed_fields:
            owner = self.owners.get(field)
            if owner is None or field in forced or precedence.outranks(source, owner, self.kind, field):
                self.owners[field] = source
        for field in previous.fields:
            if field not in claimed_fields and self.owners[field] == source:
                self._release(field, previous.get(field), precedence)
        if self.claimants:
            self.orphan_of = None
        elif was_claimant:
            self.orphan_of = source

    def claim_write(self, source: str, written: Claim, fields: Collection[str], precedence: Precedence) -> None:
        """Add a write to the claim of its source, for a plan that has no claims of its own.

        ``fields`` are all that the operation wrote. Those that ``written`` lacks are no longer claimed.
        """
        previous = self.claims.get(source, Claim())
        claim = Claim(
            identity=written.identity,
            rows=previous.rows,
            values=_omit(previous.values, fields) | written.values,
            links=_omit(previous.links, fields) | written.links,
            peers=_omit(previous.peers, fields) | written.peers,
        )
        # The destination has the new value, so the source owns each field that it overwrote. No other field moves.
        overwritten = [
            field
            for field in self.owners
            if field in fields and not same_bytes(self.get_value(field), claim.get(field))
        ]
        other_owners = _omit(self.owners, fields)
        self.set_claim(source, claim, precedence, overwritten)
        self.owners.update(other_owners)

    def restore(self, source: str, earlier: Restoration, *, is_new: bool) -> None:
        """Apply a revert by ``source``. It can give away its own fields. Taking one back is a forced conflict."""
        for field, owner in earlier.owners.items():
            if self.owners.get(field) == source and self.claims.get(owner, Claim()).get(field) is not None:
                self.owners[field] = owner
        if not self.claimants:
            self.orphan_of = earlier.orphan_of
        if is_new:
            self.created_by, self.former_ids = earlier.created_by, earlier.former_ids

    def unlink(self, removed: Collection[str], precedence: Precedence) -> None:
        """Drop every claim on a link to one of the deleted nodes."""
        for source, claim in list(self.claims.items()):
            links = {name: peer for name, peer in claim.links.items() if peer not in removed}
            peers = {name: [peer for peer in nodes if peer not in removed] for name, nodes in claim.peers.items()}
            peers = {name: nodes for name, nodes in peers.items() if nodes}
            self.claims[source] = claim.model_copy(update={"links": links, "peers": peers})
        for field, owner in list(self.owners.items()):
            if self.claims[owner].get(field) is None:
                self._release(field, None, precedence)
        self.claims = {source: claim for source, claim in self.claims.items() if claim != Claim()}

    def transfer(self, source: str, to: str) -> None:
        """Pass everything of a source to another one. Where both claim a field, the value of ``to`` is kept."""
        if source in self.claims:
            old = self.claims.pop(source)
            self.claims[to] = _merge_claims(old, self.claims.get(to, old))
        self.owners = {field: to if owner == source else owner for field, owner in self.owners.items()}
        if self.created_by == source:
            self.created_by = to
        if self.orphan_of == source:
            self.orphan_of = to

    def iter_conflicts(self) -> Iterator[Conflict]:
        """Yield the open conflicts, by field and source."""
        for field, owner in sorted(self.owners.items()):
            current = self.claims[owner].get(field)
            for source in sorted(self.claims):
                value = self.claims[source].get(field)
                if source != owner and value is not None and not same_bytes(value, current):
                    yield Conflict(field, owner, current, source, value)

    def list_identities(self) -> list[dict[str, Any]]:
        """Return the claimed identities that lost no conflict. That of the source that owns most of its key is last."""
        lost = {(conflict.source, conflict.field) for conflict in self.iter_conflicts()}
        ranked = []
        for source, claim in self.claims.items():
            if claim.identity and not any((source, name) in lost for name in claim.identity):
                owned_parts = sum(self.owners.get(name) == source for name in claim.identity)
                ranked.append((owned_parts, source, claim.identity))
        return [identity for _, _, identity in sorted(ranked)]

    def list_linking_sources(self, field: str, peer: str) -> list[str]:
        """Return the sources whose link to ``peer`` is in force on this end of a relationship."""
        if field in self.owners and self.claims[self.owners[field]].get(field) != peer:
            return []
        return sorted(
            source
            for source, claim in self.claims.items()
            if claim.links.get(field) == peer or peer in claim.peers.get(field, ())
        )

    def get_value(self, field: str) -> Any:
        """Return the owner's value of an owned field."""
        return self.claims[self.owners[field]].get(field)

    def _remember_rename(self, previous: Claim, claim: Claim) -> None:
        if previous.identity and claim.identity and previous.identity not in (claim.identity, *self.former_identities):
            self.former_identities.append(previous.identity)

    def _release(self, field: str, value: Any, precedence: Precedence) -> None:
        """Pass a field to another source that claims it: by precedence, then to one that has the same ``value``."""
        candidates = [
            (precedence.rank(source, self.kind, field), not same_bytes(claim.get(field), value), source)
            for source, claim in self.claims.items()
            if claim.get(field) is not None
        ]
        if candidates:
            _, _, self.owners[field] = min(candidates)
        else:
            del self.owners[field]


def _omit(values: Mapping[str, Any], fields: Collection[str]) -> dict[str, Any]:
    return {field: value for field, value in values.items() if field not in fields}


def _merge_claims(old: Claim, new: Claim) -> Claim:
    mapped = old if new.identity is None else new  # A claim without an identity has only links.
    peers = dict(old.peers)
    for name, ids in new.peers.items():
        peers[name] = sorted({*ids, *old.peers.get(name, ())})
    return Claim(
        identity=mapped.identity,
        rows=mapped.rows,
        values=old.values | new.values,
        links=old.links | new.links,
        peers=peers,
    )


@dataclass(frozen=True, slots=True)
class Ownership:
    """The ownership of a destination's objects, by node id, at a position of its log."""

    objects: Mapping[str, ObjectOwnership]
    precedence: Precedence
    position: int
