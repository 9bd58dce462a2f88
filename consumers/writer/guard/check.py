"""Compare a create or an update with the destination, and report what it would change without permission.

Nothing here trusts a name, an old value or an id that the plan only states. Deletes are left to ``DeleteCheck``, which
compares their objects and links by id before each of them.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Any

from consumers.writer.admission.freshness.findings import report_missing
from consumers.writer.guard.new_nodes import NewNodes, SentPeers, build_upsert_key, has_template
from consumers.writer.guard.protections import Protections
from consumers.writer.template_links import CopiedLink, TemplateLinks
from ledger.core.errors import Finding, RefusalError, Remedy
from ledger.core.schema import TEMPLATE_FIELD, DestinationSchema
from ledger.infrahub.nodes import NodeLookup, NodeReader, ObservedObject, PeerPointer, get_pointers
from ledger.lifecycle.field_effects import LinkChange, describe_spellings, mark_node
from ledger.lifecycle.scopes import KindUse
from ledger.plan.describe import SecretFields, format_object, quote_name
from ledger.plan.model import NODE_ID, PartialUpdate, PlannedOperation
from ledger.plan.values import normal_form, same_value


@dataclass(frozen=True, slots=True)
class Allowance:
    """What a run may change without an approver.

    Attributes:
        counted: The marks of the objects that admission has counted, by rule.
        rejected: The effects that an approver has rejected. They get no allowance.
    """

    counted: Mapping[str, Set[str]] = field(default_factory=dict)
    rejected: Set[str] = frozenset()


@dataclass(frozen=True, slots=True)
class _ActualWrite:
    """What an operation would really do.

    Attributes:
        node_id: The node that it would write. None for a create whose key is free.
        values: The values of the fields that it would change on that node, as far as they are protected.
        links: How the relationships that were read would change, by name.
        peer_kinds: The kind of each peer in those relationships, by node id.
        copied: The protected links that a create would copy from its template.
    """

    operation: PlannedOperation
    node_id: str | None
    values: Mapping[str, Any]
    links: Mapping[str, LinkChange]
    peer_kinds: Mapping[str, str]
    copied: Sequence[CopiedLink]


class _MissingNode(Exception):
    """No node has an id and kind that a write sends."""

    def __init__(self, node: PeerPointer) -> None:
        super().__init__()
        self.node = node


class RuleGuard:
    """Checks the writes of one run. It reads nothing for a write that neither a rule nor the scope can reach.

    Errors from the reader propagate.
    """

    def __init__(
        self,
        protections: Protections,
        allowance: Allowance,
        new_nodes: NewNodes,
        schema: DestinationSchema,
        reader: NodeReader,
    ) -> None:
        self.new_nodes = new_nodes
        self._protections = protections
        self._allowance = allowance
        self._schema = schema
        self._lookup = NodeLookup(reader, schema)  # It reads only by id, which is never cached.
        self._template_links = TemplateLinks(schema, self._lookup, protections.protects_peers)
        self._confirmed_peers: set[PeerPointer] = set()

    async def check(self, operation: PlannedOperation, peers: SentPeers) -> list[Finding]:
        """Return the reasons not to send an operation with these peers now."""
        if operation.action == "delete":
            self._confirmed_peers.clear()  # The id of a deleted peer could be the name of another one.
            return []
        findings = []
        if self._is_reached(operation, peers):
            findings = await self._check_write(operation, peers)
        self.new_nodes.add_sent(operation, peers)
        return findings

    async def _check_write(self, operation: PlannedOperation, peers: SentPeers) -> list[Finding]:
        try:
            write = await self._read_write(operation, peers)
            if findings := self._check_scope(write):  # The account may not be allowed to read the forbidden peers.
                return findings
            await self._confirm_peers(operation, peers, _collect_added_peers(write))
        except _MissingNode as missing:
            return [report_missing(f"{missing.node.kind} {quote_name(missing.node.id)}", missing.node.id)]
        return [*self._check_own_fields(write), *self._check_peers(write), *self._check_copied_links(write)]

    def _is_reached(self, operation: PlannedOperation, peers: SentPeers) -> bool:
        kind, protections = operation.kind, self._protections
        if any(protections.protects_peers(kind, name) for name in peers):
            return True
        if operation.action == "update":
            return bool(self._select_protected_values(operation))
        if self._may_copy_links(operation):
            return True
        # Whatever this create sends, a later write may depend on whether its node, or a copy below it, is new.
        if protections.has_field_rule(kind):
            return True
        if has_template(operation) or self.new_nodes.may_be_copy(peers):
            return any(map(protections.has_field_rule, self._schema.find_component_kinds([kind])))
        return False

    def _may_copy_links(self, create: PlannedOperation) -> bool:
        return has_template(create) and self._template_links.can_copy(create.kind)

    # What would be written

    async def _read_write(self, operation: PlannedOperation, peers: SentPeers) -> _ActualWrite:
        node_id = operation.destination_id or await self._find_target(operation, peers)
        is_existing = node_id is not None and node_id not in self.new_nodes
        values = self._select_protected_values(operation) if is_existing else {}
        link_names = {name for name in peers if self._protections.protects_peers(operation.kind, name)}
        # An update of the plan was counted whatever its node has, so only a rejection needs its present links.
        is_compared = operation.action == "create" or operation.created_by is not None
        if is_compared or self._allowance.rejected:
            link_names.update(values.keys() & peers.keys())

        node = None
        names = link_names.union(values) if is_compared else link_names
        if node_id is not None and names:
            node = await self._read_node(PeerPointer(operation.kind, node_id), names)

        links = {}
        peer_kinds: dict[str, str] = {}
        for name in sorted(link_names):
            present = get_pointers(node, name) if node else ()
            links[name] = LinkChange.between({peer.id for peer in present}, {peer.id for peer in peers[name]})
            peer_kinds |= {peer.id: peer.kind for peer in (*peers[name], *present)}  # Infrahub's word counts.
        if node is not None and is_compared:
            values = {name: value for name, value in values.items() if self._differs(node, name, value, links)}
        copied = await self._read_copied_links(operation, peers) if node_id is None else []
        return _ActualWrite(operation, node_id, values, links, peer_kinds, copied)

    async def _read_copied_links(self, create: PlannedOperation, peers: SentPeers) -> list[CopiedLink]:
        if not self._may_copy_links(create):
            return []
        await self._confirm_peers(create, peers, peers[TEMPLATE_FIELD])
        [template] = peers[TEMPLATE_FIELD]
        return await self._template_links.read(create.kind, template.id, given=peers)

    async def _find_target(self, create: PlannedOperation, peers: SentPeers) -> str | None:
        key = build_upsert_key(create, peers, self._schema)
        await self._confirm_peers(create, peers, {peer for name in key or () for peer in peers.get(name, ())})
        return await self.new_nodes.find_target(create, key)

    def _select_protected_values(self, operation: PlannedOperation) -> dict[str, Any]:
        unsent = (operation.payload or {}).keys() & self._schema.kinds[operation.kind].relationships.keys()
        if isinstance(operation, PartialUpdate):
            unsent |= operation.unchanged_fields
        values = {}
        for name, value in operation.field_values.items():
            if name not in unsent and self._protections.get_field_rules(operation.kind, name):
                values[name] = value
        return values

    def _differs(self, node: ObservedObject, name: str, value: Any, links: Mapping[str, LinkChange]) -> bool:
        if name in links:
            return bool(links[name].peer_ids)
        attribute = self._schema.kinds[node.kind].attributes[name]
        return not same_value(attribute, node.attributes[name], normal_form(attribute, value, kind=node.kind))

    async def _read_node(self, node: PeerPointer, names: Iterable[str]) -> ObservedObject:
        found = await self._lookup.read([(node.kind, node.id, list(names))])
        if node.id not in found:
            raise _MissingNode(node)
        return found[node.id]

    async def _confirm_peers(self, operation: PlannedOperation, sent: SentPeers, peers: Set[PeerPointer]) -> None:
        """Read those of some peers that the plan gives by id or by placeholder. The writer has found the others itself.

        Infrahub also accepts the value of a kind's default filter, such as a name, in place of an id. It ignores the
        kind that the plan states.
        """
        unconfirmed: set[PeerPointer] = set()
        for reference in operation.relationships or ():
            if any(NODE_ID in identity for identity in reference.peers):
                unconfirmed.update(sent[reference.field] & peers if reference.field in sent else ())
        unconfirmed -= self._confirmed_peers
        found = await self._lookup.read((peer.kind, peer.id, ()) for peer in sorted(unconfirmed))
        for peer in sorted(unconfirmed):
            if peer.id not in found or found[peer.id].kind != peer.kind:
                raise _MissingNode(peer)
        self._confirmed_peers |= unconfirmed

    # Whether that is allowed

    def _check_scope(self, write: _ActualWrite) -> list[Finding]:
        kind, scope = write.operation.kind, self._protections.scope
        uses = []
        for name, link in write.links.items():
            changed_kinds = {write.peer_kinds[peer_id] for peer_id in link.peer_ids}
            for peer_kind in changed_kinds & scope.find_forbidden_peers(kind, name):
                uses.append(KindUse.through_link(peer_kind, kind, name))
        for copy in write.copied:
            if copy.peer.kind in scope.find_forbidden_peers(copy.kind, copy.field):
                uses.append(KindUse.through_link(copy.peer.kind, copy.kind, copy.field))
        return scope.report(uses)

    def _check_own_fields(self, write: _ActualWrite) -> Iterator[Finding]:
        if write.node_id is None:
            return
        node = PeerPointer(write.operation.kind, write.node_id)
        for name, value in write.values.items():
            effects = describe_spellings(node.id, self._schema.kinds[node.kind], name, value)
            if name in write.links:
                effects |= write.links[name].describe(node.id)
            for rule in self._protections.get_field_rules(node.kind, name):
                yield from self._check_change(write.operation, rule, node, effects)

    def _check_peers(self, write: _ActualWrite) -> Iterator[Finding]:
        for name, link in write.links.items():
            for peer_id in sorted(link.peer_ids):
                if peer_id in self.new_nodes:
                    continue
                peer = PeerPointer(write.peer_kinds[peer_id], peer_id)
                effects = {link.describe_peer(write.node_id, peer_id)} if write.node_id else set()
                for rule in self._protections.get_peer_rules(write.operation.kind, name, peer.kind):
                    yield from self._check_change(write.operation, rule, peer, effects)

    def _check_copied_links(self, write: _ActualWrite) -> Iterator[Finding]:
        for copy in write.copied:
            if copy.peer.id not in self.new_nodes:
                for rule in self._protections.get_peer_rules(copy.kind, copy.field, copy.peer.kind):
                    yield from self._check_change(write.operation, rule, copy.peer, effects=frozenset())

    def _check_change(
        self, operation: PlannedOperation, rule: str, node: PeerPointer, effects: Set[str]
    ) -> Iterator[Finding]:
        if mark_node(node.id) not in self._allowance.counted.get(rule, ()):
            yield self._report(operation, rule, node, "which the plan does not show")
        elif not effects.isdisjoint(self._allowance.rejected):
            yield self._report(operation, rule, node, "although an approver has rejected that")

    def _report(self, operation: PlannedOperation, rule: str, node: PeerPointer, objection: str) -> Finding:
        label = format_object(operation.kind, operation.identity, secrets=SecretFields(self._schema))
        subject = f"{operation.action} of {label}"
        error = RefusalError(
            f"The {subject} would change {rule} on an existing object, {objection}.",
            checked=f"the {subject}",
            expected=f"only changes that the approval rule on {rule} has allowed",
            found=f"a change of {node.kind} {node.id}",
            next_action="make a new plan",
            remedy=Remedy.REPLAN,
        )
        return error.findings[0]


def _collect_added_peers(write: _ActualWrite) -> set[PeerPointer]:
    return {PeerPointer(write.peer_kinds[peer_id], peer_id) for link in write.links.values() for peer_id in link.added}
