"""The ways in which a plan can violate the claims of another source, and the error for each.

``ownership`` finds these, and knows objects only by node id. Each violation lists the ``nodes`` that it mentions, so
that their names can be looked up together before it is worded.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from consumers.writer.effects import NodeField
from ledger.infrahub.nodes import NodeKey
from ledger.plan.claims import OwnedValue
from ledger.plan.describe import SecretFields, format_field, format_object
from ledger.plan.errors import OwnershipConflictError


@dataclass(frozen=True, slots=True)
class Wording:
    """What the messages need: the plan's source, and the kind and identity of nodes by id."""

    source: str
    names: Mapping[str, NodeKey]
    secrets: SecretFields

    def format_node(self, node: str) -> str:
        """Return the name of a node, or its id if that is all that is known."""
        if node not in self.names:
            return f"node {node}"
        return format_object(*self.names[node], secrets=self.secrets)

    def format_node_field(self, field: NodeField) -> str:
        """Return a text such as "mtu of DcimInterface 'sw1 / eth0'"."""
        return f"{field.name} of {self.format_node(field.node)}"


@dataclass(frozen=True, slots=True)
class Dispute:
    """A field for which ``owner`` has the value ``theirs``, and the plan ``ours``. Those of a link are node ids."""

    field: NodeField
    kind: str
    is_link: bool
    owner: str
    theirs: Any
    ours: Any

    def list_nodes(self, *other_values: Any) -> list[str]:
        """Return the field's node and, for a link, the peers in its values."""
        values = (self.theirs, self.ours, *other_values)
        return [self.field.node, *(value for value in values if self._is_peer(value))]

    def format_value(self, wording: Wording, value: Any) -> str:
        """Format a value of the field."""
        if self._is_peer(value):
            return wording.format_node(value)
        return format_field(self.kind, self.field.name, value, secrets=wording.secrets)

    def format_both(self, wording: Wording) -> tuple[str, str]:
        """Format ``theirs`` and ``ours``. Peers with the same name are told apart by their ids."""
        theirs, ours = self.format_value(wording, self.theirs), self.format_value(wording, self.ours)
        if theirs == ours and self.is_link:
            return f"{theirs} (node {self.theirs})", f"{ours} (node {self.ours})"
        return theirs, ours

    def _is_peer(self, value: Any) -> bool:
        return self.is_link and isinstance(value, str)


@dataclass(frozen=True, slots=True)
class OwnedField:
    """The plan sets a field that another source owns."""

    dispute: Dispute

    @property
    def nodes(self) -> list[str]:
        """The nodes that the error mentions."""
        return self.dispute.list_nodes()

    def build_error(self, wording: Wording) -> OwnershipConflictError:
        """Return the error."""
        subject, owner = wording.format_node_field(self.dispute.field), self.dispute.owner
        theirs, ours = self.dispute.format_both(wording)
        return OwnershipConflictError(
            f"The plan sets {subject} to {ours}, but source '{owner}' owns it with the value {theirs}.",
            checked=subject,
            expected=f"{theirs}, the value of its owner {owner}",
            found=f"{ours} from source {wording.source}",
            next_action="create a new plan; to take the field over, use --force-conflicts or the writer's precedence",
        )


@dataclass(frozen=True, slots=True)
class UnreviewedConflict:
    """The plan claims a field whose owner or value is not the ``reviewed`` one. That is None if it had no conflict."""

    dispute: Dispute
    reviewed: OwnedValue | None

    @property
    def nodes(self) -> list[str]:
        """The nodes that the error mentions."""
        return self.dispute.list_nodes(self.reviewed.value if self.reviewed else None)

    def build_error(self, wording: Wording) -> OwnershipConflictError:
        """Return the error."""
        subject, owner = wording.format_node_field(self.dispute.field), self.dispute.owner
        theirs, ours = self.dispute.format_both(wording)
        before = "no conflict"
        if self.reviewed is not None:
            before = f"{self.dispute.format_value(wording, self.reviewed.value)} owned by {self.reviewed.owner}"
        return OwnershipConflictError(
            f"Source '{owner}' has claimed {theirs} for {subject} since this plan was created.",
            checked=f"{subject}, for which source {wording.source} has {ours}",
            expected=f"{before}, as reviewed",
            found=f"{theirs} owned by {owner}",
            next_action="create and review a new plan",
        )


@dataclass(frozen=True, slots=True)
class ClaimedLink:
    """The plan removes ``peer`` from a relationship, and ``owner`` claims that link."""

    field: NodeField
    peer: str
    owner: str

    @property
    def nodes(self) -> list[str]:
        """The nodes that the error mentions."""
        return [self.field.node, self.peer]

    def build_error(self, wording: Wording) -> OwnershipConflictError:
        """Return the error."""
        subject, peer = wording.format_node_field(self.field), wording.format_node(self.peer)
        return OwnershipConflictError(
            f"The plan removes {peer} from {subject}, but source '{self.owner}' claims that link.",
            checked=subject,
            expected=f"{peer}, which source {self.owner} claims",
            found=f"its removal by source {wording.source}",
            next_action=f"create a new plan; if that is refused too, sync {self.owner} or release its claims",
        )


@dataclass(frozen=True, slots=True)
class ClaimedObject:
    """The plan deletes an object that ``owner`` claims."""

    node: str
    owner: str

    @property
    def nodes(self) -> list[str]:
        """The nodes that the error mentions."""
        return [self.node]

    def build_error(self, wording: Wording) -> OwnershipConflictError:
        """Return the error."""
        name = wording.format_node(self.node)
        return OwnershipConflictError(
            f"The plan deletes {name}, but source '{self.owner}' claims it.",
            checked=f"the delete of {name}",
            expected="no claim of another source",
            found=f"a claim of source {self.owner}",
            next_action=f"create a new plan; to delete it, first remove it from {self.owner} or release its claims",
        )


@dataclass(frozen=True, slots=True)
class ExistingObject:
    """The plan creates an object that exists. ``origin`` is a clause such as "source netbox created it"."""

    node: str
    operation_id: str
    origin: str

    @property
    def nodes(self) -> list[str]:
        """The nodes that the error mentions."""
        return [self.node]

    def build_error(self, wording: Wording) -> OwnershipConflictError:
        """Return the error, for a kind that cannot be upserted."""
        name = wording.format_node(self.node)
        return OwnershipConflictError(
            f"{name} already exists, so Infrahub would reject its create in the middle of the run.",
            checked=f"create {name} ({self.operation_id})",
            expected="a new object, because this kind has no human-friendly id to match on",
            found=self.origin,
            next_action="create a new plan, which will update the object if necessary",
        )


Violation = OwnedField | UnreviewedConflict | ClaimedLink | ClaimedObject | ExistingObject
