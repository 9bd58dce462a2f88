"""Define the operations of a plan. Each operation is one line of ``plan/operations.jsonl``.

Validation is strict: types are not coerced, and unknown keys are rejected. Values are converted to canonical JSON
values.

There are two types of delete. An *executed* delete is sent to Infrahub, and its ``cascade`` lists the objects that it
removes. A *recorded* delete appears in the plan for information only: it has no ``cascade``, and is never sent.

An object can need more than one write. It then has one *main* operation, and additional updates called *steps*.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence, Set
from typing import Annotated, Any, Final, Literal, Self

from pydantic import BaseModel, ConfigDict, Field, ValidationError, ValidationInfo, model_validator

from ledger.core.text import join_examples
from ledger.plan.canonical import (
    Identity,
    canonical_identity,
    canonical_json_bytes,
    canonical_operation_id,
    canonical_value,
    same_bytes,
)
from ledger.plan.describe import is_reference, short_repr
from ledger.plan.ids import NodeId, OperationId, TargetId

Action = Literal["create", "update", "delete"]
OperationIdText = Annotated[OperationId, Field(pattern=r"^op_[0-9a-f]{16}$")]
Sha256Hex = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
NonEmptyText = Annotated[str, Field(min_length=1)]

MAX_KEY_LENGTH = 255
KeyText = Annotated[str, Field(max_length=MAX_KEY_LENGTH)]
"""A node id or a field name. The projections index these, and a row too long for its index would block them forever."""
NodeIdText = Annotated[NodeId, Field(max_length=MAX_KEY_LENGTH)]
TargetIdText = Annotated[TargetId, Field(max_length=MAX_KEY_LENGTH)]

DECODED: Final[Mapping[str, bool]] = {"decoded": True}
"""The validation context that skips the conversion of values, for callers whose values are already canonical."""

NODE_ID: Final = "id"
"""The only key in an identity that is a node id or a placeholder. Infrahub allows no field of this name."""

_MAX_LISTED_FIELDS = 10
_NO_FIELDS: Final[set[str]] = set()


class StrictModel(BaseModel):
    """The base of all records in a plan. Validation errors never quote their input, which may be secret (G12)."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, hide_input_in_errors=True)

    def model_post_init(self, _context: Any, /) -> None:
        """Forget which fields were given. No record needs that, and it takes a third of a plan's memory."""
        object.__setattr__(self, "__pydantic_fields_set__", _NO_FIELDS)


def format_validation_error(exc: ValidationError) -> str:
    """Describe the first invalid fields of a record without their values (G12), and count the rest."""
    problems = []
    for error in exc.errors(include_url=False, include_input=False)[:_MAX_LISTED_FIELDS]:
        path = ".".join(short_repr(part).strip("'") for part in error["loc"])
        message = error["msg"].removeprefix("Value error, ")
        problems.append(f"{path}: {message}" if path else message)
    return join_examples(problems, exc.error_count(), "; ")


def get_node_id(identity: Mapping[str, Any]) -> str | None:
    """Return the node id by which an object is named, or None if it is named by its fields or a placeholder."""
    node_id = identity.get(NODE_ID)
    if len(identity) != 1 or not isinstance(node_id, str) or is_placeholder(identity):
        return None
    return node_id


def build_placeholder(label: str) -> Identity:
    """Return the identity of a new object that has no key. ``label`` must be unique for its kind within the plan.

    Infrahub never accepts a node id twice, even after a delete. The writer therefore derives the id from the run, and
    the plan stays the same for the same inputs.
    """
    return {NODE_ID: f"#{label}"}


def is_placeholder(identity: Mapping[str, Any]) -> bool:
    """Return whether an identity names an object that the plan creates without a key."""
    return len(identity) == 1 and str(identity.get(NODE_ID)).startswith("#")


def _omit_absent(model: BaseModel) -> dict[str, Any]:
    return {name: value for name, value in model if value is not None}


class RelationshipReference(StrictModel):
    """The peers of one relationship, given by kind and identity rather than by destination id.

    With cardinality many, ``peers`` is unique and sorted by canonical bytes. An empty list clears the
    relationship. With cardinality one, that needs format 100.

    In format 100, peers may have different kinds. ``peer_kinds`` then has the kind of each, ``peer_kind`` is their
    generic, and the peers are sorted by kind first. A peer without a usable key is named ``{"id": <node id>}``.
    """

    field: NonEmptyText
    peer_kind: NonEmptyText
    cardinality: Literal["one", "many"]
    peers: list[Identity]
    peer_kinds: list[NonEmptyText] | None = None

    @property
    def typed_peers(self) -> list[tuple[str, Identity]]:
        """The kind and identity of each peer."""
        return list(zip(self.peer_kinds or [self.peer_kind] * len(self.peers), self.peers, strict=True))

    @property
    def is_clear(self) -> bool:
        """Whether the reference removes the peer of a cardinality-one relationship."""
        return self.cardinality == "one" and not self.peers

    @property
    def value(self) -> Any:
        """The peer as ``{"identity": ..., "peer_kind": ...}`` or None, or a list of peers for cardinality many."""
        peers = [{"identity": peer, "peer_kind": kind} for kind, peer in self.typed_peers]
        return next(iter(peers), None) if self.cardinality == "one" else peers

    @model_validator(mode="before")
    @classmethod
    def _canonicalise(cls, data: Any, info: ValidationInfo) -> Any:
        """Convert the peers to canonical form, sort them and drop repeats. Malformed data is left to validation."""
        if info.context == DECODED or not isinstance(data, Mapping) or not isinstance(data.get("peers"), list):
            return data
        kind, field = str(data.get("peer_kind")), str(data.get("field"))
        peers = [canonical_value(peer, kind=kind, field=field) for peer in data["peers"]]
        kinds = data.get("peer_kinds")
        if isinstance(kinds, list) and len(kinds) == len(peers):
            peers_by_key = {}
            for peer_kind, peer in zip(kinds, peers, strict=True):
                peers_by_key[str(peer_kind), canonical_json_bytes(peer)] = peer
            keys = sorted(peers_by_key)
            sorted_peers = [peers_by_key[key] for key in keys]
            sorted_kinds = [peer_kind for peer_kind, _ in keys]
            return {**data, "peers": sorted_peers, "peer_kinds": sorted_kinds}
        if data.get("cardinality") == "many":
            unique = {canonical_json_bytes(peer): peer for peer in peers}
            peers = [unique[key] for key in sorted(unique)]
        return {**data, "peers": peers}

    @model_validator(mode="after")
    def _validate_peers(self) -> Self:
        kinds = self.peer_kinds
        if kinds is not None and (len(kinds) != len(self.peers) or len(set(kinds)) < 2):
            raise ValueError(
                f"peer_kinds of {self.field!r} must have one kind per peer, and at least two different kinds"
            )
        if self.cardinality == "one" and len(self.peers) > 1:
            raise ValueError(f"relationship {self.field!r} has cardinality one and {len(self.peers)} peers")
        if not all(self.peers):
            raise ValueError(f"relationship {self.field!r} has a peer with an empty identity")
        if any(len(get_node_id(peer) or "") > MAX_KEY_LENGTH for peer in self.peers):
            raise ValueError(f"relationship {self.field!r} has a peer id of more than {MAX_KEY_LENGTH} characters")
        return self


class RemovedObject(StrictModel):
    """An object that an executed delete removes, as it was observed.

    Attributes:
        identity: Its key, or ``{"id": <node id>}`` if it has none.
        values: Its own writable attributes. Nulls, defaults and the values of profiles are left out.
        links: For each writable relationship that has peers, the kind of each peer by node id.
        secrets: The names of the passwords that are set, whose values are never stored (G12). Unmapped attributes that
            are named like secrets count as passwords, and so do typed values that seem to hold one.
        peer_identities: The keys of its peers by node id, for display.
    """

    id: KeyText = Field(min_length=1)
    kind: NonEmptyText
    identity: Identity
    values: dict[KeyText, Any]
    links: dict[KeyText, dict[str, str]]
    secrets: list[str]
    peer_identities: dict[str, Identity] = Field(default_factory=dict, exclude_if=lambda value: not value)

    def omit_values(self, names: Set[str]) -> RemovedObject:
        """Return a copy that treats some of its attributes as passwords."""
        values = {name: value for name, value in self.values.items() if name not in names}
        return self.model_copy(update={"values": values, "secrets": sorted({*self.secrets, *names})})


class PlannedOperation(StrictModel):
    """One write to one object.

    Attributes:
        identity: The identity of the object after the operation.
        tier: The position in the order of writes. Operations of one tier are ordered by id.
        destination_id: The node that an update writes, or that an executed delete removes.
        step: The number of an additional update, before or after the object's main operation, which has no step.
        created_by: The id of the create whose node a step writes. It replaces ``destination_id``.
        cascade: Everything that a delete removes, the object itself first. Without it, a delete is only recorded.
    """

    operation_id: OperationIdText
    action: Action
    kind: NonEmptyText
    identity: Identity
    tier: int = Field(ge=0)
    payload: dict[str, Any] | None = None
    relationships: list[RelationshipReference] | None = None
    destination_id: NodeIdText | None = None
    step: int | None = Field(default=None, ge=1)
    created_by: OperationIdText | None = None
    cascade: list[RemovedObject] | None = None

    @property
    def order(self) -> tuple[int, str]:
        """The key by which operations are stored and applied."""
        return self.tier, self.operation_id

    @property
    def is_executed_delete(self) -> bool:
        """Whether the operation removes objects from the destination."""
        return self.cascade is not None

    @property
    def is_recorded_delete(self) -> bool:
        """Whether the operation is a delete that the writer records and skips."""
        return self.action == "delete" and self.cascade is None

    @property
    def affected_kinds(self) -> set[str]:
        """The operation's kind and those in its cascade."""
        return {self.kind, *(item.kind for item in self.cascade or ())}

    @property
    def needs_extended_format(self) -> bool:
        """Whether the operation is a step or an executed delete, or has a clear, mixed peers or a keyless object."""
        if self.step is not None or self.is_executed_delete or NODE_ID in self.identity:
            return True
        for reference in self.relationships or ():
            has_keyless_peer = any(NODE_ID in peer for peer in reference.peers)
            if reference.is_clear or reference.peer_kinds or has_keyless_peer:
                return True
        return False

    @property
    def target(self) -> TargetId:
        """A key shared by all operations on one object: its node id, or else the id of its main operation."""
        return TargetId(self.destination_id or self.created_by or self.operation_id)

    @property
    def field_values(self) -> dict[str, Any]:
        """The attributes and relationships by name, in the form that the coverage report uses."""
        return {**(self.payload or {}), **{item.field: item.value for item in self.relationships or ()}}

    @model_validator(mode="before")
    @classmethod
    def _canonicalise(cls, data: Any, info: ValidationInfo) -> Any:
        if info.context == DECODED or not isinstance(data, Mapping):
            return data
        kind = str(data.get("kind"))
        canonical = dict(data)
        for name in ("identity", "payload"):
            if isinstance(data.get(name), Mapping):
                canonical[name] = canonical_identity(data[name], kind=kind)
        return canonical

    @model_validator(mode="after")
    def _validate(self) -> Self:
        problems = [*self._check_id(), *self._check_action(), *self._check_extensions(), *self._check_relationships()]
        if self.action != "delete":
            problems += self._check_identity()
        if problems:
            raise ValueError("; ".join(problems))
        return self

    def _check_relationships(self) -> list[str]:
        if self.relationships is None:
            return []
        if not self.relationships:
            return ["relationships must be omitted instead of empty"]
        fields = Counter(reference.field for reference in self.relationships)
        return [f"relationship {name!r} occurs twice" for name in sorted(fields) if fields[name] > 1]

    def _check_id(self) -> list[str]:
        if not self.identity:
            return ["identity is empty"]
        if self.operation_id != canonical_operation_id(self.action, self.kind, self.identity, self.step):
            return ["operation_id does not match action, kind and identity"]
        return []

    def _check_action(self) -> list[str]:
        problems = []
        if self.action == "delete" and self.payload is not None:
            problems.append("a delete must not have a payload")
        if self.action != "delete" and self.payload is None:
            problems.append(f"action {self.action} needs a payload")
        if self.action == "update" and self.destination_id is not None and not self.destination_id.strip():
            problems.append("destination_id is blank")
        may_have_id = self.action == "update" or self.is_executed_delete
        if self.destination_id is not None and not may_have_id:
            problems.append(f"a {self.action} must not have a destination_id")
        return problems

    def _check_extensions(self) -> list[str]:
        """Check what format 100 adds: steps, clears and cascades."""
        problems = []
        clears_peer = any(reference.is_clear for reference in self.relationships or ())
        if self.action != "update" and (self.step or clears_peer):
            problems.append(f"a {self.action} must not have a step, or clear a relationship with cardinality one")
        if self.created_by is not None and (self.step is None or self.destination_id is not None):
            problems.append("created_by requires a step and no destination_id")
        if self.created_by and self.created_by != canonical_operation_id("create", self.kind, self.identity):
            problems.append("created_by is not the id of the create with this kind and identity")
        if self.cascade is not None:
            first = self.cascade[0] if self.cascade else None
            starts_with_object = first is not None and (first.id, first.kind) == (self.destination_id, self.kind)
            if self.action != "delete" or not starts_with_object:
                problems.append(
                    "only a delete may have a cascade, and the cascade must start with the object in destination_id"
                )
        return problems

    def _check_identity(self) -> list[str]:
        """Check that each identity field is written exactly once, with the same value."""
        payload = self.payload or {}
        references = {reference.field: reference for reference in self.relationships or ()}
        problems = [f"field {name!r} is in the payload and in a relationship" for name in references if name in payload]
        if self.action == "create" or self.created_by is not None:
            is_keyless = is_placeholder(self.identity)
        else:
            is_keyless = self.identity == {NODE_ID: self.destination_id}
        if is_keyless:
            return problems
        for name, recorded in self.identity.items():
            if name in payload:
                written: Any = payload[name]
            elif name in references:
                written = references[name].value
            else:
                problems.append(f"identity component {name!r} is neither in the payload nor in a relationship")
                continue
            if not same_bytes(written, recorded):
                problems.append(f"identity component {name!r} differs from the value that would be written")
        return problems

    def record(self) -> dict[str, Any]:
        """Return the operation as a JSON object, without absent fields."""
        values = _omit_absent(self)
        if self.relationships is not None:
            values["relationships"] = [_omit_absent(reference) for reference in self.relationships]
        if self.cascade is not None:
            values["cascade"] = [item.model_dump() for item in self.cascade]
        return values

    def line(self) -> bytes:
        """Return the canonical line with its newline."""
        return canonical_json_bytes(self.record()) + b"\n"

    def select_peer_ids(self, recorded: Mapping[str, list[str]]) -> dict[str, list[str]]:
        """Return an outcome's recorded peer ids by field, but only the lists that have one id for each planned peer."""
        selected = {}
        for reference in self.relationships or ():
            node_ids = recorded.get(reference.field)
            if node_ids and all(node_ids) and len(node_ids) == len(reference.peers):
                selected[reference.field] = node_ids
        return selected


class PartialUpdate(PlannedOperation):
    """An update of a plan with ``partial_updates``, as the writer passes it to the destination. It is never stored.

    ``observed`` has the previous value of each field of the object that the plan changes.
    """

    observed: dict[str, Any]

    @property
    def unchanged_fields(self) -> set[str]:
        """The identity fields that only name the object, and need not be sent."""
        return self.identity.keys() - self.observed.keys()


def list_deletes(operations: Iterable[PlannedOperation]) -> list[PlannedOperation]:
    """Return the executed deletes in order."""
    return [operation for operation in operations if operation.is_executed_delete]


def collect_removed(operations: Iterable[PlannedOperation]) -> dict[str, RemovedObject]:
    """Return the objects that the executed deletes remove, cascades included, by node id."""
    return {item.id: item for operation in operations for item in operation.cascade or ()}


def group_steps(operations: Iterable[PlannedOperation]) -> dict[TargetId, list[PlannedOperation]]:
    """Return the steps of a plan in the given order, grouped by :attr:`PlannedOperation.target`."""
    steps: dict[TargetId, list[PlannedOperation]] = {}
    for operation in operations:
        if operation.step is not None:
            steps.setdefault(operation.target, []).append(operation)
    return steps


def merge_steps(operation: PlannedOperation, steps: Sequence[PlannedOperation]) -> PlannedOperation:
    """Return a copy of a main operation with the last value that it or its steps write to each field."""
    if not steps:
        return operation
    payload: dict[str, Any] = {}
    references: dict[str, RelationshipReference] = {}
    for write in sorted([operation, *steps], key=lambda item: item.order):
        payload.update(write.payload or {})
        references.update({reference.field: reference for reference in write.relationships or ()})
    return operation.model_copy(update={"payload": payload, "relationships": list(references.values()) or None})


def get_step_values(step: PlannedOperation, main: PlannedOperation) -> dict[str, Any]:
    """Return the values of a step, without the identity fields that only name the object."""
    values = {}
    for name, value in sorted(step.field_values.items()):
        # A peer in the identity can differ from the peer in ``main`` because it was renamed. That is not a change.
        only_names_object = name in step.identity and (is_reference(value) or value == main.identity.get(name))
        if not only_names_object:
            values[name] = value
    return values


CoverageAction = Literal["create", "update", "remove", "skip", "none"]
"""What a plan does to an object, as its coverage report says."""
