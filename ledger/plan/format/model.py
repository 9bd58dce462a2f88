"""The models of operations and manifests (A23 to A67).

Validation is strict: nothing is coerced, and unknown keys are rejected everywhere but in the manifest (C31, A67).
Records built in code are converted to canonical form. Records decoded from a file must already be canonical.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from datetime import datetime, timedelta
from itertools import pairwise
from typing import Annotated, Any, Final, Literal, Self
from urllib.parse import urlsplit

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    ValidationInfo,
    model_validator,
)

from ledger.core.binding import QUERY_FINGERPRINT, DestinationBinding
from ledger.core.errors import ConfigurationError
from ledger.plan.format.canonical import (
    Identity,
    canonical_identity,
    canonical_json_bytes,
    canonical_operation_id,
    canonical_value,
    same_bytes,
)

FORMAT_VERSION = 3
EXTENDED_FORMAT_VERSION = 4
"""The format with clears and steps. It is written only when needed, as infrahub-sync cannot read it (ADR 0022)."""
READABLE_FORMATS = frozenset({2, 3, 4})
APPLICABLE_FORMATS = frozenset({3, 4})

Action = Literal["create", "update", "delete"]
PruneMode = Literal["created", "adopted"]
ACTIONS: tuple[Action, ...] = ("create", "update", "delete")
CHECKSUM_EXCLUDED = ("plan_checksum", "run_id", "created_at")
REGISTRY_KEYS = ("config_id", "registry_version", "package_checksum")
"""Manifest keys that only infrahub-sync writes. They are validated when present."""

DECODED: Final[Mapping[str, bool]] = {"decoded": True}
"""The validation context for records whose values are already canonical and must not be converted."""

OperationId = Annotated[str, Field(pattern=r"^op_[0-9a-f]{16}$")]
Sha256Hex = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
ConfigVersion = Annotated[str, Field(pattern=r"^[\x20-\x7e]+$")]
NonEmptyText = Annotated[str, Field(min_length=1)]

NODE_ID: Final = "id"
"""The only key in an identity that is a node id or a placeholder. Infrahub allows no field of this name."""

MAX_KEYS: Final = 64
"""The maximum number of keys in a record. It bounds the memory needed to report unknown keys."""


def get_node_id(identity: Mapping[str, Any]) -> str | None:
    """Return the node id by which an object is named, or None if it is named by its fields or a placeholder."""
    node_id = identity.get(NODE_ID)
    return node_id if len(identity) == 1 and isinstance(node_id, str) and not is_placeholder(identity) else None


def build_placeholder(label: str) -> Identity:
    """Return the identity of a new object that has no key. ``label`` must be unique for its kind within the plan.

    Infrahub never accepts a node id twice, even after a delete. The writer therefore derives the id from the run, and
    the plan stays the same for the same inputs.
    """
    return {NODE_ID: f"#{label}"}


def is_placeholder(identity: Mapping[str, Any]) -> bool:
    """Return whether an identity names an object that the plan creates without a key."""
    return len(identity) == 1 and str(identity.get(NODE_ID)).startswith("#")


def limit_keys(value: Any) -> Any:
    """Return ``value``, or raise ``ValueError`` if it is a mapping with too many keys."""
    if isinstance(value, Mapping) and len(value) > MAX_KEYS:
        raise ValueError(f"too many keys ({len(value):,})")
    return value


# Validation errors never quote their input, which may be secret (G12).
_STRICT = ConfigDict(extra="forbid", strict=True, frozen=True, hide_input_in_errors=True)


def _is_decoded(info: ValidationInfo) -> bool:
    return bool(info.context and info.context.get("decoded"))


def _omit_absent(model: BaseModel) -> dict[str, Any]:
    return {name: value for name, value in model if value is not None}


class RelationshipReference(BaseModel):
    """The peers of one relationship, given by kind and identity rather than by destination id (A47, C19).

    With cardinality many, ``peers`` is unique and sorted by canonical bytes (A21). An empty list clears the
    relationship (A32). With cardinality one, that needs format 4.

    In format 4, peers may have different kinds. ``peer_kinds`` then has the kind of each, ``peer_kind`` is their
    generic, and the peers are sorted by kind first. A peer without a usable key has the identity ``{"id": <node id>}``.
    """

    model_config = _STRICT

    field: NonEmptyText
    peer_kind: NonEmptyText
    cardinality: Literal["one", "many"]
    # Stop at the first invalid item, because an error takes far more memory than the item.
    peers: Annotated[list[Identity], Field(fail_fast=True)]
    peer_kinds: Annotated[list[NonEmptyText], Field(fail_fast=True)] | None = None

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
        if _is_decoded(info) or not isinstance(data, Mapping) or not isinstance(data.get("peers"), list):
            return data
        kind = str(data.get("peer_kind"))
        peers = [canonical_value(peer, kind=kind, field=str(data.get("field"))) for peer in data["peers"]]
        if kinds := data.get("peer_kinds"):
            unique = {(name, canonical_json_bytes(peer)): peer for name, peer in zip(kinds, peers, strict=True)}
            keys = sorted(unique)
            return {**data, "peers": [unique[key] for key in keys], "peer_kinds": [name for name, _ in keys]}
        if data.get("cardinality") == "many":
            peers = list({canonical_json_bytes(peer): peer for peer in peers}.values())
            peers.sort(key=canonical_json_bytes)
        return {**data, "peers": peers}

    @model_validator(mode="after")
    def _validate_peers(self, info: ValidationInfo) -> Self:
        if self.peer_kinds is not None or (_is_decoded(info) and "peer_kinds" in self.model_fields_set):
            kinds = self.peer_kinds or []
            if len(kinds) != len(self.peers) or len(set(kinds)) < 2:
                raise ValueError(f"peer_kinds of {self.field!r} must have one kind per peer, and not all the same")
        if self.cardinality == "one" and len(self.peers) > 1:
            raise ValueError(f"relationship {self.field!r} has cardinality one and {len(self.peers)} peers")  # A34
        if not all(self.peers):
            raise ValueError(f"relationship {self.field!r} has a peer with an empty identity")
        if len(self.peers) > 1:
            encoded = [(kind, canonical_json_bytes(peer)) for kind, peer in self.typed_peers]
            if any(left >= right for left, right in pairwise(encoded)):
                raise ValueError(f"the peers of {self.field!r} must be sorted and unique")  # A21
        return self


class RemovedObject(BaseModel):
    """An object that an executed delete removes, as it was observed.

    Attributes:
        identity: Its key, or ``{"id": <node id>}`` if it has none.
        values: Its own writable attributes. Nulls, defaults and the values of profiles are left out.
        links: For each writable relationship that has peers, the kind of each peer by node id.
        secrets: The names of the passwords that are set. Their values are never stored (G12).
        peer_identities: The keys of its peers by node id, for display.
    """

    model_config = _STRICT

    id: NonEmptyText
    kind: NonEmptyText
    identity: Identity
    values: dict[str, Any]
    links: dict[str, dict[str, str]]
    secrets: Annotated[list[str], Field(fail_fast=True)]
    peer_identities: dict[str, Identity] = Field(default_factory=dict, exclude_if=lambda value: not value)


class PlannedOperation(BaseModel):
    """One change to one object.

    Attributes:
        identity: The identity of the object after the operation.
        tier: The position in the order of writes. Operations of one tier are ordered by id.
        destination_id: The node that an update writes (P24), or that an executed delete removes.
        step: The number of an additional update, before or after the object's main operation, which has no step.
        created_by: The id of the create whose node a step writes. It replaces ``destination_id``.
        cascade: Everything that a delete removes, the object itself first. Without it, a delete is only recorded.
    """

    model_config = _STRICT

    operation_id: OperationId
    action: Action
    kind: NonEmptyText
    identity: Identity
    tier: int = Field(ge=0)
    payload: dict[str, Any] | None = None
    relationships: (
        Annotated[list[Annotated[RelationshipReference, BeforeValidator(limit_keys)]], Field(fail_fast=True)] | None
    ) = None
    destination_id: str | None = None
    step: int | None = Field(default=None, ge=1)
    created_by: OperationId | None = None
    cascade: Annotated[list[Annotated[RemovedObject, BeforeValidator(limit_keys)]], Field(fail_fast=True)] | None = None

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
        if self.is_executed_delete or NODE_ID in self.identity:
            return True
        return self.step is not None or any(
            item.is_clear or item.peer_kinds or any(NODE_ID in peer for peer in item.peers)
            for item in self.relationships or ()
        )

    @property
    def target(self) -> str:
        """A key shared by all operations on one object: its node id, or else the id of its main operation."""
        return self.destination_id or self.created_by or self.operation_id

    @property
    def field_values(self) -> dict[str, Any]:
        """The attributes and relationships by name, in the form that the coverage report uses."""
        return {**(self.payload or {}), **{item.field: item.value for item in self.relationships or ()}}

    @model_validator(mode="before")
    @classmethod
    def _canonicalise(cls, data: Any, info: ValidationInfo) -> Any:
        if not isinstance(limit_keys(data), Mapping):
            return data
        if _is_decoded(info):
            for name in ("payload", "relationships", "destination_id", "step", "created_by", "cascade"):
                if name in data and data[name] is None:
                    raise ValueError(f"{name} must be omitted instead of null")  # A28, A29
            return data
        kind = str(data.get("kind"))
        canonical = dict(data)
        for name in ("identity", "payload"):
            if isinstance(data.get(name), Mapping):
                canonical[name] = canonical_identity(data[name], kind=kind)
        return canonical

    @model_validator(mode="after")
    def _validate(self) -> Self:
        problems = self._find_problems()
        if problems:
            raise ValueError("; ".join(problems))
        return self

    def _find_problems(self) -> list[str]:
        problems = [*self._check_id(), *self._check_action(), *self._check_extensions()]
        if self.relationships is not None and not self.relationships:
            problems.append("relationships must be omitted instead of empty")  # A29
        fields = Counter(reference.field for reference in self.relationships or ())
        problems += [f"relationship {name!r} occurs twice" for name in sorted(fields) if fields[name] > 1]
        if self.action != "delete":
            problems += self._check_identity()
        return problems

    def _check_id(self) -> list[str]:
        if not self.identity:
            return ["identity is empty"]  # A26
        if self.operation_id != canonical_operation_id(self.action, self.kind, self.identity, self.step):
            return ["operation_id does not match action, kind and identity"]  # A56
        return []

    def _check_action(self) -> list[str]:
        problems = []
        if self.action == "delete" and self.payload is not None:
            problems.append("a delete must not have a payload")  # A28
        if self.action != "delete" and self.payload is None:
            problems.append(f"action {self.action} needs a payload")  # A28
        if self.action == "update" and self.destination_id is not None and not self.destination_id.strip():
            problems.append("destination_id is blank")
        if self.action != "update" and self.destination_id is not None and self.cascade is None:
            problems.append(f"a {self.action} must not have a destination_id")  # A41
        return problems

    def _check_extensions(self) -> list[str]:
        problems = []
        if self.action != "update" and (self.step or any(item.is_clear for item in self.relationships or ())):
            problems.append(f"a {self.action} must not have a step or a relationship with cardinality one and 0 peers")
        if self.created_by is not None and (self.step is None or self.destination_id is not None):
            problems.append("created_by requires a step and no destination_id")
        if self.created_by and self.created_by != canonical_operation_id("create", self.kind, self.identity):
            problems.append("created_by is not the id of the create with this kind and identity")
        if self.cascade is not None:
            first = [(item.id, item.kind) for item in self.cascade[:1]]
            if self.action != "delete" or first != [(self.destination_id, self.kind)]:
                problems.append("only a delete has a cascade, which starts with the object in destination_id")
        return problems

    def _check_identity(self) -> list[str]:
        """Check that each identity field is written exactly once, with the same value (A38, A39, A46)."""
        payload = self.payload or {}
        references = {reference.field: reference for reference in self.relationships or ()}
        problems = [f"field {name!r} is in the payload and in a relationship" for name in references if name in payload]
        is_new = self.action == "create" or self.created_by is not None
        if is_placeholder(self.identity) if is_new else self.identity == {NODE_ID: self.destination_id}:
            return problems
        for name, recorded in self.identity.items():
            if name in payload:
                written: Any = payload[name]
            elif name in references:
                written = references[name].value
            else:
                problems.append(f"identity component {name!r} is neither in the payload nor in a relationship")  # A46
                continue
            if not same_bytes(written, recorded):
                problems.append(f"identity component {name!r} differs from the value that would be written")  # A46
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
        """Return the canonical line with its newline (A14, A15)."""
        return canonical_json_bytes(self.record()) + b"\n"


class PartialUpdate(PlannedOperation):
    """An update of a plan with ``partial_updates``, as the writer passes it to the destination. It is never stored.

    ``observed`` has the previous value of each field of the object that the plan changes.
    """

    observed: dict[str, Any]

    @property
    def unchanged_fields(self) -> set[str]:
        """The identity fields that only name the object, and need not be sent."""
        return self.identity.keys() - self.observed.keys()


class SourceSnapshotRecord(BaseModel):
    """The path, digest and row count of one source snapshot (A61)."""

    model_config = _STRICT

    path: NonEmptyText
    digest: Sha256Hex
    row_count: int = Field(ge=0)


class CoverageRecord(BaseModel):
    """The digest of ``plan/coverage.jsonl`` and the count of each action (H12)."""

    model_config = _STRICT

    digest: Sha256Hex
    counts: Annotated[dict[str, Annotated[int, Field(ge=0)]], BeforeValidator(limit_keys)]


class Account(BaseModel):
    """An account or account group at the destination. The id is written, and the name is displayed."""

    model_config = _STRICT

    id: NonEmptyText
    name: NonEmptyText


class ClaimsRecord(BaseModel):
    """The digest of ``plan/claims.jsonl`` and its number of lines."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, hide_input_in_errors=True)

    digest: Sha256Hex
    count: int = Field(ge=0)


class Lineage(BaseModel):
    """The source and the owner that a plan records on the values that it writes (ADR 0024)."""

    model_config = _STRICT

    source: Annotated[Account, BeforeValidator(limit_keys)] | None = None
    owner: Annotated[Account, BeforeValidator(limit_keys)] | None = None


def _require_utc(value: str) -> str:
    try:
        timestamp = datetime.fromisoformat(value)
    except ValueError:
        raise ValueError("must be an ISO 8601 timestamp") from None  # A59
    if timestamp.utcoffset() != timedelta(0):
        raise ValueError("must be in UTC")  # A59
    return value


def _require_no_credentials(binding: DestinationBinding) -> DestinationBinding:
    """Reject a URL that may contain credentials, because manifests are stored and displayed (C24 to C26)."""
    try:
        binding.normalised()
        parts = urlsplit(binding.url)
    except (ConfigurationError, ValueError):
        raise ValueError("url is not an absolute http or https URL") from None  # A64
    if parts.username is not None or parts.password is not None or parts.fragment:
        raise ValueError("url contains user information or a fragment")  # C24
    if parts.query and not QUERY_FINGERPRINT.fullmatch(parts.query):
        raise ValueError("url contains a query that is not a fingerprint")  # C25
    return binding


class PlanManifest(BaseModel):
    """The manifest of a plan. Unknown keys are kept and covered by the checksum (A67).

    Attributes:
        partial_updates: An identity field of an update changes only if the coverage report says so.
        rebind_rows: Rows were matched by key in spite of their tracked ids.
        prune: The objects that the plan was allowed to prune.
        source_view: The fingerprints of the settings that decide which rows the source returns.
        reverts: The id of the run that the plan undoes.
    """

    model_config = ConfigDict(extra="allow", strict=True, frozen=True, hide_input_in_errors=True)

    format_version: int
    run_id: str
    created_at: Annotated[str, AfterValidator(_require_utc)]
    config_version: ConfigVersion
    source_snapshot: Annotated[
        list[Annotated[SourceSnapshotRecord, BeforeValidator(limit_keys)]], Field(fail_fast=True)
    ]
    operations_count: int = Field(ge=0)
    delete_operations_computed: bool
    plan_checksum: Sha256Hex
    destination_binding: (
        Annotated[DestinationBinding, BeforeValidator(limit_keys), AfterValidator(_require_no_credentials)] | None
    ) = None
    source: str | None = None
    lineage: Annotated[Lineage, BeforeValidator(limit_keys)] | None = None
    coverage: Annotated[CoverageRecord, BeforeValidator(limit_keys)] | None = None
    claims: Annotated[ClaimsRecord, BeforeValidator(limit_keys)] | None = None
    partial_updates: bool = False
    rebind_rows: bool = False
    prune: PruneMode | None = None
    source_view: Annotated[dict[str, str], BeforeValidator(limit_keys)] | None = None
    reverts: NonEmptyText | None = None
    config_id: NonEmptyText | None = None
    registry_version: int | None = Field(default=None, ge=0)
    package_checksum: NonEmptyText | None = None
    schema_fingerprint: Sha256Hex | None = None

    @model_validator(mode="after")
    def _validate_snapshot_order(self) -> Self:
        paths = [record.path for record in self.source_snapshot]
        if paths != sorted(set(paths)):
            raise ValueError("source_snapshot must be sorted by path, without duplicates")  # A61
        return self

    @model_validator(mode="after")
    def _validate_registry_keys(self) -> Self:
        present = [name for name in REGISTRY_KEYS if getattr(self, name) is not None]
        if present and len(present) < len(REGISTRY_KEYS):
            missing = sorted(set(REGISTRY_KEYS) - set(present))
            raise ValueError(f"{', '.join(missing)} must be given with {', '.join(present)}")
        if present and self.schema_fingerprint is None:
            raise ValueError(f"schema_fingerprint must be given with {', '.join(present)}")
        return self
