"""Refuse a plan that would overwrite or remove data that belongs to other sources.

The ledger remembers the objects, values and links that each source has supplied. These records are the source's
*claims*. Suppose that NetBox owns the MTU of ``sw1 / eth0``, with the value 1500. A plan from a different source is
refused in these cases:

- The plan sets the MTU to 9000. The write is allowed if the plan's source has precedence over NetBox, or if the plan's
  review showed the change as a forced overwrite. A new value may also replace a value that no source supplies any more.
- The plan removes a link or an object that NetBox claims.
- The plan clears a value that only NetBox has supplied.

The check looks at what the operations would actually write. A plan is accepted or refused as a whole (G1).

Each attribute has one owner. A relationship that links to a single object, such as a device's site, also has one owner.
This module calls such a relationship a *single end*, and treats the linked node's id as its value. A list of links has
no owner, because each link in the list is claimed separately.
"""

import asyncio
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import Any, NamedTuple

from consumers.writer.admission.effects import NodeField, PlanEffects
from consumers.writer.admission.renamed_peers import check_renamed_peers
from consumers.writer.history import RunHistory
from ledger.core.errors import Finding
from ledger.core.schema import DestinationSchema
from ledger.infrahub.cascades import Link, iter_links
from ledger.infrahub.destination import OpenDestination
from ledger.infrahub.nodes import NodeKey, PeerPointer
from ledger.ownership.rules import ObjectOwnership, Ownership, decide_conflict, find_source_blocking_unlink
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import ClaimChange, OwnedValue
from ledger.plan.describe import SecretFields, format_field, format_object
from ledger.plan.errors import OwnershipConflictError
from ledger.plan.model import RemovedObject
from ledger.plan.read import PlanArtifact
from ledger.plan.values import is_blank, normal_form, same_value
from ledger.store.history import HistoryQueries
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
    await ledger.ownership.wait_until_current(binding_id)
    recorded = await ledger.ownership.read(binding_id, _collect_nodes(effects, artifact))
    ownership = await asyncio.to_thread(recorded.follow_renames, destination.schema)

    # A large plan takes seconds to judge, which on the event loop would delay the renewal of the lease.
    rules = await asyncio.to_thread(_Rules, source, artifact, destination.schema, effects, ownership, history)
    violations = await asyncio.to_thread(rules.check_fields)
    findings = await _report_violations(ledger.history, violations, effects, SecretFields(destination.schema))
    findings += await asyncio.to_thread(rules.check_deletes)
    creates = await asyncio.to_thread(rules.check_existing_creates)
    findings += creates.findings
    findings += await check_renamed_peers(ledger, binding_id, destination, artifact, source, history)
    return OwnershipResult(findings, creates.notes)


def _collect_nodes(effects: PlanEffects, artifact: PlanArtifact) -> set[str]:
    nodes = {*effects.names, *effects.removed}
    for change in effects.links.values():
        nodes.update(peer.id for peer in (*change.added, *change.removed))
    for item in effects.removed.values():
        nodes.update(link.peer.id for link in iter_links(item))
    nodes.update(effects.get_node(change.node) for change in artifact.claims or ())
    return nodes


class _LinkEnd(NamedTuple):
    """One end of a link: its field, its node's kind, the node that it points to, and whether it holds only one peer."""

    field: NodeField
    kind: str
    peer: str
    is_single: bool


class _Violation(NamedTuple):
    """A field for which the source ``rival`` claims the value ``theirs``, and the plan has ``ours``.

    Attributes:
        is_link: The values are node ids. ``ours`` is None if the plan removes the link.
        reviewed: The owner and the value that the review showed, if they have changed since.
    """

    field: NodeField
    kind: str
    is_link: bool
    rival: str
    theirs: Any
    ours: Any
    reviewed: OwnedValue | None = None


class _Rules:
    """Evaluates the ownership rules for one plan. The methods have no side effects."""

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
        self._get_ownership = lru_cache(_CACHED_OBJECTS)(ownership.get_without_blanks)  # Each lookup parses JSON.
        self._new_values: dict[NodeField, Any] = effects.values | dict(self._iter_written_single_ends())
        """The new value of each attribute and single end that the plan sets."""

    def check_fields(self) -> list[_Violation]:
        """Check the fields that the plan claims or writes, and the links that it removes."""
        refused_claims, granted = self._check_claims()
        refused_writes = [item for item in self._check_writes(granted) if item.field not in refused_claims]
        return [*refused_claims.values(), *refused_writes, *self._check_blanks(), *self._check_removed_links()]

    def check_deletes(self) -> list[Finding]:
        """Refuse to delete an object that another source claims or links to, unless that source only enriches it."""
        if not self._effects.removed:
            return []
        written: set[NodeField] = set()
        for operation in self._artifact.operations:
            written.update(NodeField(operation.target, link.field) for link in operation.relationships or ())

        findings = []
        for node, item in self._effects.removed.items():
            state = self._get_ownership(node)
            sources = set() if state is None else set(state.sources_blocking_delete)
            sources.update(self._iter_linking_sources(item, written))
            if rivals := sources - {self._source}:
                name = format_object(item.kind, item.identity, secrets=SecretFields(self._schema))
                findings.append(_report_delete(name, min(rivals)))
        return findings

    def _iter_linking_sources(self, item: RemovedObject, written: Container[NodeField]) -> Iterator[str]:
        """Yield the sources whose links a delete would silently clear, such as a port's link to its cable."""
        for deleted, _, peer in iter_links(item):
            state = None if peer.id in self._effects.removed else self._get_ownership(peer.id)
            if state is None or state.kind not in self._schema.kinds:
                continue
            for name in self._schema.kinds[state.kind].relationships:
                sources = state.list_linking_sources(name, deleted.id, include_update_only=False)
                if not sources or NodeField(peer.id, name) in written:  # A write is judged with the other writes.
                    continue
                if Link(PeerPointer(state.kind, peer.id), name, deleted).is_dependency(self._schema):
                    yield from sources

    def check_existing_creates(self) -> OwnershipResult:
        """Add a note for each create of an object that a source already knows.

        Refuse creates that Infrahub would reject.
        """
        findings, notes = [], {}
        for operation_id, node in self._effects.existing.items():
            state = self._get_ownership(node)
            if state is None or operation_id in self._history.in_doubt:  # The create may have made the node itself.
                continue
            origin = f"source {state.created_by} created it" if state.created_by else "a source has mapped it"
            notes[operation_id] = f"the object already existed: {origin}"
            kind, identity = self._effects.names[node]
            if self._schema.kinds[kind].keyed_by_constraint_alone:  # Infrahub cannot upsert it.
                name = format_object(kind, identity, secrets=SecretFields(self._schema))
                findings.append(_report_create(name, operation_id, origin))
        return OwnershipResult(findings, notes)

    def _iter_written_single_ends(self) -> Iterator[tuple[NodeField, str]]:
        """Yield each single end that a new link sets, on either side of the link, together with its new peer."""
        for written, change in self._effects.links.items():
            for peer in change.added:
                for end in self._list_ends(written, peer):
                    if end.is_single:
                        yield end.field, end.peer

    def _list_ends(self, written: NodeField, peer: PeerPointer) -> list[_LinkEnd]:
        """Return the written end of a link and, if the relationship has one, the peer's end."""
        kind, _ = self._effects.names[written.node]
        relationship = self._schema.kinds[kind].relationships[written.name]
        ends = [_LinkEnd(written, kind, peer.id, relationship.cardinality == "one")]
        peer_ownership = self._get_ownership(peer.id)
        peer_kind = peer.kind if peer_ownership is None else peer_ownership.kind  # Trust the ledger over the plan.
        reverse = self._schema.find_reverse(relationship, peer_kind)
        if reverse is not None:
            peer_field = NodeField(peer.id, reverse.name)
            ends.append(_LinkEnd(peer_field, peer_kind, written.node, reverse.cardinality == "one"))
        return ends

    # Claims

    def _check_claims(self) -> tuple[dict[NodeField, _Violation], set[NodeField]]:
        """Return the disputed fields that are refused, and the disputed fields that the plan may force.

        A claimed field is *disputed* if another source owns it with a different value. The first matching rule decides:

        1. The field is refused if its current owner and value are not what the plan recorded for the review, or if the
           plan recorded nothing.
        2. The field is refused if the plan replaces the value as unconfirmed, but is not allowed to.
        3. If the plan does not force the field, the claim is recorded beside the owner's claim as an open conflict.
        4. The field is refused if precedence or a person's choice favours the owner.
        5. The field is refused if the plan says that a person chose the value, but the ledger has no such choice.
        6. Otherwise, the plan may force the field. Reviews read the same claims, so they show the field as forced.
        """
        refused: dict[NodeField, _Violation] = {}
        granted: set[NodeField] = set()
        for change in self._artifact.claims or ():
            node = self._effects.get_node(change.node)
            state = self._get_ownership(node)
            if state is None:
                continue
            for name, value in self._find_disputed_values(change, node, state).items():
                claimed = NodeField(node, name)
                owner = state.owners[name]
                reviewed = change.contested.get(name)
                if state.get_owned_value(name) != reviewed:
                    refused[claimed] = _build_violation(claimed, state, owner, value, reviewed)
                elif name in change.replaced and not self._may_replace(state, name, value):
                    refused[claimed] = _build_violation(claimed, state, owner, value)
                elif name not in change.forced:
                    continue  # A claim may disagree with the owner. Writing its value is another matter.
                elif not self._may_force(state, change, name, value):
                    refused[claimed] = _build_violation(claimed, state, owner, value)
                else:
                    granted.add(claimed)
        return refused, granted

    def _may_force(self, state: ObjectOwnership, change: ClaimChange, name: str, value: Any) -> bool:
        if self._precedence.outranks(state.owners[name], self._source, state.kind, name):
            return False
        status = state.decide_write(self._source, name, value, self._precedence).conflict
        return status == "chosen" if name in change.chosen else status != "overruled"

    def _may_replace(self, state: ObjectOwnership, name: str, value: Any) -> bool:
        """Return whether the source may replace the owner's value without force. An equal value replaces nothing."""
        if is_blank(value) or same_bytes(value, state.get_value(name)):
            return False
        return state.decide_write(self._source, name, value, self._precedence).may_write

    def _find_disputed_values(self, change: ClaimChange, node: str, state: ObjectOwnership) -> dict[str, Any]:
        """Return the claimed values, by field, that conflict with another owner or take the field from that owner."""
        if change.claim is None:
            return {}
        # A claim names a new peer by its create, but that node may exist by now.
        links = {name: self._effects.get_node(peer) for name, peer in change.claim.links.items()}
        claim = change.claim.model_copy(update={"links": links})
        taken = [*change.forced, *change.replaced]
        if self._history.started and not taken and state.claims.get(self._source) == claim:
            return {}  # An earlier attempt of this run has put it in force.
        conflicts_now = state.find_contested(self._source, claim)
        disputed = [name for name in claim.fields if name in conflicts_now or name in taken]
        return {name: claim.get(name) for name in disputed if self._has_rival(NodeField(node, name), state)}

    def _has_rival(self, claimed: NodeField, state: ObjectOwnership) -> bool:
        """Return whether another source owns a field, unless the plan overwrites it by precedence."""
        owner = state.owners.get(claimed.name)
        if owner is None or owner == self._source:
            return False
        has_precedence = self._precedence.outranks(self._source, owner, state.kind, claimed.name)
        return not (has_precedence and claimed in self._new_values)

    # Writes

    def _check_writes(self, granted: Container[NodeField]) -> Iterator[_Violation]:
        """Check each new value against the field's owner. Force counts only where it is ``granted``."""
        for written, value in self._new_values.items():
            state = self._get_ownership(written.node)
            if state is None:
                continue
            name = written.name
            if state.decide_write(self._source, name, value, self._precedence, force=written in granted).may_write:
                continue
            owned_value = state.get_owned_value(name)
            if value is not None and self._is_same_value(state.kind, name, value, owned_value.value):
                continue
            rival = owned_value.owner
            if rival == self._source:  # Even the owner may not clear a value that another source also claims.
                rival = state.list_confirming_sources(name, excluding=self._source)[0]
            yield _build_violation(written, state, rival, value)

    def _check_blanks(self) -> Iterator[_Violation]:
        """Refuse to clear a value that only other sources have supplied, unless a manual edit has replaced it."""
        observed = self._artifact.observed or {}
        for written, value in self._effects.values.items():
            state = self._get_ownership(written.node) if is_blank(value) else None
            if state is None:
                continue
            rival = state.find_source_blocking_clear(self._source, written.name)
            if rival is None:
                continue
            supplied = state.get_supplied(rival).get(written.name)
            old = observed.get(written.node, {}).get(written.name, supplied)  # Freshness checks this statement.
            if self._is_same_value(state.kind, written.name, old, supplied):
                yield _Violation(written, state.kind, is_link=False, rival=rival, theirs=supplied, ours=value)

    def _is_same_value(self, kind: str, name: str, left: Any, right: Any) -> bool:
        """Compare two values as the server stores them, because other tools do not normalise their plans."""
        definition = self._schema.kinds.get(kind)
        if definition is None or name not in definition.attributes:
            return False
        attribute = definition.attributes[name]
        return same_value(attribute, normal_form(attribute, left, kind=kind), normal_form(attribute, right, kind=kind))

    # Removed links

    def _check_removed_links(self) -> Iterator[_Violation]:
        for written, change in self._effects.links.items():
            kind, _ = self._effects.names[written.node]
            for peer in change.removed:
                if rival := self._find_rival_of_removal(self._list_ends(written, peer)):
                    yield _Violation(written, kind, is_link=True, rival=rival, theirs=peer.id, ours=None)

    def _find_rival_of_removal(self, ends: Sequence[_LinkEnd]) -> str | None:
        """Return another source whose claim forbids the removal of the link with these ends."""
        replaced = [end for end in ends if end.field in self._new_values]  # The single ends that get another peer.
        if any(self._has_owner(end.field) for end in replaced):
            return None  # ``_check_writes`` judges the new peer against that owner.
        # A single end is unowned if the link is claimed only on its other end, as in a plan from another tool.
        suppliers = self._list_other_linking_sources(ends)
        for other in suppliers:
            # Precedence and force can give a link another peer, but cannot just remove it.
            if not any(self._may_take_unowned_end(end, other, suppliers) for end in replaced):
                return other
        if replaced:
            return None
        owned_ends = [(self._get_ownership(end.field.node), end.field.name, end.peer) for end in ends]
        return find_source_blocking_unlink(self._source, owned_ends)

    def _may_take_unowned_end(self, end: _LinkEnd, supplier: str, all_suppliers: Container[str]) -> bool:
        """Return whether the source outranks the supplier of a link, or the review showed the takeover as forced."""
        status = decide_conflict(self._precedence, end.kind, end.field.name, owner=supplier, source=self._source)
        if status != "open":
            return status == "prevails"
        reviewed = self._forced_values.get(end.field)
        return reviewed is not None and reviewed.owner in all_suppliers and reviewed.value == end.peer

    @cached_property
    def _forced_values(self) -> dict[NodeField, OwnedValue]:
        """The value of another source that the review showed for each forced field."""
        values = {}
        for change in self._artifact.claims or ():
            for name in change.forced:
                if name in change.contested and name not in change.chosen:  # Nobody chooses in a field without owner.
                    values[NodeField(self._effects.get_node(change.node), name)] = change.contested[name]
        return values

    def _has_owner(self, written: NodeField) -> bool:
        state = self._get_ownership(written.node)
        return state is not None and written.name in state.owners

    def _list_other_linking_sources(self, ends: Sequence[_LinkEnd]) -> list[str]:
        sources = []
        for end in ends:
            state = self._get_ownership(end.field.node)
            if state is not None:
                sources += state.list_linking_sources(end.field.name, end.peer, include_unstated=False)
        return [source for source in sources if source != self._source]


def _build_violation(
    owned: NodeField, state: ObjectOwnership, rival: str, ours: Any, reviewed: OwnedValue | None = None
) -> _Violation:
    claim = state.get_supplied(rival, include_dropped_row=True)
    return _Violation(owned, state.kind, owned.name in claim.links, rival, claim.get(owned.name), ours, reviewed)


# Messages


async def _report_violations(
    history: HistoryQueries, violations: Sequence[_Violation], effects: PlanEffects, secrets: SecretFields
) -> list[Finding]:
    """Return a finding for each violation. The ledger supplies the names of the nodes that the plan does not name."""
    if not violations:
        return []
    mentioned = {violation.field.node for violation in violations}
    for violation in violations:
        if violation.is_link:
            peers = [violation.theirs, violation.ours, violation.reviewed.value if violation.reviewed else None]
            mentioned.update(peer for peer in peers if isinstance(peer, str))
    # Search all bindings, because a branch has no rows for the nodes that it inherits.
    known = await history.list_nodes(None, mentioned - effects.names.keys())
    names = {node.key: (node.kind, node.identity) for node in known} | effects.names
    return await asyncio.to_thread(lambda: [_report_field(violation, names, secrets) for violation in violations])


def _report_field(violation: _Violation, names: Mapping[str, NodeKey], secrets: SecretFields) -> Finding:
    def format_node(node: str) -> str:
        return format_object(*names[node], secrets=secrets) if node in names else f"node {node}"

    def format_value(value: Any) -> str:
        if violation.is_link and value is None:
            return "no such link"
        if violation.is_link and isinstance(value, str):
            return format_node(value)
        return format_field(violation.kind, violation.field.name, value, secrets=secrets)

    rival, reviewed = violation.rival, violation.reviewed
    subject = f"{violation.field.name} of {format_node(violation.field.node)}"
    theirs, ours = format_value(violation.theirs), format_value(violation.ours)
    if violation.is_link and theirs == ours:  # Two peers can have the same name.
        theirs, ours = f"{theirs} (node {violation.theirs})", f"{ours} (node {violation.ours})"
    review = (
        f". When the plan was made, source {reviewed.owner} supplied {format_value(reviewed.value)}" if reviewed else ""
    )
    return OwnershipConflictError(
        f"Source '{rival}' supplies {theirs} for {subject}, but the plan has {ours}{review}.",
        checked=subject,
        expected=f"{theirs}, as source {rival} claims",
        found=ours,
        next_action=f"create a new plan; if the new plan is refused too, sync {rival}, set a precedence between the "
        f"sources, or release the ownership of {rival}",
    ).findings[0]


def _report_delete(name: str, rival: str) -> Finding:
    return OwnershipConflictError(
        f"The plan deletes {name}, but source '{rival}' supplies that object or a link to it.",
        checked=f"the delete of {name}",
        expected="no claim of another source",
        found=f"a claim of source {rival}",
        next_action=f"create a new plan; to delete the object, first remove it from {rival} or release that source's "
        "ownership",
    ).findings[0]


def _report_create(name: str, operation_id: str, origin: str) -> Finding:
    return OwnershipConflictError(
        f"{name} already exists, so Infrahub would refuse to create it in the middle of the run.",
        checked=f"create {name} ({operation_id})",
        expected="a new object, because this kind has no human-friendly id to match on",
        found=origin,
        next_action="create a new plan, which will update the object if necessary",
    ).findings[0]
