"""Define the body of ``policy.changed``, and the settings that it records: precedence, approval rules and scopes."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal, Self

from pydantic import BaseModel, ConfigDict, Discriminator, Field, Tag, field_validator, model_validator

from ledger.events.bodies.base import Body
from ledger.events.commit import Delivery, SourceName


class Precedence(BaseModel):
    """The ranking of sources, as lists of source names with the highest precedence first.

    The most specific list decides. Sources that are missing from that list rank last, and the next most specific list
    decides their order.

    Attributes:
        sources: The order for all fields.
        kinds: The order by kind, such as ``DcimDevice``.
        fields: The order by kind and field, such as ``DcimDevice.serial``.
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    sources: list[SourceName] = Field(default_factory=list)
    kinds: dict[str, list[SourceName]] = Field(default_factory=dict)
    fields: dict[str, list[SourceName]] = Field(default_factory=dict)

    @field_validator("fields", mode="before")
    @classmethod
    def _join_dotted_keys(cls, fields: Any) -> Any:
        """Accept an unquoted ``Kind.field``, which TOML reads as a nested table."""
        if not isinstance(fields, dict):
            return fields
        joined: dict[str, Any] = {}
        for name, value in fields.items():
            if isinstance(value, dict):
                joined |= {f"{name}.{field}": order for field, order in value.items()}
            else:
                joined[name] = value
        return joined

    @property
    def needs_schema(self) -> bool:
        """Whether any list names a kind or a field."""
        return bool(self.kinds or self.fields)

    @property
    def source_names(self) -> set[str]:
        """The sources that any list names."""
        return set(self.sources).union(*self.kinds.values(), *self.fields.values())

    def rank(self, source: str, kind: str, field: str) -> tuple[int, ...]:
        """Return a sort key that is smaller for a source with higher precedence."""
        orders = (self.fields.get(f"{kind}.{field}", []), self.kinds.get(kind, []), self.sources)
        return tuple(order.index(source) if source in order else len(order) for order in orders)

    def outranks(self, source: str, other: str, kind: str, field: str) -> bool:
        """Return whether ``source`` has precedence over ``other`` for a field."""
        return self.rank(source, kind, field) < self.rank(other, kind, field)


class DeleteExemption(BaseModel):
    """The table in ``deletes = { except = ["DcimCable"] }``: the kinds that may be deleted without an approval."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, serialize_by_alias=True)

    kinds: list[str] = Field(alias="except")


DeleteRule = Annotated[
    Annotated[bool, Tag("value")] | Annotated[DeleteExemption, Tag("rules")],
    Discriminator(lambda value: "rules" if isinstance(value, dict | DeleteExemption) else "value"),
]
"""The ``deletes`` rule. Both ``True`` and a table of exempt kinds turn the rule on."""


class FieldRule(BaseModel):
    """The number of objects on which a field may change without an approver in any hour. ``true`` stands for 0."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    more_than: int = Field(ge=0)


_MAX_ALLOWANCE = 10_000
"""The limit on the sum of the rules on fields. The event that starts a run has to list that many objects."""

Reach = dict[str, dict[str, list[str]]]
"""The kinds that each name in a rule stands for, each with the far ends (``Kind.field``) that can change it."""


def _join_field_names(fields: dict[str, Any]) -> dict[str, Any]:
    joined = {}
    for name, value in fields.items():
        is_kind_table = "." not in name and isinstance(value, dict) and value and "more_than" not in value
        if is_kind_table:
            joined.update({f"{name}.{field}": rule for field, rule in value.items()})
        else:
            joined[name] = value
    return joined


def _expand_field_rule(name: str, rule: Any) -> Any:
    kind, _, field = name.partition(".")
    if not kind or not field:
        raise ValueError(f"write {name} as Kind.field, such as DcimInterface.enabled")
    if rule is True:
        return {"more_than": 0}
    if not isinstance(rule, dict | FieldRule):
        raise ValueError(f"set {name} to true, or to a table such as {{ more_than = 5 }}")
    return rule


class ApprovalRules(BaseModel):
    """The rules that decide which plans need approval. One matching rule is enough.

    Attributes:
        deletes: Plans that execute a delete, unless every removed object is of an exempt kind.
        forced_conflicts: Plans that take a field from its owner with ``--force-conflicts``, or after ``resolve``.
        more_than: Plans that change more objects than this, cascades included.
        kinds: Plans that change an object of these kinds. A generic stands for all of its kinds.
        fields: Plans that change one of these fields, given as ``Kind.field``, on too many existing objects.
    """

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    deletes: DeleteRule = False
    forced_conflicts: bool = False
    more_than: int | None = Field(default=None, ge=0, lt=2**31)
    kinds: list[str] = Field(default_factory=list)
    fields: dict[str, FieldRule] = Field(default_factory=dict, exclude_if=lambda value: not value)

    @field_validator("fields", mode="before")
    @classmethod
    def _expand_short_forms(cls, fields: Any) -> Any:
        """Accept ``true``, and an unquoted ``Kind.field``, which TOML reads as a nested table."""
        if not isinstance(fields, dict):
            return fields
        return {name: _expand_field_rule(name, rule) for name, rule in _join_field_names(fields).items()}

    @model_validator(mode="after")
    def _require_rule(self) -> Self:
        if not (self.deletes or self.forced_conflicts or self.kinds or self.fields) and self.more_than is None:
            raise ValueError('set at least one rule, or use "never"')
        if sum(rule.more_than for rule in self.fields.values()) > _MAX_ALLOWANCE:
            raise ValueError(f"the numbers under fields may add up to {_MAX_ALLOWANCE:,} at most")
        return self


ApprovalPolicy = Annotated[
    Annotated[Literal["never", "always"], Tag("value")] | Annotated[ApprovalRules, Tag("rules")],
    Discriminator(lambda value: "rules" if isinstance(value, dict | ApprovalRules) else "value"),
]
"""The ``require_approval`` setting. The discriminator limits validation errors to the form that the user intended."""


DEFAULT_MAX_DELETES = 100
"""The number of deletes that one plan may have without an approver, unless the destination sets ``max_deletes``."""


Scopes = dict[SourceName, list[Annotated[str, Field(pattern=r"^[A-Za-z0-9_*]+$")]]]
"""The kinds that each source may write. An entry is a kind, a generic or a pattern such as ``Dcim*``."""


class PolicyChanged(Body):
    """The destination's policy has changed. These settings apply from this event onwards.

    Attributes:
        require_scope: Only the sources in `scopes` are accepted.
        require_authentication: Only commands and decisions with a proven name are accepted.
        set_by: `worker` if a worker has declared the policy, or `default_branch` for a branch's copy of such a policy.
            In both cases, the policy can change only when a worker starts. If unset, any writer can change the policy.
        reach: What the kinds and fields in `require_approval` stand for in Infrahub's present schema.
    """

    precedence: Precedence
    max_deletes: int = DEFAULT_MAX_DELETES
    require_approval: ApprovalPolicy = "never"
    deliver: Delivery = "direct"
    approve_deletes: list[str] = Field(
        default_factory=list,
        description="The sources whose scheduled sync is configured to require approval for deletes.",
    )
    scopes: Scopes = Field(default_factory=dict, exclude_if=lambda value: not value)
    require_scope: bool = Field(default=False, exclude_if=lambda value: not value)
    require_authentication: bool = Field(default=False, exclude_if=lambda value: not value)
    set_by: Literal["worker", "default_branch"] | None = Field(default=None, exclude_if=lambda value: not value)
    reach: Reach = Field(default_factory=dict, exclude_if=lambda value: not value)

    def list_differences(self, settings: Mapping[str, Any]) -> list[str]:
        """Return the names of the ``settings`` whose values differ from this policy."""
        return sorted(name for name, value in settings.items() if getattr(self, name) != value)

    def get_approval_policy(self, source: str) -> ApprovalPolicy:
        """Return the approval rules for a source's plans, regardless of who commits the plans."""
        if source not in self.approve_deletes or self.require_approval == "always":
            return self.require_approval
        if self.require_approval == "never":
            return ApprovalRules(deletes=True)
        if self.require_approval.deletes:  # Its exemption also applies to the schedule.
            return self.require_approval
        return self.require_approval.model_copy(update={"deletes": True})
