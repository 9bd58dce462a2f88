"""Store the messages of refusals and errors separately from the event log (ADR 0094).

A message can quote a data value, and that value could be a password that somebody pasted into the wrong field. A
refusal is therefore recorded in two parts, the event and its *detail*. For example::

    event    {"detail": "9f2c...", "findings": [{"code": "StalePlanError", "checked": "note of LabHost 'sw1'", ...}]}
    detail   {"findings": [{"message": "The note of ...", "expected": "...", "found": "..."}], "salt": "..."}

The event contains the SHA-256 of the detail, so any change to the messages can be detected. Only the event is part of
the hash chain, and only the event is published. The event contains everything needed to reconstruct the state of a run,
and stays valid without its detail.
"""

import hashlib
import re
import secrets

from pydantic import BaseModel

from ledger.core.errors import SafeText
from ledger.events.bodies.base import Body, Detailed
from ledger.events.bodies.runs import PlanRefused
from ledger.events.catalog import EVENT_KINDS
from ledger.events.envelope import StoredEvent
from ledger.plan.canonical import canonical_json_bytes

PLACEHOLDER = "The text is kept beside the log."
"""The text that an event contains in place of its message."""

_DETAILED_KINDS = frozenset(kind for kind, definition in EVENT_KINDS.items() if issubclass(definition.body, Detailed))
_DIGEST = re.compile(rb'"detail":"([0-9a-f]{64})"')


class FindingTexts(BaseModel):
    """The parts of a finding that may quote values."""

    message: SafeText
    expected: SafeText
    found: SafeText


class EventDetail(BaseModel):
    """The `findings` of a refusal, or the `message` of an error.

    The random `salt` prevents anybody from using the published digest to confirm a guess of the text.
    """

    salt: str
    message: str | None = None
    findings: list[FindingTexts] = []


def detach_texts[BodyT: Body](body: BodyT) -> tuple[BodyT, bytes | None]:
    """Split a body into the part that the log records and the bytes of its detail. Most bodies have no detail."""
    if not isinstance(body, Detailed):
        return body, None
    fields = body.model_dump(include={"message", "findings"})
    detail = EventDetail(salt=secrets.token_hex(16), **fields)
    data = canonical_json_bytes(detail.model_dump(exclude_defaults=True))

    blank_finding = FindingTexts(message=PLACEHOLDER, expected="", found="")
    blank = EventDetail(salt="", message=PLACEHOLDER, findings=[blank_finding] * len(detail.findings))
    recorded = _replace_texts(body, blank).model_copy(update={"detail": hashlib.sha256(data).hexdigest()})
    return recorded, data


def attach_texts[BodyT: Body](body: BodyT, data: bytes | None) -> BodyT:
    """Return a recorded body with its messages restored. Raise ``ValueError`` if ``data`` has the wrong digest."""
    if data is None:
        return body
    if not isinstance(body, Detailed) or hashlib.sha256(data).hexdigest() != body.detail:
        raise ValueError("the detail does not have the recorded digest")
    return _replace_texts(body, EventDetail.model_validate_json(data))


def find_detail_digest(event: StoredEvent) -> str | None:
    """Return the SHA-256 of an event's detail in hex, if it has one. The body need not be valid."""
    match = _DIGEST.search(event.body) if event.kind in _DETAILED_KINDS else None
    return match[1].decode() if match else None


def _replace_texts[BodyT: Body](body: BodyT, detail: EventDetail) -> BodyT:
    if not isinstance(body, PlanRefused):
        return body.model_copy(update={"message": detail.message or ""})
    findings = []
    for finding, texts in zip(body.findings, detail.findings, strict=True):
        findings.append(finding.model_copy(update=dict(texts)))
    return body.model_copy(update={"findings": findings})
