"""Bring the bodies of old events up to date as they are read, which is called *upcasting* (ADR 0044).

The stored bytes never change, because their hashes cover them. One conversion exists: an early event contains its
messages with their secrets (``Detailed.has_unmasked_texts``), so these are masked here.
"""

import json
import re
from collections.abc import AsyncIterable
from contextlib import suppress
from typing import Any

from ledger.core.errors import Finding
from ledger.events.bodies.base import Body, Detailed
from ledger.events.bodies.branches import DeliveryFailed
from ledger.events.bodies.operations import OperationFailed, OperationUnknown
from ledger.events.bodies.runs import PlanRefused
from ledger.plan.describe import SENSITIVE, list_nested_secrets, looks_secret
from ledger.plan.masking import mask_quotes
from ledger.plan.records import asserted_fields

_CHECKED_FIELD = re.compile(r'(?:field ")?(\w+)"? of ')
_JSON_STRING = re.compile(r'"((?:[^"\\…]|\\.)*)["…]')
_JSON_MEMBER = re.compile(rf'"([^"\\]+)": {_JSON_STRING.pattern}')


def mask_early_texts(body: Body, operation: dict[str, Any]) -> Body:
    """Mask the secrets in an early refusal or outcome. ``operation`` is the decoded plan line of an outcome.

    Any other body is returned as it is. For ``delivery.failed``, use :func:`mask_early_delivery`.
    """
    if not isinstance(body, Detailed) or not body.has_unmasked_texts:
        return body
    if isinstance(body, PlanRefused):
        return body.model_copy(update={"findings": [_mask_finding(finding) for finding in body.findings]})
    if isinstance(body, OperationFailed | OperationUnknown):
        return body.model_copy(update={"message": mask_quotes(body.message, asserted_fields(operation).items())})
    return body


async def mask_early_delivery(failure: DeliveryFailed, plan_lines: AsyncIterable[bytes]) -> DeliveryFailed:
    """Mask the secrets in the message of an early ``delivery.failed``.

    The event does not identify an operation, so the message is searched for every secret in the plan.
    """
    if not failure.has_unmasked_texts or failure.message is None:
        return failure
    secrets = []
    async for line in plan_lines:
        with suppress(ValueError):  # The line was edited, which ``verify`` reports.
            fields = asserted_fields(json.loads(line))
            secrets += [(field, value) for field, value in fields.items() if list_nested_secrets({field: value})]
    return failure.model_copy(update={"message": mask_quotes(failure.message, secrets)})


def _mask_finding(finding: Finding) -> Finding:
    """Mask the secrets that a finding quotes."""
    subject = _CHECKED_FIELD.match(finding.checked)  # The wording of these old findings can no longer change.
    if subject is None:
        return finding
    field = subject[1]

    def mask(quote: re.Match[str]) -> str:
        is_secret = quote[1] != field and looks_secret(field, quote[1])
        return SENSITIVE if is_secret else quote[0]

    def mask_member(member: re.Match[str]) -> str:
        return f'"{member[1]}": "{SENSITIVE}"' if looks_secret(member[1], member[2]) else member[0]

    texts = {}
    for name in ("message", "expected", "found"):
        texts[name] = _JSON_MEMBER.sub(mask_member, _JSON_STRING.sub(mask, getattr(finding, name)))
    return finding.model_copy(update=texts)
