"""The ``require_approval`` setting of a destination."""

from __future__ import annotations

from typing import Annotated, Literal, Self

from pydantic import BaseModel, ConfigDict, Discriminator, Field, Tag, model_validator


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
