"""Encoding and validation of plan commit messages.

The key is the binding, which keeps a destination's commits in order on one partition. The headers are CloudEvents
attributes in binary mode. The body is the commit's canonical JSON. It refers to the plan by checksum, so its size does
not depend on the number of operations (FF28).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import ClassVar

from pydantic import ValidationError

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import MAX_ACTOR_BYTES, MAX_REASON_BYTES, PlanCommit, commit_id
from ledger.plan.canonical import canonical_json_bytes, parse_json

COMMIT_TYPE = "apply-ledger.plan-commit.v1"
"""The ``ce_type`` header, which identifies the body's format and version."""

CLOUD_EVENTS_VERSION = "1.0"
CONTENT_TYPE = "application/json"
MAX_MESSAGE_BYTES = 256 * 1024
"""The maximum body size, equal to that of the event that stores the commit."""

_REPUBLISH = "publish the commit again with `apply-ledger commit`"
Headers = Sequence[tuple[str, bytes]]


@dataclass(frozen=True, slots=True)
class Message:
    """A Kafka message."""

    key: bytes
    value: bytes
    headers: tuple[tuple[str, bytes], ...]


class MessageRefusedError(ApplyLedgerError):
    """The message is not a valid plan commit.

    The codes of these errors are stored in the ledger. Their texts give field names and sizes, never message content.
    """

    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED


class TombstoneMessageError(MessageRefusedError):
    """The message has no body."""


class MessageTooLargeError(MessageRefusedError):
    """The message or one of its fields is too large."""


class MessageNotJsonError(MessageRefusedError):
    """The message body is not valid JSON."""


class MissingHeaderError(MessageRefusedError):
    """A required header is missing or occurs more than once."""


class UnknownMessageVersionError(MessageRefusedError):
    """The message has an unsupported type or version."""


class InvalidCommitError(MessageRefusedError):
    """The commit has missing, unknown or invalid fields."""


class ContradictoryMessageError(MessageRefusedError):
    """The key, headers and body of the message do not match."""


class CommitLocationError(MessageRefusedError):
    """The commit does not point to a run directory below the artifact root."""


def encode_message_key(binding: DestinationBinding) -> bytes:
    """Return the message key of a destination: its normalised URL and branch."""
    normalised = binding.normalised()
    return canonical_json_bytes([normalised.url, normalised.branch])


def encode_commit(commit: PlanCommit) -> Message:
    """Encode a commit as a message.

    Raises:
        MessageTooLargeError: The commit, its reason or its actor is too long (FF28).
    """
    _check_text_lengths(commit)
    value = commit.canonical_bytes()
    _check_size(value)
    headers = [
        ("ce_specversion", CLOUD_EVENTS_VERSION),
        ("ce_type", COMMIT_TYPE),
        ("ce_id", commit.commit_id),
        ("ce_source", f"urn:apply-ledger:source:{commit.source}"),
        ("ce_subject", commit.run_id),
        ("ce_time", commit.committed_at),
        ("content-type", CONTENT_TYPE),
    ]
    if commit.traceparent is not None:
        headers.append(("traceparent", commit.traceparent))
    return Message(encode_message_key(commit.binding), value, tuple((name, text.encode()) for name, text in headers))


def decode_commit(key: bytes | None, value: bytes | None, headers: Headers) -> PlanCommit:
    """Decode and validate a commit message.

    Raises:
        MessageRefusedError: The message is not a valid commit. The subclass gives the reason.
    """
    if value is None:
        raise TombstoneMessageError(
            "The message has no body.",
            checked="the body of the message",
            expected="a plan commit",
            found="a tombstone",
            next_action="use `apply-ledger stop` to stop a run; a tombstone does not withdraw a commit",
        )
    _check_size(value)
    _check_version(headers)
    commit = _parse_commit(value)
    _check_text_lengths(commit)
    _check_consistency(commit, key, headers)
    _check_location(commit.artifact)
    return commit.model_copy(update={"authenticated": False})  # A publisher can claim any name.


def _check_size(value: bytes) -> None:
    if len(value) > MAX_MESSAGE_BYTES:
        raise MessageTooLargeError(
            f"The commit message is {len(value):,} bytes long, above the limit of {MAX_MESSAGE_BYTES:,}.",
            checked="the size of the commit's message",
            expected=f"at most {MAX_MESSAGE_BYTES:,} bytes",
            found=f"{len(value):,} bytes",
            next_action="refer to the plan by checksum and location instead of including its operations",
        )


def _check_text_lengths(commit: PlanCommit) -> None:
    for field, text, limit in (("reason", commit.reason, MAX_REASON_BYTES), ("actor", commit.actor, MAX_ACTOR_BYTES)):
        size = len(text.encode("utf-8", "surrogatepass"))
        if size > limit:
            raise MessageTooLargeError(
                f"The commit's {field} is {size:,} bytes long, above the limit of {limit:,}.",
                checked=f"the field {field} of the commit",
                expected=f"at most {limit:,} bytes",
                found=f"{size:,} bytes",
                next_action=f"shorten the {field}",
            )


def _get_header(headers: Headers, name: str) -> bytes:
    values = [value for header, value in headers if header == name]
    if len(values) != 1:
        raise MissingHeaderError(
            f"The message has {len(values)} '{name}' headers instead of one.",
            checked=f"the header {name}",
            expected="exactly one",
            found=f"{len(values)}",
            next_action=_REPUBLISH,
        )
    return values[0]


def _check_version(headers: Headers) -> None:
    for name, expected in (("ce_specversion", CLOUD_EVENTS_VERSION), ("ce_type", COMMIT_TYPE)):
        actual = _get_header(headers, name)
        if actual != expected.encode():
            raise UnknownMessageVersionError(
                f"The message's '{name}' header is not '{expected}'.",
                checked=f"the header {name}",
                expected=expected,
                found=f"another value of {len(actual)} bytes",
                next_action="use the same version of apply-ledger for publishers and workers",
            )


def _parse_commit(value: bytes) -> PlanCommit:
    try:
        document = parse_json(value)
    except ValueError as exc:
        raise MessageNotJsonError(
            "The message body is not valid JSON.",
            checked="the body of the message",
            expected="one JSON value",
            found=str(exc),
            next_action=_REPUBLISH,
        ) from None  # The cause could reveal the payload.
    try:
        commit = PlanCommit.model_validate(document)
        commit.binding.normalised()
    except ValidationError as exc:
        # The name of an unknown field is message content, so it is not shown.
        problems = sorted(
            {
                "an unknown field"
                if problem["type"] == "extra_forbidden"
                else _format_problem(problem["loc"], problem["type"])
                for problem in exc.errors(include_input=False)
            }
        )
        raise InvalidCommitError(
            "The commit has missing, unknown or invalid fields.",
            checked="the fields of the commit",
            expected="a plan commit of version 1",
            found=f"{len(problems)} invalid: {', '.join(problems)}",
            next_action=_REPUBLISH,
        ) from None  # The cause would reveal the values.
    except ConfigurationError as exc:
        raise InvalidCommitError(
            "The commit's destination URL is invalid.",
            checked="the binding of the commit",
            expected=exc.expected,
            found="an invalid URL",
            next_action=_REPUBLISH,
        ) from None  # The URL may contain a secret.
    return commit


def _format_problem(location: tuple[int | str, ...], problem: str) -> str:
    return f"{'.'.join(map(str, location)) or 'body'} ({problem})"


def _check_consistency(commit: PlanCommit, key: bytes | None, headers: Headers) -> None:
    expected_id = commit_id(commit.run_id, commit.plan_checksum)
    checks = {
        "commit_id, against run id and checksum": commit.commit_id == expected_id,
        "ce_id, against commit_id": _get_header(headers, "ce_id") == commit.commit_id.encode(),
        "key, against the binding": key == encode_message_key(commit.binding),
    }
    mismatches = [label for label, passed in checks.items() if not passed]
    if mismatches:
        raise ContradictoryMessageError(
            "The key, headers and body of the message do not match.",
            checked="the key, headers and body of the message",
            expected="one commit of one run, under the key of its binding",
            found=f"a difference in {'; in '.join(mismatches)}",
            next_action=_REPUBLISH,
        )


def _check_location(artifact: str) -> None:
    parts = PurePosixPath(artifact).parts
    if (
        "://" in artifact
        or "\\" in artifact
        or "\0" in artifact
        or not parts
        or artifact.startswith("/")
        or ".." in parts
    ):
        raise CommitLocationError(
            "The commit does not point to a run directory below the artifact root.",
            checked="the artifact's location in the commit",
            expected="a run directory relative to the writer's artifact root, as <sync name>/<run id>",
            found="a URL, an absolute path or a path outside the root",
            next_action="commit the run again from the writer's artifact root",
        )
