"""Decide whether to put the VLANs of a file into a placeholder VLAN group.

    vlans.csv:  VLAN ID,Name
                10,Users

Suppose that the schema identifies a VLAN by its group and its number, but the file has no groups. Normally, ``init``
does not use a placeholder in the keys of a file's objects, because that would change the object's identity. For
example, a port on a placeholder device would not be the real port. However, a VLAN group only makes VLAN numbers
unique, and many networks have no groups. The VLANs are therefore put in the group ``unassigned-vlangroup``, on two
conditions:

* There are no VLANs in Infrahub or in another file. Otherwise, VLAN 10 might duplicate a VLAN in a real group, or be
  merged with a VLAN from the other file.
* No VLAN number repeats. A repeated number shows that the VLANs do have groups, in a column that was not recognised.

``init --update`` keeps the placeholder even if the file now has a column of groups. Using that column would change the
key of every VLAN.
"""

from collections.abc import Mapping, Sequence

from ledger.core.schema import Kind, Relationship
from producers.config.generated import PLACEHOLDER_PREFIX
from producers.config.model import EntryTable
from producers.scaffold.catalog import Table
from producers.scaffold.draft import DraftEntry, has_data
from producers.scaffold.schema import Schema, list_key_fields


def list_group_kinds(schema: Schema, kind: Kind, relationship: Relationship) -> set[str]:
    """Return the kinds of VLAN groups that a relationship allows, if it is a mandatory part of a VLAN's key."""
    if relationship.optional or relationship.name not in list_key_fields(kind) or not schema.is_called(kind, "vlan"):
        return set()
    allowed = schema.parsed.concrete_kinds(relationship.peer)
    return {peer.kind for peer in schema.kinds if peer.kind in allowed and schema.is_called(peer, "vlan group")}


def mark_table(table: Table, schema: Schema, counts: Mapping[str, int], mapped: Sequence[EntryTable]) -> Table:
    """Return the table of a file with its ``placeholder_group``.

    ``counts`` has the number of existing objects by kind, and ``mapped`` the entries of a file that is being updated.
    """
    vlan_kinds = {kind.kind: kind for kind in schema.kinds if schema.is_called(kind, "vlan")}
    vlan_entries = [entry for entry in mapped if entry.name in vlan_kinds]
    for entry in vlan_entries:
        if entry.mapping == table.endpoint and _has_placeholder_group(schema, vlan_kinds[entry.name], entry):
            return table.model_copy(update={"placeholder_group": "kept"})
    if vlan_entries or any(counts[kind] for kind in vlan_kinds):
        return table
    return table.model_copy(update={"placeholder_group": "allowed"})


def _has_placeholder_group(schema: Schema, kind: Kind, entry: EntryTable) -> bool:
    for field in entry.fields:
        relationship = kind.relationships.get(field.name)
        if relationship is not None and list_group_kinds(schema, kind, relationship):
            return str(field.static).startswith(PLACEHOLDER_PREFIX)
    return False


def allows_placeholder_group(entry: DraftEntry, group: Relationship, files: Sequence[DraftEntry]) -> bool:
    """Return whether an entry's VLANs can all be in one placeholder group. ``files`` has the entries of all files."""
    if entry.table.placeholder_group != "allowed":
        return entry.table.placeholder_group == "kept"
    for other in files:
        has_same_kind = other is not entry and other.kind.kind == entry.kind.kind
        # One sync cannot both create a group and only update the others.
        only_updates_groups = other.is_update_only and group.peer in (other.kind.kind, *other.kind.inherit_from)
        if has_same_kind or only_updates_groups:
            return False

    names = [name for name in list_key_fields(entry.kind) if name != group.name]
    if not all(name in entry.fields for name in names):
        return False
    keys = []
    for parts in zip(*map(entry.evaluate, names), strict=True):
        if all(map(has_data, parts)):
            keys.append(tuple(str(part).strip() for part in parts))
    return bool(keys) and len(set(keys)) == len(keys)
