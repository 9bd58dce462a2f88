"""Fault injection for the sandbox.

A rule selects requests, and defines whether they are executed, where they are delayed and which response they get.
Rules are tried in the order in which they were added, and the first one that fires handles the request.
"""

import itertools
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, Field


class FaultAnswer(StrEnum):
    """The response that a fault produces. ``TRUE`` is the normal response."""

    TRUE = "true"
    TRUE_THEN_DISCONNECT = "true-then-gone"
    """Respond normally, then drop the connection at its next request, as Infrahub does after a very large write."""
    DROP = "drop"
    TEXT_500 = "text-500"
    NOT_JSON = "not-json"
    EMPTY_ERRORS = "empty-errors"
    NOT_OK = "not-ok"
    OBJECT_NULL = "object-null"
    OTHER_ID = "other-id"
    EMPTY_ID = "empty-id"
    DEFUNCT_CONNECTION = "defunct-connection"
    DATABASE_UNAVAILABLE = "database-away"
    TRUNCATED = "truncated"
    # By default, the following faults do not execute the write.
    SHED_429 = "shed-429"
    UNAVAILABLE_503 = "unavailable-503"
    UNAUTHORISED_401 = "unauthorised-401"
    MERGE_IN_PROGRESS = "merge-in-progress"
    MERGE_RECOVERY_REQUIRED = "merge-recovery-required"
    INVALID_VALUE = "invalid-value"
    PERMISSION_DENIED = "permission-denied"


_UNWRITTEN = frozenset(
    {
        FaultAnswer.SHED_429,
        FaultAnswer.UNAVAILABLE_503,
        FaultAnswer.UNAUTHORISED_401,
        FaultAnswer.MERGE_IN_PROGRESS,
        FaultAnswer.MERGE_RECOVERY_REQUIRED,
        FaultAnswer.INVALID_VALUE,
        FaultAnswer.PERMISSION_DENIED,
    }
)


class FaultRule(BaseModel):
    """Selects requests and defines how they fail.

    ``mutation`` matches a field name such as ``LocationSiteUpsert``, and ``kind`` and ``action`` match its parts. To
    match reads, set ``operation`` to ``query`` and ``kind`` to the root field. ``contains`` is a substring of the
    request body. The rule fires ``count`` times (None for no limit), starting with the ``nth`` match (from 1).

    ``write`` overrides whether the request is executed. Delays are in seconds. ``hold`` blocks the request until the
    rule is released. ``amid-write`` blocks between reading and writing, so that concurrent changes go unnoticed.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    answer: FaultAnswer = FaultAnswer.TRUE
    write: bool | None = None
    operation: Literal["mutation", "query", "any"] = "mutation"
    mutation: str | None = None
    kind: str | None = None
    action: str | None = None
    branch: str | None = None
    contains: str | None = None
    nth: int = Field(default=1, ge=1)
    count: int | None = Field(default=1, ge=1)
    delay_before_write: float = Field(default=0.0, ge=0)
    delay_before_answer: float = Field(default=0.0, ge=0)
    hold: Literal["before-write", "amid-write", "before-answer"] | None = None

    @property
    def writes(self) -> bool:
        """Whether the request is executed."""
        return self.answer not in _UNWRITTEN if self.write is None else self.write


@dataclass(frozen=True, slots=True)
class RequestSummary:
    """The parts of a request that rules match on. ``roots`` has the name, kind and action of each root field."""

    operation: Literal["mutation", "query"]
    branch: str
    roots: tuple[tuple[str, str | None, str | None], ...]
    text: Callable[[], str]


@dataclass(slots=True)
class ActiveFault:
    """An active rule. ``seen`` counts the matching requests, and ``fired`` those that it handled."""

    number: int
    rule: FaultRule
    before: Callable[[], None] | None = None
    seen: int = 0
    fired: int = 0
    reached: threading.Event = field(default_factory=threading.Event)
    released: threading.Event = field(default_factory=threading.Event)

    def release(self) -> None:
        """Let held requests continue."""
        self.released.set()

    def wait_reached(self, timeout: float) -> bool:
        """Wait until a request is held. Return False after ``timeout`` seconds."""
        return self.reached.wait(timeout)

    def as_json(self) -> dict[str, Any]:
        """Return the rule and its counters as a JSON object."""
        return {"number": self.number, "seen": self.seen, "fired": self.fired, **self.rule.model_dump(mode="json")}


class SandboxFaults:
    """The thread-safe set of active fault rules."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._numbers = itertools.count(1)
        self._active: list[ActiveFault] = []

    def add(self, rule: FaultRule, *, before: Callable[[], None] | None = None, first: bool = False) -> ActiveFault:
        """Activate a rule. ``before`` is called each time it fires, before the request is executed.

        With ``first``, it is tried ahead of the rules that are already active.
        """
        with self._lock:
            fault = ActiveFault(next(self._numbers), rule, before)
            self._active.insert(0 if first else len(self._active), fault)
            return fault

    def clear(self) -> None:
        """Remove all rules and release the requests that they hold."""
        with self._lock:
            for fault in self._active:
                fault.release()
            self._active.clear()

    def active(self) -> list[ActiveFault]:
        """Return the active rules in the order in which they are tried."""
        with self._lock:
            return list(self._active)

    def match(self, request: RequestSummary) -> ActiveFault | None:
        """Return the first rule that fires. The request also counts toward earlier rules that match it."""
        if not self._active:
            return None
        with self._lock:
            for fault in self._active:
                if _matches(fault.rule, request):
                    fault.seen += 1
                    last = None if fault.rule.count is None else fault.rule.nth + fault.rule.count - 1
                    if fault.seen >= fault.rule.nth and (last is None or fault.seen <= last):
                        fault.fired += 1
                        return fault
        return None


def _matches(rule: FaultRule, request: RequestSummary) -> bool:
    if rule.operation not in ("any", request.operation) or rule.branch not in (None, request.branch):
        return False
    if not any(_matches_root(rule, *root) for root in request.roots):
        return False
    return rule.contains is None or rule.contains in request.text()


def _matches_root(rule: FaultRule, name: str, kind: str | None, action: str | None) -> bool:
    return rule.mutation in (None, name) and rule.kind in (None, kind) and rule.action in (None, action)
