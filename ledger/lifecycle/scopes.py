"""Check a plan against its source's scope, which lists the object types that the source may write (ADR 0051).

Suppose that the source ``racks`` has the scope ``["LocationRack"]``:

- The source may create a rack and assign the rack to a site, because the site is a field of the rack.
- The source may not add devices to a rack, because that changes the devices, which are outside the scope.
- The source may not delete a rack if the delete would also remove objects outside the scope.
- The source may not claim ownership of a device, even if the plan writes nothing to the device.

This module trusts the information in the plan. The writer also checks the plan against the live data in Infrahub, in
``admission/scope.py``.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from functools import cache
from typing import NamedTuple

from ledger.core.errors import Finding, Remedy, format_sentence
from ledger.core.principal import Principal
from ledger.core.schema import PROFILE_PREFIX, TEMPLATE_FIELD, TEMPLATE_PREFIX, DestinationSchema
from ledger.core.text import shorten_text
from ledger.infrahub.nodes import list_peers
from ledger.plan.changes import Change
from ledger.plan.claims import ClaimChange
from ledger.plan.derived import DERIVED_KINDS, omit_derived
from ledger.plan.describe import is_reference
from ledger.plan.errors import OutOfScopeError
from ledger.plan.model import PlannedOperation, RelationshipReference

_CORE_KIND = re.compile(r"(Core|Internal)[A-Z]")
"""Infrahub reserves these namespaces for itself."""

_CORE_DATA_KINDS = frozenset(
    {
        # Generics that the kinds of any schema can inherit from.
        "CoreArtifactTarget",
        "CoreFileObject",
        "CoreNode",
        "CoreObjectComponentTemplate",
        "CoreObjectTemplate",
        "CoreProfile",
        "CoreTaskTarget",
        "CoreWeightedPoolResource",
        # Groups of objects.
        "CoreGeneratorAwareGroup",
        "CoreGeneratorGroup",
        "CoreGraphQLQueryGroup",
        "CoreGroup",
        "CoreRepositoryGroup",
        "CoreStandardGroup",
        # Resource pools.
        "CoreIPAddressPool",
        "CoreIPPool",
        "CoreIPPrefixPool",
        "CoreNumberPool",
        "CoreNumberPoolRange",
        "CoreResourcePool",
        # What Infrahub derives from an object.
        *DERIVED_KINDS,
    }
)
"""The kinds of Infrahub 1.12 that are not administrative.

Core kinds that later versions add are not in this list, and are therefore protected by default.
"""


def is_administrative(kind: str, schema: DestinationSchema) -> bool:
    """Return whether a kind or generic controls Infrahub itself, or inherits from one that does."""
    generics = schema.kinds[kind].inherit_from if kind in schema.kinds else ()
    return any(_CORE_KIND.match(name) and name not in _CORE_DATA_KINDS for name in (kind, *generics))


class KindUse(NamedTuple):
    """A kind that a plan affects. ``how`` completes "The plan ...", as in "writes DcimDevice"."""

    kind: str
    how: str

    @classmethod
    def through_link(cls, peer_kind: str, kind: str, field: str) -> KindUse:
        """Return the use of the far end of the relationship ``kind.field``."""
        return cls(peer_kind, f"changes {peer_kind} through {kind}.{field}")


class Scope:
    """What one source may write to one destination.

    Attributes:
        entries: The kinds, generics and patterns in its scope. None if the destination does not list the source.
        forbidden: The node kinds that the source may not write.
    """

    def __init__(
        self, source: str, scopes: Mapping[str, Sequence[str]], schema: DestinationSchema, *, is_required: bool = False
    ) -> None:
        """Look up a source in the destination's ``scopes``. ``is_required`` is its ``require_scope``."""
        self.source = source
        self.schema = schema
        self.entries = scopes.get(source)
        self._is_required = is_required
        self.forbidden = {kind for kind in schema.kinds if schema.node(kind)}
        for entry in ["*"] if self.entries is None else self.entries:
            self.forbidden -= _expand_entry(entry, schema)
        # A large plan asks the same few questions for each operation.
        self.find_forbidden_peers = cache(self._find_forbidden_peers)
        self._list_served_kinds = cache(self._find_served_kinds)
        self._list_component_kinds = cache(lambda kind: schema.find_component_kinds([kind]))

    def check(self, changes: Iterable[Change]) -> list[Finding]:
        """Return a finding for each forbidden kind that some changes affect. The changes may be invalid."""
        if self.entries is None and self._is_required:
            error = OutOfScopeError(
                "The destination requires each source to have a scope (the kinds that it may write), but no scope is "
                f"set for '{self.source}'.",
                checked="the source of the plan",
                expected="a source that has a scope (require_scope)",
                found=self.source,
                next_action=_advise(f"add {self.source} and its kinds"),
            )
            return list(error.findings)
        return self.report(use for change in changes for use in self._iter_uses(change))

    def warn(self, changes: Iterable[Change]) -> list[str]:
        """Return the findings of :meth:`check` as a planner's warnings."""
        return [
            f"{finding.message} The writer will refuse the plan. {format_sentence(finding.next_action)}"
            for finding in self.check(changes)
        ]

    def report(self, uses: Iterable[KindUse]) -> list[Finding]:
        """Return a finding for the first use of each forbidden kind."""
        first_uses: dict[str, KindUse] = {}
        for use in uses:
            if use.kind in self.forbidden:
                first_uses.setdefault(use.kind, use)
        return [self._build_finding(use) for use in sorted(first_uses.values())]

    def _iter_uses(self, change: Change) -> Iterator[KindUse]:
        for operation in change.operations:
            yield from self._iter_object_uses(operation.kind, "deletes" if operation.cascade else "writes")
            for reference in operation.relationships or ():
                yield from self._iter_link_uses(change, operation, reference)
        for removed in omit_derived(change.cascade):  # The check of deletes confirms what is derived.
            yield from self._iter_object_uses(removed.kind, "deletes")
            for field, peer_kinds in removed.links.items():
                for peer_kind in self.find_forbidden_peers(removed.kind, field).intersection(peer_kinds.values()):
                    yield KindUse.through_link(peer_kind, removed.kind, field)
        if change.claim is not None and needs_scope(change.claim):
            yield KindUse(change.claim.kind, f"claims {change.claim.kind}")

    def _iter_object_uses(self, kind: str, verb: str) -> Iterator[KindUse]:
        yield KindUse(kind, f"{verb} {kind}")
        for served in self._list_served_kinds(kind):
            yield KindUse(served, f"changes {served} through {kind}")

    def _iter_link_uses(
        self, change: Change, operation: PlannedOperation, reference: RelationshipReference
    ) -> Iterator[KindUse]:
        kind, field = operation.kind, reference.field
        if field == TEMPLATE_FIELD and reference.peers and kind in self.schema.kinds:
            for component in self._list_component_kinds(kind):
                yield KindUse(component, f"can create {component} through {kind}.{field}")

        forbidden = self.find_forbidden_peers(kind, field)
        if not forbidden or (change.action == "update" and field not in change.observed):
            return
        # A list of peers also contains the unchanged peers. If a peer is replaced by another peer of the same kind,
        # only the writer's check detects the change.
        before = Counter(peer["peer_kind"] for peer in list_peers(change.observed.get(field)) if is_reference(peer))
        after = Counter(peer_kind for peer_kind, _ in reference.typed_peers)
        for peer_kind in forbidden:
            if before[peer_kind] != after[peer_kind]:
                yield KindUse.through_link(peer_kind, kind, field)

    def _find_served_kinds(self, kind: str) -> Sequence[str]:
        """Return the kinds whose objects get values from a profile or a template."""
        for prefix in (PROFILE_PREFIX, TEMPLATE_PREFIX):
            if kind.startswith(prefix):
                return self.schema.concrete_kinds(kind.removeprefix(prefix))
        return ()

    def _find_forbidden_peers(self, kind: str, field: str) -> set[str]:
        """Return the forbidden kinds whose objects would change if a relationship gained or lost them.

        As for ownership, a link belongs to each end of cardinality one. Any end on an administrative kind counts too,
        because that is how an account joins a group. A profile or template passes its links on to its objects.
        """
        peers = set()
        for holder in (kind, *self._list_served_kinds(kind)):
            definition = self.schema.node(holder)
            relationship = definition.relationships.get(field) if definition else None
            if relationship is None:
                continue
            for peer in self.forbidden.intersection(self.schema.concrete_kinds(relationship.peer)):
                far_end = self.schema.find_reverse(relationship, peer)
                if far_end is not None and (far_end.cardinality == "one" or is_administrative(peer, self.schema)):
                    peers.add(peer)
        return peers

    def _build_finding(self, use: KindUse) -> Finding:
        note = (
            " That kind is administrative: it controls Infrahub itself."
            if is_administrative(use.kind, self.schema)
            else ""
        )
        if self.entries is None:
            expected = "no administrative kinds"
            edit = f'add "{self.source}" = ["*", "{use.kind}"]'
        else:
            expected = shorten_text(", ".join(self.entries), 300) or "no kinds"
            edit = f'add "{use.kind}" to {self.source}'
        error = OutOfScopeError(
            f"The plan {use.how}, which is outside the scope of source '{self.source}'.{note}",
            checked=f"the scope of source {self.source}",
            expected=expected,
            found=use.kind,
            next_action=_advise(f"remove that change from the source, or {edit}"),
        )
        return error.findings[0]


def check_committer(
    principal: Principal, source: str, *, token_sources: Sequence[str] | None, require_authentication: bool
) -> Sequence[Finding]:
    """Return a finding if somebody may not commit for a source.

    ``token_sources`` is None if the committer is not restricted to certain sources.
    """
    if require_authentication and not principal.is_proven:
        return OutOfScopeError(
            f"A verified name is required to submit a plan, but this plan was submitted by {principal}.",
            checked="the submitter",
            expected="a proven name (require_authentication)",
            found=str(principal),
            next_action="make a new plan, and submit it with an API token or in the dashboard",
            remedy=Remedy.REPLAN,
        ).findings
    if token_sources is not None and source not in token_sources:
        return OutOfScopeError(
            f"{principal} may not submit plans for source '{source}'.",
            checked="the sources of the submitter's token",
            expected=shorten_text(", ".join(token_sources), 300),
            found=source,
            next_action="make a new plan, and submit it with a token for this source",
            remedy=Remedy.REPLAN,
        ).findings
    return []


def list_unknown_entries(entries: Iterable[str], schema: DestinationSchema) -> list[str]:
    """Return the entries of a scope that match no kind or generic, and so allow nothing."""
    return [entry for entry in entries if not any(fnmatchcase(kind, entry) for kind in schema.kinds)]


def needs_scope(claim: ClaimChange) -> bool:
    """Return False for a claim that only releases an object, so that a source can release kinds outside its scope."""
    return claim.claim is not None or claim.restore is not None or bool(claim.forced or claim.agreed or claim.found)


def _expand_entry(entry: str, schema: DestinationSchema) -> set[str]:
    if "*" in entry:
        kinds = {kind for kind in schema.kinds if fnmatchcase(kind, entry)}
    else:
        kinds = set(schema.concrete_kinds(entry))
        if is_administrative(entry, schema):
            return kinds
    # A broad entry such as "Core*" or "CoreGroup" must not allow administrative kinds, such as account groups.
    return {kind for kind in kinds if not is_administrative(kind, schema)}


def _advise(edit: str) -> str:
    return f"{edit} under [destination.scopes] in the writer's apply-ledger.toml, and restart any worker"
