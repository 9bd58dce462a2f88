"""Verify the old values and names in a plan, so that the recorded history can be trusted (ADR 0054).

The writer looks up objects by id when it checks for recent edits, so a plan with wrong names can pass that check.
Suppose that a hand-made plan appears to move the device ``lab-1`` out of the site ``attic``, but uses the ids of the
device ``core-1`` and the site ``ams``. The plan is applied. The ledger records that the device's real name was
``core-1``, and that the old site given in the plan, ``attic``, is unverified.

This module never refuses a plan, because a mismatch can be harmless. For example, somebody may have renamed the object
or its parent since planning.

A delete can wait for days. If the site ``ams`` is renamed meanwhile, the plan still shows its devices in ``ams``. This
is not a mismatch, provided that the ledger has recorded ``ams`` as a name of the very site that the devices link to.
"""

import asyncio
import json
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from itertools import batched
from typing import Any, NamedTuple

import structlog

from ledger.events.bodies.operations import CheckedWrite
from ledger.events.envelope import MAX_BODY_BYTES
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.nodes import NodeLookup, ObservedObject, PeerPointer, get_pointers, list_peers
from ledger.plan.canonical import Identity, canonical_identity, canonical_json_bytes
from ledger.plan.describe import is_reference, is_same_name
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.model import PlannedOperation, RemovedObject
from ledger.plan.read import PlanArtifact
from ledger.plan.records import get_removed_fields
from ledger.store.history import NodeName

_log = structlog.get_logger(__name__)

_CHUNK_SIZE = 2_000
"""The number of objects that are read and compared together."""

_MAX_RESULT_BYTES = MAX_BODY_BYTES // 2
"""The space available in one outcome event. Only a cascade with many hundreds of differing objects exceeds it."""

NameReader = Callable[[Collection[str]], Awaitable[list[NodeName]]]
"""Returns the present and former names that the ledger has recorded for some node ids."""


class _Statement(NamedTuple):
    """What a plan says about an existing node: its name and some of its values before the run."""

    node: PeerPointer
    identity: Identity
    values: dict[str, Any]
    removed: RemovedObject | None = None


class StatementCheck:
    """Compares the old values and names in a fresh plan with the destination, once, before the run writes."""

    def __init__(self) -> None:
        self._unchecked_fields: dict[str, set[str]] = defaultdict(set)  # By node id.
        self._found_names: dict[str, Identity] = {}

    async def check(
        self, lookup: NodeLookup, read_names: NameReader, artifact: PlanArtifact, operations: Sequence[PlannedOperation]
    ) -> None:
        """Check the objects that ``operations`` update or delete.

        Raises:
            DestinationUnavailableError: A later attempt may succeed.
        """
        statements = await asyncio.to_thread(_list_statements, artifact, operations)
        for chunk in batched(statements, _CHUNK_SIZE, strict=False):
            try:
                await self._check_names(lookup, read_names, chunk)
                await self._check_values(lookup, read_names, chunk)
            except DestinationUnavailableError:
                raise
            except DestinationReadError as error:  # A name can contain a peer that the token may not view.
                _log.warning(
                    "could not compare the plan's old values with Infrahub, so they are recorded as unchecked",
                    error=str(error),
                )
                for statement in chunk:
                    self._unchecked_fields[statement.node.id].update(statement.values)

    def get_result(self, operation: PlannedOperation) -> CheckedWrite:
        """Return the mismatches to record in an operation's outcome."""
        node_ids = [removed.id for removed in operation.cascade or ()] or [operation.target]
        fields: dict[str, list[str]] = {}
        names: dict[str, Identity] = {}
        size = 0
        for node_id in node_ids:
            unchecked = sorted(self._unchecked_fields.get(node_id, ()))
            identity = self._found_names.get(node_id)
            if unchecked or identity:
                size += len(canonical_json_bytes([{node_id: unchecked}, {node_id: identity}]))
            if size > _MAX_RESULT_BYTES:
                return CheckedWrite(found_names=names, is_unchecked=True)
            if unchecked:
                fields[node_id] = unchecked
            if identity:
                names[node_id] = identity
        return CheckedWrite(unchecked_fields=fields, found_names=names)

    async def _check_names(self, lookup: NodeLookup, read_names: NameReader, statements: Sequence[_Statement]) -> None:
        identities = await lookup.identify([statement.node for statement in statements])
        mismatches = []
        for statement in statements:
            found = identities.get(statement.node.id)
            if found is not None and not is_same_name(statement.identity, found):
                mismatches.append((statement, found))

        recorded = await _group_names(
            read_names, {statement.node.id for statement, _ in mismatches if statement.removed}
        )
        for statement, found in mismatches:
            node, stated = statement.node, statement.identity
            if statement.removed and _has_same_own_name(stated, found) and _is_among(stated, recorded[node.id]):
                continue  # Only a parent was renamed.
            with suppress(UnserializablePayloadValueError):  # No event can hold such a name.
                self._found_names[node.id] = canonical_identity(found, kind=node.kind)

    async def _check_values(self, lookup: NodeLookup, read_names: NameReader, statements: Sequence[_Statement]) -> None:
        nodes = await lookup.read((item.node.kind, item.node.id, item.values) for item in statements if item.values)
        links = []
        for statement in statements:
            node = nodes.get(statement.node.id)
            for name, value in statement.values.items():
                if node is not None and (name in node.one or name in node.many):
                    links.append((statement, node, name))
                elif node is None or name not in node.attributes or not lookup.matches(node, name, value):
                    self._unchecked_fields[statement.node.id].add(name)
        await self._check_links(lookup, read_names, links)

    async def _check_links(
        self, lookup: NodeLookup, read_names: NameReader, links: Sequence[tuple[_Statement, ObservedObject, str]]
    ) -> None:
        # A delete names its peers by their keys. An update uses the source's names, which must be looked up.
        to_search, removed_links = [], []
        current_values = await lookup.describe([(node, name) for _, node, name in links])
        for (statement, node, name), current in zip(links, current_values, strict=True):
            stated = statement.values[name]
            if _encode_peers(stated) == _encode_peers(current):
                continue
            if statement.removed is not None:
                removed_links.append((statement.removed, node, name))
            elif not all(isinstance(peer, Mapping) for peer in list_peers(stated)):
                self._unchecked_fields[node.id].add(name)
            else:
                to_search.append((node, name, stated))
        await lookup.resolve(stated for _, _, stated in to_search)
        for node, name, stated in to_search:
            if not lookup.matches(node, name, stated):
                self._unchecked_fields[node.id].add(name)
        await self._check_renamed_peers(lookup, read_names, removed_links)

    async def _check_renamed_peers(
        self, lookup: NodeLookup, read_names: NameReader, links: Sequence[tuple[RemovedObject, ObservedObject, str]]
    ) -> None:
        """Accept a link of a deleted object if it has the stated peers, each under its present or a recorded name."""
        all_peers = {peer for _, node, name in links for peer in get_pointers(node, name)}
        present = await lookup.identify(all_peers) if all_peers else {}
        recorded = await _group_names(read_names, {peer.id for peer in all_peers})
        for removed, node, name in links:
            peers = {peer.id: peer.kind for peer in get_pointers(node, name)}
            if peers != removed.links.get(name):
                self._unchecked_fields[node.id].add(name)
            for peer_id in peers:
                stated = removed.peer_identities.get(peer_id, {})
                if stated != present.get(peer_id, {}) and not _is_among(stated, recorded[peer_id]):
                    self._unchecked_fields[node.id].add(name)


async def _group_names(read_names: NameReader, node_ids: Collection[str]) -> defaultdict[str, list[Identity]]:
    names = defaultdict(list)
    if node_ids:
        for name in await read_names(node_ids):
            names[name.node_id].append(name.identity)
    return names


def _is_among(stated: Identity, recorded: Sequence[Identity]) -> bool:
    # A source may name an object together with its parent, although Infrahub's key does not.
    return any(is_same_name(identity, stated) for identity in recorded)


def _has_same_own_name(stated: Identity, found: Identity) -> bool:
    """Return whether two keys are equal apart from their peers."""
    return all(is_reference(value) or stated.get(field) == value for field, value in found.items())


def _list_statements(artifact: PlanArtifact, operations: Sequence[PlannedOperation]) -> list[_Statement]:
    targets = {operation.target for operation in operations if operation.destination_id}
    if not targets:
        return []
    statements = []
    for change in artifact.content.changes:
        operation = change.operation
        if operation is None or change.target not in targets:
            continue
        for removed in change.cascade:
            node = PeerPointer(removed.kind, removed.id)
            statements.append(_Statement(node, removed.identity, get_removed_fields(removed), removed))
        if operation.action == "update" and operation.destination_id:
            observed = change.observed
            identity = {name: observed.get(name, value) for name, value in operation.identity.items()}
            # If a plan sends a field without an observed value, the plan implies that the field does not change.
            sent = operation.field_values
            if artifact.manifest.partial_updates:
                sent = {name: value for name, value in sent.items() if name not in identity}
            node = PeerPointer(operation.kind, operation.destination_id)
            statements.append(_Statement(node, identity, sent | observed))
    return statements


def _encode_peers(value: Any) -> set[str]:
    return {json.dumps(peer, sort_keys=True) for peer in list_peers(value)}
