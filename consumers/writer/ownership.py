"""Enforcement of ownership: the check of a plan against what the other sources claim.

Say NetBox owns the MTU of ``sw1 / eth0``, with the value 1500. A plan of another source that sets it to 9000 is
refused, unless precedence favours that source or the review showed the conflict as forced. So is a plan that removes a
link or an object which NetBox claims. A plan is judged by what its operations would write, and is never trimmed (G1).

An attribute has one owner. So has a *single end* of a relationship, such as the site of a device, whose value is the
node id of its peer. A list of peers has none: each of its links is claimed by itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Container, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import Any, NamedTuple

from consumers.writer.effects import NodeField, PlanEffects
from consumers.writer.history import RunHistory
from consumers.writer.renamed_peers import check_renamed_peers
from consumers.writer.violations import (
    ClaimedLink,
    ClaimedObject,
    Dispute,
    ExistingObject,
    OwnedField,
    UnreviewedConflict,
    Violation,
    Wording,
)
from ledger.core.errors import Finding
from ledger.core.schema import DestinationSchema
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.nodes import NodeKey, PeerPointer
from ledger.ownership import ObjectOwnership, Ownership
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.describe import SecretFields
from ledger.plan.read import PlanArtifact
from ledger.plan.values import normal_form
from ledger.store.ledger import Ledger

_CACHED_OBJECTS = 1_024


@dataclass(frozen=True, slots=True)
class OwnershipResult:
    """The reasons to refuse a plan, and a note for each create whose object exists, by operation id."""

    findings: list[Finding] = field(default_factory=list)
    notes: dict[str, str] = field(default_factory=dict)


async def check_ownership(
    ledger: Ledger,
    binding_id: int,
    destination: OpenDestination,
    artifact: PlanArtifact,
    source: str,
    history: RunHistory,
) -> OwnershipResult:
    """Check the remaining operations of a valid plan of ``source`` against the claims of the other sources.

    Raises:
        DestinationUnavailableError: The destination cannot be read now.
    """
    effects = await PlanEffects.read(artifact, destination.schema, history, destination.reader)
    await ledger.wait_for_ownership(binding_id)
    recorded = await ledger.read_ownership(binding_id, _collect_nodes(effects, artifact))
    ownership = await asyncio.to_thread(recorded.follow_renames, destination.schema)

    # A large plan takes seconds to judge, which on the event loop would delay the renewal of the lease.
    rules = await asyncio.to_thread(_Rules, source, artifact, destination.schema, effects, ownership, history)
    violations, notes = await asyncio.to_thread(rules.check)
    findings = []
    if violations:
        names = await _find_names(ledger, binding_id, violations, effects, ownership)
        wording = Wording(source, names, SecretFields(destination.schema))
        findings += await asyncio.to_thread(_describe, violations, wording)
    findings += await check_renamed_peers(ledger, binding_id, destination, artifact, source, history)
    return OwnershipResult(findings, notes)


def _collect_nodes(effects: PlanEffects, artifact: PlanArtifact) -> set[str]:
    nodes = {*effects.names, *effects.removed}
    for change in effects.links.values():
        nodes.update(peer.id for peer in (*change.added, *change.removed))
    nodes.update(effects.get_node(change.node) for change in artifact.claims or ())
    return nodes


async def _find_names(
    ledger: Ledger, binding_id: int, violations: Sequence[Violation], effects: PlanEffects, ownership: Ownership
) -> dict[str, NodeKey]:
    """Return the names of the nodes in some violations: those in the plan, else in a claim, else in the history."""
    mentioned: set[str] = set()
    for violation in violations:
        mentioned.update(violation.nodes)
    names = effects.names | await asyncio.to_thread(_find_claimed_names, mentioned - effects.names.keys(), ownership)
    unnamed = mentioned - names.keys()
    if unnamed:
        names.update({node.key: (node.kind, node.identity) for node in await ledger.list_nodes([binding_id], unnamed)})
    return names


def _find_claimed_names(nodes: Collection[str], ownership: Ownership) -> dict[str, NodeKey]:
    names: dict[str, NodeKey] = {}
    for node in nodes:
        state = ownership.objects.get(node)
        if state is not None and state.claimants:
            names[node] = state.kind, state.claims[state.claimants[0]].identity or {}
    return names


def _describe(violations: Sequence[Violation], wording: Wording) -> list[Finding]:
    return [violation.build_error(wording).findings[0] for violation in violations]


class _LinkEnd(NamedTuple):
    """One end of a link: its field, the node that it points to, and whether it holds only one peer."""

    field: NodeField
    peer: str
    is_single: bool


class _Rules:
    """The rules for one plan. No method changes anything."""

    def __init__(
        self,
        source: str,
        artifact: PlanArtifact,
        schema: DestinationSchema,
        effects: PlanEffects,
        ownership: Ownership,
        history: RunHistory,
    ) -> None:
        self._source = source
        self._artifact = artifact
        self._schema = schema
        self._effects = effects
        self._history = history
        self._precedence = ownership.precedence
        self._get_ownership = lru_cache(_CACHED_OBJECTS)(ownership.objects.get)  # Each lookup parses a document.
        self._written: dict[NodeField, Any] = effects.values | dict(self._iter_written_single_ends())
        """The new value of each attribute and single end that the plan sets."""

    def check(self) -> tuple[list[Violation], dict[str, str]]:
        """Return the violations, and a note for each create whose object a source knows, by operation id."""
        refused_claims = self._check_claims()
        existing = list(self._find_existing_objects())
        violations: list[Violation] = [
            *refused_claims.values(),
            *self._check_writes(already_refused=refused_claims),
            *self._check_removed_links(),
            *self._check_deletes(),
            *(item for item in existing if not self._can_upsert(item.node)),
        ]
        return violations, {item.operation_id: f"the object already existed: {item.origin}" for item in existing}

    def _iter_written_single_ends(self) -> Iterator[tuple[NodeField, str]]:
        """Yield each single end that a new link sets, on either of its nodes, with the peer that it gets."""
        for written, change in self._effects.links.items():
            for peer in change.added:
                for end in self._list_ends(written, peer):
                    if end.is_single:
                        yield end.field, end.peer

    def _list_ends(self, written: NodeField, peer: PeerPointer) -> list[_LinkEnd]:
        """Return the written end of a link and, if the relationship has one, the peer's end."""
        kind, _ = self._effects.names[written.node]
        relationship = self._schema.kinds[kind].relationships[written.name]
        ends = [_LinkEnd(written, peer.id, relationship.cardinality == "one")]
        peer_ownership = self._get_ownership(peer.id)
        peer_kind = peer.kind if peer_ownership is None else peer_ownership.kind  # The plan may give only a generic.
        reverse = self._schema.find_reverse(relationship, peer_kind)
        if reverse is not None:
            ends.append(_LinkEnd(NodeField(peer.id, reverse.name), written.node, reverse.cardinality == "one"))
        return ends

    # Claims

    def _check_claims(self) -> dict[NodeField, Violation]:
        """Check the fields that the plan claims, whether it writes them or not."""
        violations: dict[NodeField, Violation] = {}
        for change in self._artifact.claims or ():
            node = self._effects.get_node(change.node)
            state = self._get_ownership(node)
            if state is None or change.claim is None:
                continue
            claim = self._resolve_links(change.claim)
            if self._history.started and not change.forced and state.claims.get(self._source) == claim:
                continue  # An earlier attempt of this run has put it in force.
            conflicts_now = state.find_contested(self._source, claim)
            for name in claim.fields:
                # Unless it is forced, a field is harmless if it has no other owner or agrees with that one.
                if name in conflicts_now or name in change.forced:
                    claimed = NodeField(node, name)
                    violation = self._check_claimed_field(claimed, claim.get(name), state, change)
                    if violation is not None:
                        violations[claimed] = violation
        return violations

    def _resolve_links(self, claim: Claim) -> Claim:
        """Return a claim whose links name a peer by its node id, if that exists by now, and not by its create."""
        links = {name: self._effects.get_node(peer) for name, peer in claim.links.items()}
        return claim.model_copy(update={"links": links})

    def _check_claimed_field(
        self, claimed: NodeField, value: Any, state: ObjectOwnership, change: ClaimChange
    ) -> Violation | None:
        """Check a field that the plan forces, or claims with another value than its owner's."""
        name = claimed.name
        owner = state.owners.get(name)
        if owner is None or owner == self._source:
            return None
        if claimed in self._written and self._precedence.outranks(self._source, owner, state.kind, name):
            return None  # The plan wins the field, whatever its value is now.

        reviewed = change.contested.get(name)
        if state.get_owned_value(name) != reviewed:
            return UnreviewedConflict(_build_dispute(claimed, state, owner, value), reviewed)
        if name in change.forced and not self._may_force(state, name, owner):
            return OwnedField(_build_dispute(claimed, state, owner, value))
        return None

    def _may_force(self, state: ObjectOwnership, name: str, owner: str) -> bool:
        is_overruled = self._precedence.outranks(owner, self._source, state.kind, name)
        return not is_overruled and (name, owner) in self._shown_as_forced

    @cached_property
    def _shown_as_forced(self) -> set[tuple[str, str]]:
        """The fields and owners that the review shows as forced."""
        shown: set[tuple[str, str]] = set()
        for line in self._artifact.coverage or ():
            shown.update((conflict.field, conflict.owner) for conflict in line.conflicts if conflict.status == "forced")
        return shown

    # Writes

    def _check_writes(self, already_refused: Container[NodeField]) -> Iterator[OwnedField]:
        """Check the written fields. One that the plan may not force is among those ``already_refused``."""
        forced = self._collect_forced_fields()
        for written, value in self._written.items():
            state = self._get_ownership(written.node)
            if state is None or written in already_refused:
                continue
            name = written.name
            if state.decide_write(self._source, name, value, self._precedence, force=written in forced).may_write:
                continue
            if value is not None and self._is_same_value(state.kind, name, value, state.get_value(name)):
                continue
            owner = state.owners[name]
            if owner == self._source:  # The owner may not clear a value that another source also claims.
                owner = state.list_other_holders(self._source, name)[0]
            yield OwnedField(_build_dispute(written, state, owner, value))

    def _collect_forced_fields(self) -> set[NodeField]:
        forced: set[NodeField] = set()
        for change in self._artifact.claims or ():
            if change.forced and change.claim is not None:
                node = self._effects.get_node(change.node)
                # Only a field that is also claimed has been through ``_check_claims``.
                forced.update(NodeField(node, name) for name in change.claim.fields if name in change.forced)
        return forced

    def _is_same_value(self, kind: str, name: str, left: Any, right: Any) -> bool:
        """Compare two values as the server stores them, because other tools do not normalise their plans."""
        definition = self._schema.kinds.get(kind)
        if definition is None or name not in definition.attributes:
            return False
        attribute = definition.attributes[name]
        return same_bytes(normal_form(attribute, left, kind=kind), normal_form(attribute, right, kind=kind))

    # Removed links

    def _check_removed_links(self) -> Iterator[ClaimedLink]:
        for written, change in self._effects.links.items():
            for peer in change.removed:
                sources = self._list_sources_against_removal(self._list_ends(written, peer))
                if sources:
                    yield ClaimedLink(written, peer.id, sources[-1])  # Naming one of them is enough.

    def _list_sources_against_removal(self, ends: Sequence[_LinkEnd]) -> list[str]:
        """Return the other sources whose claims forbid the removal of the link with these ends."""
        replaced = [end.field for end in ends if end.field in self._written]  # Single ends that get another peer.
        if any(self._has_owner(end) for end in replaced):
            return []  # ``_check_writes`` judges the new peer against that owner.
        others = [source for source in self._list_linking_sources(ends) if source != self._source]
        if not replaced:
            return others
        return [source for source in others if not self._prevails_over(source, replaced[0])]

    def _has_owner(self, written: NodeField) -> bool:
        state = self._get_ownership(written.node)
        return state is not None and written.name in state.owners

    def _list_linking_sources(self, ends: Sequence[_LinkEnd]) -> list[str]:
        sources = []
        for end in ends:
            state = self._get_ownership(end.field.node)
            if state is not None:
                sources += state.list_linking_sources(end.field.name, end.peer)
        return sources

    def _prevails_over(self, owner: str, written: NodeField) -> bool:
        """Return whether precedence lets the source replace a link that ``owner`` wrote from its other end."""
        kind, _ = self._effects.names.get(written.node, ("", {}))
        return self._precedence.outranks(self._source, owner, kind, written.name)

    # Whole objects

    def _check_deletes(self) -> Iterator[ClaimedObject]:
        for node in self._effects.removed:
            state = self._get_ownership(node)
            others = set() if state is None else state.claims.keys() - {self._source}
            if others:
                yield ClaimedObject(node, min(others))

    def _find_existing_objects(self) -> Iterator[ExistingObject]:
        """Yield the creates whose object a source knows."""
        for operation_id, node in self._effects.existing.items():
            state = self._get_ownership(node)
            if state is None or operation_id in self._history.in_doubt:  # The create may have made the node itself.
                continue
            origin = f"source {state.created_by} created it" if state.created_by else "a source has mapped it"
            yield ExistingObject(node, operation_id, origin)

    def _can_upsert(self, node: str) -> bool:
        kind, _ = self._effects.names[node]
        return not self._schema.kinds[kind].keyed_by_constraint_alone


def _build_dispute(disputed: NodeField, state: ObjectOwnership, owner: str, value: Any) -> Dispute:
    is_link = disputed.name in state.claims[state.owners[disputed.name]].links
    return Dispute(disputed, state.kind, is_link, owner, theirs=state.claims[owner].get(disputed.name), ours=value)
