"""Encode and decode the Kafka messages: requests to apply a plan (commits), ledger events and the change feed.

A message's key is the destination's URL and branch, so each destination's messages stay in order on one partition. The
headers are CloudEvents attributes in binary mode. A commit refers to its plan by checksum, so the size of the message
does not depend on the size of the plan.
"""

import json
import re
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import PurePosixPath

from pydantic import TypeAdapter, ValidationError

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError, RefusalError
from ledger.core.principal import Principal
from ledger.events.commit import MAX_ACTOR_BYTES, MAX_REASON_BYTES, PlanCommit, commit_id
from ledger.events.envelope import MAX_BODY_BYTES, StoredEvent
from ledger.plan.canonical import canonical_json_bytes

MAX_BATCH_BYTES = 4 * 1024 * 1024
"""The maximum size of a batch after decompression. By default, Kafka's clients stay below a quarter of this."""

MAX_BATCH_MESSAGES = 10_000
UNREADABLE_HEADER = "ledger_unreadable_batch"

COMMIT_TYPE = "apply-ledger.plan-commit.v1"
EVENT_TYPE = "apply-ledger.event.v1"
OPERATION_TYPE = "apply-ledger.operation.v1"
RUN_TYPE = "apply-ledger.run.v1"

MAX_MESSAGE_BYTES = MAX_BODY_BYTES + 32 * 1024
"""The size of the largest body, with room for key, headers and framing."""

_BRANCH_NAME = re.compile(r"[^\x00-\x20\x7f*\\]{1,255}")  # Git, and so Infrahub, allows none of these characters.
_KEY = TypeAdapter(tuple[str, str])
_UNIX_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Message:
    """A Kafka message. Messages from apply-ledger always have a key and a value."""

    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, bytes]]


def encode_key(binding: DestinationBinding) -> bytes:
    """Return the message key of a destination: its normalised URL and branch, as a JSON array."""
    normalised = binding.normalised()
    return canonical_json_bytes([normalised.url, normalised.branch])


def decode_key(key: bytes | None) -> DestinationBinding | None:
    """Return the destination in a message key, or None if :func:`encode_key` cannot have produced the key."""
    try:
        url, branch = _KEY.validate_json(key or b"")
        binding = DestinationBinding(url=url, branch=branch)
        is_valid = _BRANCH_NAME.fullmatch(branch) is not None and encode_key(binding) == key
    except ValidationError, ConfigurationError:
        return None
    return binding if is_valid else None


def encode_event(event: StoredEvent) -> Message:
    """Encode an event with everything that its hash covers, so that readers can verify the chain (G8)."""
    headers = {
        "ce_type": EVENT_TYPE,
        "ce_id": event.event_id,
        "ce_source": event.url,
        "ce_time": event.recorded_at.isoformat(timespec="microseconds"),
        "ledger_kind": event.kind,
        "ledger_schema_version": event.schema_version,
        "ledger_position": event.position,
        "ledger_recorded_at": (event.recorded_at - _UNIX_EPOCH) // timedelta(microseconds=1),
        "ledger_prev_hash": event.prev_hash.hex(),
        "ledger_hash": event.hash.hex(),
        "ledger_epoch": event.writer_epoch,
        "ledger_run_id": event.run_id,
        "ledger_operation_id": event.operation_id,
        "ledger_ordinal": event.ordinal,
        "ledger_attempt": event.attempt,
    }
    binding = DestinationBinding(url=event.url, branch=event.branch)
    return Message(encode_key(binding), event.body, _encode_headers(headers))


def encode_change(event: StoredEvent, message_type: str, message_id: uuid.UUID, subject: str, body: bytes) -> Message:
    """Encode a message of the change feed. Its headers name the event that it is published for."""
    headers = {
        "ce_type": message_type,
        "ce_id": message_id,
        "ce_source": event.url,
        "ce_subject": subject,
        "ce_time": event.recorded_at.isoformat(timespec="microseconds"),
        "ledger_position": event.position,
        "ledger_hash": event.hash.hex(),
    }
    binding = DestinationBinding(url=event.url, branch=event.branch)
    return Message(encode_key(binding), body, _encode_headers(headers))


def encode_commit(commit: PlanCommit) -> Message:
    """Encode a commit.

    Raises:
        RefusalError: The commit, its reason or its actor is too long.
    """
    value = commit.canonical_bytes()
    _check_text_sizes(commit)
    _check_size("body", value, MAX_BODY_BYTES)
    headers = {
        "ce_type": COMMIT_TYPE,
        "ce_id": commit.commit_id,
        "ce_source": f"urn:apply-ledger:source:{commit.source}",
        "ce_subject": commit.run_id,
        "ce_time": commit.committed_at,
        "traceparent": commit.traceparent,
    }
    return Message(encode_key(commit.binding), value, _encode_headers(headers))


def decode_commit(message: Message) -> PlanCommit:
    """Decode a message that anyone may have published.

    Raises:
        RefusalError: The message is not a valid commit. The error never quotes it, as it may contain a secret (G12).
    """
    if UNREADABLE_HEADER in dict(message.headers):
        raise _build_refusal(
            "The batch of messages that ends at this offset cannot be read.",
            "batch",
            expected=f"at most {MAX_BATCH_MESSAGES:,} messages, and {MAX_BATCH_BYTES:,} bytes after decompression",
            found="a larger or damaged batch",
        )
    if message.value is None:
        raise _build_refusal("The message has no body.", "body", expected="a plan commit", found="a tombstone")
    _check_size("body", message.value, MAX_BODY_BYTES)
    if dict(message.headers).get("ce_type") != COMMIT_TYPE.encode():
        raise _build_refusal(
            "The message has an unknown type or version.", "header ce_type", expected=COMMIT_TYPE, found="another value"
        )
    commit = _parse_commit(message.value)
    _check_text_sizes(commit)
    _check_identifiers(commit, message)
    _check_location(commit.artifact)
    return commit.attribute_to(Principal(name=commit.actor))  # A publisher can claim any name.


def _encode_headers(values: Mapping[str, object]) -> list[tuple[str, bytes]]:
    headers = [("ce_specversion", b"1.0"), ("content-type", b"application/json")]
    for name, value in values.items():
        if value is not None:
            headers.append((name, str(value).encode()))
    return headers


def _parse_commit(body: bytes) -> PlanCommit:
    # Each error is raised from None, because its cause quotes the message.
    try:
        commit = PlanCommit.model_validate(json.loads(body))
        commit.binding.normalised()  # Raises ConfigurationError for an invalid URL.
        commit.canonical_bytes()  # Raises ValueError for text that UTF-8 cannot encode.
    except ValidationError as exc:
        raise _build_refusal(
            "The commit has missing, unknown or invalid fields.",
            "fields",
            expected="a plan commit",
            found=_describe_invalid_fields(exc),
        ) from None
    except ConfigurationError:
        raise _build_refusal(
            "The commit's destination is invalid.", "binding", expected="an HTTP or HTTPS URL", found="another value"
        ) from None
    except ValueError, RecursionError:
        raise _build_refusal(
            "The message body is not valid JSON.", "body", expected="JSON in UTF-8", found="something else"
        ) from None
    return commit


def _describe_invalid_fields(error: ValidationError) -> str:
    problems = set()
    for problem in error.errors(include_input=False):
        if problem["type"] == "extra_forbidden":
            problems.add("an unknown field")  # Its name is content of the message.
        else:
            path = ".".join(str(part) for part in problem["loc"])
            problems.add(f"{path or 'body'} ({problem['type']})")
    return ", ".join(sorted(problems))


def _check_text_sizes(commit: PlanCommit) -> None:
    _check_size("reason", commit.reason.encode(), MAX_REASON_BYTES)
    _check_size("actor", commit.actor.encode(), MAX_ACTOR_BYTES)


def _check_size(part: str, content: bytes, limit: int) -> None:
    if len(content) > limit:
        raise RefusalError(
            f"The commit's {part} is too long.",
            checked=f"the commit's {part}",
            expected=f"at most {limit:,} bytes",
            found=f"{len(content):,} bytes",
            next_action=f"shorten the {part}",
        )


def _check_identifiers(commit: PlanCommit, message: Message) -> None:
    if commit.commit_id != commit_id(commit.run_id, commit.plan_checksum):
        raise _build_refusal(
            "The commit's id does not match its run.",
            "commit_id",
            expected="the id derived from the run id and the checksum",
            found="another id",
        )
    if not _BRANCH_NAME.fullmatch(commit.binding.branch):
        raise _build_refusal(
            "The commit's branch is invalid.", "binding", expected="the name of a branch", found="other text"
        )
    if message.key != encode_key(commit.binding):
        raise _build_refusal(
            "The message's key does not match its commit.",
            "key",
            expected="the commit's URL and branch",
            found="another key",
        )


def _check_location(location: str) -> None:
    path = PurePosixPath(location)
    is_plain_path = not any(text in location for text in ("://", "\\", "\0"))
    is_below_root = bool(path.parts) and not path.is_absolute() and ".." not in path.parts
    if not (is_plain_path and is_below_root):
        raise _build_refusal(
            "The commit does not point to a run directory.",
            "artifact",
            expected="<sync name>/<run id>",
            found="a URL, an absolute path or a path outside the artifact root",
        )


def _build_refusal(message: str, part: str, *, expected: str, found: str) -> RefusalError:
    return RefusalError(
        message,
        checked=f"the message's {part}",
        expected=expected,
        found=found,
        next_action="run `apply-ledger commit` with the same version of apply-ledger as the workers, or follow "
        "docs/reference/messages.md",
    )
