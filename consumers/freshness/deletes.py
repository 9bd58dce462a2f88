"""The check of executed deletes: each must remove what was reviewed, and unlink nothing else (ADR 0030)."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Iterator, Mapping, Sequence

from consumers.freshness.errors import CascadeChangedError, DeleteRefusedError, ObjectDeletedError
from ledger.core.errors import ApplyLedgerError, Finding
from ledger.core.schema import DestinationSchema
from ledger.infrahub.cascades import DeleteGraph, Link, read_graph
from ledger.infrahub.objects import NodeReader, PeerPointer
from ledger.plan.canonical import same_bytes
from ledger.plan.describe import format_object, format_value
from ledger.plan.model import PlannedOperation, RemovedObject, collect_removed, list_deletes
from ledger.plan.read import PlanArtifact


class DeleteCheck:
    """Compares the deletes of one run with the destination. The arguments are those of ``ObjectCheck``."""

    def __init__(
        self,
        artifact: PlanArtifact,
        schema: DestinationSchema,
        reader: NodeReader,
        *,
        node_ids: Mapping[str, str],
        in_doubt: Container[str],
    ) -> None:
        self._artifact = artifact
        self._schema = schema
        self._reader = reader
        self._applied = node_ids
        self._in_doubt = in_doubt
        self._deletes = list_deletes(artifact.operations)
        self._removed = collect_removed(self._deletes)
        self._last_writes = {
            (operation.destination_id, reference.field): operation.operation_id
            for operation in artifact.operations
            for reference in operation.relationships or ()
            if operation.destination_id
        }

    async def check_plan(self) -> list[Finding]:
        """Return the findings for all remaining deletes, assuming that updates drop the links that are in their way."""
        pending = [operation for operation in self._deletes if operation.operation_id not in self._applied]
        graph = await self._read(pending)
        graph.remove_links(link for links in graph.links.values() for link in links if self._will_write(link))
        findings = []
        for operation in pending:
            if operation.operation_id not in self._in_doubt:  # Otherwise the server may still be deleting it.
                findings += await self._report(operation, graph)
            graph.remove_links(link for item in operation.cascade or () for link in graph.links[item.id])
        return findings

    async def check_next(self, operation: PlannedOperation) -> list[Finding]:
        """Return the findings for a delete that is about to be sent."""
        graph = await self._read([operation])
        is_done = operation.operation_id in self._in_doubt and not graph.objects
        return [] if is_done else await self._report(operation, graph)

    async def _read(self, operations: Sequence[PlannedOperation]) -> DeleteGraph:
        members = [PeerPointer(item.kind, item.id) for operation in operations for item in operation.cascade or ()]
        return await read_graph(self._reader, self._schema, members)

    def _will_write(self, link: Link) -> bool:
        operation_id = self._last_writes.get((link.holder.id, link.field))
        return operation_id is not None and operation_id not in self._applied

    async def _report(self, operation: PlannedOperation, graph: DeleteGraph) -> list[Finding]:
        findings = [finding for error in self._compare(operation, graph) for finding in error.findings]
        origin = (await asyncio.to_thread(self._artifact.describe_origin, operation)).rstrip(".") if findings else ""
        return [
            item.model_copy(update={"checked": f"{item.checked} ({origin})"}) if origin else item for item in findings
        ]

    def _compare(self, operation: PlannedOperation, graph: DeleteGraph) -> Iterator[ApplyLedgerError]:
        subject = f"the delete of {format_object(operation.kind, operation.identity)}"
        if operation.target not in graph.objects:
            yield ObjectDeletedError(checked=subject, expected=f"node {operation.target}", found="no such node")
            return
        reviewed = {item.id: item for item in operation.cascade or ()}
        members = set(graph.get_cascade(operation.target))
        for node_id in sorted(members & graph.refused.keys()):
            reason = f"{graph.get_label(node_id)} {graph.refused[node_id]}"
            yield DeleteRefusedError(
                f"{reason}.",
                checked=subject,
                expected="objects that can be deleted from this branch",
                found=reason,
                next_action="create a new plan for this branch",
            )
        changes = [f"it also removes {graph.get_label(node_id)}" for node_id in sorted(members - reviewed.keys())]
        changes += [f"it no longer removes {_format(item)}" for item in reviewed.values() if item.id not in members]
        written = members.intersection(self._applied.values())  # The upsert of a create can match an existing node.
        changes += [f"this run has written {graph.get_label(node_id)}" for node_id in sorted(written)]
        for link in graph.find_references(members):
            if link.holder.id not in self._removed and not self._will_write(link):
                changes.append(graph.describe_link(link))
        for change in changes:
            yield CascadeChangedError(checked=subject, expected="the reviewed cascade", found=f"that {change}")
        for item in reviewed.values():
            if current := graph.objects.get(item.id):
                yield from _compare_values(item, current)
                if not changes:  # They name the same links more clearly.
                    yield from self._compare_links(item, current)

    def _compare_links(self, reviewed: RemovedObject, current: RemovedObject) -> Iterator[ApplyLedgerError]:
        """Report changed links, except those that the plan drops by deleting the peer or by writing its end."""
        for name, end in sorted(self._schema.kinds[current.kind].relationships.items()):
            before, now = reviewed.links.get(name, {}), current.links.get(name, {})
            subject = f"{name} of {_format(reviewed)}"
            for peer in sorted(now.keys() - before.keys()):
                yield CascadeChangedError(checked=subject, expected="no new peer", found=f"{now[peer]} {peer}")
            for peer in sorted(before.keys() - now.keys() - self._removed.keys()):
                reverse = self._schema.find_reverse(end, before[peer])
                if reverse is None or (peer, reverse.name) not in self._last_writes:
                    yield CascadeChangedError(checked=subject, expected=f"{before[peer]} {peer}", found="no such peer")


def _compare_values(reviewed: RemovedObject, current: RemovedObject) -> Iterator[ApplyLedgerError]:
    before, now = (item.values | dict.fromkeys(item.secrets, "a password") for item in (reviewed, current))
    for name in sorted(before | now):
        if not same_bytes(before.get(name), now.get(name)):
            yield CascadeChangedError(
                checked=f"{name} of {_format(reviewed)}",
                expected=f"{format_value(before.get(name))} (observed)",
                found=f"{format_value(now.get(name))} (current)",
            )


def _format(item: RemovedObject) -> str:
    return format_object(item.kind, item.identity)
