"""Read models for conflicts, drift and fields that do not converge. A peer is ``{"identity", "peer_kind"}``."""

from __future__ import annotations

from typing import Any, Literal

from pydantic import Field

from ledger.app.queries.models import Position, View


class NodeView(View):
    """An object at a destination."""

    url: str
    branch: str
    node_id: str
    kind: str
    identity: dict[str, Any]


class ConflictView(NodeView):
    """A source's value that differs from that of the field's owner."""

    field: str
    owner: str
    owner_value: Any
    source: str
    value: Any
    status: Literal["open", "overruled", "prevails"] = Field(
        description="Unless it is `open`, precedence decides: against `source`, or for it on its next run."
    )


class WriteView(NodeView):
    """The last confirmed write of a field."""

    field: str | None = Field(description="Null if the entry is about the whole object.")
    written: Any
    source: str
    run_id: str
    position: Position
    repeats: int = Field(description="The number of consecutive runs of the source that wrote this same value.")


class DriftView(WriteView):
    """A write that did not last."""

    status: Literal["changed", "deleted", "not_converging"]
    current: Any = Field(description="The destination's value. With `not_converging`, it may equal `written` for now.")
