"""Read the records of a newer version as far as this version understands them.

A minor version may add columns, keys, event kinds and event versions. These are called *additions*. Suppose that
version 1.1 adds the key ``ticket`` to ``plan.approved``, and an auditor verifies its export with version 1.0:

* The hash chain and the signatures are checked as usual, because they cover the stored bytes.
* The other checks see the event without ``ticket``, so they still notice if a committer approved their own plan.
* Nothing can check ``ticket`` itself, so the export does not pass.

The version in an export's manifest is not signed, and a forger can raise it. It therefore never decides which checks
run, or whether an export passes. It decides only whether an addition is reported as tampering, or as a reason to
upgrade.
"""

import re

from pydantic import BaseModel, ValidationError

from ledger.events.catalog import EVENT_KINDS, parse_kind
from ledger.events.envelope import SCHEMA_VERSION, StoredEvent

_PROGRAM = re.compile(r"apply-ledger (\d{1,9})\.(\d{1,9})\.(\d{1,9})(?:(a|b|rc)(\d{1,9}))?", re.ASCII)
_STAGES = ("a", "b", "rc", None)
"""The stages of a version in order. The final release has no suffix."""


def is_newer_program(program: str, *, than: str) -> bool:
    """Return whether a program, such as ``apply-ledger 1.1.0``, has a later version. Other text is never newer."""
    version, other_version = _parse_version(program), _parse_version(than)
    return version is not None and other_version is not None and version > other_version


def _parse_version(program: str) -> tuple[int, ...] | None:
    match = _PROGRAM.match(program)
    if match is None:
        return None
    major, minor, patch, stage, number = match.groups()
    return int(major), int(minor), int(patch), _STAGES.index(stage), int(number or 0)


def parse_known_keys[Record: BaseModel](model: type[Record], data: bytes) -> tuple[Record, bool]:
    """Return a record without its unknown keys, at any depth, and whether it had any.

    Raises:
        ValueError: The record is invalid for another reason.
    """
    try:
        return model.model_validate_json(data), False
    except ValidationError:
        return model.model_validate_json(data, extra="ignore"), True


def drop_additions(event: StoredEvent) -> StoredEvent | None:
    """Return an event as this version would have recorded it, or None if its kind or its body is not understood.

    The result may no longer match its hash, so check the chain first.
    """
    kind = parse_kind(event.kind)
    if kind is None:
        return None
    try:
        body, has_unknown_keys = parse_known_keys(EVENT_KINDS[kind].body, event.body)
        known_bytes = body.canonical_bytes() if has_unknown_keys else event.body
    except ValueError:
        return None
    return event._replace(schema_version=min(event.schema_version, SCHEMA_VERSION), body=known_bytes)


def is_unreadable_version(event: StoredEvent) -> bool:
    """Return whether an event has a newer version, whose body differs by more than added keys."""
    return event.schema_version > SCHEMA_VERSION and drop_additions(event) is None
