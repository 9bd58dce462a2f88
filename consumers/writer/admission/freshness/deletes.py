"""Check that each delete would still remove exactly the objects and links that were reviewed (ADR 0030).

A plan lists every object that a delete removes, including the object's values and links. This list is the *cascade*.
Suppose that a plan deletes the device ``sw1`` with its interface ``eth0``. The plan is refused as stale if ``sw1`` has
since gained ``eth1``, if ``eth0`` has a new description, or if a cable now refers to ``eth0``.

The check ignores links that the plan itself removes with an update or another delete. It also ignores Infrahub
artifacts, such as the rendered configuration of ``sw1``, which may appear, change or disappear.

In this module, the *graph* is the current state of the affected objects in Infrahub. The check uses ``graph.links`` to
work out what a delete would remove and unlink. It may first drop some of these links, to simulate the plan's earlier
operations. The check compares ``graph.objects`` with the reviewed objects, and never modifies ``graph.objects``.
"""

from collections.abc import Iterator, Sequence

from consumers.writer.admission.freshness.findings import report_missing, report_stale
from consumers.writer.history import RunHistory
from ledger.core.errors import Finding, RefusalError, Remedy
from ledger.core.schema import DestinationSchema
from ledger.infrahub.cascades import DeleteGraph, Link, find_omissible_secrets, read_graph
from ledger.infrahub.nodes import NodeLookup, NodeReader, PeerPointer
from ledger.lifecycle.scopes import is_administrative
from ledger.plan.canonical import same_bytes
from ledger.plan.derived import find_derived, omit_derived
from ledger.plan.describe import SecretFields, format_field, format_object, format_value
from ledger.plan.model import PlannedOperation, RemovedObject, collect_removed
from ledger.plan.read import PlanArtifact
from ledger.plan.values import same_value


class DeleteCheck:
    """Compares the executed deletes of one valid plan with the destination."""

    def __init__(
        self, artifact: PlanArtifact, schema: DestinationSchema, reader: NodeReader, history: RunHistory
    ) -> None:
        self._artifact = artifact
        self._schema = schema
        self._reader = reader
        self._history = history
        self._secrets = SecretFields(schema)
        self._removed = collect_removed(artifact.operations)
        self._last_link_writes: dict[tuple[PeerPointer, str], str] = {}
        """The id of the last operation that writes each relationship, by node and field.

        The key includes the node's kind, because a write that states the wrong kind will fail and leave the link in
        place.
        """
        for operation in artifact.operations:
            for reference in operation.relationships or ():
                node = PeerPointer(operation.kind, operation.target)
                self._last_link_writes[node, reference.field] = operation.operation_id

    async def check_remaining(self) -> list[Finding]:
        """Return the findings for all remaining deletes, ignoring links that the plan will have removed by then."""
        remaining = self._artifact.operations[self._history.done :]
        deletes = [operation for operation in remaining if operation.is_executed_delete]
        graph = await self._read(deletes)
        for links in list(graph.links.values()):  # Assume that updates drop the links that block a delete.
            graph.remove_links([link for link in links if self._will_be_rewritten(link)])
        findings = await self._check_vanished(deletes, graph)
        for operation in deletes:
            if operation.operation_id not in self._history.in_doubt:  # Otherwise the server may still be deleting it.
                findings += self._check(operation, graph)
            for removed in operation.cascade or ():  # Later deletes will find these objects gone.
                graph.remove_links(graph.links[removed.id])
        return findings

    async def check_next(self, operation: PlannedOperation) -> list[Finding]:
        """Return the findings for a delete that is about to be sent."""
        graph = await self._read([operation])
        if operation.operation_id in self._history.in_doubt and not graph.objects:
            return []  # The earlier attempt has removed everything.
        return self._check(operation, graph)

    async def _read(self, deletes: Sequence[PlannedOperation]) -> DeleteGraph:
        members = []
        for operation in deletes:
            members += [PeerPointer(removed.kind, removed.id) for removed in operation.cascade or ()]
        return await read_graph(self._reader, self._schema, members)

    async def _check_vanished(self, deletes: Sequence[PlannedOperation], graph: DeleteGraph) -> list[Finding]:
        """Confirm that the missing derived objects, such as artifacts, do not exist under a different kind.

        Otherwise a plan could label any node as an artifact, and the ledger would record that node as deleted.
        """
        derived_ids = {node_id for operation in deletes for node_id in find_derived(operation.cascade or ())}
        vanished = sorted(derived_ids - graph.objects.keys())
        if not vanished:
            return []
        schema = self._schema
        # Reading an administrative kind can require a permission that the writer lacks.
        kinds = [kind for kind in schema.kinds if schema.node(kind) and not is_administrative(kind, schema)]
        counts = await self._reader.counts(kinds)
        used_kinds = [kind for kind in kinds if counts[kind]]
        lookup = NodeLookup(self._reader, schema)
        found = await lookup.read((kind, node_id, ()) for kind in used_kinds for node_id in vanished)
        return [self._report_other_kind(self._removed[node.id], node.kind) for node in found.values()]

    def _check(self, operation: PlannedOperation, graph: DeleteGraph) -> list[Finding]:
        """Return the findings for one delete, with its place in the document if it comes from one."""
        findings = list(self._compare(operation, graph))
        if not findings:
            return []  # Finding the origin searches the whole plan.
        origin = self._artifact.describe_origin(operation).rstrip(".")
        if not origin:
            return findings
        return [finding.model_copy(update={"checked": f"{finding.checked} ({origin})"}) for finding in findings]

    def _compare(self, operation: PlannedOperation, graph: DeleteGraph) -> Iterator[Finding]:
        label = self._format(operation)
        if operation.target not in graph.objects:
            yield report_missing(label, operation.target)
            return
        cascade = graph.get_cascade(operation.target)
        members = set(cascade)
        for node_id in sorted(members & graph.refused.keys()):
            reason = f"{graph.get_label(node_id)} {graph.refused[node_id]}"
            yield from RefusalError(
                f"{reason}.",
                checked=f"the delete of {label}",
                expected="objects that can be deleted from this branch",
                found=reason,
                next_action="create a new plan for this branch",
                remedy=Remedy.REPLAN,
            ).findings

        changes = self._list_cascade_changes(operation, graph, cascade)
        for change in changes:
            message = f"Deleting {label} would not have the effect that was reviewed."
            yield report_stale(message, checked=f"the delete of {label}", expected="the reviewed cascade", found=change)
        for reviewed in operation.cascade or ():  # Scopes and approval rules go by the kinds that the plan states.
            current = graph.objects.get(reviewed.id)
            if current is not None and current.kind != reviewed.kind:
                yield self._report_other_kind(reviewed, current.kind)

        current_members = {item.id: item for item in omit_derived(graph.get_objects(cascade))}
        for reviewed in omit_derived(operation.cascade or ()):
            current = current_members.get(reviewed.id)
            if current is not None:
                yield from self._compare_values(reviewed, current)
                if not changes:  # Otherwise the changes above already name these links, and more clearly.
                    yield from self._compare_links(reviewed, current)

    # The objects that a delete removes

    def _list_cascade_changes(self, operation: PlannedOperation, graph: DeleteGraph, cascade: list[str]) -> list[str]:
        """Describe how the objects that the delete would remove now, ``cascade``, differ from the reviewed ones."""
        members = set(cascade)
        reviewed = {removed.id: removed for removed in operation.cascade or ()}
        listed_as_derived = find_derived(operation.cascade or ())
        # Only the destination can say which objects are derived. The plan must list every other object as an ordinary
        # object, so that the source's scope applies to it.
        added = set(graph.omit_derived(cascade)) - (reviewed.keys() - listed_as_derived)
        changes = [f"that it also removes {graph.get_label(node_id)}" for node_id in sorted(added)]
        vanished = {node_id for node_id in listed_as_derived if node_id not in graph.objects}
        for removed in reviewed.values():
            if removed.id not in members and removed.id not in vanished:
                changes.append(f"that it no longer removes {self._format(removed)}")
        written = members.intersection(self._history.node_ids.values())  # A create can upsert an existing node.
        changes += [f"that this run has written {graph.get_label(node_id)}" for node_id in sorted(written)]
        for link in graph.find_references(members):
            if not self._is_planned_loss(link, reviewed.get(link.peer.id)):
                changes.append(f"that {graph.describe_link(link)}")
        return changes

    def _is_planned_loss(self, link: Link, reviewed_peer: RemovedObject | None) -> bool:
        """Return whether the plan intends ``link.holder`` to lose its reference to a deleted peer."""
        if link.holder.id in self._removed:
            return True
        if (link.holder, link.field) in self._last_link_writes:
            return self._will_be_rewritten(link)  # If the write is done, the link should be gone by now.
        # Infrahub drops an optional link together with its peer. The review must have shown that link.
        end = self._schema.kinds[link.holder.kind].relationships[link.field]
        reverse = self._schema.find_reverse(end, link.peer.kind)
        if reviewed_peer is None or reverse is None or not end.optional:
            return False
        return link.holder.id in reviewed_peer.links.get(reverse.name, {})

    def _will_be_rewritten(self, link: Link) -> bool:
        operation_id = self._last_link_writes.get((link.holder, link.field))
        return operation_id is not None and not self._history.has_success(operation_id)

    # The values and links of the removed objects

    def _compare_values(self, reviewed: RemovedObject, current: RemovedObject) -> Iterator[Finding]:
        # The plan says which secrets it has left out, but it cannot exempt any other attribute from the comparison.
        current = current.omit_values(find_omissible_secrets(self._schema, current).intersection(reviewed.secrets))
        # The plan records only whether a password is set. A plan that contains the password is invalid (G12).
        before = reviewed.values | dict.fromkeys(reviewed.secrets, "a password")
        now = current.values | dict.fromkeys(current.secrets, "a password")
        attributes = self._schema.kinds[current.kind].attributes
        for name in sorted(before | now):
            if name in attributes and same_value(attributes[name], before.get(name), now.get(name)):
                continue
            if not same_bytes(before.get(name), now.get(name)):
                expected = f"{_format_attribute(reviewed, name)} (observed)"
                found = f"{_format_attribute(current, name)} (current)"
                yield self._report_changed(reviewed, name, expected=expected, found=found)

    def _compare_links(self, reviewed: RemovedObject, current: RemovedObject) -> Iterator[Finding]:
        """Report changed links, except those that the plan drops by deleting the peer or by writing its end."""
        for name, relationship in sorted(self._schema.kinds[current.kind].relationships.items()):
            before, now = reviewed.links.get(name, {}), current.links.get(name, {})  # Peer kinds by node id.
            for peer, kind in sorted(now.items() - before.items()):  # A peer under another kind was not reviewed.
                yield self._report_changed(reviewed, name, expected="no new peer", found=f"{kind} {peer}")
            for peer in sorted(before.keys() - now.keys() - self._removed.keys()):
                reverse = self._schema.find_reverse(relationship, before[peer])
                node = PeerPointer(before[peer], peer)
                is_dropped_by_plan = reverse is not None and (node, reverse.name) in self._last_link_writes
                if not is_dropped_by_plan:
                    yield self._report_changed(reviewed, name, expected=f"{before[peer]} {peer}", found="no such peer")

    # Messages

    def _report_other_kind(self, removed: RemovedObject, kind: str) -> Finding:
        return self._report_changed(removed, "kind", expected=removed.kind, found=kind)

    def _report_changed(self, removed: RemovedObject, name: str, *, expected: str, found: str) -> Finding:
        subject = f"{name} of {self._format(removed)}"
        message = f"The {subject}, which the plan deletes, has changed since planning."
        return report_stale(message, checked=subject, expected=expected, found=found)

    def _format(self, item: PlannedOperation | RemovedObject) -> str:
        return format_object(item.kind, item.identity, secrets=self._secrets)


def _format_attribute(item: RemovedObject, name: str) -> str:
    if name in item.secrets:
        return format_value("a password")
    return format_field(item.kind, name, item.values[name]) if name in item.values else format_value(None)
