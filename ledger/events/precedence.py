"""The precedence of sources at a destination."""

from __future__ import annotations

from pydantic import BaseModel, ConfigDict, Field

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

    def rank(self, source: str, kind: str, field: str) -> tuple[int, ...]:
        """Return a sort key that is smaller for a source with higher precedence."""
        orders = (self.fields.get(f"{kind}.{field}", []), self.kinds.get(kind, []), self.sources)
        return tuple(order.index(source) if source in order else len(order) for order in orders)
