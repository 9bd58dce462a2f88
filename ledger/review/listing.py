"""A searchable list of a plan's changes, for the HTTP API and the dashboard."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Literal, NamedTuple, get_args

from pydantic import BaseModel, Field
from pydantic.json_schema import SkipJsonSchema

from ledger.core.errors import UsageError
from ledger.plan.canonical import canonical_json_text
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine, EditAuthor, SourceEdit
from ledger.plan.describe import format_name, format_object, format_value, mask_fields, mask_identity, mask_value
from ledger.plan.dispositions import Disposition, label_disposition
from ledger.plan.holds import Hold, HoldCause, label_cause
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation
from ledger.plan.records import get_removed_fields
from ledger.plan.saved import SEVERAL_EDITS_ADVICE, Resource, list_resources
from ledger.review.changes import (
    NOT_RECORDED,
    SAME_NAME_NOTE,
    ChangeGroup,
    describe_conflict,
    describe_protection,
    format_change,
    get_field_changes,
    get_other_sent_fields,
    group_changes,
    split_numbers,
)
from ledger.review.claims import add_forced_claims, add_held_losses
from ledger.review.deletes import format_kinds, format_member, get_removed_attributes, sort_deletes
from ledger.review.entered_values import MAX_LISTED_VALUES, list_entered_values
from ledger.review.holds import group_by_cause, list_causes
from ledger.review.parents import ParentGroup, Row, list_rows
from ledger.review.tickets import TicketGroup, group_by_ticket

Category = Literal["delete", "release", "conflict", "protected", "update", "create", "skip", "kept"]
CATEGORIES: tuple[Category, ...] = get_args(Category)
"""The categories in review order. ``kept`` is a delete that is only recorded, and ``release`` a held loss."""

Grouping = Literal["parent", "ticket"]

_MAX_HELD_EXAMPLES = 5
_MAX_TICKET_EXAMPLES = 3

_MAX_SHORT_CASCADE = 10
"""The most objects in a cascade whose values are listed. The page of the delete has the values of a longer cascade."""


class FieldDiff(BaseModel):
    """The old and new value of a field as text, with secrets masked. A value that does not apply is null."""

    field: str
    old: str | None = None
    new: str | None = None
    diff: Sequence[str] = Field(
        default=(),
        description="A diff of the field's text, or of its list of linked objects. A long diff is truncated.",
    )
    warning: str | None = None
    edit_author: EditAuthor | None = Field(
        default=None, description="Who set the old value by hand in Infrahub, as recorded in the plan."
    )


class HoldSummary(BaseModel):
    """One reason why a plan waits for a decision, and the changes that this reason applies to."""

    label: str = Field(
        description="A short name for the reason why the plan waits, such as `source changed`. To list the "
        "affected changes, pass this label as the `text` filter."
    )
    reason: str
    count: int = Field(
        description="The number of changes that wait for this reason. The count is 0 if the reason "
        "applies to the whole plan."
    )
    examples: list[str] = Field(description="The kinds and names of the first few affected objects.")


@dataclass(frozen=True, slots=True)  # As a model, it would be published in the OpenAPI document.
class GroupHeading:
    """The parent or ticket under which the dashboard lists a change.

    Attributes:
        detail: The kind of a parent, or the authors of a ticket.
        counts: They cover all pages, and ignore the filters.
    """

    name: str
    detail: str
    key: str | None
    counts: dict[Category, dict[str, int]]


@dataclass(frozen=True, slots=True)
class TicketSummary:
    """The changes of one ticket. ``start`` is the index of the first in the list that is grouped by ticket."""

    heading: GroupHeading
    start: int
    count: int
    examples: list[str]


@dataclass(frozen=True, slots=True)
class Fate:
    """What has become of a change of a rejected request. ``run_id`` is the later run that has the change, if any.

    Attributes:
        name: ``waiting``, ``accepted`` and ``applied`` describe the rest of the request. A change is ``left_out`` if it
            is neither rejected nor in any request, for example after the request was reopened.
    """

    name: Literal["rejected", "deleted", "asked_again", "waiting", "accepted", "applied", "left_out"]
    run_id: str | None = None


class SelectedName(NamedTuple):
    """A selected change or group, with the value by which a form selects it."""

    value: str
    is_group: bool
    name: str


class ObjectChange(BaseModel):
    """What a plan does to one object."""

    action: Category
    kind: str
    name: str = Field(description="The object's display name, such as `Juniper / MX80`.")
    identity: dict[str, Any]
    node_id: str | None
    ordinals: Sequence[int] = Field(
        description="The zero-based indexes of this object's operations in the plan. The main operation comes first."
    )
    outcome: str | None = Field(
        default=None, description="The result of the change, or null if the run has not started."
    )
    reversal: Literal["undone", "partly_undone"] | None = Field(
        default=None, description="Whether reverts have undone all or some of the change. Null if they have not."
    )
    target: str | None = Field(description="The ID of this change. Use it to decide on the change individually.")
    hold: Literal[HoldCause, "dependant"] | None = Field(
        description="The rule or safety check that holds the change. `dependant` means that the change waits only "
        "because it depends on another waiting change."
    )
    hidden_holds: Sequence[HoldCause] = Field(
        default=(), description="Any other safety checks that hold the change, in addition to `hold`."
    )
    rejected: bool = Field(default=False, description="Whether a person has rejected this change of the plan.")
    is_branch_agnostic: bool = Field(
        description="Whether the change takes effect on all branches, even if it is written to only one."
    )
    disposition: Disposition | None = Field(
        default=None, description="Why the change is not applied, if `action` is `skip` or `kept`."
    )
    reason: str | None
    fields: list[FieldDiff]
    also_sent: list[FieldDiff] = Field(
        description="The fields that an update also sends to Infrahub, although the plan does not list them as changed."
    )
    conflicts: list[str]
    cascade: list[str] = Field(description="The other objects that a delete removes.")
    cascade_summary: str = Field(
        description="The number of objects of each kind in `cascade`, such as `48 InterfacePhysical`."
    )
    entered: list[str] = Field(
        default_factory=list,
        description="The values and links that people have entered in Infrahub, and that this delete removes. "
        f"Secrets are masked. At most {MAX_LISTED_VALUES} are listed.",
    )
    entered_count: int = Field(default=0, description="The number of those values, including any that are not listed.")
    # For the dashboard: the attributes of each object in a short cascade. The API has them in the delete's operation.
    cascade_fields: SkipJsonSchema[list[list[FieldDiff]]] = Field(default_factory=list, exclude=True)
    # For the dashboard: what to know before deciding about the change.
    advice: SkipJsonSchema[str | None] = Field(default=None, exclude=True)
    # For the dashboard: the group in which this row of a request is shown.
    parent: SkipJsonSchema[GroupHeading | None] = Field(default=None, exclude=True)
    # For the dashboard: what has become of the change, if its request was rejected.
    fate: SkipJsonSchema[Fate | None] = Field(default=None, exclude=True)
    provider: str | None = Field(default=None, description="The type of the source, such as `netbox`.")
    cascade_edits: list[list[SourceEdit]] = Field(
        default_factory=list,
        description="For each object in `cascade`, the source's record of who deleted the object. Both lists have "
        "the same order.",
    )
    source_edits: list[SourceEdit] = Field(
        default_factory=list, description="The source's record of who changed the row, with the oldest edit first."
    )


class ChangeList:
    """The resources of a verified plan that have anything to review, in review order.

    For a part of a plan, ``ordinals`` has the place of each operation in the whole plan.
    """

    def __init__(
        self,
        operations: Sequence[PlannedOperation],
        coverage: Sequence[CoverageLine],
        claims: Sequence[ClaimChange] = (),
        *,
        ordinals: Iterable[int] | None = None,
    ) -> None:
        resources = list_resources(operations, coverage)
        changed = [resource for resource in resources if resource.action != "none" or resource.conflicts]
        changed = add_held_losses(add_forced_claims(changed, claims), claims)
        others = [resource for resource in changed if not resource.cascade]
        self._resources = [*sort_deletes(changed), *sorted(others, key=_get_review_order)]
        numbered = enumerate(operations) if ordinals is None else zip(ordinals, operations, strict=True)
        self._ordinals = {operation.operation_id: ordinal for ordinal, operation in numbered}
        self.branch_agnostic_count = sum(resource.is_branch_agnostic for resource in changed)
        self.unstored_count = sum(line.unstored for line in coverage)
        self._is_held = any(resource.hold for resource in changed)

    @cached_property
    def counts_by_kind(self) -> dict[str, Counter[Category]]:
        """The number of objects by kind and category, cascades included."""
        return _count_by_kind(self._resources)

    @cached_property
    def _parent_rows(self) -> list[Row]:
        return list_rows(self._resources)

    @cached_property
    def _tickets(self) -> list[TicketGroup]:
        return group_by_ticket(self._resources)

    @cached_property
    def _ticket_rows(self) -> list[Row]:
        grouped = [Row(group, member) for group in self._tickets for member in group.members]
        return [*grouped, *(Row(None, resource) for resource in self._resources if resource.target is None)]

    @cached_property
    def _groups_by_key(self) -> dict[str, ParentGroup | TicketGroup]:
        groups = dict.fromkeys([*self._tickets, *(row.group for row in self._parent_rows if row.group)])
        return {key: group for group in groups if (key := group.key) is not None}

    @cached_property
    def _by_category(self) -> dict[str, list[Resource]]:
        """The resources of each category, and all writes."""
        resources: dict[str, list[Resource]] = defaultdict(list)
        for resource in self._resources:
            categories = _get_categories(resource)
            for category in categories:
                resources[category].append(resource)
            if categories & {"create", "update", "delete"}:
                resources["write"].append(resource)
        return resources

    @cached_property
    def groups(self) -> list[ChangeGroup]:
        """The changes of the updates, with equal ones grouped."""
        return group_changes(self._resources)

    def summarise_holds(self, holds: Sequence[Hold]) -> list[HoldSummary]:
        """Return a summary of the affected changes for each cause of the plan's holds."""
        summaries = []
        for group in group_by_cause(holds, self._resources if holds else ()):
            changes = group.changes
            examples = [format_object(change.kind, change.identity) for change in changes[:_MAX_HELD_EXAMPLES]]
            summaries.append(HoldSummary(label=group.label, reason=group.reason, count=len(changes), examples=examples))
        return summaries

    def filter(
        self, text: str, kind: str | None, category: Category | Literal["write"] | None, holds: Sequence[Hold] = ()
    ) -> list[Resource]:
        """Return the resources that have the kind and the category, and contain every word of ``text``.

        ``holds`` are the plan's holds. The text also finds a change by the label of its hold.
        """
        resources = self._by_category.get(category, []) if category else self._resources
        if kind:
            resources = [resource for resource in resources if kind in resource.affected_kinds]
        words = [_list_spellings(word) for word in text.casefold().split()]
        if words:
            resources = [resource for resource in resources if _contains_words(resource, words, holds)]
        return resources

    def list_grouped(self, resources: Sequence[Resource], grouping: Grouping) -> list[Row]:
        """Return the rows for a result of :meth:`filter`, with the changes of each parent or ticket together."""
        rows = self._ticket_rows if grouping == "ticket" else self._parent_rows
        if len(resources) == len(self._resources):
            return rows
        wanted = set(map(id, resources))  # A resource is not hashable.
        return [row for row in rows if id(row.resource) in wanted]

    @property
    def ticket_count(self) -> int:
        """The number of groups by ticket. A source without a change log has only one."""
        return len(self._tickets)

    def summarise_tickets(self, limit: int) -> list[TicketSummary]:
        """Return the first groups by ticket."""
        summaries = []
        start = 0
        for group in self._tickets[:limit]:
            examples = [format_name(member.identity) for member in group.members[:_MAX_TICKET_EXAMPLES]]
            summaries.append(TicketSummary(_build_heading(group), start, len(group.members), examples))
            start += len(group.members)
        return summaries

    def expand_groups(self, keys: Iterable[str]) -> list[TargetId]:
        """Return the changes that a decision on some groups names.

        Raises:
            UsageError: The plan has no group with one of the keys.
        """
        targets = []
        for key in keys:
            if key not in self._groups_by_key:
                raise UsageError("The plan does not have a selected group.", next_action="load the review again")
            targets += self._groups_by_key[key].targets
        return targets

    def name_selection(self, targets: Collection[str], group_keys: Collection[str]) -> list[SelectedName]:
        """Return the names of the selected groups, and then of the selected changes. Unknown values are left out."""
        names = []
        for key, group in self._groups_by_key.items():
            if key in group_keys:
                names.append(SelectedName(key, True, _name_group(group)))
        for resource in self._resources:
            if resource.target is not None and resource.target in targets:
                names.append(SelectedName(resource.target, False, format_object(resource.kind, resource.identity)))
        return names

    def build_grouped_changes(self, rows: Sequence[Row]) -> list[ObjectChange]:
        """Return rows in the form in which they are displayed, each with the heading of its group."""
        groups = {row.group for row in rows if row.group}
        headings = {group: _build_heading(group) for group in groups}
        changes = []
        for group, resource in rows:
            change = self.build_change(resource)
            change.parent = headings[group] if group else None
            changes.append(change)
        return changes

    def build_change(self, resource: Resource) -> ObjectChange:
        """Return a resource in the form in which it is displayed."""
        operations = [resource.operation, *resource.steps] if resource.operation else []
        also_sent = get_other_sent_fields(resource)
        is_write = resource.target is not None and resource.operation is not None
        # In a held plan, a write without a cause of its own is there because it depends on another held change.
        is_dependent = self._is_held and is_write and resource.hold is None
        # The line of a claim without a write exists only for display, and has neither edits nor providers.
        line = resource.line
        edited_line = line if line and (line.source_edits or line.cascade_edits) else None
        cascade_edits = edited_line.cascade_edits if edited_line else {}
        entered = list_entered_values(resource)
        return ObjectChange(
            action=_get_action(resource),
            kind=resource.kind,
            name=format_name(resource.identity),
            identity=mask_identity(resource.identity),
            node_id=resource.destination_id,
            ordinals=[self._ordinals[operation.operation_id] for operation in operations],
            target=resource.target,
            hold="dependant" if is_dependent else resource.hold,
            hidden_holds=resource.line.hidden_holds if resource.line else (),
            is_branch_agnostic=resource.is_branch_agnostic,
            disposition=resource.disposition,
            reason=resource.reason,
            fields=_list_removed_fields(resource) if resource.action == "remove" else _list_changed_fields(resource),
            also_sent=[FieldDiff(field=name, new=_format(name, value)) for name, value in also_sent.items()],
            conflicts=_list_conflicts(resource),
            cascade=[format_member(item) for item in resource.cascade[1:]],
            cascade_summary=format_kinds(resource.cascade[1:]),
            entered=[value.describe() for value in entered[:MAX_LISTED_VALUES]],
            entered_count=len(entered),
            cascade_fields=_list_cascade_fields(resource),
            advice=SEVERAL_EDITS_ADVICE if resource.has_several_edits else None,
            provider=edited_line.providers.source if edited_line else None,
            source_edits=edited_line.source_edits if edited_line else [],
            cascade_edits=[cascade_edits.get(item.id, []) for item in resource.cascade[1:]],
        )


def omit_left_alone(resources: Iterable[Resource]) -> list[Resource]:
    """Return the resources without the objects that a plan merely skips or leaves in Infrahub."""
    return [resource for resource in resources if not _get_categories(resource) <= {"skip", "kept"}]


def _count_by_kind(resources: Iterable[Resource]) -> dict[str, Counter[Category]]:
    counts: dict[str, Counter[Category]] = defaultdict(Counter)
    for resource in resources:
        counts[resource.kind].update(_get_categories(resource))
        for removed in resource.cascade[1:]:  # The first is the resource itself.
            counts[removed.kind]["delete"] += 1
    return dict(counts)


def _name_group(group: ParentGroup | TicketGroup) -> str:
    if isinstance(group, TicketGroup):
        return f"“{group.name}” {group.byline}"
    return format_object(group.kind, group.identity)


def _build_heading(group: ParentGroup | TicketGroup) -> GroupHeading:
    counts: dict[Category, dict[str, int]] = defaultdict(dict)
    for kind, of_kind in _count_by_kind(group.members).items():
        for category, count in of_kind.items():
            counts[category][kind] = count
    ordered = {category: counts[category] for category in CATEGORIES if category in counts}
    if isinstance(group, TicketGroup):
        return GroupHeading(name=group.name, detail=group.byline, key=group.key, counts=ordered)
    return GroupHeading(name=format_name(group.identity), detail=group.kind, key=group.key, counts=ordered)


def _get_action(resource: Resource) -> Category:
    if resource.change is not None and resource.change.loss is not None:
        return "release"
    action = resource.action
    if action == "remove":
        return "delete" if resource.cascade else "kept"
    return "conflict" if action == "none" else action  # An unchanged object is listed only for its conflicts.


def _get_categories(resource: Resource) -> set[Category]:
    categories = {_get_action(resource)}
    if resource.conflicts:
        categories.add("conflict")
    if resource.protected:
        categories.add("protected")
    return categories


def _get_review_order(resource: Resource) -> tuple[int, str, list[str | int]]:
    first_category = min(CATEGORIES.index(category) for category in _get_categories(resource))
    return first_category, resource.kind, split_numbers(format_name(resource.identity).casefold())


def _list_spellings(word: str) -> set[str]:
    """Return what a word can look like in JSON. It may be escaped already, and its quotes may enclose a whole value."""
    with_escaped_backslashes = word.replace("\\", "\\\\")
    return {word, with_escaped_backslashes, with_escaped_backslashes.replace('"', '\\"')}


def _contains_words(resource: Resource, words: Sequence[set[str]], holds: Sequence[Hold]) -> bool:
    """Search the names, fields and values. Secrets are masked first, so that a search cannot guess them (G12)."""
    parts: list[Any] = [resource.kind, mask_identity(resource.identity), resource.reason or ""]
    for change in get_field_changes(resource):
        parts += [change.field, change.mask_values()]
    parts += [[item.kind, mask_fields(item.values | item.identity)] for item in resource.cascade]
    if resource.cascade:  # Only its links say to which switch a cable or an address belongs.
        parts.append(mask_fields(get_removed_fields(resource.cascade[0])))
    parts.append(mask_fields(get_other_sent_fields(resource)))
    if resource.line is not None:
        for edits in (resource.line.source_edits, *resource.line.cascade_edits.values()):
            parts += [[edit.user, edit.message] for edit in edits]
    parts += [label_cause(cause, holds, keeps_object=keeps_object) for cause, keeps_object in list_causes(resource)]
    # The values in these descriptions are JSON already.
    conflicts = [describe_conflict(resource, conflict) for conflict in resource.conflicts]
    text = " ".join([canonical_json_text(parts), *conflicts]).casefold()
    return all(any(spelling in text for spelling in spellings) for spellings in words)


def _list_changed_fields(resource: Resource) -> list[FieldDiff]:
    fields = []
    for change in get_field_changes(resource):
        name = change.field
        diff = FieldDiff(field=name, old=_format(name, change.observed), new=_format(name, change.desired))
        if resource.action == "update":
            diff.diff = format_change(resource, change).excerpt
        if change.is_to_same_name_peer:
            diff.new = SAME_NAME_NOTE
        if name in resource.protected:
            diff.warning = describe_protection(resource.protected[name])
        if resource.line is not None:
            diff.edit_author = resource.line.edit_authors.get(name)
        fields.append(diff)
    return fields


def _list_removed_fields(resource: Resource) -> list[FieldDiff]:
    """Return the last values of a deleted object, and the passwords that a revert could not restore."""
    if not resource.cascade:
        return []
    values = get_removed_fields(resource.cascade[0])
    fields = [
        FieldDiff(field=name, old=_format(name, values[name])) for name in values if name not in resource.identity
    ]
    passwords = sorted({name for item in resource.cascade for name in item.secrets})
    return fields + [FieldDiff(field=name, warning="not restorable") for name in passwords]


def _list_cascade_fields(resource: Resource) -> list[list[FieldDiff]]:
    members = resource.cascade[1:]
    if len(members) > _MAX_SHORT_CASCADE:
        return []
    fields = []
    for member in members:
        values = get_removed_attributes(member)
        fields.append([FieldDiff(field=name, old=_format(name, value)) for name, value in values.items()])
    return fields


def _list_conflicts(resource: Resource) -> list[str]:
    lines = []
    for conflict in resource.conflicts:
        effect = label_disposition(conflict.disposition) if conflict.is_lost else "taken over"
        lines.append(f"Conflict ({conflict.status}, {effect}): {describe_conflict(resource, conflict)}")
    return lines


def _format(field: str, value: Any) -> str | None:
    return None if value is NOT_RECORDED else format_value(mask_value(field, value), limit=None)
