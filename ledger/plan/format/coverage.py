"""The coverage report, which lists every resource that a plan considered (H5 to H26).

``plan/coverage.jsonl`` has one canonical line per mapping entry and object. Unchanged and skipped resources appear only
here. Review and blame read the observed values from it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Annotated, Any, Literal, Self, get_args

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, ValidationError, ValidationInfo, model_validator

from ledger.plan.format.canonical import Identity, canonical_identity, canonical_json_bytes, canonical_operation_id
from ledger.plan.format.decode import decode_canonical_line, format_validation_error, strip_newline
from ledger.plan.format.describe import SecretFields, format_field, format_object
from ledger.plan.format.errors import CoverageInvalidError
from ledger.plan.format.layout import REPLAN
from ledger.plan.format.model import DECODED, OperationId, limit_keys

CoverageAction = Literal["create", "update", "remove", "skip", "none"]
COVERAGE_ACTIONS: tuple[CoverageAction, ...] = get_args(CoverageAction)
"""All actions, in the order in which summaries list them (H14)."""

_OPERATION_ACTION: Mapping[CoverageAction, str] = {"create": "create", "update": "update", "remove": "delete"}
DELETE_BLOCKED = "delete blocked: "
"""The start of the reason of a skipped delete."""
MAX_DIFFERENCES = 10_000
"""The maximum number of changed fields in one resource."""
_COLLECTIONS = ("differences", "peer_ids", "inherited", "filters", "protected", "conflicts", "shared_with")
_OPTIONAL_FIELDS = (
    "operation_id",
    "destination_id",
    "entry",
    "reason",
    "orphan_of",
    "origin",
    "client_id",
    *_COLLECTIONS,
)

ConflictStatus = Literal["open", "overruled", "prevails", "forced", "changed"]
OnConflict = Literal["skip", "fail"]


class _StrictModel(BaseModel):
    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, hide_input_in_errors=True)


class Difference(_StrictModel):
    """The destination's value and the source's value of one field, both normalised (H16)."""

    observed: Any
    desired: Any


class ConflictPeer(_StrictModel):
    """The peer at whose end a link is in conflict."""

    peer_kind: str
    identity: Identity


class FieldConflict(_StrictModel):
    """A source's value that differs from that of the field's owner. Peers are given by kind and identity.

    Attributes:
        status: ``open`` and ``overruled`` (by precedence) leave the value out of the plan. ``prevails`` (by
            precedence) and ``forced`` take the field over. ``changed`` leaves out a value that a revert would restore:
            ``owner_value`` is then the current value, and ``owner`` is empty unless another source holds the field.
        peer: The object that has ``field``, if the conflict is at the other end of a link.
    """

    field: str
    value: Any
    owner: str
    owner_value: Any
    status: ConflictStatus
    peer: Annotated[ConflictPeer, BeforeValidator(limit_keys)] | None = None

    @property
    def is_lost(self) -> bool:
        """Whether the value is left out of the plan."""
        return self.status in ("open", "overruled", "changed")

    def locate(self, kind: str, identity: Mapping[str, Any]) -> tuple[str, Mapping[str, Any]]:
        """Return the kind and identity of the object that has the field, given those of the coverage line."""
        return (kind, identity) if self.peer is None else (self.peer.peer_kind, self.peer.identity)

    def format_values(self, kind: str, secrets: SecretFields | None = None) -> list[str]:
        """Format the source's value and the owner's, masking secrets."""
        return [format_field(kind, self.field, value, secrets=secrets) for value in (self.value, self.owner_value)]


class MappingEntry(_StrictModel):
    """The index in ``schema_mapping`` and the source endpoint of a mapping entry (H18)."""

    index: int = Field(ge=0)
    name: str


class Providers(_StrictModel):
    """The names of the source and destination adapters (H17)."""

    source: str
    destination: str


def _limit_differences(value: Any) -> Any:
    if isinstance(value, Mapping) and len(value) > MAX_DIFFERENCES:
        raise ValueError(f"too many fields ({len(value):,})")
    return value


class CoverageLine(_StrictModel):
    """One resource and its action.

    Attributes:
        action: ``create``, ``update``, ``remove`` (a recorded delete), ``none`` or ``skip``.
        tier: The tier of the operation or, without one, of the kind.
        operation_id: The id of the operation, for ``create``, ``update`` and ``remove``.
        destination_id: The object's id, if it exists at the destination.
        differences: The changed fields of an update, or the observed values of a remove.
        peer_ids: The node ids of the observed peers of each changed relationship that had any.
        inherited: The changed fields whose observed value was a default or came from a profile.
        protected: The changed fields that another owner has protected, with the owners' names if known.
        conflicts: The values that differ from those of their owners.
        shared_with: The other sources that map the object of an update.
        orphan_of: The last source that mapped the object of a remove.
        entry: The mapping entry. A remove has one only if its kind has a single entry.
        origin: The file, line and operation of the document that describes the object.
        client_id: The object's name in that document.
        filters: The filters of the mapping entry.
        reason: Why the resource was skipped, or a note for the reviewer.
    """

    kind: str
    identity: Identity
    action: CoverageAction
    tier: int = Field(default=0, ge=0)
    operation_id: OperationId | None = None
    destination_id: str | None = None
    differences: Annotated[
        dict[str, Annotated[Difference, BeforeValidator(limit_keys)]], BeforeValidator(_limit_differences)
    ] = Field(default_factory=dict)
    peer_ids: Annotated[dict[str, Annotated[list[str], Field(fail_fast=True)]], BeforeValidator(_limit_differences)] = (
        Field(default_factory=dict)
    )
    inherited: list[str] = Field(default_factory=list, fail_fast=True)
    protected: Annotated[
        dict[str, Annotated[list[str], Field(fail_fast=True)]], BeforeValidator(_limit_differences)
    ] = Field(default_factory=dict)
    conflicts: list[Annotated[FieldConflict, BeforeValidator(limit_keys)]] = Field(default_factory=list, fail_fast=True)
    shared_with: list[str] = Field(default_factory=list, fail_fast=True)
    orphan_of: str | None = None
    origin: str | None = None
    client_id: str | None = None
    entry: Annotated[MappingEntry, BeforeValidator(limit_keys)] | None = None
    filters: Annotated[list[dict[str, Any]], Field(fail_fast=True)] = Field(default_factory=list)
    providers: Annotated[Providers, BeforeValidator(limit_keys)]
    reason: str | None = None

    @model_validator(mode="before")
    @classmethod
    def _canonicalise_identity(cls, data: Any, info: ValidationInfo) -> Any:
        if (
            not isinstance(limit_keys(data), Mapping)
            or info.context == DECODED
            or not isinstance(data.get("identity"), Mapping)
        ):
            return data
        return {**data, "identity": canonical_identity(data["identity"], kind=str(data.get("kind")))}

    @model_validator(mode="after")
    def _validate(self) -> Self:
        for problem in self._find_problems():
            raise ValueError(problem)
        return self

    def _find_problems(self) -> Iterator[str]:
        if not self.identity:
            yield "identity is empty"
        if self.operation_id is None and self.action in _OPERATION_ACTION:
            yield f"action {self.action} requires an operation_id"
        if self.operation_id is not None and self.operation_id != self._derive_id():
            yield "operation_id does not match action, kind and identity"
        if self.action in ("update", "remove", "none") and not (self.destination_id or "").strip():
            yield f"action {self.action} requires a destination_id"
        if self.action == "create" and self.destination_id is not None:
            yield "action create must not have a destination_id"
        if self.action == "skip" and not (self.reason or "").strip():
            yield "action skip requires a reason"  # H19
        if self.action == "update" and not self.differences:
            yield "action update requires at least one difference"  # H8
        if self.action == "none" and self.differences:
            yield "action none must not have differences"  # H6
        if self.entry is None and self.action != "remove" and not (self.reason or "").startswith(DELETE_BLOCKED):
            yield "the mapping entry is missing"  # H18

    def _derive_id(self) -> str | None:
        action = _OPERATION_ACTION.get(self.action)
        return None if action is None else canonical_operation_id(action, self.kind, self.identity)

    @property
    def order(self) -> tuple[int, str, int]:
        """The sort key: tier, id and entry index. A line without an operation uses a derived id (H24)."""
        line_id = self.operation_id or canonical_operation_id(self.action, self.kind, self.identity)
        return self.tier, line_id, self.entry_index

    @property
    def resource(self) -> bytes:
        """The unique key of the line: mapping entry, kind and identity."""
        return canonical_json_bytes([self.entry_index, self.kind, self.identity])

    @property
    def entry_index(self) -> int:
        """The index of the mapping entry, or -1 if there is none."""
        return -1 if self.entry is None else self.entry.index

    def record(self) -> dict[str, Any]:
        """Return the line as a JSON object, without absent or empty fields."""
        record: dict[str, Any] = {
            name: value
            for name, value in vars(self).items()
            if value is not None and (name not in _COLLECTIONS or value)
        }
        record["providers"] = vars(self.providers).copy()
        if self.entry is not None:
            record["entry"] = vars(self.entry).copy()
        if self.differences:
            record["differences"] = {name: dict(difference) for name, difference in self.differences.items()}
        if self.conflicts:
            record["conflicts"] = [conflict.model_dump(exclude_defaults=True) for conflict in self.conflicts]
        return record

    def line(self) -> bytes:
        """Return the canonical line with its newline."""
        return canonical_json_bytes(self.record()) + b"\n"


def encode_coverage(lines: Iterable[CoverageLine]) -> Iterator[bytes]:
    """Return the encoded lines of ``plan/coverage.jsonl`` in stored order.

    Raises:
        CoverageInvalidError: A resource has two actions (H5).
    """
    ordered = sorted(lines, key=lambda line: line.order)
    seen: dict[bytes, CoverageLine] = {}
    for line in ordered:
        first = seen.setdefault(line.resource, line)
        if first is not line:
            raise duplicate_resource_error(first, line)
    return (line.line() for line in ordered)


def count_by_action(lines: Iterable[CoverageLine]) -> dict[str, int]:
    """Return the count of each of the five actions, including zeros (H12, H14)."""
    counts = Counter(line.action for line in lines)
    return {action: counts[action] for action in COVERAGE_ACTIONS}


def decode_coverage_line(raw: bytes, label: str) -> CoverageLine:
    """Decode one line, given with its newline. ``label`` identifies it in error messages.

    Raises:
        PlanArtifactError: The line is not a valid, canonical coverage record.
    """
    record = decode_canonical_line(strip_newline(raw, label), label=label)
    try:
        line = CoverageLine.model_validate(record, context=DECODED)
    except ValidationError as exc:
        problems = format_validation_error(exc)
        message = f"The record at {label} is invalid: {problems}."
        raise coverage_error(message, label, "a coverage record", problems) from None
    if "tier" not in record or any(record[name] in (None, {}, []) for name in _OPTIONAL_FIELDS if name in record):
        message = f"The record at {label} has an empty field or no tier."
        raise coverage_error(message, label, "a tier and no empty fields", "a non-canonical record")
    return line


def duplicate_resource_error(first: CoverageLine, second: CoverageLine) -> CoverageInvalidError:
    """Return the error for a resource that has two coverage lines."""
    name = format_object(first.kind, first.identity)
    actions = f"{first.action} and {second.action}"
    return coverage_error(f"The coverage report lists {name} twice.", name, "exactly one action", actions)


def coverage_error(message: str, checked: str, expected: str, found: str) -> CoverageInvalidError:
    """Return the error for one problem in a coverage report."""
    return CoverageInvalidError(message, checked=checked, expected=expected, found=found, next_action=REPLAN)
