"""Writing, reading and checking ``plan/claims.jsonl``."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from ledger.core.errors import Finding
from ledger.plan.format.claims import ClaimChange
from ledger.plan.format.decode import (
    MAX_LINE_BYTES,
    decode_canonical_line,
    format_validation_error,
    require_bounded_line,
    strip_newline,
)
from ledger.plan.format.errors import ClaimsInvalidError, PlanArtifactError
from ledger.plan.format.layout import CLAIMS_FILE, REPLAN
from ledger.plan.storage.files import write_durably
from ledger.plan.storage.private_copy import PrivateCopy


@dataclass(frozen=True, slots=True)
class StoredClaims(Collection[ClaimChange]):
    """Valid, ordered claims, which are parsed on each iteration."""

    lines: Collection[bytes]

    def __iter__(self) -> Iterator[ClaimChange]:
        return map(ClaimChange.model_validate_json, self.lines)

    def __len__(self) -> int:
        return len(self.lines)

    def __contains__(self, value: object) -> bool:
        return any(change == value for change in self)


def encode_claims(claims: Iterable[ClaimChange]) -> StoredClaims:
    """Return the claims as lines in the order of their nodes.

    Raises:
        PlanArtifactError: An object has two claims, or a line is too long.
    """
    lines: dict[str, bytes] = {}
    for change in claims:
        label = f"the claim on {change.kind} {change.node}"
        if change.node in lines:
            raise _claims_error(label, "a second claim on the same object")
        lines[change.node] = change.line()
        require_bounded_line(lines[change.node], label)
    return StoredClaims([lines[node] for node in sorted(lines)])


def write_claims(run_dir: Path, claims: Iterable[ClaimChange]) -> dict[str, Any]:
    """Write the claims and return the manifest's ``claims`` value.

    Raises:
        PlanArtifactError: The claims cannot be encoded, or the write fails.
    """
    lines = (claims if isinstance(claims, StoredClaims) else encode_claims(claims)).lines
    data = b"".join(lines)
    write_durably(run_dir / CLAIMS_FILE, data, replace=False)
    return {"digest": hashlib.sha256(data).hexdigest(), "count": len(lines)}


def verify_claims(claims: PrivateCopy) -> list[Finding]:
    """Check that the lines are valid, canonical and in order, and return the first problem, if any."""
    previous = ""
    for number, line in enumerate(claims.iter_bounded_lines(MAX_LINE_BYTES), start=1):
        label = f"{CLAIMS_FILE} line {number}"
        try:
            change = ClaimChange.model_validate(decode_canonical_line(strip_newline(line, label), label=label))
        except PlanArtifactError as exc:
            return list(exc.findings)
        except ValidationError as exc:
            return list(_claims_error(label, format_validation_error(exc)).findings)
        if change.node <= previous:
            return list(_claims_error(label, "a node that is repeated or out of order").findings)
        if change.claim and len(set(change.claim.fields)) < len(change.claim.fields):
            return list(_claims_error(label, "a field that is both a value and a link").findings)
        previous = change.node
    return []


def _claims_error(label: str, found: str) -> ClaimsInvalidError:
    return ClaimsInvalidError(
        f"The claims of the plan are invalid at {label}: {found}.",
        checked=label,
        expected="one valid claim for each object, in the order of their nodes",
        found=found,
        next_action=REPLAN,
    )
