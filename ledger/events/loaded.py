"""Parse the bodies of stored events, and combine each event with the parts of the plan that it refers to."""

from dataclasses import dataclass
from typing import Any

from pydantic import Field

from ledger.core.errors import TamperingError
from ledger.core.models import View
from ledger.events.bodies.base import Body
from ledger.events.catalog import EVENT_KINDS, EventKind, parse_kind
from ledger.events.details import attach_texts
from ledger.events.envelope import SCHEMA_VERSION, StoredEvent
from ledger.events.upcast import mask_early_texts


@dataclass(frozen=True, slots=True)
class PlanLines:
    """What the stored plan says about the operation of an outcome event.

    Attributes:
        source: The source of the run.
        plan_checksum: The checksum of the plan, in hex.
        object_key: The SHA-256 of the object's kind and identity.
        operation: The decoded line of the operation.
        coverage: The operation's decoded line in the coverage report. None for a follow-up write to the same object (a
            step), and for a plan from another tool.
    """

    source: str
    plan_checksum: str
    object_key: bytes
    operation: dict[str, Any]
    coverage: dict[str, Any] | None

    @property
    def planned_node_id(self) -> str | None:
        """The id of the node that the plan addresses, if any. For a recorded delete, only the coverage line has it."""
        return self.operation.get("destination_id") or (self.coverage or {}).get("destination_id")


class PlannedChanges(View):
    """A summary of what a plan changes.

    `create`, `update` and `delete` count objects, including objects that a delete removes indirectly. `claims` counts
    the changes to the ledger's records of what the source supplies.
    """

    create: int = 0
    update: int = 0
    delete: int = 0
    claims: int = 0
    direct_deletes: dict[str, int] = Field(
        default={}, description="The number of deletes by kind, excluding objects that are removed indirectly."
    )
    edits: int = Field(
        default=0,
        description="The number of manual edits that the plan would undo. An edit is counted only if a person "
        "must decide whether to keep it.",
    )
    recreated: int = Field(
        default=0,
        description="The number of objects that a person has deleted in Infrahub, and that the plan would create "
        "again. They are also counted in `edits`.",
    )
    cleared: dict[str, int] = Field(
        default={},
        description="For each field, the number of values that the plan would clear. Only changes that look like "
        "mass data loss are counted.",
    )
    collapsed: dict[str, int] = Field(
        default={},
        description="For each field, the number of objects that the plan would set to the same value. Only changes "
        "that look like mass data loss are counted.",
    )
    other_creates: int = Field(
        default=0,
        description="The number of objects that the plan would create. Objects that are recreated after a manual "
        "deletion in Infrahub are not counted.",
    )
    other_updates: int = Field(
        default=0,
        description="The number of updates with at least one change that is not counted in `renamed`, `edits`, "
        "`cleared` or `collapsed`.",
    )
    unstated: dict[str, int] = Field(
        default={},
        description="For each field, the number of values that the source will no longer supply. The "
        "values stay in Infrahub.",
    )
    released: int = Field(
        default=0, description="The number of objects that the source will no longer own. The objects stay in Infrahub."
    )
    forced: int = Field(
        default=0, description="The number of fields that the plan's source would take over from other sources."
    )
    # These two fields are omitted at 0, so that runs stored by earlier versions still match a replay of the log.
    renamed: int = Field(
        default=0,
        exclude_if=lambda count: not count,
        description="The number of suspected renames that the plan would apply.",
    )
    matched: int = Field(
        default=0,
        exclude_if=lambda count: not count,
        description="The number of objects that appear to be renamed in the source, but keep their names in "
        "Infrahub. The source is not allowed to rename these objects.",
    )
    names: dict[str, list[str]] = Field(
        default={},
        description="The object names shown in the run's title,"
        " under the keys `delete`, `edits`, `recreated`, `update`, `create` and `released`."
        " For `renamed` and `matched`, each entry has both names, as in `sw1 to core1`."
        " The names are escaped and shortened, and secrets are masked.",
    )
    devices: dict[str, list[str]] = Field(
        default={},
        description="The devices that the title names in place of many objects, such as their ports, under the same "
        "keys as `names`.",
    )

    @property
    def only_undoes_edits(self) -> bool:
        """Whether the plan does nothing except undo manual edits."""
        writes = (self.delete, self.cleared, self.collapsed, self.other_creates, self.other_updates)
        return self.edits > 0 and not any(
            (*writes, self.unstated, self.released, self.forced, self.renamed, self.matched)
        )

    @property
    def only_deletes(self) -> bool:
        """Whether the plan does nothing except delete objects."""
        others = (self.create, self.update, self.unstated, self.released, self.forced, self.matched)
        return self.delete > 0 and not any(others)


@dataclass(frozen=True, slots=True)
class LoadedEvent:
    """An event together with all the data that is needed to update the projections.

    Attributes:
        event: The stored event.
        body: Its parsed body, or None if it is an invalid commit or from a newer version of apply-ledger.
        lines: For ``operation.*``, the lines of its operation. None if the plan was removed, which ``verify`` reports.
        manifest: For ``run.started``, the decoded manifest of the plan.
        planned_changes: For ``approval.requested``, what the plan would do.
    """

    event: StoredEvent
    body: Body | None
    lines: PlanLines | None = None
    manifest: dict[str, Any] | None = None
    planned_changes: PlannedChanges | None = None


def count_objects(operation: dict[str, Any]) -> int:
    """Return the number of objects that the decoded line of an operation creates, updates or deletes."""
    if "step" in operation:  # A further write to an object that another operation of the plan counts.
        return 0
    if operation.get("action") == "delete":
        return len(operation.get("cascade") or ())  # A delete that is only recorded has none.
    return 1


def parse_body(event: StoredEvent, operation: dict[str, Any] | None = None) -> Body | None:
    """Return the body of an event with its messages, or None if this version cannot read the body.

    To mask the secrets in the message of an old outcome, pass the decoded plan line as ``operation``. See
    :mod:`ledger.events.upcast`.

    Raises:
        TamperingError: The event or its detail was edited.
    """
    kind = parse_kind(event.kind)
    if kind is None or event.schema_version > SCHEMA_VERSION:
        return None
    try:
        body = attach_texts(EVENT_KINDS[kind].body.model_validate_json(event.body), event.detail)
    except ValueError as exc:
        # The writer refuses an invalid commit, which must block nobody (G10).
        if event.kind == EventKind.PLAN_COMMITTED:
            return None
        raise build_malformed_error(event, "body") from exc
    return mask_early_texts(body, operation or {})


def build_malformed_error(event: StoredEvent, part: str) -> TamperingError:
    """Return the error for an event whose body or plan cannot be parsed. ``part`` says which of the two is invalid."""
    return TamperingError(
        f"Event {event.position} of {event.url} [{event.branch}] has an invalid {event.kind} {part}.",
        next_action="run `apply-ledger verify`",
    )
