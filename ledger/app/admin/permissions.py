"""Determine the Infrahub permissions that a sync needs.

``docs/reference/permissions.md`` documents the same permissions for users.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass

from ledger.core.schema import DestinationSchema
from ledger.events.commit import Delivery
from ledger.infrahub.permissions import ObjectAction, PermissionDecision


@dataclass(frozen=True, slots=True)
class SyncKinds:
    """The kinds that a sync writes, the kinds that it could delete, and the kinds that it is configured to delete."""

    written: Collection[str] = ()
    deletable: Collection[str] = ()
    pruned: Collection[str] = ()


@dataclass(frozen=True, slots=True)
class RequiredPermission:
    """A permission for an action on some kinds and branches. If it is optional, ``only_for`` says when it is needed."""

    action: ObjectAction
    kinds: Collection[str]
    branches: PermissionDecision
    only_for: str = ""


def iter_required_permissions(
    schema: DestinationSchema, kinds: SyncKinds, delivery: Delivery | None, *, is_default_branch: bool
) -> Iterator[RequiredPermission]:
    """Yield the object permissions that a sync needs. ``delivery`` is None for an account that only plans."""
    destination = PermissionDecision.ALLOW_DEFAULT if is_default_branch else PermissionDecision.ALLOW_OTHER
    write_on = PermissionDecision.ALLOW_OTHER if delivery == "proposed_change" else destination
    read_on = destination | write_on

    yield RequiredPermission("view", kinds.written, read_on)
    linked = _find_linked_kinds(schema, set(kinds.written))
    yield RequiredPermission("view", linked, read_on, only_for="following links and planning deletes")
    if delivery is None:
        return

    # Updates are sent as upserts, for which Infrahub also demands the permission to create.
    yield RequiredPermission("create", kinds.written, write_on)
    yield RequiredPermission("update", kinds.written, write_on)
    yield RequiredPermission("delete", kinds.pruned, write_on)
    not_pruned = set(kinds.deletable).difference(kinds.pruned)
    yield RequiredPermission("delete", not_pruned, write_on, only_for="--prune and revert")
    if kinds.pruned:
        yield RequiredPermission(
            "delete", ["CoreGeneratorInstance"], write_on, only_for="deleting the target of a generator"
        )

    if delivery == "proposed_change":
        agnostic = [kind for kind in kinds.written if schema.kinds[kind].is_branch_agnostic]
        yield RequiredPermission("view", ["CoreProposedChange"], destination)
        for action in ("create", "update"):
            yield RequiredPermission(action, ["CoreProposedChange"], destination)
            yield RequiredPermission(action, agnostic, destination, only_for="kinds that are the same on all branches")


def _find_linked_kinds(schema: DestinationSchema, kinds: set[str]) -> set[str]:
    """Return the other kinds that have a relationship with one of ``kinds``, in either direction."""
    kinds_and_generics = set(kinds)
    for name in kinds:
        kinds_and_generics.update(schema.kinds[name].inherit_from)
    linked: set[str] = set()
    for name, kind in schema.kinds.items():
        for relationship in kind.relationships.values():
            if name in kinds:
                linked.update(schema.concrete_kinds(relationship.peer))
            elif relationship.peer in kinds_and_generics:
                linked.add(name)
    return linked - kinds
