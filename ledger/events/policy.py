"""The parts of a destination's policy, which ``policy.changed`` records: precedence and required approvals."""

from __future__ import annotations

from typing import Annotated, Any, Literal, Self

from pydantic import BaseModel, ConfigDict, Discriminator, Field, Tag, field_validator, model_validator

from ledger.events.commit import SourceName


class Precedence(BaseModel):
    """Lists of source names, highest first.

    The most specific list decides. Sources that it does not name rank last, and the next list decides between them.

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


class ApprovalRules(BaseModel):
    """The plans that need an approval. One matching rule is enough.

    Attributes:
        deletes: Plans that execute a delete.
        forced_conflicts: Plans that take a field from its owner with ``--force-conflicts``.
        more_than: Plans that change more objects than this, cascades included.
        kinds: Plans that change an object of these kinds. A generic stands for all of its kinds.
    """

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    deletes: bool = False
    forced_conflicts: bool = False
    more_than: int | None = Field(default=None, ge=0, lt=2**31)
    kinds: list[str] = Field(default_factory=list)

    @model_validator(mode="after")
    def _require_rule(self) -> Self:
        if not (self.deletes or self.forced_conflicts or self.kinds) and self.more_than is None:
            raise ValueError('set at least one rule, or use "never"')
        return self


ApprovalPolicy = Annotated[
    Annotated[Literal["never", "always"], Tag("value")] | Annotated[ApprovalRules, Tag("rules")],
    Discriminator(lambda value: "rules" if isinstance(value, dict | ApprovalRules) else "value"),
]
"""The ``require_approval`` setting. The discriminator keeps a validation error to the alternative that was meant."""
