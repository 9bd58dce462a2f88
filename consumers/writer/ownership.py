"""Enforcement of ownership. A plan is judged by what its operations would write, and is never trimmed (G1)."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import Any, NamedTuple

from consumers.writer.effects import LinkChange, NodeField, PlanEffects
from consumers.writer.history import RunHistory
from ledger.core.errors import Finding
from ledger.core.schema import DestinationSchema
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.nodes import NodeKey, NodeLookup, PeerPointer
from ledger.ownership import ObjectOwnership, Ownership
from ledger.plan.canonical import object_key, same_bytes
from ledger.plan.claims import ClaimChange
from ledger.plan.describe import SecretFields, format_field, format_object, is_reference
from ledger.plan.errors import OwnershipConflictError
from ledger.plan.model import PlannedOperation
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
    effects = PlanEffects(artifact, destination.schema, history)
    await effects.load(destination.reader)
    await ledger.wait_for_ownership(binding_id)
    recorded = await ledger.read_ownership(binding_id, _collect_nodes(effects, artifact))
    ownership = await asyncio.to_thread(recorded.follow_renames, destination.schema)
    rules = _Rules(source, artifact, destination.schema, effects, ownership)
    result = await asyncio.to_thread(rules.check, history, {})
    if rules.unnamed_nodes:
        # Only a refusal needs names, and it mentions few nodes. So look them up afterwards, and word it again.
        nodes = await ledger.list_nodes([binding_id], rules.unnamed_nodes)
        names = {node.key: (node.kind, node.identity) for node in nodes}
        rules = _Rules(source, artifact, destination.schema, effects, ownership)
        result = await asyncio.to_thread(rules.check, history, names)

    peers = await asyncio.to_thread(_collect_peers, artifact.operations, history)
    renamed = await _check_renamed_peers(ledger, binding_id, destination, peers, source)
    return OwnershipResult(result.findings + renamed, result.notes)


def _collect_nodes(effects: PlanEffects, artifact: PlanArtifact) -> set[str]:
    nodes = {*effects.names, *effects.removed}
    for change in effects.links.values():
        nodes.update(peer.id for peer in (*change.added, *change.removed))
    nodes.update(effects.get_node(change.node) for change in artifact.claims or ())
    return nodes


class _LinkEnd(NamedTuple):
    """One end of a link: its field, the node that it points to, and whether it holds only one peer."""

    field: NodeField
    peer: str
    is_single: bool


class _Rules:
    """One check of a plan, which collects at most one error for each field, removed peer and object.

    Attributes:
        unnamed_nodes: The nodes that the messages could show only by their id.
    """

    def __init__(
        self, source: str, artifact: PlanArtifact, schema: DestinationSchema, effects: PlanEffects, ownership: Ownership
    ) -> None:
        self.unnamed_nodes: set[str] = set()
        self._source = source
        self._artifact = artifact
        self._schema = schema
        self._effects = effects
        self._precedence = ownership.precedence
        self._get_ownership = lru_cache(_CACHED_OBJECTS)(ownership.objects.get)  # Each lookup parses a document.
        self._secrets = SecretFields(schema)
        self._names: Mapping[str, NodeKey] = {}
        self._written: dict[NodeField, Any] = {}
        self._forced: set[NodeField] = set()
        # The key is (node, field) for a claim or write, (node, field, peer) for an unlink, and (node,) for an object.
        self._errors: dict[tuple[str, ...], OwnershipConflictError] = {}

    def check(self, history: RunHistory, names: Mapping[str, NodeKey]) -> OwnershipResult:
        """Apply the rules. ``names`` are for the messages, and cover nodes that neither plan nor claims name."""
        self._names = names
        self._written = self._effects.values | dict(self._iter_written_links())
        # Claims come first, because they decide which of the writes are forced.
        for change in self._artifact.claims or ():
            self._check_claim(change, is_resumed=history.started)
        for written, value in self._written.items():
            self._check_write(written, value)
        for written, links in self._effects.links.items():
            self._check_unlinks(written, links)
        for node in self._effects.removed:
            self._check_delete(node)
        notes = self._check_existing(history)
        return OwnershipResult([error.findings[0] for error in self._errors.values()], notes)

    def _iter_written_links(self) -> Iterator[tuple[NodeField, str]]:
        """Yield each single-peer end that a new link sets. Like an attribute, such an end has an owner."""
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

    def _check_claim(self, change: ClaimChange, *, is_resumed: bool) -> None:
        """Check the claimed fields that another source owns, and note those that may be forced.

        A conflict must still have the owner and value that were reviewed. To force a field, the review must also have
        shown it as forced, and precedence must not favour its owner.
        """
        node = self._effects.get_node(change.node)
        state = self._get_ownership(node)
        if state is None or change.claim is None:
            return
        links = {name: self._effects.get_node(peer) for name, peer in change.claim.links.items()}
        claim = change.claim.model_copy(update={"links": links})
        if is_resumed and not change.forced and state.claims.get(self._source) == claim:
            return  # An earlier attempt has put it in force.
        contested = state.find_contested(self._source, claim)
        for name in claim.fields:
            claimed = NodeField(node, name)
            owner = state.owners.get(name, self._source)
            prevails = self._precedence.outranks(self._source, owner, state.kind, name)
            if owner == self._source or (claimed in self._written and prevails):
                continue
            is_forced = name in change.forced
            is_overruled = self._precedence.outranks(owner, self._source, state.kind, name)
            is_reviewed = state.get_owned_value(name) == change.contested.get(name)
            if not is_reviewed and (is_forced or name in contested):
                self._errors[claimed] = self._build_changed_error(claimed, state, change)
            elif is_forced and (is_overruled or (name, owner) not in self._shown_as_forced):
                self._errors[claimed] = self._build_conflict_error(claimed, state, owner, claim.get(name))
            elif is_forced:
                self._forced.add(claimed)

    @cached_property
    def _shown_as_forced(self) -> set[tuple[str, str]]:
        """The fields and owners that the review shows as forced."""
        shown: set[tuple[str, str]] = set()
        for line in self._artifact.coverage or ():
            shown.update((conflict.field, conflict.owner) for conflict in line.conflicts if conflict.status == "forced")
        return shown

    # Writes

    def _check_write(self, written: NodeField, value: Any) -> None:
        state = self._get_ownership(written.node)
        if state is None or written in self._errors:
            return
        name = written.name
        decision = state.decide_write(self._source, name, value, self._precedence, force=written in self._forced)
        if decision.may_write:
            return
        if value is not None and self._is_same_value(state.kind, name, value, state.get_value(name)):
            return
        owner = state.owners[name]
        if owner == self._source:  # The owner may not clear a value that another source also claims.
            owner = state.list_other_holders(self._source, name)[0]
        self._errors[written] = self._build_conflict_error(written, state, owner, value)

    def _is_same_value(self, kind: str, name: str, left: Any, right: Any) -> bool:
        """Compare two values as the server stores them, because other tools do not normalise their plans."""
        definition = self._schema.kinds.get(kind)
        if definition is None or name not in definition.attributes:
            return False
        attribute = definition.attributes[name]
        return same_bytes(normal_form(attribute, left, kind=kind), normal_form(attribute, right, kind=kind))

    # Removed links and objects

    def _check_unlinks(self, written: NodeField, change: LinkChange) -> None:
        for peer in change.removed:
            ends = self._list_ends(written, peer)
            # The single-peer ends of this link to which the plan gives another peer.
            replaced = [end.field for end in ends if end.field in self._written]
            if any(self._has_owner(end) for end in replaced):
                continue  # The write of the new peer has been checked against that owner.
            for owner in self._list_linking_sources(ends):
                may_replace = bool(replaced) and self._outranks(owner, replaced[0])
                if owner != self._source and not may_replace:
                    self._errors[(*written, peer.id)] = self._build_unlink_error(written, peer, owner)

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

    def _outranks(self, owner: str, written: NodeField) -> bool:
        """Return whether precedence lets the source replace a link that ``owner`` wrote from its other end."""
        kind, _ = self._effects.names.get(written.node, ("", {}))
        return self._precedence.outranks(self._source, owner, kind, written.name)

    def _check_delete(self, node: str) -> None:
        state = self._get_ownership(node)
        others = set() if state is None else state.claims.keys() - {self._source}
        if others:
            name, owner = self._name(node), min(others)
            self._errors[(node,)] = OwnershipConflictError(
                f"The plan deletes {name}, but source '{owner}' claims it.",
                checked=f"the delete of {name}",
                expected="no claim of another source",
                found=f"a claim of source {owner}",
                next_action=f"create a new plan; to delete it, first remove it from {owner} or release its claims",
            )

    def _check_existing(self, history: RunHistory) -> dict[str, str]:
        """Return a note for each create whose object a source knows. Refuse those that cannot be upserted."""
        notes = {}
        for operation_id, node in self._effects.existing.items():
            state = self._get_ownership(node)
            if state is None or operation_id in history.in_doubt:  # The create may have made the node itself.
                continue
            origin = f"source {state.created_by} created it" if state.created_by else "a source has mapped it"
            notes[operation_id] = f"the object already existed: {origin}"
            kind, _ = self._effects.names[node]
            if self._schema.kinds[kind].keyed_by_constraint_alone:
                self._errors[(node,)] = OwnershipConflictError(
                    f"{self._name(node)} already exists, so Infrahub would reject its create in the middle of the run.",
                    checked=f"create {self._name(node)} ({operation_id})",
                    expected="a new object, because this kind has no human-friendly id to match on",
                    found=origin,
                    next_action="create a new plan, which will update the object if necessary",
                )
        return notes

    # Messages

    def _name(self, node: str) -> str:
        if node in self._effects.names:
            return format_object(*self._effects.names[node], secrets=self._secrets)
        state = self._get_ownership(node)
        if state is not None and state.claimants:
            return format_object(state.kind, state.claims[state.claimants[0]].identity or {}, secrets=self._secrets)
        if node in self._names:
            return format_object(*self._names[node], secrets=self._secrets)
        self.unnamed_nodes.add(node)
        return f"node {node}"

    def _name_field(self, written: NodeField) -> str:
        return f"{written.name} of {self._name(written.node)}"

    def _format(self, state: ObjectOwnership, name: str, value: Any) -> str:
        if isinstance(value, str) and name in state.claims[state.owners[name]].links:
            return self._name(value)
        return format_field(state.kind, name, value, secrets=self._secrets)

    def _format_pair(self, state: ObjectOwnership, name: str, theirs: Any, ours: Any) -> tuple[str, str]:
        """Format two values of a field. Peers with the same name are told apart by their ids."""
        their_text, our_text = self._format(state, name, theirs), self._format(state, name, ours)
        if their_text == our_text and name in state.claims[state.owners[name]].links:
            return f"{their_text} (node {theirs})", f"{our_text} (node {ours})"
        return their_text, our_text

    def _build_conflict_error(
        self, written: NodeField, state: ObjectOwnership, owner: str, value: Any
    ) -> OwnershipConflictError:
        subject = self._name_field(written)
        theirs, ours = self._format_pair(state, written.name, state.claims[owner].get(written.name), value)
        return OwnershipConflictError(
            f"The plan sets {subject} to {ours}, but source '{owner}' owns it with the value {theirs}.",
            checked=subject,
            expected=f"{theirs}, the value of its owner {owner}",
            found=f"{ours} from source {self._source}",
            next_action="create a new plan; to take the field over, use --force-conflicts or the writer's precedence",
        )

    def _build_changed_error(
        self, claimed: NodeField, state: ObjectOwnership, change: ClaimChange
    ) -> OwnershipConflictError:
        subject, name = self._name_field(claimed), claimed.name
        owner, reviewed = state.owners[name], change.contested.get(name)
        value = change.claim.get(name) if change.claim else None
        theirs, ours = self._format_pair(state, name, state.get_value(name), value)
        before = f"{self._format(state, name, reviewed.value)} owned by {reviewed.owner}" if reviewed else "no conflict"
        return OwnershipConflictError(
            f"Source '{owner}' has claimed {theirs} for {subject} since this plan was created.",
            checked=f"{subject}, for which source {self._source} has {ours}",
            expected=f"{before}, as reviewed",
            found=f"{theirs} owned by {owner}",
            next_action="create and review a new plan",
        )

    def _build_unlink_error(self, written: NodeField, peer: PeerPointer, owner: str) -> OwnershipConflictError:
        subject, name = self._name_field(written), self._name(peer.id)
        return OwnershipConflictError(
            f"The plan removes {name} from {subject}, but source '{owner}' claims that link.",
            checked=subject,
            expected=f"{name}, which source {owner} claims",
            found=f"its removal by source {self._source}",
            next_action=f"create a new plan; if that is refused too, sync {owner} or release its claims",
        )


# Renamed peers


async def _check_renamed_peers(
    ledger: Ledger, binding_id: int, destination: OpenDestination, peers: dict[bytes, NodeKey], source: str
) -> list[Finding]:
    """Report the peers that another source has renamed. A plan names them by key, so the run would fail halfway.

    The destination is read only to confirm what the ledger suggests.
    """
    if not peers or destination.reader is None:
        return []
    nodes = {key: ids[-1] for key, ids in (await ledger.find_nodes_by_key(binding_id, peers)).items()}
    ownership = await ledger.read_ownership(binding_id, set(nodes.values()))
    suspects: list[tuple[NodeKey, str]] = []
    for key, node in nodes.items():
        renamer = _find_renamer(ownership.objects.get(node), peers[key])
        if renamer is not None and renamer != source:
            suspects.append((peers[key], renamer))
        await asyncio.sleep(0)  # Let the lease be renewed.

    found = await NodeLookup(destination.reader, destination.schema).find([peer for peer, _ in suspects])
    findings: list[Finding] = []
    for (peer, renamer), node_ids in zip(suspects, found, strict=True):
        if not node_ids:
            name = format_object(*peer, secrets=SecretFields(destination.schema))
            findings += OwnershipConflictError(
                f"The plan refers to {name}, which source '{renamer}' has renamed.",
                checked=f"the peer {name}",
                expected="an object with this key",
                found=f"another key from source {renamer}",
                next_action="create and review a new plan",
            ).findings
    return findings


def _collect_peers(operations: Sequence[PlannedOperation], history: RunHistory) -> dict[bytes, NodeKey]:
    """Return the peers that the writer must look up, and their parents, by object key."""
    peers: dict[bytes, NodeKey] = {}
    written: set[bytes] = set()

    def add_peer(kind: str, identity: Any) -> None:
        key = object_key(kind, identity)
        if key in written or key in peers:
            return
        peers[key] = kind, identity
        for parent in filter(is_reference, identity.values()):
            add_peer(parent["peer_kind"], parent["identity"])

    for operation in operations:
        if operation.action == "delete":
            continue
        if not history.has_success(operation.operation_id):
            for reference in operation.relationships or ():
                for kind, identity in reference.typed_peers:
                    add_peer(kind, identity)
        written.add(object_key(operation.kind, operation.identity))
    return peers


def _find_renamer(state: ObjectOwnership | None, peer: NodeKey) -> str | None:
    """Return a source that owns a part of the peer's key with another value."""
    if state is None:
        return None
    _, identity = peer
    for name, value in identity.items():
        owner = state.owners.get(name)
        if owner is not None:
            claim = state.claims[owner]
            claimed = claim.values | (claim.identity or {})
            if name in claimed and claimed[name] != value:
                return owner
    return None
