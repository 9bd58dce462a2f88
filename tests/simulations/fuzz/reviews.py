"""What the review of a request shows to the person who decides it, read from the output of ``show --output json``."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from ledger.plan.records import list_references
from tests.simulations.fuzz.inventory import KINDS
from tests.simulations.fuzz.nodes import Node, Nodes
from tests.support.entered_values import Entry

_CAUSES_ABOUT_EDITS = ("manual_edit", "unconfirmed_delete")
"""The sources always prune, so a delete is unconfirmed only if it would take what a person has entered."""


class Key(NamedTuple):
    """The kind of an object and the values of its identifiers, by which a review names it."""

    kind: str
    values: tuple[Any, ...]


Subject = str | Key
"""The object of a change: the id of an existing node, or the key of a new one."""
ShownFields = Mapping[str, Any]
"""New values by field name. A link is the set of its peers, each given by its ``Key`` or its node id."""


@dataclass(frozen=True)
class Review:
    """The changes that a request shows.

    Attributes:
        creates: The fields of each new object.
        updates: The changed fields of each node, by node id.
        deletes: The node ids of the peers of each deleted node, by node id. It includes the cascades.
        cascaded: The ids of the deleted nodes that only go with another, and that a rejection cannot name.
        deleted_values: The attributes of each deleted node, by node id.
        about_edits: The nodes whose updates are said to overwrite a manual edit, or whose deletes are said to take an
            entered value. Each has the ids of the nodes that its change writes or removes.
        causes: Why each change is said to wait. A change without a cause only depends on another.
        change_ids: The id by which ``--only`` selects each change.
        names_keeper: Whether the reason for a hold names the person, which says that she has kept an object.
    """

    creates: dict[Key, ShownFields] = field(default_factory=dict)
    updates: dict[str, ShownFields] = field(default_factory=dict)
    deletes: dict[str, set[str]] = field(default_factory=dict)
    cascaded: set[str] = field(default_factory=set)
    deleted_values: dict[str, Mapping[str, Any]] = field(default_factory=dict)
    about_edits: dict[str, set[str]] = field(default_factory=dict)
    causes: dict[Subject, set[str]] = field(default_factory=dict)
    change_ids: dict[Subject, str] = field(default_factory=dict)
    names_keeper: bool = False

    def select(self, cause: str) -> set[Subject]:
        """Return the objects whose changes are said to wait for a cause."""
        return {subject for subject, causes in self.causes.items() if cause in causes}

    def shows_loss(self, entry: Entry) -> bool:
        """Return whether whoever approves the request has been told that an entered value or link would go."""
        node_id, name, value = entry
        if node_id in self.deletes:
            return value in self.deletes[node_id] or self.deleted_values.get(node_id, {}).get(name) == value
        if node_id in self.deletes.get(value, ()):
            return True
        return node_id in self.about_edits and name in self.updates.get(node_id, {})


def read_review(document: Mapping[str, Any], person: str) -> Review:
    review = Review(names_keeper=any(person in hold["reason"] for hold in document["holds"]))
    for resource in document["resources"]:
        if not resource["executed"]:
            continue
        kind, identity = resource["kind"], resource["identity"]
        changes = {change["field"]: change["desired"] for change in resource["changes"] if "desired" in change}
        if resource["action"] == "create":
            review.creates[_read_key(kind, identity)] = _read_fields(kind, identity | changes)
        elif resource["action"] == "update":
            review.updates[resource["destination_id"]] = _read_fields(kind, changes)
        causes = {resource.get("hold"), *resource.get("hidden_holds", ())} - {None}
        subject = resource["destination_id"] or _read_key(kind, identity)
        review.causes[subject] = causes
        review.change_ids[subject] = resource["destination_id"] or resource["operation_id"]
        if resource["destination_id"] and not causes.isdisjoint(_CAUSES_ABOUT_EDITS):
            removed = {member["id"] for member in resource.get("cascade", ())}
            review.about_edits[resource["destination_id"]] = {resource["destination_id"], *removed}
        for member in resource.get("cascade", ()):
            review.deleted_values[member["id"]] = member["values"]
            review.deletes[member["id"]] = {peer_id for peers in member["links"].values() for peer_id in peers}
            if member["id"] != resource["destination_id"]:
                review.cascaded.add(member["id"])
    return review


def describe_changes(review: Review, nodes: Nodes) -> str:
    """Return a line such as "update 11 (manual_edit), delete 20 (approval_rule)". The numbers are row ids."""
    texts = []
    for subject, causes in review.causes.items():
        if isinstance(subject, Key):
            change = f"create {review.creates[subject][KINDS[subject.kind].marker]}"
        elif subject in nodes:
            change = f"{'update' if subject in review.updates else 'delete'} {nodes[subject].row_id}"
        else:
            continue
        texts.append(f"{change} ({', '.join(sorted(causes))})" if causes else change)
    return ", ".join(texts)


def apply_shown_values(review: Review, nodes: Nodes) -> Nodes:
    """Return the nodes with the attribute values that they will have if a request is approved."""
    updated = {}
    for node_id, node in nodes.items():
        shown = review.updates.get(node_id, {})
        values = {name: shown.get(name, value) for name, value in node.values.items()}
        updated[node_id] = replace(node, values=values)
    return updated


def build_key(node: Node, nodes: Nodes) -> Key:
    values = []
    for name in KINDS[node.kind].identifiers:
        if name in node.links:
            values.append(frozenset(build_key(nodes[peer_id], nodes) for peer_id in node.links[name]))
        else:
            values.append(node.values[name])
    return Key(node.kind, tuple(values))


def _read_key(kind: str, identity: Mapping[str, Any]) -> Key:
    fields = _read_fields(kind, identity)
    return Key(kind, tuple(fields[name] for name in KINDS[kind].identifiers))


def _read_fields(kind: str, values: Mapping[str, Any]) -> ShownFields:
    fields = dict(values)
    for name in KINDS[kind].links.keys() & values.keys():
        peers = []
        for reference in list_references(values[name]):
            identity = reference["identity"]
            peers.append(identity.get("id") or _read_key(reference["peer_kind"], identity))
        fields[name] = frozenset(peers)
    return fields
