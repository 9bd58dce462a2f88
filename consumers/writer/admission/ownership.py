"""Enforcement of ownership. A plan is judged by what its operations would write, and is never trimmed (G1)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import Any

from consumers.writer.admission.effects import End, LinkChange, PlanEffects
from consumers.writer.errors import DuplicateCreateError, OwnershipChangedError, OwnershipConflictError
from consumers.writer.history import RunHistory
from ledger.core.errors import ApplyLedgerError, Finding
from ledger.core.schema import DestinationSchema, Relationship
from ledger.infrahub.objects import NodeReader, PeerPointer
from ledger.ownership.model import ObjectOwnership, Ownership
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import SecretFields, format_field, format_object
from ledger.plan.read import PlanArtifact
from ledger.plan.validation.normal_form import normal_form

_CACHED_OBJECTS = 1_024


@dataclass(frozen=True, slots=True)
class OwnershipResult:
    """The reasons to refuse a plan, and a note for each create whose object exists, by operation id (FF36)."""

    findings: list[Finding] = field(default_factory=list)
    notes: dict[str, str] = field(default_factory=dict)


async def check_ownership(
    artifact: PlanArtifact,
    schema: DestinationSchema,
    reader: NodeReader | None,
    *,
    source: str,
    history: RunHistory,
    read: Callable[[Collection[str]], Awaitable[Ownership]],
) -> OwnershipResult:
    """Check the remainder of a plan that is valid for ``schema``. ``read`` returns the ownership of some node ids.

    Raises:
        DestinationUnavailableError: The destination cannot be read now.
    """
    effects = PlanEffects(schema, reader, history, await asyncio.to_thread(artifact.read_observed))
    await effects.load(artifact.operations)
    ownership = await read(await asyncio.to_thread(_collect_nodes, effects, artifact))
    return await asyncio.to_thread(lambda: _Rules(source, artifact, schema, effects, ownership).check(history))


def _collect_nodes(effects: PlanEffects, artifact: PlanArtifact) -> set[str]:
    peers = (peer.id for change in effects.links.values() for peer in (*change.added, *change.removed))
    return {
        *effects.names,
        *effects.removed,
        *peers,
        *(effects.get_node(change.node) for change in artifact.claims or ()),
    }


class _Rules:
    """Collects at most one error for each field and for each removed peer."""

    def __init__(
        self,
        source: str,
        artifact: PlanArtifact,
        schema: DestinationSchema,
        effects: PlanEffects,
        ownership: Ownership,
    ) -> None:
        self._source = source
        self._artifact = artifact
        self._schema = schema
        self._effects = effects
        self._precedence = ownership.precedence
        self._get: Callable[[str], ObjectOwnership | None] = lru_cache(_CACHED_OBJECTS)(ownership.objects.get)
        self._secrets = SecretFields(schema)
        self._written = effects.values | dict(self._iter_linked_ends())
        self._forced: set[End] = set()
        self._errors: dict[tuple[str, ...], ApplyLedgerError] = {}

    def check(self, history: RunHistory) -> OwnershipResult:
        for change in self._artifact.claims or ():
            self._check_claim(change, is_resumed=history.started)
        for end, value in self._written.items():
            self._check_write(end, value)
        for end, links in self._effects.links.items():
            self._check_removals(end, links)
        for item in self._effects.removed.values():
            if (state := self._get(item.id)) and (others := state.claims.keys() - {self._source}):
                self._errors[(item.id,)] = self._build_delete_error(item.id, min(others))
        notes = {}
        for operation_id, node in self._effects.existing.items():
            # A create that is in doubt may have made the node itself.
            if (state := self._get(node)) is not None and operation_id not in history.in_doubt:
                origin = f"source {state.created_by} created it" if state.created_by else "a source has mapped it"
                notes[operation_id] = f"the object already existed: {origin}"
                if self._schema.kinds[self._effects.names[node][0]].keyed_by_constraint_alone:
                    self._errors[(node,)] = _build_duplicate_error(self._name(node), operation_id, origin)
        return OwnershipResult([item for error in self._errors.values() for item in error.findings], notes)

    def _list_ends(self, end: End, peer: PeerPointer) -> list[tuple[End, Relationship, str]]:
        """Return the one or two ends of a link, each with its relationship and the node that it points to."""
        relationship = self._schema.kinds[self._effects.names[end[0]][0]].relationships[end[1]]
        ends = [(end, relationship, peer.id)]
        kind = (self._get(peer.id) or peer).kind  # The plan may give only a generic.
        if reverse := self._schema.find_reverse(relationship, kind):
            ends.append(((peer.id, reverse.name), reverse, end[0]))
        return ends

    def _iter_linked_ends(self) -> Iterator[tuple[End, str]]:
        for written, change in self._effects.links.items():
            for peer in change.added:
                for end, relationship, value in self._list_ends(written, peer):
                    if relationship.cardinality == "one":
                        yield end, value

    def _check_claim(self, change: ClaimChange, *, is_resumed: bool) -> None:
        """Require every conflict of a claim, and above all a forced one, to be as it was reviewed."""
        node = self._effects.get_node(change.node)
        state = self._get(node)
        if state is None or change.claim is None:
            return
        links = {name: self._effects.get_node(peer) for name, peer in change.claim.links.items()}
        claim = change.claim.model_copy(update={"links": links})
        if is_resumed and not change.forced and state.claims.get(self._source) == claim:
            return  # An earlier attempt has put it in force.
        contested = state.find_contested(self._source, claim)
        for name in claim.fields:
            end, owner = (node, name), state.owners.get(name, self._source)
            prevails = self._precedence.outranks(self._source, owner, state.kind, name)
            if owner == self._source or (end in self._written and prevails):
                continue
            is_forced = name in change.forced
            is_overruled = self._precedence.outranks(owner, self._source, state.kind, name)
            is_reviewed = state.get_owned_value(name) == change.contested.get(name)
            if not is_reviewed and (is_forced or name in contested):
                self._errors[end] = self._build_changed_error(end, state, change)
            elif is_forced and (is_overruled or (name, owner) not in self._shown):
                self._errors[end] = self._build_conflict_error(end, state, owner, claim.get(name))
            elif is_forced:
                self._forced.add(end)

    @cached_property
    def _shown(self) -> set[tuple[str, str]]:
        """The fields and owners that the review shows as forced."""
        lines = (line for line in self._artifact.raw.coverage_lines or () if b'"forced"' in line)
        conflicts = (conflict for line in lines for conflict in CoverageLine.model_validate_json(line).conflicts)
        return {(conflict.field, conflict.owner) for conflict in conflicts if conflict.status == "forced"}

    def _check_write(self, end: End, value: Any) -> None:
        state, name = self._get(end[0]), end[1]
        if state is None or end in self._errors or (end in self._forced and value is not None):
            return
        if state.decide(self._source, name, value, self._precedence) == "write":
            return
        owner = state.owners[name]
        current = state.claims[owner].get(name)
        if value is not None and self._agree(state.kind, name, value, current):
            return
        if owner == self._source:  # Its null yields to a source that agrees with its previous value.
            owner = min(key for key, claim in state.claims.items() if key != owner and claim.get(name) == current)
        self._errors[end] = self._build_conflict_error(end, state, owner, value)

    def _agree(self, kind: str, name: str, left: Any, right: Any) -> bool:
        """Compare two values as the server stores them, because other tools do not normalise their plans."""
        definition = self._schema.kinds.get(kind)
        attribute = definition.attributes.get(name) if definition else None
        if attribute is None:
            return False
        return same_bytes(normal_form(attribute, left, kind=kind), normal_form(attribute, right, kind=kind))

    def _check_removals(self, written: End, change: LinkChange) -> None:
        for peer in change.removed:
            ends = self._list_ends(written, peer)
            moved = [end for end, _, _ in ends if end in self._written]
            if any((state := self._get(node)) and name in state.owners for node, name in moved):
                continue  # The write of the new peer has been checked against that owner.
            for (node, name), _, target in ends:
                if (state := self._get(node)) is None:
                    continue
                for owner in state.list_linking_sources(name, target):
                    if owner != self._source and not (moved and self._may_move(moved[0], owner)):
                        self._errors[(*written, peer.id)] = self._build_removal_error(written, peer, owner)

    def _may_move(self, end: End, owner: str) -> bool:
        """Return whether a link may be replaced that a plan without claims wrote from its other end."""
        kind = self._effects.names.get(end[0], ("", {}))[0]
        return self._precedence.outranks(self._source, owner, kind, end[1])

    def _name(self, node: str) -> str:
        if node in self._effects.names:
            return format_object(*self._effects.names[node], secrets=self._secrets)
        state = self._get(node)
        if state is None or not state.claimants:
            return f"node {node}"
        return format_object(state.kind, state.claims[state.claimants[0]].identity or {}, secrets=self._secrets)

    def _format(self, state: ObjectOwnership, name: str, value: Any) -> str:
        if isinstance(value, str) and name in state.claims[state.owners[name]].links:
            return self._name(value)
        return format_field(state.kind, name, value, secrets=self._secrets)

    def _build_conflict_error(self, end: End, state: ObjectOwnership, owner: str, value: Any) -> ApplyLedgerError:
        subject = f"{end[1]} of {self._name(end[0])}"
        theirs, ours = (self._format(state, end[1], item) for item in (state.claims[owner].get(end[1]), value))
        return OwnershipConflictError(
            f"The plan sets {subject} to {ours}, but source '{owner}' owns it with the value {theirs}.",
            checked=subject,
            expected=f"{theirs}, the value of its owner {owner}",
            found=f"{ours} from source {self._source}",
            next_action="create a new plan; to take the field over, use --force-conflicts or the writer's precedence",
        )

    def _build_changed_error(self, end: End, state: ObjectOwnership, change: ClaimChange) -> ApplyLedgerError:
        name = end[1]
        subject, owner, reviewed = f"{name} of {self._name(end[0])}", state.owners[name], change.contested.get(name)
        theirs = self._format(state, name, state.claims[owner].get(name))
        ours = self._format(state, name, change.claim.get(name) if change.claim else None)
        before = f"{self._format(state, name, reviewed.value)} owned by {reviewed.owner}" if reviewed else "no conflict"
        return OwnershipChangedError(
            f"Source '{owner}' has claimed {theirs} for {subject} since this plan was created.",
            checked=f"{subject}, for which source {self._source} has {ours}",
            expected=f"{before}, as reviewed",
            found=f"{theirs} owned by {owner}",
            next_action="create and review a new plan",
        )

    def _build_delete_error(self, node: str, owner: str) -> ApplyLedgerError:
        return OwnershipConflictError(
            f"The plan deletes {self._name(node)}, but source '{owner}' claims it.",
            checked=f"the delete of {self._name(node)}",
            expected="no claim of another source",
            found=f"a claim of source {owner}",
            next_action=f"create a new plan; to delete the object, first remove it from {owner} or release its claims",
        )

    def _build_removal_error(self, end: End, peer: PeerPointer, owner: str) -> ApplyLedgerError:
        subject, name = f"{end[1]} of {self._name(end[0])}", self._name(peer.id)
        return OwnershipConflictError(
            f"The plan removes {name} from {subject}, but source '{owner}' claims that link.",
            checked=subject,
            expected=f"{name}, which source {owner} claims",
            found=f"its removal by source {self._source}",
            next_action=f"create a new plan; if that is refused too, sync {owner} or release its claims",
        )


def _build_duplicate_error(name: str, operation_id: str, origin: str) -> DuplicateCreateError:
    return DuplicateCreateError(
        f"{name} already exists, so Infrahub would reject its create in the middle of the run.",
        checked=f"create {name} ({operation_id})",
        expected="a new object, because this kind has no human-friendly id to match on",
        found=origin,
        next_action="create a new plan, which will update the object if necessary",
    )
