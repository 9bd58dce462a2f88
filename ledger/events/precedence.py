"""The precedence of sources at a destination."""

from __future__ import annotations

from typing import Any

from pydantic import BaseModel, ConfigDict, Field, field_validator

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
            joined |= {f"{name}.{key}": value[key] for key in value} if isinstance(value, dict) else {name: value}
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
