"""The ``bindings`` projection: one status document per binding."""

from __future__ import annotations

from typing import Any

from pydantic import BaseModel, ConfigDict, Field

from ledger.events.catalog import TERMINAL_KINDS, StoredEvent, WriterOpened
from ledger.projections.fold import (
    Fold,
    Key,
    Projection,
    State,
    format_recorded_at,
    is_recognised,
    parse_body,
)


class Writer(BaseModel):
    """The process that claimed the binding last."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    epoch: int
    process_id: str
    host: str
    position: int


class LifecycleEvent(BaseModel):
    """A reference to the commit, start or end of a run."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    run_id: str
    kind: str
    position: int
    at: str


class BindingStatus(State):
    """The latest activity on a binding. The lease and the in-flight marker are not events, so they are not included.

    Attributes:
        at: The time of the latest event.
        last_start: The latest start or resumption of a run.
        last_applied: The end of the latest fully applied run.
        unrecognised: The number of events that this version cannot read, by kind.
    """

    at: str
    writer: Writer | None = None
    last_commit: LifecycleEvent | None = None
    last_start: LifecycleEvent | None = None
    last_end: LifecycleEvent | None = None
    last_applied: LifecycleEvent | None = None
    unrecognised: dict[str, int] = Field(default_factory=dict)


def _get_key(_: StoredEvent) -> Key:
    return Key("", "")


def _step(state: BindingStatus | None, event: StoredEvent) -> BindingStatus:
    before = state or BindingStatus(position=0, at="")
    changes: dict[str, Any] = {"position": event.position, "at": format_recorded_at(event)}
    if not is_recognised(event):
        seen = before.unrecognised.get(event.kind, 0)
        changes["unrecognised"] = {**before.unrecognised, event.kind: seen + 1}
    elif event.kind == "writer.opened":
        body = parse_body(event)
        if isinstance(body, WriterOpened):
            changes["writer"] = Writer(
                epoch=body.epoch, process_id=body.process_id, host=body.host, position=event.position
            )
    elif event.run_id is not None:
        reference = LifecycleEvent(
            run_id=event.run_id, kind=event.kind, position=event.position, at=format_recorded_at(event)
        )
        changes |= dict.fromkeys(_get_fields_to_update(event.kind), reference)
    return before.model_copy(update=changes)


def _get_fields_to_update(kind: str) -> list[str]:
    if kind == "plan.committed":
        return ["last_commit"]
    if kind in ("run.started", "run.resumed"):
        return ["last_start"]
    if kind in TERMINAL_KINDS:
        return ["last_end", "last_applied"] if kind == "run.applied" else ["last_end"]
    return []


BINDING_FOLD = Fold(model=BindingStatus, key=_get_key, step=_step)
BINDINGS = Projection(name="bindings", version=1, folds=(BINDING_FOLD,))
